//! ⑦ A version of a dataset, as scans and passes report it.

use serde::{Deserialize, Serialize};

/// Totals of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub files: u64,
    pub directories: u64,
    pub bytes: u64,
}

/// A version of a dataset, as an agent has found it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub root: String,
    pub totals: Totals,
    /// Whether every file's digest is in the manifest.
    pub digested: bool,
}
