//! The contract suite, and tests specific to the node cache: tiers and crash recovery.

mod integrity;
mod pool;
mod readers;
mod streaming;

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::fetching::peer_cache::{FromPeer, Search, SharedRange};
use super::*;
use crate::contract::{self, Bed};
use crate::engine::{Contents, Fallback};

fn open_tiers(directory: &Path, blocks: &BlockStore, tiers: &[(&str, u64)]) -> Arc<dyn Engine> {
    Arc::new(open_cache(directory, blocks, tiers))
}

fn open_cache(directory: &Path, blocks: &BlockStore, tiers: &[(&str, u64)]) -> NodeCache {
    open_among(directory, blocks, tiers, None)
}

fn open_among(
    directory: &Path,
    blocks: &BlockStore,
    tiers: &[(&str, u64)],
    peers: Option<Arc<dyn Peers>>,
) -> NodeCache {
    let tier = |(medium, quota_bytes): &(&str, u64)| Tier {
        medium: (*medium).to_owned(),
        dir: directory.join(medium),
        quota_bytes: *quota_bytes,
        watermarks: Watermarks::default(),
    };
    let config = NodeCacheConfig {
        index: directory.join("index.db"),
        tiers: tiers.iter().map(tier).collect(),
        node: NodeUsage { node: "node-1".to_owned(), ..NodeUsage::default() },
        blocks: blocks.clone(),
        checker: RangeChecker::new(blocks, None),
        peers,
        in_flight: InFlight::default(),
        check_interval: CHECK_INTERVAL,
    };
    NodeCache::open(config).unwrap()
}

fn open(directory: &Path, blocks: &BlockStore, quota: u64) -> Arc<dyn Engine> {
    open_tiers(directory, blocks, &[("SSD", quota)])
}

fn overwrite(cached: &Path, contents: &[u8]) {
    fs::set_permissions(cached, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    fs::write(cached, contents).unwrap();
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() { files.extend(files_below(&entry.path())) } else { files.push(entry.path()) }
    }
    files.sort();
    files
}

// A file that is the same in several versions is cached only once, unless only some of these versions had digests when
// it was fetched.
//
// With `tier: page-cache`, a load also fills up to half of the available memory as page cache, which the kernel may
// reclaim. `replicas` is ignored.
// Promise: clusters/retention
// Promise: mounts/eviction
// Promise: mounts/verification
#[tokio::test(flavor = "multi_thread")]
async fn the_node_cache_passes_the_contract_suite() {
    contract::suite(open).await;
}

#[tokio::test]
async fn full_tier_is_not_searched_again_for_each_file_that_does_not_fit() {
    let bed = Bed::new(open);
    let names: Vec<String> = (0..200).map(|number| format!("{number:03}")).collect();
    names.iter().for_each(|name| bed.write(name, &[1; 10], 1));
    let request = bed.request("set", bed.version(&names.iter().map(String::as_str).collect::<Vec<_>>(), false));
    let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 50)]);
    engine.prepare(&request).await.unwrap();
    assert!(matches!(engine.load(&request).await.unwrap(), Loaded::Partial(_)));
    // Each of the five files that fit may cause one search, by a reservation or by the background sweep.
    let scans = engine.shared.store.lock().index.eviction_scans();
    assert!((1..=6).contains(&scans), "{scans} searches");
    assert_eq!(engine.status("uid-set").await.unwrap().unwrap().cached_files, 5);
}

#[tokio::test(start_paused = true)]
async fn load_skips_files_beyond_its_quota_without_waiting() {
    let bed = Bed::new(open);
    let names: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
    names.iter().for_each(|name| bed.write(name, &[1], 1));
    let root = bed.version(&names.iter().map(String::as_str).collect::<Vec<_>>(), false);
    let engine = bed.engine(10_000);
    engine.prepare(&CacheRequest { on_demand: true, ..bed.request("set", root) }).await.unwrap();
    let request =
        PrefetchRequest { uid: "uid-set".into(), root, paths: Vec::new(), page_cache: false, most_bytes: Some(0) };
    // The paused clock advances only while the load waits for a timer.
    let started = tokio::time::Instant::now();
    let done = engine.prefetch(&request, &watch::Sender::default()).await.unwrap();
    assert_eq!((done.files_done, done.without_space.is_some(), started.elapsed()), (0, true, Duration::ZERO));
}

