//! What the ways in which programs read cost at the source, in requests and bytes.

use std::ops::Range;

use super::*;
use crate::nodecache::prefetching::ranges::MAX_PLANS;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// A cache, and the source of its datasets.
struct Bench {
    bed: Bed,
    engine: NodeCache,
}

/// A dataset whose files are named by their numbers, and have the same size.
struct Set {
    request: CacheRequest,
    size: u64,
}

/// The bytes of a file in `range`. Each KiB names its file and its position.
fn contents(file: u64, range: Range<u64>) -> Vec<u8> {
    let kib = |number: u64| (file << 32 | number).to_le_bytes().repeat(128);
    let all = (range.start / KIB..range.end.div_ceil(KIB)).map(kib).collect::<Vec<_>>().concat();
    all[(range.start % KIB) as usize..][..(range.end - range.start) as usize].to_vec()
}

impl Bench {
    fn new(quota: u64) -> Self {
        let bed = Bed::new(open);
        let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", quota)]);
        Self { bed, engine }
    }

    /// A cache whose tier has a quota of 500 MiB, on a disk of `mib`.
    fn on_small_disk(mib: u64) -> (Self, Unmount) {
        let bed = Bed::new(open);
        let tier = bed.engine_directory().join("SSD");
        fs::create_dir_all(&tier).unwrap();
        let (flags, size) = (nix::mount::MsFlags::empty(), format!("size={mib}m"));
        nix::mount::mount(Some("tmpfs"), tier.as_path(), Some("tmpfs"), flags, Some(size.as_str()))
            .expect("mounting tmpfs requires root");
        let unmount = Unmount(tier);
        let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 500 * MIB)]);
        (Self { bed, engine }, unmount)
    }

    /// Fills a small disk as another program would, and returns the file that does it.
    fn fill_disk(&self) -> PathBuf {
        let path = self.bed.engine_directory().join("SSD/ballast");
        let mut ballast = fs::File::create(&path).unwrap();
        while std::io::Write::write_all(&mut ballast, &[1; 4096]).is_ok() {}
        path
    }

    async fn dataset(&self, name: &str, files: u64, size: u64) -> Set {
        self.dataset_on_route(name, files, size, false).await
    }

    async fn dataset_on_route(&self, name: &str, files: u64, size: u64, is_priced: bool) -> Set {
        let paths: Vec<String> = (0..files).map(|file| format!("{name}/{file:05}")).collect();
        (0..).zip(&paths).for_each(|(file, path)| self.bed.write(path, &contents(file, 0..size), 1));
        let root = self.bed.version(&paths.iter().map(String::as_str).collect::<Vec<_>>(), false);
        let request = CacheRequest { on_demand: true, is_priced, ..self.bed.request(name, root) };
        self.engine.prepare(&request).await.unwrap();
        without_maintenance(&self.engine);
        Set { request, size }
    }

    async fn open(&self, set: &Set, file: u64) -> OpenFile {
        let dataset = &set.request.dataset;
        let path = RelativePath::parse(&format!("{}/{file:05}", dataset.name)).unwrap();
        self.engine.open(&dataset.uid, set.request.root, &path).await.unwrap()
    }

    /// Opens a file and reads ranges of it as a mount does, and compares every byte.
    async fn read(&self, set: &Set, file: u64, ranges: impl IntoIterator<Item = Range<u64>>) {
        let mut open = self.open(set, file).await;
        for range in ranges {
            for offset in range.clone().step_by(256 << 10) {
                let length = (range.end - offset).min(256 * KIB);
                let data = match read_open(&open, offset, length).await {
                    Err(EngineError::TierFailed { .. }) => {
                        open = self.open(set, file).await;
                        read_open(&open, offset, length).await
                    }
                    data => data,
                };
                assert!(data.unwrap() == contents(file, offset..offset + length), "file {file} at {offset}");
                // Each prefetching task watches for the cache to stop, so this waits until none is left.
                self.engine.shared.stopped.closed().await;
            }
        }
    }

    /// Reads each of these files from start to end.
    async fn read_whole(&self, set: &Set, files: impl IntoIterator<Item = u64>) {
        for file in files {
            self.read(set, file, std::iter::once(0..set.size)).await;
        }
    }

    /// The requests and bytes that have gone to the source since the last call.
    fn cost(&self) -> (u64, u64) {
        let fetch = &self.engine.shared.fetch;
        (fetch.source_requests.swap(0, Ordering::Relaxed), fetch.source_bytes.swap(0, Ordering::Relaxed))
    }
}

