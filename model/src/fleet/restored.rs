//! ② The changes that a restored hub makes to the objects in its snapshot, because copies and repositories may have
//! changed since the snapshot.
//!
//! The functions work on JSON, so that fields from any release are preserved.

use fluvial_kinds::kinds::data::backuprepository::PRUNE_REQUESTED;
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::datasets::dataset_controller::rescan;

/// An upper bound on the versions that a dataset gets per second.
const VERSIONS_A_SECOND: u64 = 10;
/// The smallest jump of version numbers, in case the clock is wrong.
const MIN_VERSION_JUMP: u64 = 1000;

/// Edits a Dataset that comes from a hub snapshot of the given `age`, because its sources and copies may have changed
/// since. A dataset that was never scanned is left alone.
pub fn dataset(dataset: &mut Value, epoch: u64, age: SignedDuration) {
    if dataset.pointer("/status/root").is_none_or(Value::is_null) {
        return;
    }

    // Request a new scan of the sources.
    dataset["metadata"]["annotations"][rescan::REQUESTED] = format!("{}{epoch}", rescan::BY_HUB_RESTORE).into();

    // Skip all version numbers that may have been assigned since the snapshot.
    let status = &mut dataset["status"];
    let last_number =
        status["versions"].as_array().and_then(|versions| versions.last()?["number"].as_u64()).unwrap_or(1);
    let skipped_numbers =
        MIN_VERSION_JUMP.saturating_add(age.as_secs().max(0).unsigned_abs().saturating_mul(VERSIONS_A_SECOND));
    status["nextVersion"] =
        last_number.max(status["nextVersion"].as_u64().unwrap_or_default()).saturating_add(skipped_numbers).into();
    // A pending removal is dropped, because the results of its checks are as old as the snapshot.
    status.as_object_mut().and_then(|status| status.remove("removal"));

    // Mark the ownership claim of each copy (`homes`) as unconfirmed, so that it is compared before the next write.
    for copy in status.get_mut("homes").and_then(Value::as_array_mut).into_iter().flatten() {
        if copy["claim"].get("conflict").is_none() {
            copy["claim"]["unconfirmed"] = true.into();
            copy["claim"]["takenOver"] = false.into();
        }
    }
}

/// Prepares a restored BackupRepository: pauses its retention, and drops a pending request to prune it.
pub fn repository(repository: &mut Value) {
    let meta = &repository["metadata"];
    let generation = meta["generation"].clone();
    let request = meta["annotations"][PRUNE_REQUESTED].clone();
    repository["status"]["restoredGeneration"] = generation;
    repository["status"]["pruneHandled"] = if request.is_null() { json!("") } else { request };
}

/// Edits an assignment that comes from a hub snapshot, so that its work continues without applying retention or taking
/// over another owner's target.
///
/// Returns whether to keep the assignment: a prune task must be dropped.
pub fn assignment(work: &mut Value) -> bool {
    let work = if work["work"] == "paused" { &mut work["paused"] } else { work };
    if let Some(take_over) = work.pointer_mut("/guard/claim/1/take_over") {
        *take_over = false.into();
    }
    work.as_object_mut().and_then(|fields| fields.remove("retention"));
    work["task"]["task"] != "prune"
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::DatasetKey;
    use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
    use fluvial_kinds::kinds::data::dataset::Dataset;
    use fluvial_kinds::uri::Uri;

    use super::*;
    use crate::protocol::desired::{Endpoint, RepositoryTask, RepositoryWork, Work};

    // So that it reuses no version number, a restored hub skips 1,000 numbers, plus ten for each second since the
    // snapshot.
    #[test]
    fn dataset_is_rescanned_distrusts_its_copies_and_skips_version_numbers() {
        let never = json!({"metadata": {"name": "d"}, "spec": {}});
        let mut same = never.clone();
        dataset(&mut same, 7, SignedDuration::ZERO);
        assert_eq!(same, never);
        let copy = json!({
            "storage": "st", "cluster": "a", "uri": "file:///st/d", "root": "r", "bytes": 1, "files": 1, "state": "Ready",
            "verifiedTime": "2026-01-01T00:00:00Z",
        });
        let mut stored = serde_json::to_value(Dataset::new("ns", "d", Default::default())).unwrap();
        stored["status"] = json!({"root": "r", "versions": [{"number": 4}], "homes": [copy]});
        dataset(&mut stored, 7, SignedDuration::from_mins(1));
        assert_eq!(stored["metadata"]["annotations"][rescan::REQUESTED], "restored-7");
        stored["status"]["versions"] = json!([]);
        let status = serde_json::from_value::<Dataset>(stored).unwrap().status.unwrap();
        assert_eq!((status.next_version, status.homes[0].claim.unconfirmed), (1604, true));
    }

    // After a hub is restored, backups do not apply their retention policy until you edit or prune the repository.
    #[test]
    fn nothing_is_pruned() {
        let mut stored = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "BackupRepository",
            "metadata": {"name": "r", "generation": 3, "annotations": {PRUNE_REQUESTED: "then"}},
            "spec": {"uri": "s3://bin/r", "passwordSecretRef": {"name": "p", "key": "k"}, "retention": {"keepLast": 1}},
        });
        repository(&mut stored);
        let mut restored: BackupRepository = serde_json::from_value(stored).unwrap();
        assert!(restored.is_retention_paused() && restored.status.as_ref().unwrap().prune_handled == "then");
        restored.metadata.generation += 1;
        assert!(!restored.is_retention_paused(), "an edit is the user's word");

        let stays = |task| {
            let repository = DatasetKey::default();
            let endpoint = Endpoint::new(Uri::parse("s3://bin/r").unwrap());
            let work = RepositoryWork { repository, endpoint, request: String::new(), task, preconditions: None };
            assignment(&mut serde_json::to_value(Work::Repository(work)).unwrap())
        };
        assert!(!stays(RepositoryTask::Prune { retention: None }) && stays(RepositoryTask::List { create: false }));
    }
}
