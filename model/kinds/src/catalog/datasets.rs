//! ② The tables of datasets, their sources and their engines.

use fluvial_base::contents::Gaps;
use fluvial_base::table::{Row, Rows};

use super::declare::{annotations, json, non_empty, table};
use super::{accounts, addresses, copies, history};
use crate::answers::about::columns_problem;
use crate::kinds::data::dataset::history::Version;
use crate::kinds::data::dataset::{Dataset, DatasetStatus, EngineStatus};
use crate::kinds::fleet::site::Site;
use crate::kinds::parts::source::Mount;
use crate::meta::{DESCRIPTION, ObjectMeta};
use crate::status::redundancy::Redundancy;
use crate::uri::redacted;

table! {
    DATASETS = "datasets", "The datasets, with the totals of their current versions.",
    rows: [Rows::DATASET.named("name")],
    indexes: [[namespace, name], [name], [phase, total_bytes], [at_risk], [checked_at], [changed_at], [lacks_digests, namespace, name], [earlier_uids],
        [lacks_columns, namespace, name], [readme_truncated, namespace, name], [root, namespace, name],
        [queue_problem], [cache_loss], [drain_stalled]],
    fn dataset_row(dataset: &Dataset, meta: &ObjectMeta, status: &DatasetStatus, redundancy: &Redundancy) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        name: Text "Its name." = &meta.name;
        phase: Text "Such as `NotBound`, `Bound` or `Failed`." = status.phase.as_str();
        total_bytes: Integer "The size of its files." = status.total_bytes;
        files: Integer "The number of its files and symbolic links." = status.files;
        root: Text "The root of the current version; null before the first scan." = status.root.as_ref();
        engine: Text "The cache engine that serves it." = engine(dataset, status);
        labels: Text "Its labels, as a JSON object." = json(&meta.labels);
        created_at: Time "When it was created." = meta.creation_timestamp;
        version: Integer "The number of the current version." = Some(status.version).filter(|number| *number > 0);
        description: Text "The annotation `fluvial.io/description`." = meta.annotations.get(DESCRIPTION);
        annotations: Text "Its annotations, as a JSON object, without copies of its manifest." = annotations(meta);
        creator: Text "The user who created it." = meta.creator();
        places: Integer "How many places can supply the current version: the source and `copies`." = redundancy.places;
        copies: Integer "How many of those places are copies in Storages." = redundancy.copies;
        wanted_copies: Integer "How many copies a CopyRule asks for; null without one." = redundancy.wanted;
        at_risk: Integer "1 if a CopyRule is not met, or a loss has left the current version or a tagged version \
            in at most one place."
            = redundancy.risk.is_some();
        risk: Text "Why the dataset is at risk." = redundancy.risk.as_ref();
        tags_at_risk: Text "Its tags with too few copies, as a JSON array." = json(&redundancy.tags_at_risk);
        checked_at: Time "When a copy was last read in full and found intact."
            = status.homes.iter().filter_map(|copy| copy.keeping.verified_time).max();
        backed_up_at: Time "When its latest snapshot in `copies` was made." = None::<jiff::Timestamp>,
            or "SELECT max(c.verified_at) FROM copies c WHERE c.namespace = t.namespace AND c.dataset = t.name \
                AND c.kind = 'snapshot'";
        drain_problem: Text "Why a copy has not yet been moved out of a Storage that is being drained."
            = status.protection.as_ref().and_then(|protection| protection.drain_problem.as_ref());
        drain_stalled: Integer "1 if the drain cannot continue until a user acts."
            = status.protection.as_ref().is_some_and(|protection| protection.drain_stalled);
        queue_problem: Text "Why the queue of a source's change notifications cannot be read."
            = status.conditions.iter().find(|condition| condition.kind == crate::kinds::data::dataset::QUEUE_READABLE && condition.status == crate::meta::ConditionStatus::False).map(|condition| &condition.message);
        lacks_digests: Integer "1 if a search by digest can miss its files: some have no digest, or it was never scanned."
            = status.digests().is_none_or(|digests| digests.missing > 0);
        files_root: Text "The root of the manifest that `files` shows. It may have more digests than `root`."
            = status.digests().map(|digests| digests.root);
        owner: Text "The annotation `fluvial.io/owner`, or else the creator." = meta.owner();
        changed_at: Time "When the current version became current." = status.current_version().map(Version::changed_time);
        uid: Text "Its uid, which distinguishes it from an earlier dataset of the same name." = &meta.uid;
        earlier_uids: Text "The uids that it had before it was renamed, as a JSON array; null if it never was."
            = json(&status.earlier_uids).filter(|_| !status.earlier_uids.is_empty());
        rolled_back_to: Integer "The version that it is rolled back to; null without a rollback."
            = status.rollback.as_ref().map(|rollback| rollback.version);
        described_version: Integer "The version that `tables` and `columns` show: the current one, once its files are read."
            = status.described_version().map(|version| version.number);
        contents_root: Text "The root of that version's description."
            = status.described_version().and_then(|version| version.contents_root.as_ref());
        lacks_columns: Integer "1 if `columns` and searches can miss a column: the current version is not described, or not wholly."
            = status.current_version().is_none_or(Version::lacks_columns);
        columns_problem: Text "Why they can." = columns_problem(dataset);
        omitted_tables: Integer "The tables for which the description had no room." = gaps(status).map(|gaps| gaps.omitted_tables);
        skipped_files: Integer "The files that are damaged, beyond a limit, or in a format that is not read."
            = gaps(status).map(|gaps| gaps.skipped_files);
        unread_files: Integer "The files that were left out of a sample." = gaps(status).map(|gaps| gaps.unread_files);
        uncertain_tables: Integer "The tables whose columns may be missing or misnamed."
            = gaps(status).map(|gaps| gaps.uncertain_tables);
        readme_truncated: Integer "1 if searches see only the beginning of its README."
            = gaps(status).is_some_and(|gaps| gaps.readme_truncated);
        waiting_runs: Integer "The reported runs that have written it, and that `lineage` lacks until a scan finds their files."
            = status.reported_runs.iter().map(|waiting| waiting.run.run_count()).fold(0, u64::saturating_add);
        scan_problem: Text "Why its sources have not been scanned." = status.scan_problem();
        cache_loss: Text "Which versions are lost, because the only caches that had them lack files now." = status.cache_loss();
    }
}

