//! Tests of a Dataset's volume, claim and status.

use fluvial_base::cache::{CacheReport, DatasetKey};
use fluvial_kinds::kinds::data::dataset::DatasetSpec;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, ExternalCache};

use super::*;

fn dataset() -> Dataset {
    let mut dataset = Dataset::new("vision", "set", DatasetSpec::default());
    dataset.metadata.uid = "0123456789".to_owned();
    dataset.metadata.generation = 3;
    dataset.spec.mounts = vec![Mount { mount_point: "s3://bucket".into(), ..Mount::default() }];
    dataset
}

pub(crate) fn cache() -> CacheWork {
    CacheWork {
        dataset: DatasetKey { namespace: "vision".into(), name: "set".into(), uid: "u".into() },
        root: "r".into(),
        on_demand: true,
        own: true,
        ..CacheWork::default()
    }
}

fn ready() -> DatasetState {
    let held = CacheReport { root: "r".into(), total_bytes: 2048, total_files: 3, ..CacheReport::default() };
    DatasetState { cache: Some(cache()), cache_report: Some(held), workers: 1, ..DatasetState::default() }
}

/// Computes the Dataset's status, and returns its phase and the reason of its only condition.
fn phase_and_reason(
    dataset: &Dataset,
    runtime: Option<&BoundRuntime>,
    known_as: Result<&str, &Refusal>,
    dataset_state: Option<&DatasetState>,
) -> (DatasetPhase, String) {
    let now = Timestamp::UNIX_EPOCH;
    let status = status(&Inputs {
        dataset,
        runtime,
        known_as,
        dataset_state,
        referencing_datasets: &[],
        choice: &Choice::Native,
        binding: &Binding::Bound,
        surroundings: &Surroundings::default(),
        now,
    });
    assert_eq!(status.observed_generation, 3);
    (status.phase, status.conditions[0].reason.clone())
}

#[test]
fn every_state_has_its_phase_and_its_reason() {
    let plain = dataset();
    let ready = ready();
    let mut brought = dataset();
    brought.metadata.labels.insert(FROM_HUB.to_owned(), "true".to_owned());
    let mut foreign = dataset();
    foreign.spec.mounts = vec![Mount { mount_point: "ceph://10.0.0.1:6789".into(), ..Mount::default() }];
    let problem = |retrying| Problem { reason: "NotFound".into(), message: "no bucket".into(), retrying };
    let broken = |retrying| DatasetState { problem: Some(problem(retrying)), ..DatasetState::default() };
    let away = Refusal::HubUnreachable("gone".into());
    let refused = Refusal::Final("no".into());
    let runtime = BoundRuntime { kind: Some("AlluxioRuntime".into()), ..BoundRuntime::default() };
    let alluxio = Some(&runtime);
    let stale = |retrying| DatasetState { problem: Some(problem(retrying)), ..ready.clone() };
    let mut empty = dataset();
    empty.spec.mounts.clear();
    let cache = Some(CacheWork { unreadable: "1 failed: \"a\"".into(), ..cache() });
    let partly = DatasetState { cache, ..ready.clone() };
    let unreadable = DatasetState { cache_report: Some(CacheReport::default()), ..partly.clone() };
    let failing = |total_files| {
        let report = CacheReport { total_files, problem: Some(problem(false)), ..CacheReport::default() };
        DatasetState { cache_report: Some(report), ..ready.clone() }
    };
    use DatasetPhase::{Bound, Failed, NotBound};
    for (found, expected) in [
        (phase_and_reason(&brought, None, Ok("set"), Some(&failing(0))), (Failed, "CacheUnavailable")),
        (phase_and_reason(&brought, None, Ok("set"), Some(&failing(3))), (Bound, "CacheDegraded")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&partly)), (Bound, "FilesUnreadable")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&unreadable)), (Failed, "FilesUnreadable")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&ready)), (Bound, "Served")),
        (phase_and_reason(&brought, None, Ok("set"), Some(&ready)), (Bound, "Served")),
        (phase_and_reason(&plain, None, Ok("set"), Some(&ready)), (NotBound, "NoRuntime")),
        (phase_and_reason(&plain, alluxio, Err(&away), None), (NotBound, "HubAway")),
        (phase_and_reason(&plain, alluxio, Err(&refused), None), (Failed, "Refused")),
        (phase_and_reason(&plain, alluxio, Ok("set"), None), (NotBound, "Listing")),
        (phase_and_reason(&empty, alluxio, Ok("set"), None), (Failed, "NoMounts")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&stale(true))), (Bound, "SourceUnreadable")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&stale(false))), (Failed, "SourceUnreadable")),
        (phase_and_reason(&foreign, alluxio, Ok("set"), None), (Failed, "Unsupported")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&broken(true))), (NotBound, "SourceUnreadable")),
        (phase_and_reason(&plain, alluxio, Ok("set"), Some(&broken(false))), (Failed, "SourceUnreadable")),
    ] {
        assert_eq!(found, (expected.0, expected.1.to_owned()));
    }
}

#[test]
fn read_only_volume_is_explained_only_if_writing_was_requested() {
    let mut dataset = dataset();
    let mut state = ready();
    let is_explained =
        |dataset: &Dataset, state: &DatasetState| served_message(dataset, Some(state)).contains("but not write");
    assert!(!is_explained(&dataset, &state));
    dataset.spec.access_modes = vec!["ReadWriteOnce".into()];
    assert!(is_explained(&dataset, &state));
    let vineyard = ExternalCache { engine: "vineyard".into(), ..ExternalCache::default() };
    state.cache = Some(CacheWork { external: Some(vineyard), ..cache() });
    assert!(!is_explained(&dataset, &state), "clients write through the socket");
    dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    state.cache = Some(CacheWork { write_targets: vec![Endpoint::engine()], ..cache() });
    assert!(!is_explained(&dataset, &state));
}

