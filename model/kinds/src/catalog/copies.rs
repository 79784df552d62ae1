//! ② The tables of the sources, copies and snapshots that hold a whole version.

use fluvial_base::table::{Row, Rows};
use jiff::Timestamp;

use super::declare::{non_empty, table};
use crate::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};
use crate::kinds::data::backuprepository::{BackupRepository, SnapshotInfo};
use crate::kinds::data::copyrule::{CopyRule, CopyRuleStatus};
use crate::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus, OutsidePlace, annotations};
use crate::kinds::parts::outage::Outage;
use crate::meta::{Condition, ObjectMeta};
use crate::status::orphan::Orphan;
use crate::status::readiness::READY;
use crate::uri::redacted;

#[derive(Clone, Copy, Default)]
struct StoredCopy<'a> {
    namespace: &'a str,
    dataset: &'a str,
    kind: &'a str,
    version: Option<u64>,
    is_current: Option<bool>,
    state: &'a str,
    storage: &'a str,
    repository: &'a str,
    snapshot: &'a str,
    cluster: &'a str,
    uri: &'a str,
    root: &'a str,
    files: Option<u64>,
    bytes: Option<u64>,
    stored_bytes: Option<u64>,
    time: Option<Timestamp>,
    seen: Option<Timestamp>,
    outage: Option<&'a Outage>,
    rule: &'a str,
    /// The price that the dataset states for its sources.
    price_per_gb_month: Option<f64>,
    source_storage: &'a str,
    is_left_by_undo: Option<bool>,
}

table! {
    COPIES = "copies",
    "Every place that holds a version: a dataset's sources (together one copy), its homes and mirrors, the earlier \
     versions that these keep, the copies of deleted datasets, and the newest 200 snapshots of each repository. Caches \
     do not count.",
    // An orphan is the copy of a deleted dataset. The right to see a later dataset of the same name must not reveal it,
    // and neither must rights in a later namespace of the same name.
    rows: [
        Rows::DATASET.when("kind != 'orphan'"),
        Rows::namespaced(DATA_GROUP, "datasets").when("state = 'DatasetDeleted'"),
    ],
    indexes: [[namespace, dataset], [kind], [state]],
    fn copy_row(copy: &StoredCopy<'_>) {
        namespace: Text "The dataset's namespace." = copy.namespace;
        dataset: Text "The dataset's name." = copy.dataset;
        kind: Text "`source`, `home`, `mirror`, `kept`, `snapshot` or, after the dataset's deletion, `orphan`." = copy.kind;
        version: Integer "The version that the copy holds; null if that version is not in the history." = copy.version,
            or "SELECT v.version FROM versions v WHERE v.namespace = t.namespace AND v.dataset = t.dataset \
                AND (v.root = t.root OR instr(v.aliases, t.root))";
        current: Integer "1 if the copy holds the current version." = copy.is_current,
            or "SELECT count(*) FROM versions v WHERE v.namespace = t.namespace AND v.dataset = t.dataset \
                AND v.current AND (v.root = t.root OR instr(v.aliases, t.root))";
        state: Text "`Ready`, `Incomplete`, `Damaged`, `Removing`, `Unreachable`, `Missing` or, after a failed scan, \
            `Unreadable`. An orphan is `DatasetDeleted` or `NamespaceDeleted`. Only `Ready` counts." = copy.state;
        storage: Text "The Storage that the copy is in." = non_empty(copy.storage);
        repository: Text "A snapshot's BackupRepository." = non_empty(copy.repository);
        snapshot: Text "A snapshot's id." = non_empty(copy.snapshot);
        cluster: Text "The cluster whose agent reaches the copy; null for a snapshot." = non_empty(copy.cluster);
        uri: Text "The location of the copy, or of the first source; null for a snapshot."
            = non_empty(copy.uri).map(redacted);
        root: Text "The root of its manifest." = non_empty(copy.root);
        files: Integer "The number of files in the version." = copy.files;
        bytes: Integer "The total size of the version's files." = copy.bytes;
        stored_bytes: Integer "The space that the copy takes. Kept versions count towards the copy that keeps them. \
            For a snapshot, this is the data that it added to the repository." = copy.stored_bytes;
        cost_per_month: Real "`stored_bytes` at the price that a source states, or else at its Storage's; null without a \
            price or the right to see it."
            = copy.stored_bytes.zip(copy.price_per_gb_month).map(|(bytes, price)| bytes as f64 / 1e9 * price),
            or "SELECT t.stored_bytes / 1e9 * s.price_per_gb_month FROM storages s \
                WHERE s.name = coalesce(t.storage, t.source_storage)";
        verified_at: Time "When the copy was last scanned or verified, or when the snapshot was made." = copy.time;
        seen_at: Time "When the copy was last known to exist." = copy.seen.max(copy.time);
        absent_since: Time "Since when the copy has been `Unreachable` or `Missing`."
            = copy.outage.map(|outage| outage.since);
        problem: Text "Why the copy is `Unreachable` or `Missing`." = copy.outage.map(|outage| &outage.message);
        rule: Text "The CopyRule that made the copy." = non_empty(copy.rule);
        source_storage: Text "For a source, the Storage that contains it." = non_empty(copy.source_storage);
        left_by_undo: Integer "1 for a mirror that was the source until an undo, and has not been synced since." = copy.is_left_by_undo;
    }
}

