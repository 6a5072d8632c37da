//! What a caller may do.

use std::{fmt, str::FromStr};

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

/// What a caller may do in a project. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum AccessRole {
    /// Look up features, and see definitions, training sets, models and their lineage.
    #[n(0)]
    Read,
    /// Define, load and push, create training sets, and record runs and models.
    #[n(1)]
    Write,
    /// Erase and remove. For all projects, also change who may do what, and run the server and its cluster.
    #[n(2)]
    Operate,
}

/// Any role that a caller can be granted. It is encoded as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantedRole {
    /// One of the roles that include each other.
    Ordered(AccessRole),
    /// Read, approve and evaluate, and see who was granted what and who read what.
    Audit,
    /// Look up the present features of some services, pull their models, and log their predictions.
    Serve,
    /// Copy the whole store, with all its data, for a backup. Since level 17.
    Backup,
    /// Scrape the metrics. Since level 17.
    Metrics,
}

impl AccessRole {
    /// Every role, the least privileged first.
    pub const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Operate];

    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Operate => "operate",
        }
    }
}

impl fmt::Display for AccessRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for AccessRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let role = Self::ALL.into_iter().find(|role| role.as_str() == text);
        role.ok_or_else(|| format!("`{text}` is not a role; expected read, write or operate"))
    }
}

impl GrantedRole {
    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ordered(role) => role.as_str(),
            Self::Audit => "audit",
            Self::Serve => "serve",
            Self::Backup => "backup",
            Self::Metrics => "metrics",
        }
    }

    /// The role, if it is `read`, `write` or `operate`.
    pub const fn ordered(self) -> Option<AccessRole> {
        match self {
            Self::Ordered(role) => Some(role),
            Self::Audit | Self::Serve | Self::Backup | Self::Metrics => None,
        }
    }

    /// Whether the role is about the whole store, and opens no project.
    pub const fn is_for_store(self) -> bool {
        matches!(self, Self::Backup | Self::Metrics)
    }
}

impl fmt::Display for GrantedRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for GrantedRole {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let others = [Self::Audit, Self::Serve, Self::Backup, Self::Metrics];
        let mut roles = AccessRole::ALL.into_iter().map(Self::Ordered).chain(others);
        let role = roles.find(|role| role.as_str() == text);
        role.ok_or_else(|| {
            format!("`{text}` is not a role; expected read, write, operate, audit, serve, backup or metrics")
        })
    }
}

impl<C> Encode<C> for GrantedRole {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.str(self.as_str())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for GrantedRole {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        d.str()?.parse::<Self>().map_err(decode::Error::message)
    }
}

/// Whether a name begins like that of a user or group of an identity provider: `user:PROVIDER:SUB` or `group:PROVIDER:GROUP`.
pub fn is_signed_in_name(name: &str) -> bool {
    name.starts_with("user:") || name.starts_with("group:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_read_as_they_print_and_each_includes_the_ones_before() {
        assert!(AccessRole::ALL.is_sorted());
        for role in AccessRole::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        assert!("admin".parse::<AccessRole>().is_err());
    }
}
