//! What the readers of a mount cost its bucket: shuffled epochs over small files, and a few columns of large ones.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};

use fluvial_simulation::random::Random;
use fluvial_tests::federation::Federation;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

const SAMPLES: usize = 256;
const SAMPLE_BYTES: usize = 128 << 10;

/// A request for the contents of a file.
struct Get {
    path: String,
    /// The length of its range, if it has one.
    bytes: Option<usize>,
}

/// A mounted bucket, whose files are named by their numbers.
struct MountedBucket {
    mount: Mounted,
    federation: Federation,
    files: Vec<Vec<u8>>,
    gets: Receiver<Get>,
    /// The number of requests for the metadata of a file.
    heads: Arc<AtomicUsize>,
    store: MemoryS3,
}

fn name(number: usize) -> String {
    format!("{number:04}.sample")
}

fn length_of(range: &str) -> Option<usize> {
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    Some(last.parse::<usize>().ok()? + 1 - first.parse::<usize>().ok()?)
}

impl MountedBucket {
    /// Mounts `count` files of `bytes` each, with a cache of this capacity.
    fn new(count: usize, bytes: usize, capacity: &str) -> Self {
        let (sender, gets) = mpsc::sync_channel(1 << 16);
        let heads = Arc::new(AtomicUsize::new(0));
        let counted_heads = heads.clone();
        let store = MemoryS3::start_with_gate(move |head| {
            if head.method == http::Method::HEAD && head.uri.path().ends_with(".sample") {
                counted_heads.fetch_add(1, Ordering::Relaxed);
            }
            if head.method == http::Method::GET && head.uri.path().ends_with(".sample") {
                let bytes = head.headers.get("range").and_then(|range| length_of(range.to_str().ok()?));
                let _ = sender.try_send(Get { path: head.uri.path().to_owned(), bytes });
            }
            Verdict::Pass
        });
        let files: Vec<_> = (0..count).map(|number| tree::bytes(number as u64 + 1, bytes)).collect();
        for (number, contents) in files.iter().enumerate() {
            store.put_object("data", &format!("set/{}", name(number)), contents);
        }
        let mut federation = Federation::start(1, &[]);
        let tier = format!("SSD={}:{capacity}", federation.folder().join("tier").display());
        federation.member_arguments = vec!["--tier".to_owned(), tier];
        federation.add_member("m");
        let create = ["dataset", "create", "set", "--source", "s3://data/set", "--wait"];
        federation.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
        let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
        Self { mount, federation, files, gets, heads, store }
    }

    /// Reads `length` bytes at each offset of a file, and checks them. The kernel neither answers from its own cache
    /// nor reads ahead, so the counts are those of the agent's cache.
    fn read(&self, number: usize, offsets: &[usize], length: usize) {
        let file = File::open(self.mount.directory.join(name(number))).unwrap();
        for advice in [PosixFadviseAdvice::POSIX_FADV_DONTNEED, PosixFadviseAdvice::POSIX_FADV_RANDOM] {
            posix_fadvise(&file, 0, 0, advice).unwrap();
        }
        let mut data = vec![0; length];
        for &at in offsets {
            file.read_exact_at(&mut data, at as u64).unwrap();
            assert!(data == self.files[number][at..at + length], "wrong bytes in file {number} at {at}");
        }
    }

    /// Reads every sample once, in an order that `seed` decides. Returns the requests since the last epoch.
    fn epoch(&self, seed: u64) -> Vec<Get> {
        let mut random = Random::new(seed);
        let mut order: Vec<_> = (0..SAMPLES).collect();
        order.sort_by_cached_key(|_| random.below(1 << 32));
        for number in order {
            self.read(number, &[0], SAMPLE_BYTES);
        }
        self.gets.try_iter().collect()
    }

    fn unmount(self) {
        self.mount.end(&self.federation.api);
    }
}

fn count_files(gets: &[Get]) -> usize {
    gets.iter().map(|get| &get.path).collect::<BTreeSet<_>>().len()
}

// Promise: mounts/prefetch
#[test]
fn shuffled_epochs_fetch_each_file_once_if_the_cache_fits_them() {
    let bucket = MountedBucket::new(SAMPLES, SAMPLE_BYTES, "128Mi");
    let gets = bucket.epoch(1);
    assert_eq!((gets.len(), count_files(&gets)), (SAMPLES, SAMPLES));
    assert_eq!(bucket.epoch(2).len(), 0);
    bucket.unmount();
}

#[test]
fn later_epochs_hit_a_cache_of_half_the_data() {
    let bucket = MountedBucket::new(SAMPLES, SAMPLE_BYTES, "16Mi");
    assert_eq!(count_files(&bucket.epoch(1)), SAMPLES);
    for seed in 2..4 {
        // A little over half is the best possible. Evicting the least recently opened file would miss 85%.
        let missed = count_files(&bucket.epoch(seed));
        assert!(missed <= SAMPLES * 3 / 4, "{missed} of {SAMPLES} files were fetched in epoch {seed}");
    }
    bucket.unmount();
}

#[test]
fn the_first_range_of_a_large_file_takes_one_request_and_is_checked_against_the_version() {
    const FILE_BYTES: usize = 8 << 20;
    let bucket = MountedBucket::new(3, FILE_BYTES, "48Mi");
    bucket.heads.store(0, Ordering::Relaxed);
    bucket.read(0, &[5 << 20], 4096);
    assert_eq!((bucket.gets.try_iter().count(), bucket.heads.load(Ordering::Relaxed)), (1, 0));

    // One file changes before its first range, and one between two ranges.
    bucket.read(2, &[5 << 20], 4096);
    for (number, bytes) in [(1, FILE_BYTES + 1), (2, FILE_BYTES)] {
        bucket.store.put_object("data", &format!("set/{}", name(number)), &tree::bytes(99, bytes));
        let file = File::open(bucket.mount.directory.join(name(number)));
        let read = file.and_then(|file| file.read_exact_at(&mut [0; 4096], 2 << 20));
        assert!(read.is_err(), "file {number} was read although it has changed");
    }
    bucket.unmount();
}

// A partly read file takes only the room of what was fetched, and stays in the cache like a complete one.
#[test]
fn two_columns_of_large_files_cost_little_and_are_fetched_only_once() {
    const FILES: usize = 3;
    const ROW_GROUPS: usize = 4;
    const COLUMNS: usize = 32;
    const CHUNK_BYTES: usize = 256 << 10;
    const FILE_BYTES: usize = ROW_GROUPS * COLUMNS * CHUNK_BYTES;
    // The columns fit the cache, but the files do not.
    let bucket = MountedBucket::new(FILES, FILE_BYTES, "48Mi");
    let offsets: Vec<_> =
        (0..ROW_GROUPS).flat_map(|group| [9, 22].map(|column| (group * COLUMNS + column) * CHUNK_BYTES)).collect();
    let query = || -> usize {
        (0..FILES).for_each(|number| bucket.read(number, &offsets, CHUNK_BYTES));
        bucket.gets.try_iter().map(|get| get.bytes.unwrap_or(FILE_BYTES)).sum()
    };
    let (needed, fetched) = (FILES * offsets.len() * CHUNK_BYTES, query());
    assert!((needed..=3 * needed).contains(&fetched), "{fetched} bytes were fetched for {needed}");
    assert_eq!(query(), 0);
    bucket.unmount();
}
