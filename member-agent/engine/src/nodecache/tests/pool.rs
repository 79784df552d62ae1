//! A node's share of a pool, among neighbours whose answers the test chooses.

use std::convert::Infallible;

use bytes::Bytes;
use fluvial_base::pool::Member;
use fluvial_transfer::ranges::{Effort, FileToCheck};

use super::*;

/// The other member of a pool of two.
struct Neighbour {
    name: Mutex<&'static str>,
    /// The capacity of each member.
    capacity_bytes: u64,
    has_its_share: AtomicBool,
    /// It confirms the ranges whose names sort before this.
    keeps_before: Mutex<&'static str>,
    /// Whether it answers every request, with wrong bytes.
    is_damaged: bool,
}

impl Neighbour {
    fn new(capacity_bytes: u64, is_damaged: bool) -> Arc<Self> {
        let (has_its_share, keeps_before) = Default::default();
        Arc::new(Self { name: Mutex::new("a"), capacity_bytes, has_its_share, keeps_before, is_damaged })
    }

    fn open_cache(self: &Arc<Self>, bed: &Bed, quota_bytes: u64) -> NodeCache {
        open_among(&bed.engine_directory(), &bed.blocks, &[("SSD", quota_bytes)], Some(self.clone()))
    }
}

#[dyn_async]
impl Peers for Neighbour {
    fn any(&self) -> bool {
        true
    }

    fn pool(&self, _: &str) -> Option<Pool> {
        let members = ["node-1", *self.name.lock().unwrap()].map(|name| Member::new(name, self.capacity_bytes, None));
        Some(Pool::new(members.to_vec(), "node-1", None))
    }

    fn is_owned_by_another(&self, _: &SharedRange) -> bool {
        false
    }

    async fn read(&self, _: &SharedRange) -> Option<FromPeer> {
        None
    }

    async fn describe_share(&self, _: &str, _: &str, _: Root, _: i64) -> Option<ShareState> {
        Some(ShareState { is_complete: self.has_its_share.load(Ordering::SeqCst), cached_bytes: 0 })
    }

    async fn are_kept(&self, _: &str, _: &str, _: Root, _: i64, ranges: &[String]) -> Vec<bool> {
        ranges.iter().map(|range| range.as_str() < *self.keeps_before.lock().unwrap()).collect()
    }

    async fn find(&self, range: &SharedRange, _: Search) -> Option<FromPeer> {
        let served = Served { data: vec![7; usize::try_from(range.length).unwrap()].into(), tag: None };
        self.is_damaged.then(|| FromPeer { node: "a".to_owned(), served })
    }

    fn distrust(&self, _: &str) {}
}

/// A Placement of a hundred files of ten bytes.
fn small_files(bed: &Bed) -> CacheRequest {
    let names: Vec<String> = (0..100).map(|number| format!("{number:02}")).collect();
    names.iter().for_each(|name| bed.write(name, &[1; 10], 1));
    bed.request("set", bed.version(&names.iter().map(String::as_str).collect::<Vec<_>>(), false))
}

fn cached_files(bed: &Bed) -> Vec<PathBuf> {
    files_below(&bed.engine_directory().join("SSD/objects"))
}

#[tokio::test]
async fn a_damaged_range_of_a_holder_does_not_enter_the_share() {
    let bed = Bed::new(open);
    let contents = Bytes::from(vec![1; 24 << 20]);
    bed.write("large", &contents, 1);
    let request = bed.request("set", bed.version(&["large"], true));
    let engine = Neighbour::new(20 << 20, true).open_cache(&bed, 20 << 20);
    // Reading a range makes the agent compute the file's range hashes.
    let digest = fluvial_base::manifest::hash::Digest::of(&contents);
    let file = FileToCheck { dataset: &request.dataset, digest, size: 24 << 20, place: "", effort: Effort::ReadFile };
    let read = move |offset: u64, length: u64| {
        std::future::ready(Ok::<_, Infallible>(contents.slice(offset as usize..(offset + length) as usize)))
    };
    assert!(engine.shared.fetch.checker.read(&file, 0..1, read).await.unwrap().is_some());

    engine.prepare(&request).await.unwrap();
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);

    let ranges = cached_files(&bed);
    assert!(!ranges.is_empty());
    assert!(ranges.iter().all(|range| fs::read(range).unwrap() == vec![1; 8 << 20]));
}