#[test]
fn status_has_numeric_and_text_sizes_and_is_idempotent() {
    let mut dataset = dataset();
    let ready = ready();
    let status_at = |dataset: &Dataset, second| {
        let now = Timestamp::from_second(second).unwrap();
        let dataset_state = Some(&ready);
        let referencing_datasets = &["a/b".to_owned()];
        let runtime = Some(&BoundRuntime::default());
        status(&Inputs {
            dataset,
            runtime,
            known_as: Ok("set"),
            dataset_state,
            referencing_datasets,
            choice: &Choice::Native,
            binding: &Binding::Bound,
            surroundings: &Surroundings::default(),
            now,
        })
    };
    let reported = status_at(&dataset, 0);
    assert_eq!((reported.total_bytes, reported.ufs_total.as_str()), (2048, "2.00KiB"));
    assert_eq!((reported.files, reported.file_num.as_str()), (3, "3"));
    dataset.status = Some(reported.clone());
    assert_eq!(status_at(&dataset, 60), reported);
}

#[test]
fn first_status_of_a_new_dataset_is_deferred() {
    let mut dataset = dataset();
    let runtime = BoundRuntime::default();
    let ready = ready();
    let at = |second| Timestamp::from_second(second).unwrap();
    dataset.metadata.creation_timestamp = Some(at(100));
    let waits = |dataset: &Dataset, runtime, known_as, dataset_state, now| {
        Inputs {
            dataset,
            runtime,
            known_as,
            dataset_state,
            referencing_datasets: &[],
            choice: &Choice::Native,
            binding: &Binding::Bound,
            surroundings: &Surroundings::default(),
            now: at(now),
        }
        .status_delay(at(100))
    };
    let runtime = Some(&runtime);
    let away = Refusal::HubUnreachable("gone".into());
    assert_eq!(waits(&dataset, runtime, Ok("set"), None, 102), Some(Duration::from_secs(3)));
    assert_eq!(waits(&dataset, runtime, Ok("set"), None, 105), None, "it takes long");
    assert_eq!(waits(&dataset, runtime, Ok("set"), Some(&ready), 102), None, "it is served");
    assert_eq!(waits(&dataset, runtime, Err(&away), None, 102), None);
    assert_eq!(waits(&dataset, None, Ok("set"), None, 102), Some(Duration::from_secs(3)), "its runtime comes later");
    dataset.status = Some(DatasetStatus::default());
    assert_eq!(waits(&dataset, runtime, Ok("set"), None, 102), None, "something was said");
}

#[test]
fn first_status_is_deferred_while_other_new_datasets_make_progress() {
    let mut dataset = dataset();
    let runtime = BoundRuntime::default();
    let ready = ready();
    let at = |second| Timestamp::from_second(second).unwrap();
    dataset.metadata.creation_timestamp = Some(at(0));
    let surroundings = &Surroundings::default();
    let pending = Inputs {
        dataset: &dataset,
        runtime: Some(&runtime),
        known_as: Ok("set"),
        dataset_state: Some(&ready),
        referencing_datasets: &[],
        choice: &Choice::Native,
        binding: &Binding::Pending,
        surroundings,
        now: at(40),
    };
    assert_eq!(pending.progress_time(), Some(at(0)));
    assert_eq!(Inputs { binding: &Binding::Bound, ..pending }.progress_time(), Some(at(40)));

    let delay =
        |now, progress| Inputs { now: at(now), ..pending }.status_delay(at(progress)).map(|delay| delay.as_secs());
    assert_eq!([delay(40, 38), delay(40, 35)], [Some(3), None]);
    assert_eq!([delay(119, 119), delay(120, 120)], [Some(1), None], "the delay has a limit");
    assert_eq!(delay(-60, -60), None, "the API server's clock is ahead");
}

#[test]
fn the_pods_of_a_model_keep_their_version_unless_its_dataset_says_otherwise() {
    let mut dataset = dataset();
    assert!(!pins_version(&dataset));
    dataset.metadata.annotations.insert(models::MODEL.into(), "acme/chat".into());
    assert!(pins_version(&dataset));
    dataset.metadata.annotations.insert(PIN_VERSION.into(), "false".into());
    assert!(!pins_version(&dataset));
}

#[test]
fn a_claim_finds_the_volume_of_its_dataset() {
    let mut dataset = dataset();
    dataset.spec.access_modes = vec!["ReadOnlyMany".into(), "ReadWriteMany".into()];
    let [name, second] = volume_names(&dataset);
    assert_eq!((name.as_str(), second.as_str()), ("vision-set", "vision-set-01234567"));
    let volume = volume(&dataset, &name, "vision/set-a", "csi.fluvial.io");
    let claim = claim(&dataset);
    assert_eq!(volume["spec"]["csi"]["volumeHandle"], "vision/set-a");
    assert_eq!(claim["spec"]["selector"]["matchLabels"], volume["metadata"]["labels"]);
    for field in ["accessModes", "storageClassName"] {
        assert_eq!(claim["spec"][field], volume["spec"][field]);
    }
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "1Gi");
    assert_eq!(volume["spec"]["accessModes"][0], "ReadWriteMany");
    assert_eq!(volume["spec"]["claimRef"]["name"], claim["metadata"]["name"]);
}
