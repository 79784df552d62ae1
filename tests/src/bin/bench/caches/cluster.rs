//! What the benchmarks of several nodes share: their options, the cluster, its store, and readers that compare.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::builder::RangedU64ValueParser;
use fluvial_simulation::random::Random;
use fluvial_tests::federation::{Api, Federation};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::tree;

/// The name of the cluster, and of its agent's machine.
pub(super) const CLUSTER: &str = "a";
pub(super) const MIB: usize = 1 << 20;

#[derive(Debug, clap::Args)]
pub(super) struct Runs {
    /// The sizes of the clusters. The machine of a cluster's agent counts as a node.
    #[arg(long, value_delimiter = ',', default_value = "2,4,8")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(2..))]
    pub(super) nodes: Vec<usize>,
    /// Each figure is the median of this many rounds.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) rounds: u8,
}

/// The names of a cluster's machines. The agent's is the first.
pub(super) fn machines(count: usize) -> Vec<String> {
    std::iter::once(CLUSTER.to_owned()).chain((1..count).map(|number| format!("n{number}"))).collect()
}

/// Starts a hub, and `count` machines with empty caches of this size. Dropping the result removes the caches.
pub(super) fn start(count: usize, cache_bytes: usize) -> Federation {
    let mut federation = Federation::start(1, &[]);
    federation.add_member_with_cache(CLUSTER, cache_bytes);
    for node in &machines(count)[1..] {
        federation.add_node_with_cache(CLUSTER, node, cache_bytes);
    }
    federation.until_machines(CLUSTER, count);
    federation
}

/// A file of a dataset, as the store has it.
pub(super) struct Source {
    name: String,
    contents: Vec<u8>,
}

impl Source {
    /// Reads this file below `directory`, and fails unless it has the store's bytes.
    fn compare(&self, directory: &Path) -> Result<()> {
        let path = directory.join(&self.name);
        let mut file = File::open(&path).with_context(|| format!("opening {}", path.display()))?;
        let mut buffer = vec![0; self.contents.len().clamp(1, MIB)];
        let mut rest = &self.contents[..];
        loop {
            let read = file.read(&mut buffer).with_context(|| format!("reading {}", path.display()))?;
            if read == 0 {
                ensure!(rest.is_empty(), "{} lacks its last {} bytes", path.display(), rest.len());
                return Ok(());
            }
            ensure!(rest.starts_with(&buffer[..read]), "{} differs from its source", path.display());
            rest = &rest[read..];
        }
    }
}

/// Reads and compares files below `directory`, one after the other.
pub(super) fn read<'a>(directory: &Path, files: impl IntoIterator<Item = &'a Source>) -> Result<()> {
    files.into_iter().try_for_each(|file| file.compare(directory))
}

/// Shuffles files, and deals them to concurrent readers: one for each entry of `directories`.
pub(super) fn read_shuffled(directories: &[&Path], files: &[Source], seed: u64) -> Result<()> {
    let mut random = Random::of_run(seed);
    let mut order: Vec<&Source> = files.iter().collect();
    order.sort_by_cached_key(|_| random.below(1 << 30));
    let hand = |reader: usize| order.iter().copied().skip(reader).step_by(directories.len());
    at_once(0..directories.len(), |reader| read(directories[reader], hand(reader))).map(drop)
}

/// Runs `act` for all items at the same time, each on its own thread.
pub(super) fn at_once<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    act: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let act = &act;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || act(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("a thread panicked")))).collect()
    })
}

/// An S3 server in memory, behind one line that all machines share. Each dataset has the bucket of its name.
pub(super) struct Store {
    s3: MemoryS3,
    line: Line,
    /// The files so far. No two have the same contents, so no cache can serve one in place of another.
    files: u64,
}

impl Store {
    pub(super) fn start(shape: Shape) -> Self {
        let s3 = MemoryS3::start();
        Self { line: Line::start(&s3.endpoint(), shape), s3, files: 0 }
    }

    pub(super) fn endpoint(&self) -> String {
        self.line.endpoint()
    }

    /// Gives a bucket `count` files of `bytes` each, and returns them in the order of their names.
    pub(super) fn fill(&mut self, bucket: &str, count: usize, bytes: usize) -> Vec<Source> {
        let put = |number: usize| {
            self.files += 1;
            let file = Source { name: format!("{number:06}"), contents: tree::bytes(self.files, bytes) };
            self.s3.put_object(bucket, &file.name, &file.contents);
            file
        };
        (0..count).map(put).collect()
    }

    /// Creates and scans a bucket's dataset. Its files are not described, which would read from the store.
    pub(super) fn create_dataset(&self, api: &Api, name: &str) -> Result<()> {
        let source = format!("s3://{name}");
        let create = ["dataset", "create", name, "--source", &source, "--read-contents", "false", "--wait"];
        api.fluvial_with(&create, &MemoryS3::options(&self.endpoint())).map(drop).map_err(anyhow::Error::msg)
    }

    /// The bytes that the store has sent since the last call, with those of its headers.
    pub(super) fn take_bytes(&self) -> u64 {
        self.line.take_traffic().bytes_to_client
    }

    /// The requests for objects since the last call.
    pub(super) fn take_reads(&self) -> u64 {
        let requests = self.s3.take_requests();
        requests.get + requests.head
    }
}
