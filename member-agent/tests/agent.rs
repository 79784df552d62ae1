//! The agent against a small real hub: joining, sessions, work that survives restarts.

// Clippy's test exemptions cover only test functions, not their helpers.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_base::cache::{CachePhase, DatasetKey};
use fluvial_base::compatibility::PROTOCOL;
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::uri::Uri;
use fluvial_member_agent::network::join::JoinConfig;
use fluvial_member_agent::network::join::{self, join};
use fluvial_member_agent::run::{Agent, AgentConfig, RunningAgent, StartError};
use fluvial_member_agent::uplink::UplinkState;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, MigrateWork, Pass, RemoveWork, ScanWork, Work};
use fluvial_model::protocol::report::{MigratePhase, Report, Version};
use fluvial_proto::v1::ask::Question;
use fluvial_proto::v1::{Ask, Rate, Rates, ReadFile};
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::Status;

use crate::support::{CLUSTER, Hub, agent};

struct Bed {
    hub: Hub,
    dir: TempDir,
}

impl Bed {
    /// Starts a hub, and joins a new agent data directory to it.
    async fn new() -> Self {
        let bed = Self { hub: Hub::start().await, dir: tempfile::tempdir().unwrap() };
        fs::create_dir(bed.path("source")).unwrap();
        bed.hub.join(&bed.data()).await;
        bed
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn data(&self) -> PathBuf {
        self.path("data")
    }

    fn write(&self, name: &str, contents: &[u8]) {
        let file = self.path("source").join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, contents).unwrap();
    }

    fn endpoint(&self, name: &str) -> Endpoint {
        Endpoint {
            path: String::new(),
            uri: Uri::parse(&format!("file://{}", self.path(name).display())).unwrap(),
            options: BTreeMap::new(),
            secrets: BTreeMap::new(),
            filter: Default::default(),
            is_folder_copy: false,
            keeps_links: false,
            folder_access: Default::default(),
            identity: None,
            version: None,
        }
    }

    fn scan(&self, generation: i64) -> Work {
        Work::Scan(ScanWork {
            allow_empty: false,
            dataset: dataset(),
            generation,
            request: String::new(),
            sources: vec![self.endpoint("source")],
            current_root: None,
            changes: None,
            stops_after: None,
            is_first: false,
            known_digests: None,
            folders: Default::default(),
        })
    }

    fn migrate(&self) -> MigrateWork {
        MigrateWork {
            relay: None,
            dataset: dataset(),
            operation: "op-1".to_owned(),
            sources: vec![self.endpoint("source")],
            root: None,
            target: self.endpoint("target"),
            allowance: None,
            shares_target: false,
            streams: 2,
            verify: MigrateVerify::Checksum,
            cancel: false,
            pass: Pass::Copy(Default::default()),
            pass_number: 0,
            assigned: Default::default(),
            probes: Default::default(),
            bytes_per_second: None,
            location: None,
            folders: Default::default(),
            preconditions: None,
        }
    }

    /// Assigns a scan, and returns the version that the scan found.
    async fn scanned(&self, generation: i64) -> Version {
        let id = self.hub.assign(self.scan(generation));
        let wanted = |report: &Report| matches!(report, Report::Scan(scan) if scan.generation == generation && scan.found.is_some());
        let (_, Report::Scan(scan)) = self.hub.report(&id, "a scan", wanted).await else { unreachable!() };
        scan.found.unwrap()
    }
}

fn dataset() -> DatasetKey {
    DatasetKey { namespace: "default".into(), name: "set".into(), uid: "uid-1".into() }
}

fn migrated(phase: MigratePhase) -> impl Fn(&Report) -> bool {
    move |report| matches!(report, Report::Migrate(report) if report.phase == phase)
}

async fn state(states: &mut watch::Receiver<UplinkState>, wanted: impl Fn(&UplinkState) -> bool) {
    let waited = tokio::time::timeout(Duration::from_secs(30), states.wait_for(wanted)).await;
    waited.expect("timed out waiting for the agent state").unwrap();
}

