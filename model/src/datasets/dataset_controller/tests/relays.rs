//! Tests of caches that read through the agents of other clusters.

mod cheaper_caches;

use fluvial_base::cache::{ClaimedVersions, FailedRead, Reach};

use super::*;
use crate::protocol::desired::{CacheWork, ServeWork, write_probe_id};
use crate::protocol::report::ServeReport;
use crate::tenancy::residency::tests::grants;

impl World {
    /// Returns a test world of Kubernetes `clusters` whose agents all accept connections. The first cluster has scanned
    /// the dataset, and the dataset is placed in the second.
    fn apart(uri: &str, clusters: &[&str]) -> Self {
        let mut world = Self::new(uri, clusters);
        for name in clusters {
            let agent = world.agent(name);
            agent.address = format!("{name}.example:7462");
            agent.agent_version = "1".into();
            agent.platform = "kubernetes".into();
        }
        world.dataset.metadata.labels.insert(registration::CLUSTER_LABEL.into(), clusters[0].into());
        let source_cluster = Some(clusters[0].to_owned());
        world.dataset.status = Some(DatasetStatus { observed_generation: 1, source_cluster, ..Default::default() });
        world.move_on("1");
        world.place_in(&clusters[1..2]);
        world
    }

    fn agent(&mut self, cluster: &str) -> &mut ClusterStatus {
        self.clusters.get_mut(cluster).unwrap().status.as_mut().unwrap()
    }

    fn cache_in(&self, cluster: &str) -> Option<CacheWork> {
        self.plan().assignments.into_iter().find_map(|(at, work)| match work.0 {
            Work::Cache(work) if at == cluster => Some(work),
            _ => None,
        })
    }

    fn status_in(&self, cluster: &str) -> CacheLocationStatus {
        self.plan()
            .cache_locations
            .into_iter()
            .find(|location| location.spec.cluster == cluster)
            .unwrap()
            .status
            .unwrap()
    }

    fn served_by(&self, cluster: &str) -> Vec<ServeWork> {
        let own = self.plan().assignments.into_iter().filter(|(at, _)| at == cluster);
        own.filter_map(|(_, work)| if let Work::Serve(work) = work.0 { Some(work) } else { None }).collect()
    }

    fn report_complete(&mut self, cluster: &str) {
        let report =
            CacheReport { phase: CachePhase::Ready, root: "1".repeat(64), cached_files: 1, ..Default::default() };
        self.add_report(cluster, "cache", Report::Cache(report));
    }

    fn report_reach(&mut self, key: &str, reach: Reach) {
        let reach = [(key.to_owned(), reach)].into();
        let report = CacheReport { phase: CachePhase::OnDemand, root: "1".repeat(64), reach, ..Default::default() };
        self.add_report("b", "cache", Report::Cache(report));
    }

    fn report_serving(&mut self, reason: Option<Reason>) {
        let id = Work::Serve(self.served_by("a").remove(0)).id();
        let problem = reason.map(|reason| Problem { reason, message: "no".into(), retrying: false });
        let report = Report::Serve(ServeReport { problem, source_users: None });
        self.reports.insert(("a".into(), id), StoredReport { generation: 1, sequence: 0, report });
    }
}

// Promise: clusters/relays-only-read
// Promise: kubernetes/secrets
#[test]
fn a_secret_stays_in_its_cluster_and_the_others_only_read() {
    let mut world = World::apart("s3://bucket/d", &["a", "b"]);
    world.place_in(&["a"]);
    world.dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    let secret = serde_json::json!({ "secretKeyRef": { "name": "keys-of-a", "key": "id", "cluster": "a" } });
    let options = serde_json::json!([{ "name": "access_key_id", "valueFrom": secret }]);
    world.dataset.spec.mounts[0].encrypt_options = serde_json::from_value(options).unwrap();
    let cache = world.cache_in("b").unwrap();
    let [served] = &world.served_by("a")[..] else { panic!() };
    assert_eq!((&*served.peer, &served.operation), ("b", &cache.relayed.as_ref().unwrap().operation));
    assert!(cache.write_targets.is_empty() && cache.read_only_reason.contains("stays in cluster a"), "{cache:?}");
    assert!(!Work::Cache(cache).to_json().unwrap().contains("keys-of-a"));
    assert_eq!(world.cache_in("a").unwrap().write_targets.len(), 1);
}

