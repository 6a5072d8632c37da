//! The synchronous core of one group: raft-rs, commit times and reads. It has no threads, I/O or clock.
//!
//! The caller passes in the time and carries out the effects. Each time [`Group::ready`] returns [`Effects`], it must
//! follow this order:
//! 1. send [`Effects::send`];
//! 2. make [`Effects::persist`] durable, batches in the order of their numbers;
//! 3. call [`Group::persisted`], then send what it returns;
//! 4. apply [`Effects::apply`] in order and call [`Group::applied`].
//!
//! In addition there may be a [`ReadGrant`], which answers reads without the group. See [`Group::take_back`] for when
//! it must be returned.
//!
//! The caller can process the next ready before steps 2 and 4 are finished. The only I/O here is reading old, applied
//! entries through [`RaftLog`](lineate_storage::log::RaftLog).
//!
//! A peer whose log lacks entries that are gone restarts from a checkpoint of another one ([`Group::needed_checkpoint`]), and is
//! opened again after that.
//!
//! A peer that does not lead can be read, too, after it asked the leader ([`Group::ask`]).
//!
//! A change of the voters is recorded in the log ([`Members::towards`]), and whichever peer leads finishes it in [`Group::tick`].

mod beginning;
mod effects;
mod followers;
mod founding;
mod grant;
mod group;
mod heard;
mod install;
mod journal;
mod leader;
mod log_order;
mod majority;
mod membership;
mod reads;
mod supervisor;
mod survey;
mod survivor;
mod times;
mod view;

pub use beginning::{LogBeginning, committed, set_only_voter};
pub use effects::{Committed, Effects, Follower, GroupStatus, Outgoing, Persist, ReadPoint, Refusal, Ticket};
pub use followers::{FollowerPoint, Question, ReadMessage};
pub use founding::{checkpoint, founding};
pub use grant::ReadGrant;
pub use group::{CutPlace, Group};
pub use install::Install;
pub use leader::{Draft, ReadsDone};
pub use log_order::LogOrder;
pub use majority::NoMajority;
pub(crate) use membership::Change;
pub use membership::Members;
pub use reads::{Moment, ReadBatch};
pub use survey::{Standing, Survey, standing};
pub use survivor::{Survivor, survivor};
pub(crate) use times::LogTimes;

pub use crate::codec::message::PeerMessage;