table! {
    HOMES = "homes", "The copies that migrations, syncs and restores made in Storages.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset], [storage, namespace, dataset, uri], [storage, state], [cluster]],
    fn home_row(meta: &ObjectMeta, copy: &DatasetCopy) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        storage: Text "The Storage that the copy is in." = &copy.storage;
        cluster: Text "The cluster whose agent reaches the copy." = &copy.cluster;
        uri: Text "Its location." = redacted(&copy.uri);
        root: Text "The root of the manifest that was verified in the copy." = &copy.root;
        bytes: Integer "Its size." = copy.bytes;
        state: Text "The copy's state, as in the table `copies`." = copy.state_name();
        verified_at: Time "When it was last verified." = copy.verified_time;
        kind: Text "`mirror` if it is updated in place, otherwise `copy`."
            = if copy.mirror { "mirror" } else { "copy" };
        seen_at: Time "When the copy was last known to exist." = copy.seen_time.max(Some(copy.verified_time));
        kept_bytes: Integer "The space for restore points and tagged versions, in addition to `bytes`."
            = copy.kept_bytes;
    }
}

table! {
    COPY_RULES = "copy_rules", "Requests to keep copies of datasets.",
    rows: [Rows::namespaced(FLUVIAL_GROUP, "copyrules").named("name")],
    indexes: [[namespace, name]],
    fn rule_row(rule: &CopyRule, status: &CopyRuleStatus, ready: Option<&Condition>) {
        namespace: Text "The CopyRule's namespace." = &rule.metadata.namespace;
        name: Text "Its name." = &rule.metadata.name;
        copies: Integer "How many copies the rule asks for, in addition to the source." = rule.spec.copies;
        spread_by: Text "What the copies are spread over, such as `cloud`." = non_empty(&rule.spec.spread_by);
        datasets: Integer "How many datasets it selects." = status.datasets;
        protected: Integer "How many of the selected datasets have all their copies." = status.protected;
        reason: Text "`Protected`, `Copying`, or why the rule cannot be met." = ready.map(|ready| &ready.reason);
        message: Text "Details of the reason, for the first few datasets." = ready.map(|ready| &ready.message);
        creator: Text "The user who created it." = rule.metadata.creator();
        keep_seconds: Integer "How long the rule keeps restore points." = rule.spec.keep_seconds();
        state: Text "`Protected`, `Copying` or `Not met`."
            = ready.map(|ready| ["Protected", "Copying"].into_iter().find(|state| ready.reason == *state).unwrap_or("Not met"));
    }
}

table! {
    OUTSIDE_GRANTS = "outside_grants",
    "The folders, copies, snapshots and caches in places that their namespace is not granted.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset]],
    fn outside_row(namespace: &str, dataset: &str, place: &OutsidePlace, snapshot: Option<(&str, &str)>) {
        namespace: Text "The dataset's namespace." = namespace;
        dataset: Text "The dataset's name." = dataset;
        kind: Text "`source`, `home`, `mirror`, `snapshot` or `cache`." = &place.kind;
        cluster: Text "The cluster that has or reaches the data; null for a snapshot." = non_empty(&place.cluster);
        storage: Text "The Storage that the copy is in." = non_empty(&place.storage);
        repository: Text "A snapshot's BackupRepository." = snapshot.map(|(repository, _)| repository);
        snapshot: Text "A snapshot's id." = snapshot.map(|(_, id)| id);
        uri: Text "The location of a source or a copy." = non_empty(&place.uri).map(redacted);
        bytes: Integer "The size of a copy or a snapshot." = place.bytes;
        reason: Text "Which grant is missing." = &place.reason;
    }
}