/// A generator of numbers that a seed determines.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }

    fn shuffled(&mut self, count: u64) -> Vec<u64> {
        let mut numbers: Vec<u64> = (0..count).collect();
        numbers.sort_by_cached_key(|_| self.below(u64::MAX));
        numbers
    }
}

async fn read_open(open: &OpenFile, offset: u64, length: u64) -> Result<Vec<u8>, EngineError> {
    let file = match &open.contents {
        Contents::Complete(file) => file,
        Contents::Filling(file, filling) => filling.fill_and_read_ahead(offset, length).await.map(|()| file)?,
        Contents::Uncached(reader) => return Ok(reader.read(offset, length).await?.to_vec()),
    };
    let mut data = vec![0; length as usize];
    file.read_exact_at(&mut data, offset).unwrap();
    Ok(data)
}

#[tokio::test]
async fn a_placement_of_small_files_makes_one_request_for_each() {
    let bench = Bench::new(64 * MIB);
    let set = bench.dataset("set", 300, 16 * KIB).await;
    let placed = CacheRequest { on_demand: false, ..set.request };
    bench.engine.prepare(&placed).await.unwrap();
    assert_eq!(bench.engine.load(&placed).await.unwrap(), Loaded::Complete);
    assert_eq!(bench.cost(), (300, 300 * 16 * KIB));
}

#[tokio::test]
async fn a_download_is_led_as_the_stream_of_a_mount_is() {
    let bench = Bench::new(128 * MIB);
    let set = bench.dataset("set", 1, 40 * MIB).await;
    let open = bench.open(&set, 0).await;
    let Contents::Filling(_, filling) = &open.contents else { panic!("the file should be partial") };
    filling.fill_for_download(0, 4 * MIB).await.unwrap();
    assert_eq!(bench.cost().1, 4 * MIB);
    filling.passed(0, 4 * MIB);
    bench.engine.shared.stopped.closed().await;
    // At least what is under way on a line of 2 Gbit/s at 100 ms, and at most seven times what was read.
    let (_, ahead) = bench.cost();
    assert!((25_000_000..=7 * 4 * MIB).contains(&ahead), "{ahead}");
}

#[tokio::test]
async fn ranged_requests_are_led_from_the_second_that_follows_the_first() {
    let bench = Bench::new(200 * MIB);
    let set = bench.dataset("set", 1, 100 * MIB).await;
    let fetched_for = async |mib: Range<u64>| {
        let open = bench.open(&set, 0).await;
        let Contents::Filling(_, filling) = &open.contents else { panic!("the file should be partial") };
        filling.opened_for(mib.start * MIB..mib.end * MIB);
        filling.fill(mib.start * MIB, (mib.end - mib.start) * MIB).await.unwrap();
        bench.engine.shared.plans.acquire_many(MAX_PLANS as u32).await.map(drop).unwrap();
        bench.cost().1 / MIB
    };
    assert_eq!([fetched_for(90..94).await, fetched_for(0..4).await], [4, 4]);
    let led = fetched_for(4..8).await;
    assert!((25..=4 + 7 * 8).contains(&led), "{led}");
}

#[tokio::test]
async fn reopening_a_partly_read_file_makes_no_request() {
    let bench = Bench::new(64 * MIB);
    let set = bench.dataset("set", 1, 4 * MIB).await;
    let footer = set.size - KIB..set.size;
    bench.read(&set, 0, [footer.clone()]).await;
    assert_eq!(bench.cost().0, 2);
    bench.read(&set, 0, [footer]).await;
    assert_eq!(bench.cost(), (0, 0));
}

