//! The stages of versions, which MLflow had before aliases. Several versions can have the same stage, so it is no alias here.

use lineate_service::{Error, Result};
use lineate_types::Name;
use serde_json::Value;

use super::text;

/// The stage of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    None,
    Staging,
    Production,
    Archived,
}

/// A request that moves a version to a stage.
pub(super) struct Transition {
    pub(super) stage: Stage,
    /// Whether the other versions in that stage are archived.
    pub(super) archives: bool,
}

impl Stage {
    pub(super) const ALL: [Self; 4] = [Self::None, Self::Staging, Self::Production, Self::Archived];

    /// Reads a stage, in any letter case.
    ///
    /// # Errors
    /// There is no such stage.
    pub(super) fn of(text: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|stage| stage.as_str().eq_ignore_ascii_case(text)).ok_or_else(|| {
            Error::Invalid(format!("`{text}` is not a stage; write None, Staging, Production or Archived"))
        })
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Staging => "Staging",
            Self::Production => "Production",
            Self::Archived => "Archived",
        }
    }

    /// The alias whose gate also guards this stage; none if versions in it are not in use.
    pub(super) fn alias(self) -> Option<Name> {
        let is_active = matches!(self, Self::Staging | Self::Production);
        Name::new(self.as_str().to_ascii_lowercase()).ok().filter(|_| is_active)
    }
}

impl Transition {
    /// # Errors
    /// The request has no stage, or asks to archive versions that are not in use.
    pub(super) fn of(fields: &Value) -> Result<Self> {
        let stage = Stage::of(text(fields, "stage").unwrap_or_default())?;
        let archives = fields.get("archive_existing_versions").and_then(Value::as_bool).unwrap_or_default();
        if archives && stage.alias().is_none() {
            let why = "only versions in Staging or Production can be archived; leave `archive_existing_versions` out";
            return Err(Error::Invalid(why.into()));
        }
        Ok(Self { stage, archives })
    }
}
