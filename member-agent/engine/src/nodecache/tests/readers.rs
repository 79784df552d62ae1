//! What the ways in which programs read cost at the source, in requests and bytes.

use std::ops::Range;

use super::*;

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

    async fn dataset(&self, name: &str, files: u64, size: u64) -> Set {
        let paths: Vec<String> = (0..files).map(|file| format!("{name}/{file:05}")).collect();
        (0..).zip(&paths).for_each(|(file, path)| self.bed.write(path, &contents(file, 0..size), 1));
        let root = self.bed.version(&paths.iter().map(String::as_str).collect::<Vec<_>>(), false);
        let request = CacheRequest { on_demand: true, ..self.bed.request(name, root) };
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
            }
        }
    }

    /// The requests and bytes that have gone to the source since the last call.
    fn cost(&self) -> (u64, u64) {
        let fetch = &self.engine.shared.fetch;
        (fetch.source_requests.swap(0, Ordering::Relaxed), fetch.source_bytes.swap(0, Ordering::Relaxed))
    }
}

async fn read_open(open: &OpenFile, offset: u64, length: u64) -> Result<Vec<u8>, EngineError> {
    let file = match &open.contents {
        Contents::Complete(file) => file,
        Contents::Filling(file, filling) => filling.fill(offset, length).await.map(|()| file)?,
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
async fn reopening_a_partly_read_file_makes_no_request() {
    let bench = Bench::new(64 * MIB);
    let set = bench.dataset("set", 1, 4 * MIB).await;
    let footer = set.size - KIB..set.size;
    bench.read(&set, 0, [footer.clone()]).await;
    assert_eq!(bench.cost().0, 2);
    bench.read(&set, 0, [footer]).await;
    assert_eq!(bench.cost(), (0, 0));
}
