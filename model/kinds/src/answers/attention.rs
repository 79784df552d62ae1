//! ⑧ The list of what needs attention, which the command, the web page and the SDK all show. Its checks are in
//! `catalog/attention.rs`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub const PATH: &str = "/apis/fluvial.io/v1alpha1/attention";
/// How many items of each check an answer has, unless the request has a limit.
pub const DEFAULT_LIMIT: usize = 10;
pub const MAX_LIMIT: usize = 1000;
/// A check stops counting here, so that an outage of a million datasets does not slow the answer down.
pub const MAX_TOTAL: usize = 10_000;

/// The values of [`CopyStanding::standing`] for a copy whose state is `Ready`.
pub mod standing {
    pub const CURRENT: &str = "up to date";
    /// The copy has the current version, and its last sync left differences.
    pub const INEXACT: &str = "up to date, with exceptions";
    pub const BEHIND: &str = "behind the source";
    /// The copy's follower fails or is held up, so nothing compares it with the source.
    pub const BLOCKED: &str = "may be behind: its sync fails";
    pub const SOURCE: &str = "is the source";
    /// The one value here for an `Incomplete` copy: it was written to as the source, until an undo.
    pub const LEFT: &str = "was the source";
}

/// What to list. An empty text selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Request {
    /// Leaves out the other namespaces. Clusters, Storages and repositories stay, because they may be the cause.
    pub namespace: String,
    /// With `name`, selects one object. A Dataset includes its copies, caches, mounts and operations.
    pub kind: String,
    pub name: String,
    /// The names of checks, separated by commas.
    pub check: String,
    /// The most items of each check. There is room for one more copy, which tells that the list of copies is cut short.
    pub limit: Option<usize>,
    /// Accepts an answer that may lag, which a hub gives without a majority too.
    pub stale: bool,
    /// Asks for [`Attention::copies`].
    pub copies: bool,
    /// Asks for [`Attention::last`].
    pub last: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attention {
    /// In the order of `checks`.
    pub items: Vec<Item>,
    /// The checks that were made, causes before their effects.
    pub checks: Vec<Checked>,
    /// The copies in Storages: first those that are unhealthy or behind, and then those that were synced last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<Vec<CopyStanding>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<LastSuccesses>,
}

impl Attention {
    pub fn items_of(&self, check: &str) -> Vec<&Item> {
        self.items.iter().filter(|item| item.check == check).collect()
    }
}

/// One thing that is wrong, or that waits for a person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Item {
    /// The check's name, which never changes. The web page chooses its own remedy by it.
    pub check: String,
    pub kind: String,
    /// Empty for a cluster, a Storage or a repository.
    pub namespace: String,
    pub name: String,
    pub state: String,
    pub message: String,
    pub since: Option<Timestamp>,
    /// What to do on the command line.
    pub remedy: String,
    /// The dataset that the object belongs to. A mount has none once its dataset is gone.
    pub dataset: Option<String>,
    /// The Storage of a copy, or the target of an operation.
    pub target: Option<String>,
    /// The user's word for an operation, such as `sync` or `backup`.
    pub work: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checked {
    pub check: String,
    pub title: String,
    /// How many items the check found, up to [`MAX_TOTAL`].
    pub total: usize,
}

/// How a copy compares with its source. The fields are named like the SQL columns that they come from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyStanding {
    pub namespace: String,
    pub dataset: String,
    /// The dataset's sources, separated by commas.
    pub source: Option<String>,
    pub uri: String,
    pub state: String,
    /// 1 if the copy holds the current version.
    pub current: Option<u8>,
    pub verified_at: Option<Timestamp>,
    /// One of [`standing`], or else the state in words.
    pub standing: String,
}

/// When a backup, a check of a copy and a hub snapshot last succeeded, among those that the caller may see.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LastSuccesses {
    pub backup: Option<Timestamp>,
    pub check: Option<Timestamp>,
    pub hub_snapshot: Option<Timestamp>,
}