#[test]
fn a_cache_serves_only_while_its_relay_works_and_keeps_its_assignment_meanwhile() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    let cache = world.cache_in("b");
    let operation = world.served_by("a").remove(0).operation;
    world.report_reach(&operation, Reach::Probing);
    assert_eq!(world.status_in("b").phase, "Pending");
    world.report_reach(&operation, Reach::Reached);
    assert_eq!(world.status_in("b").phase, "OnDemand");
    world.report_serving(Some(Reason::NotFound));
    assert_eq!(world.status_in("b").phase, "Failed");
    world.agent("a").state = ClusterState::NeedsUpgrade;
    world.agent("a").protocol = Some(1);
    assert!(world.status_in("b").message.contains("upgrade the agent of cluster \"a\""));
    assert_eq!(world.served_by("a").len(), 1);
    world.agent("a").state = ClusterState::Unreachable;
    assert_eq!(world.status_in("b").message, "cluster a, which relays the dataset, is Unreachable");
    world.report_complete("b");
    assert_eq!((world.status_in("b").phase.as_str(), world.cache_in("b")), ("Ready", cache));
}

// A bucket is relayed only for as long as the cluster fails to read it.
// Promise: clusters/relays-only-read
#[test]
fn a_store_is_relayed_only_if_one_cluster_fails_to_read_it_and_the_other_does_not() {
    let mut world = World::apart("s3://bucket/d", &["a", "b"]);
    world.dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    let direct = world.cache_in("b").unwrap();
    let place = direct.probes.first().unwrap();
    assert!(world.served_by("a").is_empty() && !direct.write_targets.is_empty());
    world.report_reach(place, Reach::Failed("refused".into()));
    world.report_serving(Some(Reason::Unreachable));
    assert_eq!(world.cache_in("b").unwrap(), direct);
    world.report_serving(None);
    let relayed = world.cache_in("b").unwrap();
    assert!(relayed.relayed.is_some() && relayed.read_only_reason.contains("does not reach"), "{relayed:?}");
    world.report_reach(place, Reach::Reached);
    assert_eq!((world.cache_in("b").as_ref(), world.served_by("a")), (Some(&direct), vec![]));
}

// Promise: clusters/relays-only-read
#[test]
fn a_cluster_that_reads_a_copy_writes_only_to_a_bucket_that_it_reaches() {
    let mut world = World::apart("s3://bucket/d", &["a", "b"]);
    world.dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    let spec = StorageSpec { uri: "s3://copies".into(), cluster: "b".into(), ..StorageSpec::default() };
    world.storages.insert("near".into(), Storage::new("", "near", spec));
    let copy = serde_json::json!({
        "storage": "near", "cluster": "b", "uri": "s3://copies/d", "root": "1".repeat(64), "bytes": 1, "files": 1,
        "state": "Ready", "verifiedTime": "2027-01-01T00:00:00Z",
    });
    world.dataset.status.as_mut().unwrap().homes.push(serde_json::from_value(copy).unwrap());
    let writable = world.cache_in("b").unwrap();
    let probe = write_probe_id(&writable.write_targets);
    assert!(writable.probes.contains(&probe), "{writable:?}");

    world.report_reach(&probe, Reach::Failed("refused".into()));
    let cut_off = world.cache_in("b").unwrap();
    assert!(cut_off.write_targets.is_empty() && cut_off.read_only_reason.contains("does not reach"), "{cut_off:?}");
    assert!(cut_off.probes.contains(&probe));
    world.report_reach(&probe, Reach::Reached);
    assert_eq!(world.cache_in("b").unwrap(), writable);

    // A Kubernetes Service name would resolve to a different server in cluster `b`, so `b` may not write to this
    // source.
    world.dataset.spec.mounts[0].options.insert("endpoint".into(), "http://minio.data.svc:9000".into());
    assert_eq!(world.cache_in("b").unwrap().write_targets, []);
}