// A node keeps up to about 30,000 partly read files, but none that is larger than its largest tier. A large file is
// fetched in pages of 4 KiB, or in whole MiBs if it has a digest or the cluster has several nodes.
#[tokio::test]
async fn partly_read_files_stay_and_evict_nothing_for_bytes_that_were_not_read() {
    let bench = Bench::new(100 * MIB);
    let images = bench.dataset("images", 20, 100 * KIB).await;
    let table = bench.dataset("table", 80, 2 * MIB + KIB).await;
    for is_first_epoch in [true, false] {
        bench.read_whole(&images, 0..20).await;
        for file in 0..80 {
            bench.read(&table, file, std::iter::once(2 * MIB..table.size)).await;
        }
        assert_eq!(bench.cost(), if is_first_epoch { (180, 2080 * KIB) } else { (0, 0) });
    }
}

// The readers of a dataset that does not fit evict only files that nobody has opened during their last two passes over
// it, nor in the last five minutes. To fetch small files ahead, they also give up some that they have just read.
//
// A dataset that does not fit keeps the part that it has.
#[tokio::test]
async fn a_dataset_of_twice_the_cache_keeps_a_stable_part_and_spares_data_in_use() {
    let bench = Bench::new(2100 * KIB);
    let other = bench.dataset("other", 10, 10 * KIB).await;
    let set = bench.dataset("set", 400, 10 * KIB).await;
    bench.read_whole(&other, 0..10).await;
    let mut random = Random(1);
    for epoch in 0..3 {
        bench.cost();
        bench.read_whole(&set, random.shuffled(400)).await;
        bench.engine.shared.store.sweep().unwrap();
        assert_eq!(bench.cost().0, if epoch == 0 { 400 } else { 211 });
    }
    bench.read_whole(&other, 0..10).await;
    assert_eq!(bench.cost(), (0, 0));

    // Files that nobody has opened for long give way.
    bench.engine.shared.store.lock().index.forget_open_times();
    bench.engine.shared.store.lock().index.clear_max_evictable();
    bench.read_whole(&set, random.shuffled(400)).await;
    assert_eq!(bench.engine.status("uid-other").await.unwrap().unwrap().cached_files, 0);
}

#[tokio::test]
async fn a_reader_goes_on_at_the_source_when_its_file_finds_no_more_room() {
    let bench = Bench::new(5 * MIB);
    let set = bench.dataset("set", 2, 3 * MIB).await;
    bench.read_whole(&set, [0, 1, 0, 1]).await;
    let cached_bytes = bench.engine.usage().await.unwrap()[0].media[0].cached_bytes;
    // How much of the second file stays depends on whether its reader or its prefetching takes room first.
    assert!((3 * MIB..=5 * MIB).contains(&cached_bytes), "{cached_bytes}");
}

// A full disk evicts as a full quota does: a tier's room is its quota, or what its disk can hold if that is less. The
// agent then warns once, and reports that room as the tier's capacity. Nothing is evicted merely because another
// program fills the disk.
// Promise: mounts/eviction
#[tokio::test]
async fn a_full_disk_evicts_as_a_full_quota_does() {
    let disk = tempfile::tempdir().unwrap();
    nix::mount::mount(Some("tmpfs"), disk.path(), Some("tmpfs"), nix::mount::MsFlags::empty(), Some("size=16m"))
        .expect("mounting tmpfs requires root");
    let _unmount = Unmount(disk.path().to_owned());
    let bed = Bed::new(open);
    let bench = Bench { engine: open_cache(disk.path(), &bed.blocks, &[("SSD", 14 * MIB)]), bed };
    let old = bench.dataset("old", 6, MIB).await;
    let new = bench.dataset("new", 4, MIB).await;
    bench.read_whole(&old, 0..6).await;
    fs::write(disk.path().join("ballast"), vec![1; 8 << 20]).unwrap();

    let placed = CacheRequest { on_demand: false, ..new.request };
    bench.engine.prepare(&placed).await.unwrap();
    assert_eq!(bench.engine.load(&placed).await.unwrap(), Loaded::Complete);
}

