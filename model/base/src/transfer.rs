//! Defaults and counts that the planner and the transfer layer share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The parallel streams that a restore has and a migration starts with, by default.
pub const DEFAULT_STREAMS: u32 = 16;
/// The default size of a part of a file.
pub const DEFAULT_PART_SIZE: u64 = 8 << 20;

/// What limits the rate of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Bottleneck {
    Source,
    Line,
    Target,
    Disk,
    Processor,
}

impl Bottleneck {
    /// Its name in a status.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Line => "line",
            Self::Target => "target",
            Self::Disk => "disk",
            Self::Processor => "processor",
        }
    }
}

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

/// Contents of files, and the requests that carry them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Payload {
    pub bytes: u64,
    pub requests: u64,
}

impl Payload {
    /// One file. With several parts it takes two more requests: to describe it, or to begin and complete its upload.
    #[must_use]
    pub const fn of_file(bytes: u64, part_size: u64) -> Self {
        Self { bytes, requests: if bytes > part_size { bytes.div_ceil(part_size) + 2 } else { 1 } }
    }

    /// Files of which only the totals are known, taken to be of one size.
    #[must_use]
    pub fn of_totals(bytes: u64, files: u64) -> Self {
        Self { bytes, requests: files.saturating_mul(Self::of_file(bytes / files.max(1), DEFAULT_PART_SIZE).requests) }
    }
}

impl std::ops::Add for Payload {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), requests: self.requests.saturating_add(other.requests) }
    }
}

impl std::ops::AddAssign for Payload {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// What a pass would move, without its listings and without reading back what it writes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// From each source to the agent.
    pub read: Vec<Payload>,
    /// From the agent to the target.
    pub written: Payload,
    /// From the target to the agent, to compare files that are there already.
    pub compared: Payload,
    /// From the source to the target, by their store.
    pub copied: Payload,
    /// Inside the target's Storage: renamed, or taken from the previous copy.
    pub reused: Payload,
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