// If no source or copy can supply a version, caches, syncs, migrations, backups, `dataset cat` and rollbacks read it
// from a cluster whose Placement has cached all of it. The version's `cachedIn` names up to three. A cache has no
// owners, and no attributes of objects.
#[test]
fn a_complete_cache_stands_in_for_an_absent_source_until_the_reader_is_complete() {
    let mut world = World::apart("pvc://claim", &["a", "b", "c"]);
    world.place_in(&["c"]);
    world.report_complete("b");
    assert_eq!(world.served_by("b"), []);
    world.agent("a").state = ClusterState::Unreachable;
    assert_eq!(world.served_by("b")[0].cache.as_ref().unwrap().root, Some("1".repeat(64)));
    world.report_complete("c");
    assert_eq!([world.served_by("b"), world.served_by("c")], [[], []]);
}

// A cluster without a route to the current version keeps serving the last version that it has, and its CacheLocation
// says so.
#[test]
fn without_a_route_a_claim_keeps_the_last_version_that_it_has() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.agent("a").address.clear();
    world.agent("b").address.clear();
    assert_eq!(world.cache_in("b"), None);
    assert!(world.status_in("b").message.contains("neither listens for other clusters"));
    world.report_complete("b");
    assert_eq!(world.status_in("b").phase, "Ready");
    world.move_on("2");
    let cache = world.cache_in("b").unwrap();
    assert!(cache.root == "1".repeat(64) && !cache.only_pinned, "{cache:?}");
    assert!(cache.outdated.starts_with("version 1 is served instead of version 2"), "{cache:?}");
    assert_eq!(world.status_in("b").message, cache.outdated);
}

// A version that no source or copy can supply is read from a cluster whose Placement has cached all of it. A cache has
// no owners, and no attributes of objects.
//
// A relayed read needs the agents of both clusters. External engines and an agent's S3 endpoint do not use relays, and
// Links do not limit a cache's relay.
// Promise: clusters/relayed-caches
#[test]
fn a_relay_needs_the_grants_of_both_clusters_and_of_the_folder() {
    for (uri, owner, reader, is_relayed) in [
        ("file:///data/d", "eu", "near", true),
        ("file:///other", "eu", "near", false),
        ("pvc://claim", "eu", "us", false),
        ("pvc://claim", "us", "eu", false),
    ] {
        let mut world = World::apart(uri, &[owner, reader]);
        let mut grants = grants();
        grants.specs.get_mut("europe").unwrap().clusters.push("near".into());
        world.registry.grants = grants.into();
        let ends = [!world.served_by(owner).is_empty(), world.cache_in(reader).is_some()];
        assert_eq!(ends, [is_relayed; 2], "{uri} from {owner} to {reader}");
    }
}

impl World {
    /// Reconciles, and lets cluster `b` report its cache assignment as complete, with no pod using the versions in
    /// `unused`.
    fn settle_in_b(&mut self, unused: &ClaimedVersions) -> Option<CacheWork> {
        for _ in 0..3 {
            let work = self.cache_in("b");
            self.dataset.status = Some(self.plan().status);
            let Some(work) = work else {
                self.reports.clear();
                continue;
            };
            let complete = |root: &String| CacheReport {
                phase: CachePhase::Ready,
                root: root.clone(),
                cached_files: 1,
                ..Default::default()
            };
            let versions = work.versions.iter().map(|version| complete(&version.root)).collect();
            let report = CacheReport { claimed: work.claimed(unused), versions, ..complete(&work.root) };
            self.add_report("b", "cache", Report::Cache(report));
        }
        self.cache_in("b")
    }

    fn place_tag(&mut self, name: &str) {
        self.place_in(&["b"]);
        let placement = &mut self.placements.last_mut().unwrap().0;
        placement.spec.version = "best".into();
        placement.metadata.name = name.into();
        placement.metadata.uid = name.into();
    }

    fn tag(&mut self, number: u64) {
        for version in &mut self.dataset.status.as_mut().unwrap().versions {
            version.tags = (version.number == number).then(|| "best".to_owned()).into_iter().collect();
        }
    }
}

fn no_pods() -> ClaimedVersions {
    ClaimedVersions { current: true, pinned: [1, 2].into() }
}

