//! Finds out to which peer of a cluster a data directory belongs, and checks that it is opened as such.

use std::path::Path;

use lineate_storage::{Founding, Member};
use lineate_types::{Action, PeerId, Problem, phrase};

use crate::{Error, Result};

/// The place of this node among the voters of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// This node.
    pub peer: PeerId,
    /// The first voters of the log.
    pub(crate) voters: Vec<PeerId>,
    /// None if the store is not a cluster.
    founding: Option<Founding>,
}

impl Membership {
    /// Reads the membership of a directory. A member of a cluster cannot be opened alone, because it could neither read nor write.
    ///
    /// # Errors
    /// `is_member` does not match the directory, or the member never joined a cluster.
    pub(crate) fn read(directory: &Path, is_member: bool) -> Result<Self> {
        let Some(Member { peer, cluster }) = Member::read(directory)? else {
            return match is_member {
                false => Ok(Self { peer: PeerId::LONE, voters: vec![PeerId::LONE], founding: None }),
                true => Err(Error::Invalid(format!("{} belongs to no cluster", directory.display()))),
            };
        };
        if !is_member {
            return Err(Problem::invalid(phrase!(
                "{} belongs to node {} of a cluster; reach the cluster with {option}, or start the node with \
                 `lineate serve` and its cluster settings",
                directory.display(),
                peer.node();
                option = Action::option_address()
            ))
            .into());
        }
        let founding = cluster.ok_or_else(|| {
            Error::Invalid(format!("{} was never made a member of a cluster", directory.display()))
        })?;
        Ok(Self { peer, voters: founding.voters.clone(), founding: Some(founding) })
    }

    /// How the log begins; none if the store is not a cluster.
    pub(crate) fn founding(&self) -> Option<&Founding> {
        self.founding.as_ref()
    }

    /// Records that the log of the directory is founded.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn set_founded(&self, directory: &Path) -> Result<()> {
        match &self.founding {
            Some(founding) if !founding.is_done => {
                let cluster = Some(Founding { is_done: true, ..founding.clone() });
                Ok(Member { peer: self.peer, cluster }.write(directory)?)
            }
            _ => Ok(()),
        }
    }
}