#[tokio::test]
async fn a_dataset_larger_than_the_disk_keeps_a_stable_part_even_if_another_program_fills_the_disk() {
    let (bench, _unmount) = Bench::on_small_disk(5);
    // Each file takes 20 KiB in blocks, so 194 fit below the high watermark.
    let set = bench.dataset("set", 400, 18 * KIB).await;
    let mut random = Random(1);
    for epoch in 0..3 {
        if epoch == 2 {
            bench.fill_disk();
            bench.engine.shared.store.sweep().unwrap();
        }
        bench.read_whole(&set, random.shuffled(400)).await;
        let (bytes, most_files) = (bench.cost().1, if epoch == 0 { 400 } else { 210 });
        assert!((200 * set.size..=most_files * set.size).contains(&bytes), "{bytes} bytes in epoch {epoch}");
    }
    let capacity = bench.engine.usage().await.unwrap()[0].media[0].capacity_bytes;
    assert!(capacity <= 4 * MIB, "{capacity}");
}

#[tokio::test]
async fn a_file_larger_than_the_disk_is_read_uncached_and_evicts_nothing() {
    let (bench, _unmount) = Bench::on_small_disk(24);
    let large = bench.dataset("large", 1, 26 * MIB).await;
    let shards = bench.dataset("shards", 3, 3 * MIB).await;
    for bytes_of_shards in [9 * MIB, 0, 0] {
        assert!(matches!(bench.open(&large, 0).await.contents, Contents::Uncached(_)));
        bench.read_whole(&large, [0]).await;
        bench.cost();
        bench.read_whole(&shards, 0..3).await;
        assert_eq!(bench.cost().1, bytes_of_shards);
    }
}

// A cache disk that is full or read-only fails no reader, and is used again once it accepts writes.
#[tokio::test]
async fn a_disk_that_another_program_has_filled_during_a_write_is_used_again_at_once() {
    let (bench, _unmount) = Bench::on_small_disk(4);
    let set = bench.dataset("set", 1, 100 * KIB).await;
    let file = bench.open(&set, 0).await;
    let ballast = bench.fill_disk();
    assert!(matches!(read_open(&file, 0, set.size).await, Err(EngineError::TierFailed { .. })));
    drop(file);
    bench.read_whole(&set, [0]).await;
    fs::remove_file(ballast).unwrap();
    bench.cost();
    bench.read_whole(&set, [0, 0]).await;
    assert_eq!(bench.cost(), (1, set.size));
}

#[tokio::test]
async fn random_samples_cost_their_pages_and_outlive_a_restart() {
    let bench = Bench::new(64 * MIB);
    let set = bench.dataset("set", 1, 32 * MIB).await;
    let mut random = Random(2);
    let samples: Vec<_> = (0..20).map(|_| random.below(set.size - 2000)).map(|at| at..at + 2000).collect();
    bench.read(&set, 0, samples.clone()).await;
    let (requests, bytes) = bench.cost();
    assert!(requests == 21 && bytes <= 20 * 8 * KIB, "{requests} requests, {bytes} bytes");

    bench.engine.stop().await;
    let Bench { bed, engine } = bench;
    drop(engine);
    let bench = Bench { engine: open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 64 * MIB)]), bed };
    bench.engine.prepare(&set.request).await.unwrap();
    without_maintenance(&bench.engine);
    bench.read(&set, 0, samples).await;
    assert_eq!(bench.cost(), (1, 0));
    bench.read_whole(&set, [0]).await;
    assert_eq!(bench.cost().1, set.size - bytes, "no byte is fetched twice");
}