pub(super) fn of_rule(rule: &CopyRule) -> Vec<Row> {
    let status = rule.status.clone().unwrap_or_default();
    vec![rule_row(rule, &status, status.conditions.iter().find(|condition| condition.kind == READY))]
}

/// Starts a row of `copies` for the manifest `root`. It fills in the dataset and, if the history has that version, its
/// number and size.
fn row_for_root<'a>(meta: &'a ObjectMeta, status: &DatasetStatus, root: &'a str) -> StoredCopy<'a> {
    let version = status.version_of(root);
    StoredCopy {
        namespace: &meta.namespace,
        dataset: &meta.name,
        version: version.map(|version| version.number),
        is_current: Some(
            version.map_or(status.root.as_deref() == Some(root), |version| version.number == status.version),
        ),
        root,
        files: version.map(|version| version.files),
        bytes: version.map(|version| version.bytes),
        ..StoredCopy::default()
    }
}

/// The `state` column of a dataset's source: the reason of its outage if it has one, and otherwise `Ready` or
/// `Unreadable` according to the last scan.
fn source_state(status: &DatasetStatus) -> &str {
    let scanned = if status.is_scanned() { CopyState::Ready.as_str() } else { "Unreadable" };
    status.source_outage.as_ref().map_or(scanned, |outage| outage.reason.as_str())
}

/// The one row of `copies` for all of a dataset's sources. `None` before the first scan, or if the source is itself one
/// of the copies.
fn of_sources(dataset: &Dataset, status: &DatasetStatus) -> Option<Row> {
    let first_source = dataset.sources().first()?;
    let root = status.scanned_root.as_ref()?;
    // After a sync, `scanned_root` is the root of the sync's listing, which is not the root of any version. Use the
    // root of the version with that listing instead.
    let listed_version = status.version_at_sources().filter(|version| !version.has_root(root));
    let source_row = row_for_root(&dataset.metadata, status, listed_version.map_or(root, |version| &version.root));
    // If the source is itself one of the copies, it gets no separate row, so that it is not counted twice.
    let is_the_source = |dataset_copy: &DatasetCopy| {
        dataset_copy.state == CopyState::Ready
            && status.version_of(&dataset_copy.root).map(|version| version.number) == source_row.version
            && dataset.has_source_in(dataset_copy)
    };
    if status.homes.iter().any(is_the_source) {
        return None;
    }
    Some(copy_row(&StoredCopy {
        kind: "source",
        state: source_state(status),
        outage: status.source_outage.as_deref(),
        cluster: status.source_cluster.as_deref().unwrap_or_default(),
        uri: &first_source.mount_point,
        stored_bytes: source_row.bytes,
        price_per_gb_month: annotations::price_per_gb_month(&dataset.metadata),
        source_storage: &status.source_storage,
        time: status.scanned_time,
        ..source_row
    }))
}

