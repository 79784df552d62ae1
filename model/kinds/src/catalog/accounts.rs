//! ② The tables that compare each copy with its source: the counts of its last pass (its *account*), and the entries
//! that differ.

use std::sync::Arc;

use fluvial_base::copies::account::Class;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::table::{Row, Rows};

use super::declare::{computed_table, table};
use crate::kinds::data::dataset::{CopyAccount, CopyState, Dataset, DatasetCopy, DatasetStatus};
use crate::meta::ObjectMeta;
use crate::uri::redacted;

table! {
    COPY_ACCOUNTS = "copy_accounts",
    "The entries at both ends of each copy in a Storage, by class, as its last pass found them.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset]],
    fn account_row(meta: &ObjectMeta, copy: &DatasetCopy, account: &CopyAccount) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        storage: Text "The Storage that the copy is in." = &copy.storage;
        uri: Text "Its location." = redacted(&copy.uri);
        counted_at: Time "When the pass ended." = account.time;
        is_equal: Integer "1 if the pass found no difference between the two ends, `is_behind` is 0, and the copy is still \
            `Ready`."
            = copy.state == CopyState::Ready && !account.is_outdated && account.counts.is_equal();
        at_source: Integer "The source's entries: `equal`, `copied`, `left_out` and `failed`." = account.counts.source;
        at_target: Integer "The target's entries: `equal`, `copied`, `outdated`, `excluded`, `foreign_entries` and \
            `retained`." = account.counts.target;
        equal: Integer "The entries that the target had already." = account.counts.equal;
        copied: Integer "The entries that the pass wrote or renamed." = account.counts.copied;
        left_out: Integer "The entries that the copy cannot hold." = account.counts.left_out;
        failed: Integer "The entries that could not be copied." = account.counts.failed;
        removed: Integer "The entries that the pass removed." = account.counts.removed;
        excluded: Integer "The entries at the target that a filter excludes." = account.counts.excluded;
        foreign_entries: Integer "The entries at the target that Fluvial did not write." = account.counts.foreign;
        retained: Integer "The entries that have left the source, and stay at the target." = account.counts.retained;
        outdated: Integer "The left-out and failed entries in whose place the target has something."
            = account.counts.outdated;
        extra_directories: Integer "The empty directories that only the target has." = account.counts.extra_directories;
        lost_attributes: Integer "The entries whose copies lack some attributes." = account.counts.lost_attributes;
        is_behind: Integer "1 if the source changed during the pass, or a later pass has stopped at changes."
            = account.is_outdated;
    }
}

/// The copy that a row belongs to.
#[derive(Debug, Hash)]
pub struct CopyName {
    pub namespace: String,
    pub dataset: String,
    pub storage: String,
    pub uri: String,
}

/// A row of `copy_entries`.
#[derive(Debug, Hash)]
pub struct EntryRow {
    pub copy: Arc<CopyName>,
    pub path: String,
    pub reason: String,
    pub message: String,
}

computed_table! {
    COPY_ENTRIES = "copy_entries",
    "The entries that the last pass of each copy has reported. A directory stands for the entries below it that have no row.",
    |row: &EntryRow| {
        namespace: Text "The dataset's namespace." = &row.copy.namespace;
        dataset: Text "The dataset's name." = &row.copy.dataset;
        storage: Text "The Storage that the copy is in." = &row.copy.storage;
        uri: Text "Its location." = redacted(&row.copy.uri);
        path: Text "The entry's path or key." = &row.path;
        class: Text "Such as `left_out`, `failed`, `foreign`, `retained` or `excluded`."
            = FileReason::named(&row.reason).map(|reason| Class::of(reason).as_str());
        reason: Text "Such as `Unsupported`. An entry that has lost attributes has `MetadataDropped`." = &row.reason;
        message: Text "The cause." = &row.message;
    }
}

/// A dataset's rows in `copy_accounts`: one for each copy whose last pass has reported its counts.
pub(super) fn of_dataset(dataset: &Dataset, status: &DatasetStatus) -> Vec<Row> {
    let row = |copy: &DatasetCopy| Some(account_row(&dataset.metadata, copy, copy.account.as_deref()?));
    status.homes.iter().filter_map(row).collect()
}
