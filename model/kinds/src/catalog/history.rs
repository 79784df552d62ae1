//! ② The tables of versions and of lineage.

use fluvial_base::table::{Row, Rows};
use jiff::Timestamp;

use super::declare::{json, non_empty, table};
use crate::decoding::names::DATA_GROUP;
use crate::kinds::data::dataset::DatasetStatus;
use crate::kinds::data::dataset::history::{Producer, Version, VersionId};
use crate::kinds::operations::dataprocess::DataProcessStatus;
use crate::kinds::parts::operation_ref::OperationPhase;
use crate::meta::ObjectMeta;

table! {
    VERSIONS = "versions", "The history of each dataset.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset, version]],
    fn version_row(meta: &ObjectMeta, version: &Version, is_current: bool) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        version: Integer "The version's number." = version.number;
        created_at: Time "When it was first seen." = version.time;
        replaced_at: Time "When it last stopped being current." = version.replaced_time;
        current: Integer "1 for the current version." = is_current;
        tags: Text "Its tags, as a JSON array." = json(&version.tags);
        cause: Text "What first revealed the version, such as `scan`, `job` or `restore`." = version.cause.as_str();
        files: Integer "The number of its files and symbolic links." = version.files;
        directories: Integer "The number of its directories." = version.directories;
        bytes: Integer "The size of its files." = version.bytes;
        root: Text "The root of its manifest." = &version.root;
        aliases: Text "The roots of the version's other manifests, as a JSON array." = json(&version.aliases);
        digested: Integer "1 if every file's digest is known." = version.digests().missing == 0;
        in_use: Integer "1 if a mount, Placement or job has pinned it." = version.in_use;
        restore_point: Integer "1 if copies keep it for a while, for a CopyRule or so that a sync can be undone." = version.restore_point.is_some();
        kept_until: Time "When the restore point expires; null until the copies have a newer version."
            = version.restore_point.and_then(|point| point.expiry());
        lacks_columns: Integer "1 if it is not described, or not wholly." = version.lacks_columns();
    }
}

/// The most bytes that the rows of one job and version spend on repeating its other inputs.
const MAX_REPEATED_BYTES: usize = 256 << 10;

struct Job<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: &'a str,
    creator: Option<&'a str>,
    finished: Option<Timestamp>,
    inputs: &'a [VersionId],
    other_inputs: Option<String>,
    has_failed: bool,
    /// For a job with an output: its record, and the number of the version that it wrote.
    record: Option<(&'a Producer, u64)>,
}

table! {
    LINEAGE = "lineage",
    "What jobs read and wrote: a row for each pair of an input and a version that has files of the job. It lasts as \
     long as that version or, without an output, as long as the job. A query gives no warning of gaps: a reported run \
     has no rows while it counts in `datasets.waiting_runs`, and `omitted_inputs` and `omitted_runs` count what limits \
     have cut.",
    rows: [
        Rows::DATASET.named("output_dataset").when("output_dataset IS NOT NULL"),
        Rows::namespaced(DATA_GROUP, "dataprocesses").named("job").when("output_dataset IS NULL"),
    ],
    indexes: [[namespace, output_dataset, output_version, job], [namespace, input_dataset], [input_namespace, namespace]],
    fn lineage_row(job: &Job<'_>, input: Option<&VersionId>, output: Option<(&str, &Version)>) {
        namespace: Text "The namespace of the job and its output." = job.namespace;
        job: Text "The name of the DataProcess, or of the job that was reported." = job.name;
        job_uid: Text "The job's uid, which distinguishes jobs of the same name." = job.uid;
        creator: Text "The user who created it." = job.creator;
        finished_at: Time "When it ended." = job.finished;
        input_dataset: Text "A dataset that the job read; null if it read none." = input.map(|it| &it.dataset);
        input_version: Integer "The version that the job read; null until a scan has found it."
            = input.filter(|input| input.awaited_write.is_none()).map(|input| input.version);
        input_root: Text "The input version's root when the job read it."
            = input.filter(|input| input.awaited_write.is_none()).map(|input| &input.root);
        output_dataset: Text "A dataset that the job wrote; null if it wrote none." = output.map(|(name, _)| name);
        output_version: Integer "The version that the job made, or a later one with some of its files unchanged." = output.map(|(_, version)| version.number);
        output_root: Text "The output version's root." = output.map(|(_, version)| &version.root);
        written_version: Integer "The version that the job made." = job.record.map(|(_, number)| number);
        input_namespace: Text "The input's namespace."
            = input.map(|input| non_empty(&input.namespace).unwrap_or(job.namespace));
        input_uid: Text "The input's uid, which distinguishes datasets of the same name." = input.map(|input| &input.uid);
        input_deleted: Integer "1 if the input has been deleted, whatever has its name now, or if you may not see it."
            = input.is_none().then_some(false),
            or "SELECT CASE WHEN EXISTS (SELECT 1 FROM datasets d WHERE d.namespace = t.input_namespace \
                AND d.name = t.input_dataset AND d.uid = t.input_uid) THEN 0 ELSE NOT EXISTS (SELECT 1 FROM datasets d \
                WHERE d.earlier_uids > '' AND instr(d.earlier_uids, t.input_uid) > 0) END";
        input_renamed_to: Text "The input's name now, if it was renamed after the job." = None::<&str>,
            or "SELECT d.name FROM datasets d WHERE d.earlier_uids > '' AND instr(d.earlier_uids, t.input_uid) > 0";
        failed: Integer "1 if the job has failed or was cancelled." = job.has_failed;
        reported: Integer "1 if a client has reported the run, and Fluvial has not seen it."
            = job.record.is_some_and(|(record, _)| record.reported);
        other_inputs: Text "The places that a reported run has read and that belong to no dataset, as a JSON array. A very long one is in only one row of each job and version."
            = job.other_inputs.as_deref();
        runs: Integer "How many runs of a reported job have written the version. The inputs are those of all of them."
            = job.record.map_or(1, |(record, _)| record.run_count());
        omitted_inputs: Integer "About how many inputs of the job a limit has cut."
            = job.record.map_or(0, |(record, _)| record.omitted_inputs);
        omitted_runs: Integer "In the rows of a version's first job: how many runs of other jobs a limit has cut."
            = job.record.map_or(0, |(record, _)| record.omitted_runs);
    }
}