/// A dataset's rows in `copies`, in `homes` (its copies in Storages) and in `outside_grants` (its data in locations
/// that its namespace is not granted).
pub(super) fn of_dataset(dataset: &Dataset, status: &DatasetStatus) -> Vec<Row> {
    let mut rows = Vec::from_iter(of_sources(dataset, status));
    rows.extend(
        status
            .outside
            .iter()
            .map(|place| outside_row(&dataset.metadata.namespace, &dataset.metadata.name, place, None)),
    );
    let distinct_copies = dataset.distinct_copies();
    for copy in &status.homes {
        rows.push(home_row(&dataset.metadata, copy));
        let is_source = dataset.has_source_in(copy);
        // A copy that only duplicates another one gets no row in `copies`, so that it is not counted twice.
        if !is_source && copy.state != CopyState::Removing && !distinct_copies.contains(&copy) {
            continue;
        }
        // A copy that serves as the source shows the source's problem, if it has none of its own.
        let is_unreadable = is_source && copy.state_name() == "Ready" && status.source_problem().is_some();
        let row_in_copy = |kind, root, stored_bytes| StoredCopy {
            kind,
            state: if is_unreadable { source_state(status) } else { copy.state_name() },
            seen: copy.seen_time.max(Some(copy.verified_time)),
            outage: copy.outage.as_deref(),
            rule: &copy.rule,
            is_left_by_undo: Some(copy.keeping.is_left_by_undo),
            storage: &copy.storage,
            cluster: &copy.cluster,
            uri: &copy.uri,
            stored_bytes: Some(stored_bytes),
            ..row_for_root(&dataset.metadata, status, root)
        };
        // One row for the version that the copy has now.
        let kind = if copy.mirror { "mirror" } else { "home" };
        let current_row = row_in_copy(kind, copy.root.as_str(), copy.bytes.saturating_add(copy.kept_bytes));
        let files = Some(copy.files);
        let bytes = Some(copy.bytes);
        let time = Some(copy.verified_time);
        rows.push(copy_row(&StoredCopy { files, bytes, time, ..current_row }));
        // One row for each earlier version that it keeps. Their space is counted in the row above.
        for root in copy.kept.iter().filter(|root| **root != copy.root) {
            let state = if copy.outage.is_some() || copy.state == CopyState::Removing {
                copy.state_name()
            } else if copy.holds_whole(root) {
                CopyState::Ready.as_str()
            } else {
                CopyState::Damaged.as_str()
            };
            rows.push(copy_row(&StoredCopy { state, ..row_in_copy("kept", root.as_str(), 0) }));
        }
    }
    rows
}

/// The row of `copies` for the stored record of a deleted dataset's copy; none if the record is invalid.
pub(super) fn of_orphan(value: &[u8]) -> Vec<Row> {
    let Some(orphan) = Orphan::from_bytes(value) else { return Vec::new() };
    vec![copy_row(&StoredCopy {
        namespace: &orphan.namespace,
        dataset: &orphan.dataset,
        kind: "orphan",
        is_current: Some(false),
        state: if orphan.is_namespace_deleted { "NamespaceDeleted" } else { "DatasetDeleted" },
        storage: &orphan.storage,
        cluster: &orphan.cluster,
        uri: &orphan.uri,
        files: Some(orphan.files),
        bytes: Some(orphan.bytes),
        stored_bytes: Some(orphan.stored_bytes),
        time: Some(orphan.verified_time),
        seen: orphan.seen_time,
        ..StoredCopy::default()
    })]
}

/// The rows of a repository's snapshots in `copies`, and in `outside_grants` where a namespace lacks a grant.
///
/// Anyone who may see a dataset sees its rows, so they reveal nothing about the repository except its name.
pub(super) fn of_repository(repository: &BackupRepository) -> Vec<Row> {
    let snapshot_row = |snapshot: &SnapshotInfo| {
        let (namespace, dataset) = snapshot.dataset.split_once('/')?;
        Some(copy_row(&StoredCopy {
            namespace,
            dataset,
            kind: "snapshot",
            state: CopyState::Ready.as_str(),
            repository: &repository.metadata.name,
            snapshot: &snapshot.id,
            root: &snapshot.root,
            files: Some(snapshot.files),
            bytes: Some(snapshot.bytes),
            stored_bytes: Some(snapshot.added_bytes),
            time: Some(snapshot.time),
            ..StoredCopy::default()
        }))
    };
    let ungranted_row = |snapshot: &SnapshotInfo| {
        let (namespace, dataset) = snapshot.dataset.split_once('/')?;
        let reason = repository.status.as_ref()?.outside.get(namespace)?.clone();
        let place = OutsidePlace {
            kind: "snapshot".to_owned(),
            bytes: Some(snapshot.bytes),
            reason,
            ..OutsidePlace::default()
        };
        Some(outside_row(namespace, dataset, &place, Some((&repository.metadata.name, &snapshot.id))))
    };
    let snapshots = || repository.status.iter().flat_map(|status| &status.snapshots);
    snapshots().filter_map(snapshot_row).chain(snapshots().filter_map(ungranted_row)).collect()
}