table! {
    SOURCES = "sources", "Where each dataset is read from: its sources or, after a cutover, its copy.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset]],
    fn source_row(meta: &ObjectMeta, status: &DatasetStatus, source: &Mount, site: Option<&Site>) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        name: Text "The source's name." = non_empty(&source.name);
        uri: Text "Its location, without a login or query." = redacted(&source.mount_point);
        scheme: Text "Such as `s3` or `file`." = source.mount_point.split_once("://").map(|(scheme, _)| scheme);
        path: Text "Where it appears in the dataset; empty at the top." = source.tree_path();
        cluster: Text "The cluster that scans it." = status.source_cluster.as_ref();
        read_only: Integer "1 if it is marked read-only." = source.read_only;
        cloud: Text "The cloud of its server, if that is known." = site.and_then(|site| non_empty(&site.cloud));
        region: Text "The region of its server, if that is known." = site.and_then(|site| non_empty(&site.region));
    }
}

table! {
    ENGINES = "engines", "The external cache engines, by dataset and cluster.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset], [reported_ready]],
    fn engine_row(meta: &ObjectMeta, engine: &EngineStatus) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        cluster: Text "Where the engine runs." = &engine.cluster;
        engine: Text "Such as `alluxio`." = &engine.name;
        version: Text "The engine's release." = &engine.version;
        state: Text "`Ready`, `NotReady` or, while its cluster is, `Unreachable`." = if engine.ready { "Ready" } else { "NotReady" };
        message: Text "Why the engine is not ready." = &engine.message;
        reported_at: Time "While the engine is `Unreachable`, the last contact with its cluster." = None::<jiff::Timestamp>;
        reported_ready: Integer "1 if it was ready at its cluster's last report." = engine.ready;
    }
}

/// What the description that SQL shows leaves out.
fn gaps(status: &DatasetStatus) -> Option<Gaps> {
    status.described_version()?.trusted_gaps()
}

/// The name of the engine that serves a dataset: its first external engine, or else a runtime that Fluid serves, or
/// else the native cache.
fn engine(dataset: &Dataset, status: &DatasetStatus) -> String {
    let served_by_fluid = dataset.spec.runtimes.iter().find(|runtime| runtime.served_by_fluid == Some(true));
    let served_by_fluid =
        served_by_fluid.and_then(|runtime| Some(runtime.kind.as_ref()?.trim_end_matches("Runtime").to_lowercase()));
    status
        .engines
        .first()
        .map(|engine| engine.name.clone())
        .or(served_by_fluid)
        .unwrap_or_else(|| "nodecache".to_owned())
}

/// A dataset's rows in all tables.
///
/// When an update is projected, `other` is the dataset's state before or after it. The rows of versions that are
/// identical in both states are then left out.
pub(super) fn of_dataset(dataset: &Dataset, other: Option<&Dataset>) -> Vec<Row> {
    let none = DatasetStatus::default();
    let meta = &dataset.metadata;
    let status = dataset.status.as_ref().unwrap_or(&none);
    let mut rows = vec![dataset_row(dataset, meta, status, &dataset.redundancy())];
    let site = |source: &Mount| status.source_sites.get(&format!("/{}", source.tree_path()));
    rows.extend(dataset.sources().iter().map(|source| source_row(meta, status, source, site(source))));
    rows.extend(status.engines.iter().map(|engine| engine_row(meta, engine)));
    rows.extend(copies::of_dataset(dataset, status));
    rows.extend(accounts::of_dataset(dataset, status));
    rows.extend(addresses::of_dataset(dataset, status));
    rows.extend(history::of_dataset(meta, status, other.and_then(|other| other.status.as_ref()).unwrap_or(&none)));
    rows
}
