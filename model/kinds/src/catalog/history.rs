//! ② The tables of versions and of lineage.

use fluvial_base::table::{Row, Rows};
use jiff::Timestamp;

use super::declare::{json, non_empty, table};
use crate::kinds::dataset::history::{Version, VersionId};
use crate::kinds::{DATA_GROUP, DataProcessStatus, DatasetStatus};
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
        restore_point: Integer "1 if the copies of a CopyRule keep it." = version.restore_point.is_some();
        kept_until: Time "When the restore point expires; null until the copies have a newer version."
            = version.restore_point.and_then(|point| point.expiry());
    }
}

struct Job<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: &'a str,
    creator: Option<&'a str>,
    finished: Option<Timestamp>,
    inputs: &'a [VersionId],
}

table! {
    LINEAGE = "lineage",
    "What jobs read and wrote: a row for each pair of an input and an output. It lasts as long as the output's \
     version or, without an output, as long as the job.",
    rows: [
        Rows::DATASET.named("output_dataset").when("output_dataset IS NOT NULL"),
        Rows::namespaced(DATA_GROUP, "dataprocesses").named("job").when("output_dataset IS NULL"),
    ],
    indexes: [[namespace, output_dataset, output_version, job], [namespace, input_dataset]],
    fn lineage_row(job: &Job<'_>, input: Option<&VersionId>, output: Option<(&str, &Version)>) {
        namespace: Text "The namespace of the job and its datasets." = job.namespace;
        job: Text "The DataProcess's name." = job.name;
        job_uid: Text "The job's uid, which distinguishes jobs of the same name." = job.uid;
        creator: Text "The user who created it." = job.creator;
        finished_at: Time "When it ended." = job.finished;
        input_dataset: Text "A dataset that the job read; null if it read none." = input.map(|it| &it.dataset);
        input_version: Integer "The version that the job read." = input.map(|it| it.version);
        input_root: Text "The input version's root when the job read it." = input.map(|it| &it.root);
        output_dataset: Text "A dataset that the job wrote; null if it wrote none." = output.map(|(name, _)| name);
        output_version: Integer "The version that the job made." = output.map(|(_, it)| it.number);
        output_root: Text "The output version's root." = output.map(|(_, it)| &it.root);
    }
}

/// The rows of a dataset's versions and their lineage. Versions that are identical in `other` are left out.
pub(super) fn of_dataset(meta: &ObjectMeta, status: &DatasetStatus, other: &DatasetStatus) -> Vec<Row> {
    // Do not rely on the order of the versions: a user who may write the status can store any list.
    let are_sorted = [status, other].iter().all(|it| it.versions.is_sorted_by(|a, b| a.number < b.number));
    let others = if are_sorted { other.versions.as_slice() } else { &[] };
    let mut rows = Vec::new();
    for version in &status.versions {
        let is_current = version.number == status.version;
        let found = others.binary_search_by_key(&version.number, |it| it.number);
        if found.is_ok_and(|at| others[at] == *version) && is_current == (version.number == other.version) {
            continue;
        }
        rows.push(version_row(meta, version, is_current));
        for producer in &version.made_by {
            let job = Job {
                namespace: &meta.namespace,
                name: &producer.name,
                uid: &producer.uid,
                creator: non_empty(&producer.creator),
                finished: Some(producer.time),
                inputs: &producer.inputs,
            };
            let inputs = job.inputs.iter().map(Some).chain(job.inputs.is_empty().then_some(None));
            rows.extend(inputs.map(|input| lineage_row(&job, input, Some((&meta.name, version)))));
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
    };
    job.inputs.iter().map(|input| lineage_row(&job, Some(input), None)).collect()
}
