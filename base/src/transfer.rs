//! Defaults and counts that the planner and the transfer layer share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default number of parallel streams for migrations and restores.
pub const DEFAULT_STREAMS: u32 = 16;

/// How a copy differs from its source, in files and links: what a pass would do, or has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Changes {
    pub added: u64,
    pub changed: u64,
    /// Moved inside the target, without a transfer.
    pub renamed: u64,
    pub removed: u64,
    /// In a plan: at the target with the right size, and yet to be compared. In a result: found equal, and not written.
    pub compared: u64,
    pub unchanged: u64,
    /// The size of the added and changed files.
    pub bytes: u64,
    /// In a plan: the bytes that comparing reads from the source at most.
    pub compared_bytes: u64,
    /// The files of the dataset that the target had before.
    pub previous_files: u64,
}

impl Changes {
    /// Whether more files are removed than `max_delete` allows; without it, more than half.
    #[must_use]
    pub fn removes_too_many(&self, max_delete: Option<u64>) -> bool {
        self.removed > max_delete.unwrap_or(self.previous_files / 2)
    }

    /// Whether no file is written or removed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.added + self.changed + self.renamed + self.removed == 0
    }
}

/// A limit that stops a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// It would read too much. Nothing was written.
    Bytes,
    /// It would remove too many files. Nothing was written.
    Deletions,
    /// Files that seemed renamed were not, which left too many to remove. The others were copied.
    DeletionsAfterCopying,
}