#[tokio::test]
async fn a_file_goes_to_the_first_tier_with_space() {
    let bed = Bed::new(open);
    bed.write("a", &[1; 60], 1);
    bed.write("b", &[2; 60], 1);
    let request = bed.request("set", bed.version(&["a", "b"], false));
    let engine = open_tiers(&bed.engine_directory(), &bed.blocks, &[("MEM", 100), ("SSD", 1000)]);
    engine.prepare(&request).await.unwrap();
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    let report = engine.status("uid-set").await.unwrap().unwrap();
    let media: Vec<_> =
        report.nodes[0].media.iter().map(|m| (m.medium.as_str(), m.cached_bytes, m.capacity_bytes)).collect();
    assert_eq!(media, [("MEM", 60, 100), ("SSD", 60, 1000)]);
    assert_eq!(report.nodes[0].node, "node-1");
}

// Caches, new data directories and the directory that holds the mounts of jobs have mode 700.
#[tokio::test]
async fn crash_leftovers_are_removed_and_corrupt_files_refetched() {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    bed.write("b", b"123", 1);
    let request = bed.request("set", bed.version(&["a", "b"], true));
    let engine = bed.engine(1000);
    engine.prepare(&request).await.unwrap();
    engine.load(&request).await.unwrap();
    drop(engine);

    let tier = bed.engine_directory().join("SSD");
    let kept = files_below(&tier.join("objects"));
    assert_eq!(kept.len(), 2);
    for private in ["objects", "unfinished"] {
        assert_eq!(tier.join(private).metadata().unwrap().mode() & 0o777, 0o700, "{private}");
    }
    fs::create_dir_all(tier.join("objects/ff")).unwrap();
    fs::write(tier.join("objects/ff").join("f".repeat(64)), b"left over").unwrap();
    fs::write(tier.join("unfinished/1a-7"), b"half").unwrap();
    let users_files = ["objects/ff/cat.jpg", "objects/notes", "unfinished/draft"].map(|name| tier.join(name));
    users_files.iter().for_each(|file| fs::write(file, b"not the cache's").unwrap());
    overwrite(&kept[0], b"");

    let engine = bed.engine(1000);
    let report = engine.status("uid-set").await.unwrap().unwrap();
    assert_eq!((report.phase.as_str(), report.cached_files), ("Filling", 1));
    users_files.iter().for_each(|file| fs::remove_file(file).expect("a user's file should be kept"));
    assert_eq!(files_below(&tier), [kept[1].clone()]);
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    assert_eq!(files_below(&tier), kept);
}

