//! Model versions and their aliases.

use lineate_ledger::record::Foreign;
use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

use super::FileDraft;

/// A trained model.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RegisterModel {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name. The version is assigned when the command is applied.
    #[n(1)]
    pub name: Name,
    /// The record ids of its training sets.
    #[n(2)]
    pub datasets: Vec<Hash>,
    /// The UUID of the run.
    #[n(3)]
    pub run: [u8; 16],
    /// The commitment to the revision of the code.
    #[n(4)]
    pub code: Option<Hash>,
    /// The parameters, with commitments to their values.
    #[n(5)]
    pub parameters: Vec<(String, Hash)>,
    /// The metrics, as decimal text.
    #[n(6)]
    pub metrics: Vec<(String, String)>,
    /// The model's files.
    #[n(7)]
    pub artifact: Option<ArtifactDraft>,
    /// The record of the run that made it. Without one, a run is recorded with it.
    #[n(8)]
    pub made_by: Option<Hash>,
    /// Metadata of another system.
    #[n(9)]
    pub foreign: Option<Foreign>,
}

/// The files of a model.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ArtifactDraft {
    /// The commitment to the list of their paths and hashes.
    #[n(0)]
    pub manifest: Hash,
    /// The stored files.
    #[n(1)]
    pub files: Vec<FileDraft>,
}

/// An alias to point at a model version.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Promote {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The model.
    #[n(1)]
    pub model: Name,
    /// Its version.
    #[n(2)]
    pub version: u32,
    /// The alias.
    #[n(3)]
    pub alias: Name,
    /// Metadata of another system, such as an alias that is not a name here.
    #[n(4)]
    pub foreign: Option<Foreign>,
}