/// The jobs that wrote the files of a version, including the files that it inherits from earlier versions. Each comes
/// with the number of the version that it made.
fn makers<'a>(status: &'a DatasetStatus, version: &'a Version) -> impl Iterator<Item = (&'a Producer, u64)> {
    let ancestors = version.inherited().iter().filter_map(|number| status.version_numbered(*number));
    ancestors.chain([version]).flat_map(|made| made.made_by.iter().map(|producer| (producer, made.number)))
}

/// The rows of a dataset's versions and their lineage. `other_status` is the status before or after an update; versions
/// that are identical there are left out, since their rows do not change.
pub(super) fn of_dataset(meta: &ObjectMeta, status: &DatasetStatus, other_status: &DatasetStatus) -> Vec<Row> {
    // The binary search needs sorted versions, but a user who may write the status can store any list. If either is
    // unsorted, no version is left out.
    let are_sorted =
        [status, other_status].iter().all(|status| status.versions.is_sorted_by(|a, b| a.number < b.number));
    let other_versions = if are_sorted { other_status.versions.as_slice() } else { &[] };
    let mut rows = Vec::new();
    for version in &status.versions {
        let is_current = version.number == status.version;
        let position = other_versions.binary_search_by_key(&version.number, |version| version.number);
        let is_same = position.is_ok_and(|index| other_versions[index] == *version)
            && is_current == (version.number == other_status.version);
        if is_same && makers(status, version).eq(makers(other_status, version)) {
            continue;
        }
        rows.push(version_row(meta, version, is_current));
        for (producer, number) in makers(status, version) {
            let mut job = Job {
                namespace: &meta.namespace,
                name: &producer.name,
                uid: &producer.uid,
                creator: non_empty(&producer.creator),
                finished: Some(producer.time),
                inputs: &producer.inputs,
                other_inputs: if producer.other_inputs.is_empty() { None } else { json(&producer.other_inputs) },
                has_failed: producer.failed,
                record: Some((producer, number)),
            };
            // A job without inputs still gets one row.
            for input in producer.inputs.iter().map(Some).chain(producer.inputs.is_empty().then_some(None)) {
                rows.push(lineage_row(&job, input, Some((&meta.name, version))));
                job.other_inputs.take_if(|text| text.len() * producer.inputs.len() > MAX_REPEATED_BYTES);
            }
        }
    }
    rows
}

/// The lineage rows of a job that has no outputs. The lineage of other jobs is stored with the versions that they made.
pub(super) fn of_process(meta: &ObjectMeta, status: &DataProcessStatus) -> Vec<Row> {
    let job = Job {
        namespace: &meta.namespace,
        name: &meta.name,
        uid: &meta.uid,
        creator: meta.creator(),
        finished: status.operation.finished_time,
        inputs: if status.outputs.is_empty() { &status.inputs } else { &[] },
        other_inputs: None,
        has_failed: matches!(status.operation.phase, OperationPhase::Failed | OperationPhase::Cancelled),
        record: None,
    };
    job.inputs.iter().map(|input| lineage_row(&job, Some(input), None)).collect()
}