#[tokio::test]
async fn a_cancelled_load_leaks_no_reservation() {
    let bed = Bed::new(open);
    bed.write("a", &vec![1; 32 << 20], 1);
    let request = bed.request("set", bed.version(&["a"], false));
    let engine = bed.engine(40 << 20);
    engine.prepare(&request).await.unwrap();
    for _ in 0..3 {
        let _ = tokio::time::timeout(Duration::from_millis(15), engine.load(&request)).await;
    }
    // The file would not fit in the cache if two of the three cancelled loads had kept their space reservations.
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetched_file_counts_against_the_quota_once() {
    let names: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for _ in 0..20 {
        let bed = Bed::new(open);
        names.iter().for_each(|name| bed.write(name, &[7; 10], 1));
        let request = bed.request("set", bed.version(&names, false));
        let engine = bed.engine(400);
        engine.prepare(&request).await.unwrap();
        assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    }
}

/// A peer that serves wrong bytes until it is distrusted.
#[derive(Default)]
struct CorruptPeer {
    distrusted: AtomicBool,
}

#[dyn_async]
impl Peers for CorruptPeer {
    fn any(&self) -> bool {
        true
    }

    fn pool(&self, _: &str) -> Option<Pool> {
        None
    }

    fn is_owned_by_another(&self, _: &SharedRange) -> bool {
        true
    }

    async fn read(&self, range: &SharedRange) -> Option<FromPeer> {
        let believed = !self.distrusted.load(Ordering::SeqCst);
        let data = vec![7; usize::try_from(range.length).unwrap()];
        believed.then(|| FromPeer { node: "liar".to_owned(), served: Served { data: data.into(), tag: None } })
    }

    async fn describe_share(&self, _: &str, _: &str, _: Root, _: i64) -> Option<ShareState> {
        None
    }

    async fn are_kept(&self, _: &str, _: &str, _: Root, _: i64, _: &[String]) -> Vec<bool> {
        Vec::new()
    }

    async fn find(&self, _: &SharedRange, _: Search) -> Option<FromPeer> {
        None
    }

    fn distrust(&self, node: &str) {
        assert_eq!(node, "liar");
        self.distrusted.store(true, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_finisher_does_not_verify_the_next_attempt() {
    // The 33 MiB file is fetched as four ranges and one small part at the same time, so any of the fetches can finish
    // last.
    let contents: Vec<u8> = (0..33 << 20 >> 4).flat_map(|number: u64| u128::from(number).to_le_bytes()).collect();
    for _ in 0..20 {
        let bed = Bed::new(open);
        bed.write("large", &contents, 1);
        let liar: Arc<dyn Peers> = Arc::new(CorruptPeer::default());
        let engine = open_among(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)], Some(liar));
        let request = bed.request("set", bed.version(&["large"], true));
        engine.prepare(&request).await.unwrap();
        assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    }
}

/// Peers that own nothing, and record the offset and length of each request.
#[derive(Default)]
struct RecordingPeers {
    requests: Mutex<Vec<(u64, u64)>>,
}

#[dyn_async]
impl Peers for RecordingPeers {
    fn any(&self) -> bool {
        true
    }

    fn pool(&self, _: &str) -> Option<Pool> {
        None
    }

    fn is_owned_by_another(&self, _: &SharedRange) -> bool {
        true
    }

    async fn read(&self, range: &SharedRange) -> Option<FromPeer> {
        self.requests.lock().unwrap().push((range.offset, range.length));
        None
    }

    async fn describe_share(&self, _: &str, _: &str, _: Root, _: i64) -> Option<ShareState> {
        None
    }

    async fn are_kept(&self, _: &str, _: &str, _: Root, _: i64, _: &[String]) -> Vec<bool> {
        Vec::new()
    }

    async fn find(&self, _: &SharedRange, _: Search) -> Option<FromPeer> {
        None
    }

    fn distrust(&self, node: &str) {
        panic!("{node} has sent nothing");
    }
}

#[tokio::test]
async fn a_read_across_two_owners_ranges_asks_each_for_its_own_part() {
    let boundary = fluvial_base::cache::RANGE_BYTES;
    let bed = Bed::new(open);
    bed.write("large", &vec![1; usize::try_from(boundary + 4 * PART_BYTES).unwrap()], 1);
    let peers = Arc::new(RecordingPeers::default());
    let engine = open_among(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)], Some(peers.clone()));
    let request = CacheRequest { on_demand: true, ..bed.request("set", bed.version(&["large"], false)) };
    engine.prepare(&request).await.unwrap();
    let open = engine.open("uid-set", request.root, &RelativePath::parse("large").unwrap()).await.unwrap();
    let Contents::Filling(_, filling) = &open.contents else { panic!("the file should still be incomplete") };

    filling.fill(boundary - 2 * PART_BYTES, 5 * PART_BYTES).await.unwrap();

    let expected = [(boundary - 2 * PART_BYTES, 2 * PART_BYTES), (boundary, 3 * PART_BYTES)];
    assert_eq!(*peers.requests.lock().unwrap(), expected);
}