#[tokio::test]
async fn a_share_is_on_the_disk_before_another_node_hears_that_it_is_complete() {
    let bed = Bed::new(open);
    let (request, neighbour) = (small_files(&bed), Neighbour::new(600, false));
    let engine = neighbour.open_cache(&bed, 600);
    engine.prepare(&request).await.unwrap();
    without_maintenance(&engine);
    engine.load(&request).await.unwrap();

    let pool = neighbour.pool("uid-set").unwrap();
    assert!(engine.describe_share("uid-set", request.root, pool.id()).await.unwrap().is_complete);
    assert_eq!(engine.shared.store.lock().index.unsynced().unwrap().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_old_share_makes_way_for_a_new_one_only_once_its_keepers_have_it() {
    let bed = Bed::new(open);
    let (request, neighbour) = (small_files(&bed), Neighbour::new(600, false));
    let engine = neighbour.open_cache(&bed, 600);
    engine.prepare(&request).await.unwrap();
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    let old_share = cached_files(&bed);

    *neighbour.name.lock().unwrap() = "b";
    assert!(matches!(engine.load(&request).await.unwrap(), Loaded::Partial(_)));
    assert!(old_share.iter().all(|file| file.exists()));

    neighbour.has_its_share.store(true, Ordering::SeqCst);
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
    assert!(!old_share.iter().all(|file| file.exists()));
}

#[tokio::test(start_paused = true)]
async fn a_full_node_unpins_each_range_that_its_owner_confirms() {
    let bed = Bed::new(open);
    let (request, neighbour) = (small_files(&bed), Neighbour::new(600, false));
    let engine = neighbour.open_cache(&bed, 600);
    engine.prepare(&request).await.unwrap();
    engine.load(&request).await.unwrap();
    *neighbour.name.lock().unwrap() = "b";
    let pool = neighbour.pool("uid-set").unwrap();
    let pinned = || engine.shared.store.lock().index.pinned_for_others("uid-set", &pool, "", 100).unwrap();

    *neighbour.keeps_before.lock().unwrap() = "80";
    assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);

    assert!(pinned().iter().any(|(path, _)| path.as_str() >= "80"));
    let names: Vec<String> = (0..100).map(|number| format!("{number:02}")).collect();
    let kept = engine.are_kept("uid-set", request.root, pool.id(), names.clone()).await.unwrap();
    let share = engine.status("uid-set").await.unwrap().unwrap().share.unwrap();
    assert_eq!(kept.iter().filter(|is_kept| **is_kept).count() as u64 * 10, share.cached_bytes);
    let in_another_pool = engine.are_kept("uid-set", request.root, pool.id() + 2, names).await.unwrap();
    assert!(!in_another_pool.contains(&true));
}

#[tokio::test]
async fn a_replaced_file_serves_only_its_old_version_and_is_removed_later() {
    let bed = Bed::new(open);
    let engine = Neighbour::new(600, false).open_cache(&bed, 600);
    let place = async |name: &str, contents: &[u8], loads: bool| {
        bed.write(name, contents, 1);
        let request = bed.request("set", bed.version(&["a", name][usize::from(name == "a")..], false));
        engine.prepare(&request).await.unwrap();
        if loads {
            engine.load(&request).await.unwrap();
        }
        request.root
    };
    let read = async |root: Root| {
        let (uid, path) = ("uid-set".to_owned(), RelativePath::parse("a").unwrap());
        let mtime_ns = 1_000_000_000;
        let range = SharedRange { uid, root, path, size: 3, mtime_ns, digest: None, tag: None, offset: 0, length: 3 };
        engine.serve_cached(range, false).await.unwrap().map(|served| served.data)
    };
    let first = place("a", b"old", true).await;
    place("a", b"longer", false).await;
    bed.write("a", b"new", 1);
    let third = place("b", b"", false).await;

    assert_eq!(read(first).await.unwrap(), b"old"[..]);
    assert_eq!(read(third).await, None);
    assert_eq!(read(bed.version(&["a"], true)).await, None, "a version that was never here");

    engine.shared.store.remove_replaced(storing::index::replaced::Expiry::before(i64::MAX)).unwrap();
    assert_eq!(cached_files(&bed), [] as [PathBuf; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_owner_fetches_while_all_permits_wait_for_other_nodes() {
    let bed = Bed::new(open);
    let request = small_files(&bed);
    let engine = Neighbour::new(2000, false).open_cache(&bed, 2000);
    engine.prepare(&request).await.unwrap();
    let asked = &engine.shared.fetch.asked;
    asked.forget_permits(asked.available_permits());
    without_maintenance(&engine);

    let loaded = tokio::time::timeout(Duration::from_secs(60), engine.load(&request)).await;

    assert_eq!(loaded.unwrap().unwrap(), Loaded::Complete);
}

#[tokio::test]
async fn a_version_stays_spread_until_its_files_fit_beside_the_share() {
    let bed = Bed::new(open);
    let request = small_files(&bed);
    for (quota_bytes, is_whole) in [(600, false), (1200, false), (2000, true)] {
        let engine = Neighbour::new(quota_bytes, false).open_cache(&bed, quota_bytes);
        engine.prepare(&request).await.unwrap();
        assert_eq!(engine.load(&request).await.unwrap(), Loaded::Complete);
        assert_eq!(cached_files(&bed).len() == 100, is_whole, "with a quota of {quota_bytes}");
        engine.stop().await;
    }
}
