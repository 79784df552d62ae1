//! Syncs into a PersistentVolumeClaim.

use fluvial_kinds::registration::CLUSTER_LABEL;

use super::*;

/// An operation that copies a Dataset of cluster `a` from `source` to the claim `target`.
fn to_claim(mode: MigrateMode, source: &str, target: &str, cluster: &str) -> Run {
    let mut run = Run::new(mode);
    run.world.dataset.metadata.labels.insert(CLUSTER_LABEL.to_owned(), "a".to_owned());
    run.world.dataset.spec.mounts[0].mount_point = source.into();
    let claim = ExternalStorage { uri: target.into(), cluster: cluster.into(), ..ExternalStorage::default() };
    run.world.operation.spec.to = DataEnd { external_storage: Some(claim), ..DataEnd::default() };
    run
}

// Promise: kubernetes/claim-targets
#[test]
fn a_claim_that_overlaps_the_source_is_refused() {
    for (target, cluster, overlaps) in [
        ("pvc://disk/data", "a", true),
        ("pvc://disk/data/inner", "", true),
        ("pvc://disk", "a", true),
        ("pvc://disk/beside", "a", false),
        ("pvc://disk/data", "b", false),
    ] {
        let (_, message) = to_claim(MigrateMode::Sync, "pvc://disk/data", target, cluster).step(None);
        assert_eq!(message.contains("overlaps the dataset's source"), overlaps, "{target} in {cluster:?}: {message}");
    }
}

// In mode `copy`, `maxDelete` defaults to 0. Files of the same name are replaced, and `lost+found` stays. A dataset
// remembers its last 100 claims, and forgets them when it is deleted.
// Promise: kubernetes/claim-targets
#[test]
fn a_claim_loses_files_only_on_request() {
    for (mode, delete_foreign, max_delete) in [
        (MigrateMode::Copy, false, Some(0)),
        (MigrateMode::Sync, false, None),
        (MigrateMode::Sync, true, Some(fluvial_base::copies::transfer::UNLIMITED)),
    ] {
        let mut run = to_claim(mode, "s3://source/d", "pvc://disk", "a");
        run.world.operation.spec.delete_foreign = delete_foreign;
        let (_, message) = run.step(None);
        assert!(run.assigned.is_some(), "{mode:?}: {message}");
        let Some(rules) = run.work().mirror().map(|mirror| mirror.rules) else { panic!("{mode:?} updates no mirror") };
        assert_eq!((rules.delete_foreign, rules.max_delete), (delete_foreign, max_delete), "{mode:?}");
    }
}

// Promise: sync/links
#[test]
fn a_claim_gets_all_links_even_if_they_have_failed_the_scan() {
    let mut run = to_claim(MigrateMode::Sync, "pvc://old", "pvc://disk", "a");
    let failed = serde_json::json!({ "conditions": [{
        "type": scanned::CONDITION,
        "status": "False",
        "reason": scanned::SOURCE_UNREADABLE,
        "message": "the link points outside the tree",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }] });
    run.world.dataset.status = Some(serde_json::from_value(failed).unwrap());
    // Step twice: the first step starts the pass, and the second computes the running pass's sources again.
    for _ in 0..2 {
        let (_, message) = run.step(None);
        assert!(run.assigned.is_some(), "{message}");
        assert!(run.work().sources[0].keeps_links);
    }
    assert!(!crate::endpoint::mount_endpoints(&run.world.dataset)[0].keeps_links, "its versions would change");
}