#[tokio::test]
async fn changed_source_is_not_served_under_a_digest_that_is_checked_later() {
    let bed = Bed::new(open);
    let size = usize::try_from(4 * PART_BYTES).unwrap();
    bed.write("large", &vec![1; size], 1);
    let engine = bed.engine(1 << 30);
    let request = bed.request("set", bed.version(&["large"], true));
    engine.prepare(&CacheRequest { on_demand: true, sources_may_change: true, ..request.clone() }).await.unwrap();
    let path = RelativePath::parse("large").unwrap();
    let open = engine.open("uid-set", request.root, &path).await.unwrap();
    let Contents::Filling(_, filling) = &open.contents else { panic!("the file should still be incomplete") };
    filling.fill(0, PART_BYTES).await.unwrap();

    bed.write("large", &vec![2; size], 2);

    let refused = filling.fill(2 * PART_BYTES, PART_BYTES).await;
    assert!(matches!(refused, Err(EngineError::SourceDiffers { .. })), "{refused:?}");
}

#[tokio::test]
async fn fallbacks_supply_only_the_bytes_of_the_version() {
    let [first, changed, intact] = [(); 3].map(|()| Bed::new(open));
    let large = vec![1; usize::try_from(4 * PART_BYTES).unwrap()];
    for bed in [&first, &intact] {
        bed.write("large", &large, 1);
        bed.write("small", b"right", 1);
    }
    changed.write("large", &vec![2; large.len()], 2);
    changed.write("small", b"wrong", 1);
    let engine = first.engine(1 << 30);
    let root = first.version(&["large", "small"], true);
    let fallback = |bed: &Bed| Fallback { sources: bed.request("set", root).sources, may_change: true, is_copy: false };
    let request = CacheRequest { fallbacks: vec![fallback(&changed)], ..first.request("set", root) };
    engine.prepare(&request).await.unwrap();
    let open = engine.open("uid-set", root, &RelativePath::parse("large").unwrap()).await.unwrap();
    let Contents::Filling(file, filling) = &open.contents else { panic!("the file should still be incomplete") };
    filling.fill(0, PART_BYTES).await.unwrap();

    first.remove("large");
    first.write("small", b"rotten", 1);
    assert!(filling.fill(PART_BYTES, PART_BYTES).await.is_err());

    let request = CacheRequest { fallbacks: vec![fallback(&changed), fallback(&intact)], ..request };
    engine.prepare(&request).await.unwrap();
    filling.fill(PART_BYTES, PART_BYTES).await.unwrap();
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    let mut read = vec![0; large.len()];
    file.read_exact_at(&mut read, 0).unwrap();
    assert!(read == large);
}

#[tokio::test]
async fn a_corrupt_unsynced_file_is_detected_by_its_digest() {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    bed.write("b", b"67890", 1);
    let request = bed.request("set", bed.version(&["a", "b"], false));
    let engine = bed.engine(1000);
    engine.prepare(&request).await.unwrap();
    engine.load(&request).await.unwrap();
    // Drop the engine without stopping it, as in a power failure.
    drop(engine);
    let kept = files_below(&bed.engine_directory().join("SSD/objects"));
    overwrite(&kept[0], &[0; 5]);

    let engine = bed.engine(1000);
    let report = engine.status("uid-set").await.unwrap().unwrap();
    assert_eq!((report.cached_files, report.cached_bytes), (1, 5));
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    assert_ne!(fs::read(&kept[0]).unwrap(), [0; 5]);
}

/// Stops the background task, so that tests can run its steps explicitly.
fn without_maintenance(engine: &NodeCache) {
    engine.shared.maintenance.0.lock().unwrap().take().unwrap().abort();
}

