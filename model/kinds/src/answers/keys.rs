//! ① The keys that all hubs share, as the API names them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A key that all hubs share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SharedKey {
    /// The private key of the fleet's certificate authority.
    Authority,
    /// The key that Secrets are encrypted with.
    Secrets,
}

impl SharedKey {
    /// All shared keys.
    pub const ALL: [Self; 2] = [Self::Authority, Self::Secrets];

    /// The key's name in API paths and commands.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Authority => "authority",
            Self::Secrets => "secrets",
        }
    }

    /// The key of this name, if there is one.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|key| key.as_str() == name)
    }
}

impl fmt::Display for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
