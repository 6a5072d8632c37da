//! Messages for people, kept as data until a client shows them.
//!
//! - An [`Action`] is something that the reader can do, such as replaying a source.
//! - A [`Phrase`] is a text that knows which actions it names. Notices and errors are built from phrases.
//! - A [`Notice`] reports something about a request that has succeeded.
//!
//! The text of a phrase is always complete, and names each action as the command line does. So the command line, the console, logs and
//! clients in other languages show the text as it is. Python and the definitions in YAML put their own terms in the place of each action.
//!
//! Deliberately absent: decisions by the words of a text. Programs look at a [`NoticeCode`] or an [`ErrorCode`](crate::ErrorCode).
//! Only [`read_stored_text`] reads words, for records that have nothing else.

mod action;
mod code;
mod notice;
mod phrase;
mod stored_text;
mod template;

pub use action::Action;
pub use code::{NoticeCode, Severity};
pub use notice::Notice;
pub use phrase::Phrase;
pub use stored_text::{StoredMeaning, read_stored_text};