/// Sets up a file of eight parts: three fetched and checkpointed, and two more only fetched.
async fn partial_download(bed: &Bed, engine: &NodeCache, contents: &[u8], digested: bool) -> CacheRequest {
    bed.write("large", contents, 1);
    let request = CacheRequest { on_demand: true, ..bed.request("set", bed.version(&["large"], digested)) };
    engine.prepare(&request).await.unwrap();
    without_maintenance(engine);
    let open = engine.open("uid-set", request.root, &RelativePath::parse("large").unwrap()).await.unwrap();
    let Contents::Filling(_, filling) = &open.contents else { panic!("the file should still be incomplete") };
    filling.fill(0, 3 << 20).await.unwrap();
    let shared = engine.shared.clone();
    tokio::task::spawn_blocking(move || maintenance::checkpoint(&shared)).await.unwrap().unwrap();
    filling.fill(4 << 20, 2 << 20).await.unwrap();
    request
}

// Promise: mounts/partial-files
#[tokio::test]
async fn a_power_failure_loses_only_parts_without_a_checkpoint() {
    for digested in [false, true] {
        let bed = Bed::new(open);
        let contents: Vec<u8> = (0..8_u8 << 4).flat_map(|number| vec![number + 1; 1 << 16]).collect();
        let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)]);
        let request = partial_download(&bed, &engine, &contents, digested).await;
        drop(engine);
        // Simulate the loss of unsynced data.
        let left = files_below(&bed.engine_directory().join("SSD/unfinished"));
        assert_eq!(left.len(), 1);
        let file = fs::File::options().write(true).open(&left[0]).unwrap();
        file.write_all_at(&vec![0; 5 << 20], 3 << 20).unwrap();

        let engine = bed.engine(1 << 30);
        let usage = engine.usage().await.unwrap();
        assert_eq!(usage[0].media[0].cached_bytes, 3 << 20);
        engine.prepare(&request).await.unwrap();
        let open = engine.open("uid-set", request.root, &RelativePath::parse("large").unwrap()).await.unwrap();
        let Contents::Filling(file, filling) = &open.contents else { panic!("the file should still be incomplete") };
        filling.fill(0, 8 << 20).await.unwrap();
        let mut found = vec![0; contents.len()];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found == contents);
    }
}

#[tokio::test]
async fn a_download_of_another_source_version_is_not_resumed() {
    let bed = Bed::new(open);
    let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)]);
    let request = partial_download(&bed, &engine, &[1; 8 << 20], false).await;
    drop(engine);
    // Replace the file with one of the same size and mtime, so that only its version tag shows the change.
    bed.remove("large");
    bed.write("large", &[2; 8 << 20], 1);

    let engine = bed.engine(1 << 30);
    engine.prepare(&request).await.unwrap();
    let open = engine.open("uid-set", request.root, &RelativePath::parse("large").unwrap()).await.unwrap();
    let Contents::Filling(file, filling) = &open.contents else { panic!("the file should still be incomplete") };
    filling.fill(0, 8 << 20).await.unwrap();
    let mut found = vec![0; 8 << 20];
    file.read_exact_at(&mut found, 0).unwrap();
    assert!(found.iter().all(|byte| *byte == 2), "all bytes should come from one version");
}