#[tokio::test]
async fn page_faults_in_half_of_a_file_fetch_neither_its_rest_nor_the_next_file() {
    const FAULT: u64 = 256 * KIB;
    let bench = Bench::new(128 * MIB);
    let set = bench.dataset("set", 2, 32 * MIB).await;
    bench.read(&set, 0, (1..=70).map(|n| n * 49 % 128 * FAULT).map(|at| at..at + FAULT)).await;
    assert_eq!(bench.cost().1, 70 * FAULT);
    bench.read(&set, 1, std::iter::once(0..4 * KIB)).await;
    let (_, bytes) = bench.cost();
    assert!(bytes <= 8 * 4 * KIB, "{bytes} bytes");
}

#[tokio::test]
async fn two_of_32_columns_cost_little_more_than_their_bytes_and_nothing_in_the_next_epoch() {
    for (files, column) in [(8, 130_001), (1, 2_500_001)] {
        let bench = Bench::new(200 * MIB);
        let set = bench.dataset("set", files, 32 * column + 5000).await;
        let reads = [32 * column..set.size, 0..column, 17 * column..18 * column];
        for most_bytes in [files * 2 * column * 3 / 2, 0] {
            for file in Random(most_bytes).shuffled(files) {
                bench.read(&set, file, reads.clone()).await;
            }
            let (requests, bytes) = bench.cost();
            assert!(bytes <= most_bytes && (most_bytes > 0 || requests == 0), "{requests} requests, {bytes} bytes");
        }
    }
}

// File names play no part in what is fetched ahead.
//
// In a model's first shard, a loader waits one round trip for each tensor, so load a model ahead if the store is far
// away. A partly read file takes only the room of what was fetched, but a small sample can fetch more than it needs:
//
// - `pread`, or the SDK. What a sample fetches at least: its pages of 4 KiB.
// - Python's `open` on a mount. What a sample fetches at least: the buffer, 128 KiB. To avoid that: `buffering=0`, or
//   the SDK.
// - a mapped file, as by `numpy.memmap`. What a sample fetches at least: 256 KiB. To avoid that:
//   `madvise(MADV_RANDOM)`.
// - a file with a digest, or in a cluster of several nodes. What a sample fetches at least: 1 MiB.
// Promise: mounts/prefetch
#[tokio::test]
async fn a_walk_and_a_shuffle_miss_few_files_and_fetch_each_once() {
    for (order, most_misses) in [((0..500).collect(), 4), (Random(3).shuffled(500), 500 / 6)] {
        let bench = Bench::new(64 * MIB);
        let set = bench.dataset("set", 500, 10 * KIB).await;
        bench.read_whole(&set, order).await;
        assert!(bench.engine.misses() <= most_misses, "{} misses", bench.engine.misses());
        assert_eq!(bench.cost(), (500, 500 * set.size));
    }
}

// Prefetching backs off when it goes unused, and leaves an eighth of the memory for requests to the readers that wait.
// Once half of a large file has been read, the next ones are requested whole, as the shards of a model need. A reader
// that seeks gets the rest of a file once it has read a quarter, or half at a price. If it reads at most 256 KiB in
// each place, that takes two thirds.
//
// The flow control of a cache starts wide, with 341 small requests or 8 ranges of 8 MiB, because a reader may be about
// to need them.
// Promise: mounts/prefetch
#[tokio::test]
async fn a_stream_is_fetched_once_in_large_requests() {
    let bench = Bench::new(64 * MIB);
    let set = bench.dataset("set", 1, 48 * MIB + 5).await;
    bench.read(&set, 0, []).await;
    assert_eq!(bench.cost(), (1, 0), "opening a file fetches nothing");
    bench.read_whole(&set, [0]).await;
    let (requests, bytes) = bench.cost();
    assert!(requests <= 20 && bytes == set.size, "{requests} requests, {bytes} bytes");
}