// Promise: kubernetes/readers-keep-data
#[test]
fn a_cache_and_its_relay_outlast_the_placement_until_the_pods_have_ended() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    // The Placement still asks for the version, so the cache is not released even though no pod uses it.
    assert!(!world.settle_in_b(&no_pods()).unwrap().released);

    world.placements.clear();
    world.dataset.status = Some(world.plan().status);
    world.dataset.status.as_mut().unwrap().scan.finish(String::new());
    let kept = world.settle_in_b(&ClaimedVersions::default()).unwrap();
    assert!(kept.released && kept.on_demand && kept.relayed.is_some(), "{kept:?}");
    assert_eq!((world.served_by("a").len(), &kept.notices[""].reason), (1, &Reason::NotPlaced));

    assert_eq!((world.settle_in_b(&no_pods()), world.served_by("a")), (None, vec![]));
}

#[test]
fn a_version_shows_only_its_own_failed_read() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.move_on("2");
    world.place_tag("second");
    for (digit, expected) in [("1", ""), ("2", "SourceChanged: weights")] {
        let problem = Problem { reason: Reason::SourceChanged, message: "weights".into(), retrying: false };
        let failed_read = Some(Box::new(FailedRead { root: digit.repeat(64), problem }));
        let report =
            CacheReport { phase: CachePhase::Ready, root: "2".repeat(64), failed_read, ..CacheReport::default() };
        world.add_report("b", "cache", Report::Cache(report));
        assert_eq!(world.status_in("b").versions[0].message, expected);
    }
}

// A Dataset's annotation pins all its pods. To pin only some pods, annotate a second Dataset with the mount
// `dataset://NAMESPACE/models`. A PersistentVolume of your own takes `mountOptions: [pin-version]`.
// Promise: kubernetes/pinned-pods
#[test]
fn a_cluster_can_pin_the_current_version_for_its_pods_but_no_earlier_one() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    let assigned = |world: &mut World, pinned: &[u64]| {
        let claimed = ClaimedVersions { current: true, pinned: pinned.iter().copied().collect() };
        world.add_report("b", "cache", Report::Cache(CacheReport { claimed, ..CacheReport::default() }));
        world.dataset.status = Some(world.plan().status);
        Vec::from_iter(world.cache_in("b").unwrap().versions.iter().map(|version| version.number))
    };
    assert_eq!(assigned(&mut world, &[1]), [1]);
    world.move_on("2");
    world.move_on("3");
    assert_eq!(assigned(&mut world, &[1, 2]), [1]);
    assert!(assigned(&mut world, &[]).is_empty());
}

#[test]
fn a_version_is_lost_while_its_only_cache_lacks_files() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.place_tag("first");
    world.settle_in_b(&no_pods());
    world.move_on("2");
    world.tag(1);
    world.placements.clear();
    let mut loss_after = |phase, cached_files| {
        let report = CacheReport { phase, root: "1".repeat(64), cached_files, ..Default::default() };
        world.add_report("b", "cache", Report::Cache(report));
        world.plan().status.cache_loss()
    };
    assert_eq!(loss_after(CachePhase::Filling, 0), None);
    assert_eq!(
        loss_after(CachePhase::Partial, 0).as_deref(),
        Some("version 1 is lost: only the cache in b had it, and that lacks files now")
    );
    assert_eq!(loss_after(CachePhase::Ready, 1), None);
}

// The claim `NAME.TAG` switches to another version only when no pod uses it, and has the reason `ClaimInUse` until
// then.
#[test]
fn the_claim_of_a_tag_goes_to_the_placed_version_that_has_the_tag() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.place_tag("first");
    world.settle_in_b(&no_pods());
    world.move_on("2");
    assert_eq!(world.settle_in_b(&no_pods()).unwrap().notices["best"].reason, Reason::TagMoved);

    world.place_tag("second");
    for (tagged, loser) in [(2, "first"), (1, "second")] {
        world.tag(tagged);
        let work = world.settle_in_b(&no_pods()).unwrap();
        assert_eq!((work.version("best").unwrap().number, work.notices.len()), (tagged, 0));
        let status = world.status_in("b");
        let stalled = world.placements.iter().filter(|(placement, _)| status.claim_problem(placement).is_some());
        assert_eq!(Vec::from_iter(stalled.map(|(placement, _)| &placement.metadata.name)), [loser]);
    }
}