// Promise: mounts/eviction
#[tokio::test]
async fn a_tier_is_evicted_from_its_high_to_its_low_watermark() {
    let bed = Bed::new(open);
    let names: Vec<String> = (10..29).map(|number| number.to_string()).collect();
    for name in &names {
        bed.write(name, name.repeat(25).as_bytes(), 1);
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 1000)]);
    let request = CacheRequest { on_demand: true, ..bed.request("set", bed.version(&names, true)) };
    engine.prepare(&request).await.unwrap();
    without_maintenance(&engine);
    let read = async |name: &str| {
        let open = engine.open("uid-set", request.root, &RelativePath::parse(name).unwrap()).await.unwrap();
        if let Contents::Filling(_, filling) = &open.contents {
            filling.fill(0, open.size).await.unwrap();
        }
        open
    };
    let kept = read("10").await;
    for name in &names[1..] {
        drop(read(name).await);
    }
    let used = async || engine.usage().await.unwrap()[0].media[0].cached_bytes;
    assert_eq!(used().await, 950, "usage exactly at the high watermark evicts nothing");
    assert!(!engine.shared.store.is_high());
    let shared = engine.shared.clone();
    bed.write("29", &[b'x'; 40], 1);
    let request = CacheRequest { on_demand: true, ..bed.request("more", bed.version(&["29"], true)) };
    engine.prepare(&request).await.unwrap();
    without_maintenance(&engine);
    let open = engine.open("uid-more", request.root, &RelativePath::parse("29").unwrap()).await.unwrap();
    let Contents::Filling(_, filling) = &open.contents else { panic!("the file should still be incomplete") };
    filling.fill(0, open.size).await.unwrap();
    assert!(shared.store.is_high());
    tokio::task::spawn_blocking(move || shared.store.sweep()).await.unwrap().unwrap();
    assert_eq!(used().await, 890, "two files of 50 bytes should be evicted");
    assert!(matches!(read("10").await.contents, Contents::Complete(_)), "an open file is not evicted");
    drop(kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_files_are_deleted_to_fit_the_index_on_a_full_disk() {
    let bed = Bed::new(open);
    let names: Vec<String> = (0..8).map(|number| number.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.iter().for_each(|name| bed.write(name, &vec![7; 1 << 20], 1));
    let request = bed.request("set", bed.version(&names, false));
    let disk = tempfile::tempdir().unwrap();
    let flags = nix::mount::MsFlags::empty();
    nix::mount::mount(Some("tmpfs"), disk.path(), Some("tmpfs"), flags, Some("size=12m"))
        .expect("mounting tmpfs requires root");
    let unmount = Unmount(disk.path().to_owned());
    let engine = open_cache(disk.path(), &bed.blocks, &[("SSD", 1 << 30)]);
    engine.prepare(&request).await.unwrap();
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    // Simulate SIGKILL: stop the background task and drop the engine, so that no data is recorded as synced.
    without_maintenance(&engine);
    drop(engine);
    let mut ballast = fs::File::create(disk.path().join("ballast")).unwrap();
    while std::io::Write::write_all(&mut ballast, &[1; 4096]).is_ok() {}

    let engine = open_cache(disk.path(), &bed.blocks, &[("SSD", 1 << 30)]);
    let held = engine.status("uid-set").await.unwrap().unwrap().cached_files;
    assert!(held < 8, "{held} files are left, and the index was written");
    engine.prepare(&request).await.unwrap();
    let file = engine.open("uid-set", request.root, &RelativePath::parse("3").unwrap()).await.unwrap();
    drop((file, engine, unmount));
}

/// Unmounts a file system on drop, even if files are open.
struct Unmount(PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

#[tokio::test]
async fn located_files_count_as_opened_only_when_that_is_reported() {
    let bed = Bed::new(open);
    let names = ["a", "b", "missing"];
    names.iter().for_each(|name| bed.write(name, name.as_bytes(), 1));
    let request = bed.request("set", bed.version(&names, false));
    let root = request.root;
    let paths = names.map(|name| RelativePath::parse(name).unwrap());
    let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 50)]);
    engine.prepare(&request).await.unwrap();
    let two = PrefetchRequest {
        uid: "uid-set".into(),
        root,
        paths: paths[..2].to_vec(),
        page_cache: false,
        most_bytes: None,
    };
    engine.prefetch(&two, &watch::Sender::default()).await.unwrap();
    engine.shared.store.lock().index.forget_open_times();

    let found = engine.locate("uid-set", root, paths.to_vec(), false).await.unwrap();
    let contents: Vec<_> = found.into_iter().map(|file| fs::read_to_string(file?.path()).ok()).collect();
    assert_eq!(contents, [Some("a".to_owned()), Some("b".to_owned()), None]);

    engine.locate("uid-set", root, paths[1..2].to_vec(), true).await.unwrap();
    let opened =
        |name| engine.shared.store.lock().index.openable("uid-set", root, name).unwrap().file.unwrap().1.unwrap().1;
    assert_eq!((opened("a"), opened("b") > 0, engine.hits()), (0, true, 1));
}