// A shuffled directory is filled only into free space.
//
// The same multiples bound all other prefetching. They apply to what the kernel asks for.
// Promise: mounts/prefetch
#[tokio::test]
async fn a_few_scattered_files_cost_at_most_eight_times_their_bytes_and_evict_nothing() {
    for (quota, is_full) in [(64 * MIB, false), (1100 * KIB, true)] {
        let bench = Bench::new(quota);
        let other = bench.dataset("other", 1, 900 * KIB).await;
        let set = bench.dataset("set", 1000, KIB).await;
        bench.read_whole(&other, [0]).await;
        bench.engine.shared.store.lock().index.forget_open_times();
        bench.cost();
        bench.read_whole(&set, Random(4).shuffled(1000).into_iter().take(50)).await;
        let (files, _) = bench.cost();
        assert!(files > 50 && files <= if is_full { 170 } else { 8 * 50 }, "{files} files");
        bench.read_whole(&other, [0]).await;
        assert_eq!(bench.cost(), (0, 0));
    }
}

/// Whether a route has a price, and the most bytes to fetch over it for each byte of a scattered job.
const ROUTES: [(bool, u64); 2] = [(false, 8), (true, 2)];

// Promise: mounts/prefetch-price
#[tokio::test]
async fn a_scattered_hundredth_of_small_files_costs_at_most_eight_times_its_bytes_and_twice_at_a_price() {
    for (is_priced, multiple) in ROUTES {
        let bench = Bench::new(64 * MIB);
        let set = bench.dataset_on_route("set", 5000, KIB, is_priced).await;
        bench.read_whole(&set, Random(4).shuffled(5000).into_iter().take(50)).await;
        let (needed, (_, bytes)) = (50 * KIB, bench.cost());
        assert!((needed..=multiple * needed).contains(&bytes), "{bytes} bytes for {needed}, priced: {is_priced}");
    }
}

#[tokio::test]
async fn a_scattered_hundredth_of_large_files_costs_at_most_eight_times_its_bytes_and_twice_at_a_price() {
    const FILES: u64 = 4;
    const SAMPLES: u64 = 8;
    const SAMPLE_BYTES: u64 = 16 * KIB;
    /// Each stretch of this length has one sample.
    const STRETCH: u64 = 100 * SAMPLE_BYTES;
    for (is_priced, multiple) in ROUTES {
        // Headers are the worst case, since each looks like the start of a stream.
        for reads_headers in [false, true] {
            let bench = Bench::new(64 * MIB);
            let set = bench.dataset_on_route("set", FILES, SAMPLES * STRETCH, is_priced).await;
            let mut random = Random(5);
            for file in random.shuffled(FILES) {
                let stretches = if reads_headers { (0..SAMPLES).collect() } else { random.shuffled(SAMPLES) };
                let sample = |number: u64| {
                    let start = if reads_headers {
                        number * SAMPLE_BYTES
                    } else {
                        number * STRETCH + random.below(STRETCH - SAMPLE_BYTES)
                    };
                    start..start + SAMPLE_BYTES
                };
                let samples: Vec<_> = stretches.into_iter().map(sample).collect();
                bench.read(&set, file, samples).await;
            }
            let (needed, (_, bytes)) = (FILES * SAMPLES * SAMPLE_BYTES, bench.cost());
            let case = format!("{bytes} bytes for {needed}, priced: {is_priced}, headers: {reads_headers}");
            assert!((needed..=multiple * needed).contains(&bytes), "{case}");
        }
    }
}

#[tokio::test]
async fn bytes_that_fit_are_fetched_once_and_a_cache_never_costs_much_more_than_none() {
    for seed in 0..18 {
        let mut random = Random(seed);
        let (files, size) =
            [(120, 3 * KIB), (40, 150 * KIB), (5, 2 * MIB + 77), (2, 7 * MIB)][random.below(4) as usize];
        let quota = [files * size / 10, files * size / 2, 2 * files * size + 2 * MIB][seed as usize % 3];
        let bench = Bench::new(quota);
        let set = bench.dataset("set", files, size).await;
        let (mut bytes_read, mut reads) = (0, 0);
        for _epoch in 0..3 {
            let order = if random.below(3) == 0 { (0..files).collect() } else { random.shuffled(files) };
            let is_sampled = size > MIB && random.below(2) == 0;
            for file in order {
                let sample = |_| {
                    let start = random.below(size);
                    start..size.min(start + 4 * KIB + random.below(300 * KIB))
                };
                let ranges: Vec<_> =
                    if is_sampled { (0..6).map(sample).collect() } else { std::iter::once(0..size).collect() };
                bytes_read += ranges.iter().map(|range| range.end - range.start).sum::<u64>();
                // Without a cache, each read is a request, and a large file is looked up first.
                reads += u64::from(size > MIB)
                    + ranges.iter().map(|range| (range.end - range.start).div_ceil(256 * KIB)).sum::<u64>();
                bench.read(&set, file, ranges).await;
            }
            bench.engine.shared.store.sweep().unwrap();
        }
        let (requests, bytes) = bench.cost();
        let case = format!("seed {seed}: {requests} requests for {reads} reads, {bytes} bytes for {bytes_read}");
        assert!(quota < files * size || bytes <= files * size, "{case}");
        assert!(bytes <= bytes_read * 3 / 2 && requests <= reads * 3 / 2, "{case}");
    }
}

