//! Corrupts the data directory of a stopped node: the damage must be detected or harmless.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fluvial_base::store::Revision;
use fluvial_raft::MarkerError;
use fluvial_raft::config::Config;
use fluvial_raft::node::{OpenError, RaftStore};
use fluvial_raft::store::{Consistency, ListRequest, Store};

use crate::common::{Node, cluster, commit, leader_of, put, within};

/// Enough writes to make Raft purge the log. It does so only once the log has 256 entries more than it must retain.
const KEYS: usize = 500;
const SNAPSHOT_AFTER: u64 = 100;

fn quick(config: &mut Config) {
    config.snapshot_after = SNAPSHOT_AFTER;
    config.keep_log = 20;
    config.timings.heartbeat = Duration::from_millis(50);
    config.timings.election_min = Duration::from_millis(150);
    config.timings.election_max = Duration::from_millis(300);
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The value of every key, and every event of the history.
async fn all(store: &RaftStore) -> Vec<String> {
    let request = ListRequest { consistency: Consistency::Linearizable, ..ListRequest::default() };
    let listing = store.list(request).await.unwrap();
    let mut all: Vec<String> = listing.items.iter().map(|item| format!("{item:?}")).collect();
    let mut watch = store.watch("", Revision(0)).await.unwrap();
    while watch.revision() < listing.revision {
        all.extend(watch.next().await.unwrap().iter().map(|event| format!("{event:?}")));
    }
    all
}

/// Knuth's linear congruential random number generator, which the system tests use too.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }
}

/// Corrupts a file and returns a description of the damage.
fn damage(file: &Path, random: &mut Random) -> String {
    let mut bytes = std::fs::read(file).unwrap();
    if bytes.is_empty() {
        return String::new();
    }
    let at = random.below(bytes.len());
    let how = match random.below(6) {
        0 | 1 => {
            bytes[at] ^= 1 << random.below(8);
            format!("a flipped bit in byte {at}")
        }
        2 => {
            let page = at / 4096 * 4096;
            let end = (page + 4096).min(bytes.len());
            bytes[page..end].fill(0);
            format!("a page of zeros at {page}")
        }
        3 => {
            bytes.truncate(at);
            format!("cut at {at}")
        }
        4 => {
            bytes.clear();
            "nothing left".into()
        }
        _ => {
            std::fs::remove_file(file).unwrap();
            return "removed".into();
        }
    };
    std::fs::write(file, bytes).unwrap();
    how
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_is_detected_or_harmless() {
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().subsec_nanos();
    let seed = number("FLUVIAL_SEED").unwrap_or_else(|| clock.into());
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-raft damage::");
    let mut random = Random(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(1, dir.path(), quick).await;
    let store = nodes[0].store.clone();
    for number in 0..KEYS {
        commit(&store, put(format!("key/{}", number % 50), vec![b'v'; 300 + number])).await.unwrap();
    }
    // When a snapshot is due depends on the size of the catalog, so the test asks for one.
    within("a snapshot of all writes", || async {
        let metrics = store.metrics();
        if metrics.snapshot_index < metrics.applied_index {
            store.snapshot().await.unwrap();
            return None;
        }
        metrics.purged_index
    })
    .await;
    for number in 0..30 {
        commit(&store, put(format!("key/{number}"), format!("after the snapshot {number}"))).await.unwrap();
    }
    let expected = all(&store).await;
    // Save two copies of the data directory: one as a kill of the idle node leaves it, and one after a clean shutdown.
    let images = [dir.path().join("killed"), dir.path().join("stopped")];
    copy(&nodes[0].config.data_dir, &images[0]);
    drop(store);
    let config = nodes.remove(0).stop().await;
    copy(&config.data_dir, &images[1]);

    let mut noticed = 0;
    let mut harmless = 0;
    let usual_cases = if std::env::var_os("FLUVIAL_FEW_CASES").is_some() { 25 } else { 60 };
    let cases = number("FLUVIAL_CASES").unwrap_or(usual_cases);
    for case in 0..cases {
        let image = &images[random.below(2)];
        let copied = dir.path().join(format!("case-{case}"));
        copy(image, &copied);
        let mut files: Vec<PathBuf> = std::fs::read_dir(&copied).unwrap().map(|file| file.unwrap().path()).collect();
        files.retain(|file| !file.ends_with("lock"));
        files.sort();
        let file = &files[random.below(files.len())];
        let how = damage(file, &mut random);
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let what = format!("{} of {}: {how}", name, image.file_name().unwrap().to_string_lossy());
        let config = Config { data_dir: copied.clone(), ..config.clone() };
        match RaftStore::open(config, std::sync::Arc::new(crate::common::Plain)).await {
            Ok(store) => {
                assert_eq!(leader_of(&store).await, 1, "{what}");
                assert_eq!(all(&store).await, expected, "{what}");
                store.shutdown().await;
                harmless += 1;
            }
            Err(error) => {
                let mut message = error.to_string();
                let mut source = std::error::Error::source(&error);
                while let Some(error) = source {
                    message += &format!(": {error}");
                    source = error.source();
                }
                assert!(
                    name != "lock" && !name.starts_with("catalog"),
                    "{what} should be rebuilt, but was not: {message}"
                );
                println!("{what}: {message}");
                noticed += 1;
            }
        }
        std::fs::remove_dir_all(copied).unwrap();
    }
    println!("{noticed} were detected, {harmless} were harmless");
    assert!(noticed > 0 && harmless > 0);
}

// At its start, a hub rebuilds a damaged catalog from the Raft snapshot and log, or refuses to run if it cannot.
#[tokio::test(flavor = "multi_thread")]
async fn an_unclosed_catalog_is_reused_and_a_damaged_one_is_rebuilt_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(1, dir.path(), |_| {}).await;
    for number in 0..30 {
        commit(&nodes[0].store, put(format!("key/{number}"), "value")).await.unwrap();
    }
    let expected = all(&nodes[0].store).await;
    let killed = dir.path().join("killed");
    let damaged = dir.path().join("damaged");
    copy(&nodes[0].config.data_dir, &killed);
    let config = nodes.remove(0).stop().await;
    copy(&config.data_dir, &damaged);
    for file in std::fs::read_dir(&damaged).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("catalog") {
            std::fs::write(file.path(), [0xff; 8192]).unwrap();
        }
    }
    for (data_dir, generation) in [(killed, 1), (damaged, 2), (config.data_dir.clone(), 1)] {
        let node = Node::restart(Config { data_dir: data_dir.clone(), ..config.clone() }).await;
        assert_eq!(node.store.catalog_generation(), generation, "{data_dir:?}");
        assert_eq!(all(&node.store).await, expected);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_of_a_running_node_cannot_be_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    let node = cluster(1, dir.path(), |_| {}).await.remove(0);
    let error = RaftStore::open(node.config.clone(), std::sync::Arc::new(crate::common::Plain)).await.err();
    assert!(matches!(error, Some(OpenError::Marker(MarkerError::InUse { .. }))), "{error:?}");
    node.stop().await;
}
