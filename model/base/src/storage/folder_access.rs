//! ④ Which paths on an agent's machine an assignment may use. The hub decides this, and the agent enforces it after
//! resolving symbolic links.

use serde::{Deserialize, Serialize};

/// The folders that the user who specified a path may access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FolderAccess {
    /// An administrator may access every path. This value is never serialized, so stored assignments without the field
    /// get it too.
    #[default]
    Unrestricted,
    /// A user who is granted every folder may access all paths except data directories, cache tiers, and the keys and
    /// start-up files of the agent's account.
    Open,
    /// Like [`Self::Open`], but only at or below these absolute paths.
    Granted(Vec<String>),
}

impl FolderAccess {
    /// Whether access is unrestricted, which is the default.
    pub const fn is_unrestricted(&self) -> bool {
        matches!(self, Self::Unrestricted)
    }

    /// The folders to which access is limited; `None` if it is not limited to a list.
    pub fn granted(&self) -> Option<&[String]> {
        if let Self::Granted(folders) = self { Some(folders) } else { None }
    }
}