#[tokio::test]
async fn a_walk_over_twice_the_cache_is_still_led_and_spares_data_in_use() {
    let bench = Bench::new(1600 * KIB);
    let other = bench.dataset("other", 10, KIB).await;
    let set = bench.dataset("set", 3000, KIB).await;
    bench.read_whole(&other, 0..10).await;
    bench.read_whole(&set, 0..3000).await;
    bench.cost();
    bench.read_whole(&set, 0..3000).await;
    let (misses, (requests, _)) = (bench.engine.misses(), bench.cost());
    assert!(misses <= 100 && requests <= 2100, "{misses} misses, {requests} requests");
    bench.read_whole(&other, 0..10).await;
    assert_eq!(bench.cost(), (0, 0));
}

#[tokio::test]
async fn a_stream_that_does_not_fit_is_led_by_all_buffers_but_those_for_another_reader() {
    let bench = Bench::new(MIB);
    let set = bench.dataset("set", 1, 72 * MIB).await;
    let open = bench.open(&set, 0).await;
    for at in (0..72).map(|mib| mib * MIB) {
        assert!(read_open(&open, at, MIB).await.unwrap() == contents(0, at..at + MIB), "at {at}");
        let free = bench.engine.shared.pieces.available_permits();
        assert!(free >= 4 && (at != 12 * MIB || free <= 6), "{free} of 16 buffers are free at {at}");
    }
    let (requests, bytes) = bench.cost();
    assert!(requests <= 22 && bytes <= set.size + 2 * MIB, "{requests} requests, {bytes} bytes");
}

#[tokio::test]
async fn half_of_a_large_file_earns_three_whole_ones_and_headers_earn_none() {
    const HEADER: Range<u64> = 0..4 * KIB;
    let bench = Bench::new(256 * MIB);
    let set = bench.dataset("set", 5, 32 * MIB).await;
    for file in 0..5 {
        bench.read(&set, file, [HEADER]).await;
    }
    let (requests, bytes) = bench.cost();
    assert!(requests <= 15 && bytes <= 5 * 8 * HEADER.end, "headers: {requests} requests, {bytes} bytes");

    bench.read(&set, 0, std::iter::once(0..set.size / 2)).await;
    bench.cost();
    for file in 1..5 {
        bench.read(&set, file, [HEADER]).await;
        let (requests, bytes) = bench.cost();
        let expected = if file < 4 { set.size - MIB..=set.size } else { 0..=8 * HEADER.end };
        assert!(requests <= 12 && expected.contains(&bytes), "file {file}: {requests} requests, {bytes} bytes");
    }
}

#[tokio::test]
async fn a_file_that_is_read_in_chunks_counts_as_one_open() {
    let bench = Bench::new(10 * MIB);
    let set = bench.dataset("set", 1, KIB).await;
    let path = RelativePath::parse("set/00000").unwrap();
    bench.read_whole(&set, [0]).await;
    bench.engine.reopen(&set.request.dataset.uid, set.request.root, &path).await.unwrap();
    let counts = bench.engine.total_counts();
    assert_eq!((counts.hits, counts.misses), (0, 1));
}