// Another cluster's cache is read only once a scan has shown that the source has changed. Until then, `cat` and `sync`
// fail with `SourceChanged`.
// Promise: clusters/last-cache
#[test]
fn the_last_cache_keeps_a_version_for_as_long_as_it_has_a_tag() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.place_tag("first");
    world.settle_in_b(&no_pods());
    world.move_on("2");
    world.tag(1);
    world.placements.clear();
    // Send an empty report, like an agent that has just restarted and does not know yet what its nodes have cached.
    world.add_report("b", "cache", Report::Cache(CacheReport::default()));

    let kept = world.settle_in_b(&no_pods()).unwrap();
    assert!(kept.root == "1".repeat(64) && !kept.on_demand && kept.is_all_released(), "{kept:?}");
    let sources = crate::routing::reads::sources_or_caches(&world.dataset, &world.storages, kept.root.parse().unwrap());
    assert_eq!(Vec::from_iter(sources.iter().map(|source| &source.what)), ["the cache of cluster b"]);

    world.tag(2);
    assert_eq!(world.settle_in_b(&no_pods()), None);
    assert!(world.plan().status.versions.iter().all(|version| version.cached_in.is_empty() && !version.only_cached));
}

// The claim `NAME.TAG` switches to another version only when no pod uses it, and has the reason `ClaimInUse` until
// then. If it shows another version than the tag, the reason is `TagMoved`.
#[test]
fn a_placement_does_not_trust_a_report_on_the_earlier_claim_of_its_tag() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.move_on("2");
    world.place_tag("second");
    for (checked, is_ready) in [("best@1", false), ("best@2", true)] {
        let claims = Some(["", "best", checked].map(|key| (key.to_owned(), None)).into());
        world.add_report("b", "cache", Report::Cache(CacheReport { claims, ..CacheReport::default() }));
        assert_eq!(world.status_in("b").claim_problem(&world.placements[0].0).is_none(), is_ready, "{checked}");
    }
}

// Promise: clusters/last-cache
#[test]
fn a_tagged_version_leaves_its_cache_only_after_a_scan_has_found_it_at_the_source() {
    for has_changed in [false, true] {
        let mut world = World::apart("pvc://claim", &["a", "b"]);
        world.placements.clear();
        world.place_tag("first");
        world.settle_in_b(&no_pods());

        world.placements.clear();
        assert!(world.settle_in_b(&no_pods()).is_some_and(|kept| !kept.on_demand));

        let scan = &mut world.dataset.status.as_mut().unwrap().scan;
        assert!(scan.has_open_request());
        scan.finish(String::new());
        if has_changed {
            world.move_on("2");
            world.tag(1);
        }
        assert_eq!(world.settle_in_b(&no_pods()).is_some(), has_changed);
    }
}

// Promise: clusters/last-cache
#[test]
fn narrowing_a_placement_to_some_paths_drops_no_file_before_a_scan() {
    let mut world = World::apart("pvc://claim", &["a", "b"]);
    world.placements.clear();
    world.place_tag("first");
    world.settle_in_b(&no_pods());

    world.placements[0].0.spec.paths = vec!["/train".into()];
    let kept = world.settle_in_b(&no_pods()).unwrap();

    assert!(kept.versions.iter().any(|version| version.number == 1 && version.paths.is_empty()), "{kept:?}");
    assert!(world.dataset.status.unwrap().scan.has_open_request());
}

// Promise: clusters/last-cache
#[test]
fn the_current_version_leaves_its_last_cache_only_after_a_scan() {
    // The Placement loses its cluster, moves to another one, or no longer chooses the dataset.
    for clusters in [Some(&[][..]), Some(&["c"][..]), None] {
        let mut world = World::apart("pvc://claim", &["a", "b", "c"]);
        world.settle_in_b(&no_pods());
        assert!(!world.dataset.status.as_ref().unwrap().scan.has_open_request());

        world.placements.clear();
        if let Some(clusters) = clusters {
            world.place_in(clusters);
        }
        assert!(world.settle_in_b(&no_pods()).is_some_and(|kept| !kept.on_demand), "{clusters:?}");

        let scan = &mut world.dataset.status.as_mut().unwrap().scan;
        assert!(scan.has_open_request());
        scan.finish(String::new());
        assert_eq!(world.settle_in_b(&no_pods()), None, "{clusters:?}");
        assert!(!world.dataset.status.unwrap().scan.has_open_request());
    }
}