/// Waits until an assignment is cleaned up and removed. Reads a copy of the ledger, which the agent locks exclusively.
async fn forgotten(data: &Path, id: &str) {
    let count = || -> Result<i64, Box<dyn std::error::Error>> {
        let copy = tempfile::tempdir()?;
        // Copy the WAL first, so that a concurrent checkpoint loses nothing.
        for file in ["ledger.db-wal", "ledger.db"] {
            fs::copy(data.join(file), copy.path().join(file))?;
        }
        let ledger = rusqlite::Connection::open(copy.path().join("ledger.db"))?;
        Ok(ledger.query_row("SELECT COUNT(*) FROM assignments WHERE id = ?1", [id], |row| row.get(0))?)
    };
    let gone = async {
        // A copy of the ledger that was taken during a write may be unreadable, so retry on errors too.
        while !matches!(count(), Ok(0)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), gone)
        .await
        .expect("timed out waiting for the assignment to be removed");
}

/// Each file's name, inode and ctime, for detecting rewrites.
fn stamps(dir: &Path) -> Vec<(std::ffi::OsString, u64, i64, i64)> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let stamp = |entry: fs::DirEntry| {
        let file = entry.metadata().ok()?;
        Some((entry.file_name(), file.ino(), file.ctime(), file.ctime_nsec()))
    };
    entries.filter_map(|entry| stamp(entry.ok()?)).collect()
}

/// Simulates a crash by dropping the agent once half of the files are in `dir`. Returns the `stamps` of those files.
async fn crash_in_mid_copy(running: RunningAgent, dir: &Path) -> Vec<(std::ffi::OsString, u64, i64, i64)> {
    let half = async {
        while stamps(dir).len() < 20 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), half)
        .await
        .expect("timed out waiting for half of the files to be copied");
    drop(running);
    let written = stamps(dir);
    assert!((20..40).contains(&written.len()), "the crash should happen in mid-copy, not at {} files", written.len());
    written
}

/// Whether a directory has no files at any depth. Read errors are ignored, because the agent may be emptying it.
fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).into_iter().flatten().flatten().all(|entry| entry.path().is_dir() && is_empty(&entry.path()))
}

fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut open = vec![dir.to_owned()];
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(next).unwrap().map(|entry| entry.unwrap().path()) {
            if entry.is_dir() {
                open.push(entry);
            } else {
                files.insert(entry.strip_prefix(dir).unwrap().to_owned(), fs::read(&entry).unwrap());
            }
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataset_is_scanned_then_cached_then_evicted() {
    let bed = Bed::new().await;
    bed.write("a", b"12345");
    bed.write("dir/b", &vec![1; 1 << 20]);
    let agent = agent(&bed.data()).await;
    let found = bed.scanned(1).await;
    assert_eq!((found.totals.files, found.totals.bytes, found.digested), (2, 5 + (1 << 20), false));
    assert!(
        bed.hub.memory().blocks.contains_key(&found.root.parse().unwrap()),
        "blocks are uploaded before the report"
    );

    let sources = vec![bed.endpoint("source")];
    let cache =
        CacheWork { dataset: dataset(), root: found.root.clone(), sources, pinned: true, ..CacheWork::default() };
    let id = bed.hub.assign(Work::Cache(cache));
    let ready = |report: &Report| matches!(report, Report::Cache(cache) if cache.phase == CachePhase::Ready);
    let (_, Report::Cache(report)) = bed.hub.report(&id, "a filled cache", ready).await else { unreachable!() };
    let media: u64 = report.nodes.iter().flat_map(|node| &node.media).map(|medium| medium.cached_bytes).sum();
    assert_eq!((report.root, report.cached_bytes, media), (found.root, found.totals.bytes, found.totals.bytes));

    bed.hub.withdraw(&id);
    let objects = bed.data().join("cache/objects");
    let empty = async {
        while !is_empty(&objects) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), empty).await.expect("timed out waiting for the cache to be evicted");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_query_returns_data_or_a_problem() {
    let bed = Bed::new().await;
    bed.write("dir/a", b"0123456789");
    let agent = agent(&bed.data()).await;
    let ask = |id, path: &str| Ask {
        id,
        question: Some(Question::ReadFile(ReadFile {
            continued: false,
            fallbacks: Default::default(),
            sources: serde_json::to_vec(&[bed.endpoint("source")]).unwrap().into(),
            secrets: Default::default(),
            path: path.to_owned(),
            offset: 3,
            length: 4,
            version: Default::default(),
        })),
    };
    let asks = vec![ask(1, "/dir/a"), ask(2, "missing"), ask(3, "../a")];
    bed.hub.with(|memory| memory.asks = asks);
    let mut replies = bed.hub.until("three replies", |m| (m.replies.len() == 3).then(|| m.replies.clone())).await;
    replies.sort_by_key(|reply| reply.id);
    assert_eq!(replies[0].data, "3456");
    for (reply, reason) in replies[1..].iter().zip(["NotFound", "Invalid"]) {
        let problem: fluvial_base::reporting::problem::Problem = serde_json::from_slice(&reply.problem).unwrap();
        assert_eq!((problem.reason.as_str(), problem.retrying), (reason, false), "{problem:?}");
    }
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_resumes_after_crash_and_runs_once() {
    let bed = Bed::new().await;
    for number in 0..40u32 {
        let contents: Vec<u8> = (0..1 << 20).map(|at: u32| (at.wrapping_mul(number + 1) >> 3) as u8).collect();
        bed.write(&format!("dir/{number}"), &contents);
    }
    // Limit the copy's rate. Otherwise it could finish between two polls of the target, before the test interrupts it.
    let rate = Rate { operation: bed.migrate().operation, bytes_per_second: Some(8 << 20) };
    bed.hub.with(|memory| memory.rates = Some(Rates { lease_ms: 600_000, rates: vec![rate] }));
    let running = agent(&bed.data()).await;
    let id = bed.hub.assign(Work::Migrate(bed.migrate()));
    let written = crash_in_mid_copy(running, &bed.path("target.partial/dir")).await;

    let running = agent(&bed.data()).await;
    let (_, Report::Migrate(report)) = bed.hub.report(&id, "a finished copy", migrated(MigratePhase::Done)).await
    else {
        unreachable!()
    };
    assert_eq!(tree(&bed.path("target")), tree(&bed.path("source")));
    let kept = written.iter().filter(|file| stamps(&bed.path("target/dir")).contains(file)).count();
    assert!(kept > 0, "none of the {} files written before the crash was reused", written.len());
    let version = report.version.unwrap();
    assert_eq!((version.totals.files, version.totals.bytes, version.digested), (40, 40 << 20, true));
    assert!(bed.hub.memory().blocks.contains_key(&version.root.parse().unwrap()));
    // The agent handles messages in order, so after a later assignment it knows that its report is stored.
    bed.scanned(1).await;
    running.shutdown().await;

    // Modify the target, so that a repeated copy would be detected.
    fs::write(bed.path("target/dir/0"), b"mark").unwrap();
    let reports = bed.hub.memory().reports.len();
    let running = agent(&bed.data()).await;
    bed.write("one more", b"x");
    bed.scanned(2).await;
    assert_eq!(fs::read(bed.path("target/dir/0")).unwrap(), b"mark");
    let memory = bed.hub.memory().reports.iter().skip(reports).filter(|(of, _, _)| *of == id).count();
    assert_eq!(memory, 0, "a stored report is not resent");
    running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_migration_leaves_nothing_and_a_home_can_be_removed() {
    let bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    let id = bed.hub.assign(Work::Migrate(bed.migrate()));
    bed.hub.report(&id, "a finished copy", migrated(MigratePhase::Done)).await;
    bed.hub.assign(Work::Migrate(MigrateWork { cancel: true, ..bed.migrate() }));
    let (generation, _) = bed.hub.report(&id, "a discarded copy", migrated(MigratePhase::Discarded)).await;
    assert_eq!((generation, bed.path("target").exists()), (2, false));

    let other = MigrateWork { operation: "op-2".to_owned(), ..bed.migrate() };
    let id = bed.hub.assign(Work::Migrate(other));
    bed.hub.report(&id, "another copy", migrated(MigratePhase::Done)).await;
    bed.hub.withdraw(&id);
    forgotten(&bed.data(), &id).await;
    assert_eq!(tree(&bed.path("target")), tree(&bed.path("source")), "a completed copy is a home and must be kept");
    let id = bed.hub.assign(Work::Remove(RemoveWork {
        dataset: dataset(),
        target: bed.endpoint("target"),
        mirror_root: None,
        area: None,
        preconditions: None,
    }));
    bed.hub.report(&id, "a removed home", |report| matches!(report, Report::Remove(remove) if remove.removed)).await;
    assert!(!bed.path("target").exists());
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_copy_is_kept_if_the_hub_accepts_it_while_it_is_run_again() {
    let bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    let id = bed.hub.assign(Work::Migrate(bed.migrate()));
    bed.hub.report(&id, "a finished copy", migrated(MigratePhase::Done)).await;
    // Reassign the work with an invalid number of streams, so that its next generation reports `Failed`, not `Done`.
    bed.hub.assign(Work::Migrate(MigrateWork { streams: u32::MAX, ..bed.migrate() }));
    bed.hub.report(&id, "another report", migrated(MigratePhase::Failed)).await;
    bed.hub.withdraw(&id);
    forgotten(&bed.data(), &id).await;
    assert_eq!(tree(&bed.path("target")), tree(&bed.path("source")));
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_cache_is_filled_once_its_source_is_back() {
    let bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    let root = bed.scanned(1).await.root;
    fs::rename(bed.path("source"), bed.path("away")).unwrap();
    let cache = CacheWork { dataset: dataset(), root, sources: vec![bed.endpoint("source")], ..CacheWork::default() };
    let id = bed.hub.assign(Work::Cache(cache));
    let is = |phase| move |report: &Report| matches!(report, Report::Cache(cache) if cache.phase == phase);
    bed.hub.report(&id, "a failed cache", is(CachePhase::Failed)).await;
    fs::rename(bed.path("away"), bed.path("source")).unwrap();
    bed.hub.report(&id, "a filled cache", is(CachePhase::Ready)).await;
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_failure_is_reported_with_a_reason() {
    let bed = Bed::new().await;
    let agent = agent(&bed.data()).await;
    let work = ScanWork {
        allow_empty: false,
        dataset: dataset(),
        generation: 1,
        request: String::new(),
        sources: vec![bed.endpoint("missing")],
        current_root: None,
        changes: None,
        stops_after: None,
        is_first: false,
        known_digests: None,
        folders: Default::default(),
    };
    let id = bed.hub.assign(Work::Scan(work));
    let failed = |report: &Report| matches!(report, Report::Scan(scan) if scan.problem.is_some());
    let (_, Report::Scan(scan)) = bed.hub.report(&id, "a failed scan", failed).await else { unreachable!() };
    let problem = scan.problem.unwrap();
    assert_eq!((problem.reason.as_str(), problem.retrying), ("NotFound", false), "{problem:?}");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_restart_syncs_incrementally_and_restore_syncs_fully() {
    let mut bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    let mut states = agent.state();
    bed.scanned(1).await;
    let revision = bed.hub.memory().revision;
    bed.hub.crash().await;
    state(&mut states, |state| *state == UplinkState::Connecting).await;
    bed.hub.revive().await;
    bed.scanned(2).await;
    let hello = bed.hub.memory().hellos.last().unwrap().1.clone();
    assert_eq!((hello.epoch, hello.cursor), (1, revision), "the agent resumes from its cursor");

    // A hub with a new epoch assigns different work at an older generation.
    bed.hub.crash().await;
    state(&mut states, |state| *state == UplinkState::Connecting).await;
    let old = bed.scan(9);
    bed.hub.with(|memory| {
        memory.epoch = 2;
        memory.revision = 1;
        memory.desired = BTreeMap::from([(old.id(), (1, Some((1, old.clone()))))]);
        memory.reports.clear();
        memory.acks.clear();
    });
    bed.hub.revive().await;
    let wanted = |report: &Report| matches!(report, Report::Scan(scan) if scan.generation == 9);
    let (generation, _) = bed.hub.report(&old.id(), "the old assignment's report", wanted).await;
    assert_eq!(generation, 1);
    assert!(bed.hub.memory().acks.iter().all(|(_, _, refused)| refused.is_empty()));
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_sync_leaves_assignments_that_could_not_be_sent() {
    let mut bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    bed.scanned(1).await;
    bed.hub.crash().await;
    let id = bed.scan(1).id();
    let (_, held_back) = bed.hub.memory().desired.remove(&id).unwrap();
    bed.hub.with(|memory| {
        memory.epoch = 2;
        memory.kept = vec![id.clone()];
    });
    let other = bed.hub.assign(Work::Migrate(bed.migrate()));
    bed.hub.revive().await;
    bed.hub.report(&other, "a report after the sync", |_| true).await;

    // Send the same generation again. It would be refused if the full sync had unassigned it.
    bed.hub.with(|memory| {
        memory.acks.clear();
        memory.revision += 1;
        memory.desired.insert(id.clone(), (memory.revision, held_back));
    });
    let (_, _, refused) =
        bed.hub.until("an answer", |memory| memory.acks.iter().find(|ack| ack.0 == id).cloned()).await;
    assert_eq!(refused, "");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_survive_hub_outage_and_are_resent_until_stored() {
    let mut bed = Bed::new().await;
    bed.write("a", b"12345");
    bed.hub.with(|memory| memory.store_reports = false);
    let running = agent(&bed.data()).await;
    bed.scanned(1).await;
    bed.hub.crash().await;
    running.shutdown().await;
    let running = agent(&bed.data()).await;
    bed.hub.with(|memory| {
        memory.reports.clear();
        memory.store_reports = true;
    });
    bed.hub.revive().await;
    let id = bed.scan(1).id();
    bed.hub
        .report(&id, "the resent report", |report| matches!(report, Report::Scan(scan) if scan.found.is_some()))
        .await;
    running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_and_used_without_a_restart() {
    let bed = Bed { hub: Hub::start().await, dir: tempfile::tempdir().unwrap() };
    // Certificates are backdated by a minute, so this one is already past half its lifetime.
    bed.hub.with(|memory| memory.leaf_lifetime = Duration::from_secs(40));
    bed.hub.join(&bed.data()).await;
    let before = fs::read(bed.data().join("cert.pem")).unwrap();
    let agent = agent(&bed.data()).await;
    let serials = bed.hub.until("a second session", |memory| {
        (memory.hellos.len() >= 2).then(|| memory.hellos.iter().map(|(serial, _)| serial.clone()).collect::<Vec<_>>())
    });
    let serials = serials.await;
    assert_ne!(serials[0], serials[1], "the new session uses the new certificate");
    assert_eq!(bed.hub.memory().renewals, 1);
    assert_ne!(fs::read(bed.data().join("cert.pem")).unwrap(), before);
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_identity_is_distinguished_from_conflict() {
    let bed = Bed::new().await;
    bed.hub.with(|memory| memory.refuse = Some(Status::permission_denied("revoked")));
    let running = agent(&bed.data()).await;
    state(&mut running.state(), |state| *state == UplinkState::Revoked { message: "revoked".to_owned() }).await;
    running.shutdown().await;
    bed.hub.with(|memory| memory.refuse = Some(Status::failed_precondition("taken")));
    let running = agent(&bed.data()).await;
    state(&mut running.state(), |state| *state == UplinkState::Conflict { message: "taken".to_owned() }).await;
    running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejoin_keeps_identity_and_rejects_another_cluster() {
    let bed = Bed::new().await;
    let read = |name: &str| fs::read_to_string(bed.data().join(name)).unwrap();
    let key = read("key.pem");
    let agent = read("agent.json");
    bed.hub.join(&bed.data()).await;
    assert_eq!((read("key.pem"), read("agent.json")), (key, agent));
    let other = JoinConfig {
        hub: bed.hub.address.to_string(),
        token: bed.hub.token(),
        data_dir: bed.data(),
        cluster: Some("other".to_owned()),
        node: None,
    };
    let error = join(other).await.unwrap_err();
    assert!(matches!(&error, join::Error::OtherCluster { cluster, .. } if cluster == CLUSTER));
}

// Promise: security/join-token
#[tokio::test(flavor = "multi_thread")]
async fn token_goes_only_to_pinned_hub_and_key_is_reused() {
    let right = Hub::start().await;
    let wrong = Hub::start().await;
    let dir = tempfile::tempdir().unwrap();
    let config = |hub: &Hub| JoinConfig {
        hub: hub.address.to_string(),
        token: right.token(),
        data_dir: dir.path().to_owned(),
        cluster: Some(CLUSTER.to_owned()),
        node: None,
    };
    let error = join(config(&wrong)).await.unwrap_err();
    assert!(matches!(error, join::Error::Connect(_)), "{error:?}");
    let key = fs::read(dir.path().join("key.pem")).unwrap();
    join(config(&right)).await.unwrap();
    assert_eq!(fs::read(dir.path().join("key.pem")).unwrap(), key);
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_does_not_start_before_joining() {
    let dir = tempfile::tempdir().unwrap();
    let config = AgentConfig { data_dir: dir.path().to_owned(), ..Default::default() };
    let error = Agent::start(config).await.unwrap_err();
    assert!(matches!(error, StartError::NotJoined { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recovering_hub_removes_nothing_and_old_epoch_is_ignored() {
    let mut bed = Bed::new().await;
    bed.write("a", b"12345");
    let agent = agent(&bed.data()).await;
    let mut states = agent.state();
    let version = bed.scanned(1).await;
    let cache = |name: &str, root: &str| {
        Work::Cache(CacheWork {
            dataset: DatasetKey { namespace: "default".into(), name: name.into(), uid: name.into() },
            root: root.to_owned(),
            sources: vec![bed.endpoint("source")],
            ..CacheWork::default()
        })
    };
    let held = [cache("known", &version.root.to_string()), cache("unknown", &version.root.to_string())];
    let ready = |report: &Report| matches!(report, Report::Cache(cache) if cache.phase == CachePhase::Ready);
    for work in &held {
        let id = bed.hub.assign(work.clone());
        bed.hub.report(&id, "a full cache", ready).await;
    }
    let known = held[0].id();
    let unknown = held[1].id();

    // The hub is restored from an older backup: one dataset has an earlier version, and the other is missing.
    let earlier = cache("known", &"0".repeat(64));
    bed.hub.crash().await;
    state(&mut states, |state| *state == UplinkState::Connecting).await;
    bed.hub.with(|memory| {
        memory.epoch = 5;
        memory.recovering = true;
        memory.revision = 1000;
        memory.desired = BTreeMap::from([(known.clone(), (1000, Some((1000, earlier.clone()))))]);
        memory.reports.clear();
        memory.acks.clear();
    });
    bed.hub.revive().await;
    let refused = |id: &str, memory: &crate::support::Memory| {
        memory.acks.iter().find(|(of, ..)| of == id).map(|(_, _, refused)| refused.clone())
    };
    let kept = bed.hub.until("an answer", |memory| refused(&known, memory)).await;
    assert!(kept.contains("kept as it is"), "{kept}");
    for id in [&known, &unknown] {
        bed.hub.report(id, "the resent cache report", ready).await;
    }
    // New work still runs during recovery.
    let found = bed.scanned(7).await;
    assert_eq!(found.root, version.root);
    bed.hub.withdraw(&known);
    bed.hub
        .until("the unassignment to be refused", |memory| {
            let mut all = memory.acks.iter().filter(|(of, ..)| *of == known);
            all.any(|(_, generation, refused)| *generation > 1000 && refused.contains("kept")).then_some(())
        })
        .await;

    // The pre-restore hub is still running and must be ignored.
    bed.hub.crash().await;
    state(&mut states, |state| *state == UplinkState::Connecting).await;
    let hellos = bed.hub.memory().hellos.len();
    bed.hub.with(|memory| {
        memory.epoch = 1;
        memory.recovering = false;
    });
    bed.hub.revive().await;
    let hello = bed.hub.until("two tries", |memory| memory.hellos.get(hellos + 1).cloned()).await.1;
    assert_eq!((hello.epoch, hello.newest_epoch), (1, 5), "the position must not advance while the hub is recovering");
    assert!(!matches!(*states.borrow(), UplinkState::Connected { .. }));

    // Recovery is over, so assignments unknown to the hub are removed.
    bed.hub.crash().await;
    bed.hub.with(|memory| {
        memory.epoch = 5;
        memory.revision = 2000;
        memory.desired = BTreeMap::from([(known.clone(), (2000, Some((2000, held[0].clone()))))]);
    });
    bed.hub.revive().await;
    forgotten(&bed.data(), &unknown).await;
    let (generation, _) = bed.hub.report(&known, "the cache of the new assignment", ready).await;
    assert!(generation >= 1, "the cache was never evicted");
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_of_another_protocol_neither_assigns_nor_withdraws_work() {
    let bed = Bed::new().await;
    let held = bed.hub.assign(bed.scan(1));
    let running = agent(&bed.data()).await;
    bed.hub.report(&held, "the scan", |report| matches!(report, Report::Scan(_))).await;
    running.shutdown().await;
    for (protocol, side) in [(0, "the hub"), (PROTOCOL + 1, "this agent")] {
        // The hub has lost the scan, sends a full sync with other work, and then asks a question.
        bed.hub.with(|memory| {
            (memory.protocol, memory.epoch) = (protocol, memory.epoch + 1);
            memory.desired.clear();
            memory.acks.clear();
            memory.replies.clear();
            memory.asks.push(Ask { id: 1, question: Some(Question::WhichProcess(Default::default())) });
        });
        let new = bed.hub.assign(Work::Migrate(bed.migrate()));
        let running = agent(&bed.data()).await;
        let advice = format!(": upgrade {side}");
        let names_side =
            |state: &_| matches!(state, UplinkState::NeedsUpgrade { message } if message.ends_with(&advice));
        state(&mut running.state(), names_side).await;
        bed.hub.until("the answer", |memory| memory.replies.first().cloned()).await;
        assert_eq!(bed.hub.memory().acks, []);
        running.shutdown().await;
        let ledger = rusqlite::Connection::open(bed.data().join("ledger.db")).unwrap();
        let is_assigned = |id: &str| {
            let count = "SELECT count(*) FROM assignments WHERE id = ?1 AND NOT withdrawn";
            ledger.query_row(count, [id], |row| row.get::<_, bool>(0)).unwrap()
        };
        assert_eq!((is_assigned(&held), is_assigned(&new)), (true, false));
    }
}

// Caches, new data directories and the directory that holds the mounts of jobs have mode 700.
#[tokio::test(flavor = "multi_thread")]
async fn joining_creates_a_private_data_directory() {
    let bed = Bed::new().await;
    assert_eq!(bed.data().metadata().unwrap().mode() & 0o777, 0o700);
}

// Namespaces take turns in the planner's queue and at each agent's scans, so one with a thousand new datasets does not
// hold up another.
#[tokio::test(flavor = "multi_thread")]
async fn hanging_scans_of_one_namespace_do_not_hold_up_another() {
    let bed = Bed::new().await;
    bed.write("file", b"1");
    // This server never answers, so each scan of it holds its permit for longer than the test waits.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    for number in 0..40 {
        let Work::Scan(mut scan) = bed.scan(1) else { unreachable!() };
        scan.dataset = DatasetKey { namespace: "busy".into(), name: format!("d{number}"), uid: format!("u{number}") };
        scan.sources = vec![Endpoint::new(Uri::parse(&format!("http://{address}/{number}/")).unwrap())];
        bed.hub.assign(Work::Scan(scan));
    }
    let running = agent(&bed.data()).await;
    let first = tokio::time::timeout(Duration::from_secs(30), silent.accept()).await.unwrap().unwrap();

    bed.scanned(1).await;

    drop((first, silent));
    running.shutdown().await;
}
