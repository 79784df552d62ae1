//! The contract test suite for engines: call [`suite`] with a function that opens the engine.
//!
//! It uses real files, manifests and directories. Each check is a function that panics on failure.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fluvial_base::cache::{CachePhase, CacheReport, DatasetKey};
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::blocks::BlockStore;
use tempfile::TempDir;
use tokio::sync::watch;

use crate::engine::{CacheRequest, Contents, Engine, EngineError, Loaded, OpenFile, PrefetchRequest};

/// Opens the engine under test on a directory, with a quota. Reopening a directory must keep its state.
pub type Open = fn(directory: &Path, blocks: &BlockStore, quota_bytes: u64) -> Arc<dyn Engine>;

/// The panic message for a failed file operation of the fixture.
const WORKS: &str = "failed to write a fixture file";
/// A quota that is larger than any test needs.
const AMPLE: u64 = 1 << 30;

/// A test fixture: a source directory, a block store and a directory for the engine.
pub struct Bed {
    directory: TempDir,
    /// The manifest blocks of the test's versions.
    pub blocks: BlockStore,
    open: Open,
}

impl Bed {
    /// Creates an empty fixture.
    pub fn new(open: Open) -> Self {
        let directory = tempfile::tempdir().expect(WORKS);
        fs::create_dir(directory.path().join("source")).expect(WORKS);
        let blocks = BlockStore::open(directory.path().join("blocks")).expect(WORKS);
        Self { directory, blocks, open }
    }

    /// Opens the engine.
    pub fn engine(&self, quota_bytes: u64) -> Arc<dyn Engine> {
        (self.open)(&self.engine_directory(), &self.blocks, quota_bytes)
    }

    /// The directory in which the engine keeps its state.
    pub fn engine_directory(&self) -> std::path::PathBuf {
        self.directory.path().join("engine")
    }

    /// Writes a source file, with a modification time in whole seconds.
    pub fn write(&self, path: &str, contents: &[u8], mtime_seconds: u64) {
        let file = self.directory.path().join("source").join(path);
        fs::create_dir_all(file.parent().expect("the path has a parent directory")).expect(WORKS);
        fs::write(&file, contents).expect(WORKS);
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(mtime_seconds);
        fs::File::options().write(true).open(&file).expect(WORKS).set_modified(time).expect(WORKS);
    }

    /// Removes a source file.
    pub fn remove(&self, path: &str) {
        fs::remove_file(self.directory.path().join("source").join(path)).expect(WORKS);
    }

    /// Builds a manifest of these source files as they are now, with digests if `digested`, and returns its root.
    pub fn version(&self, paths: &[&str], digested: bool) -> Root {
        let mut builder = TreeBuilder::new(|_, bytes: Vec<u8>| self.blocks.put(&bytes).map(drop));
        let mut paths: Vec<RelativePath> = paths.iter().map(|path| relative(path)).collect();
        paths.sort();
        for path in paths {
            let source_path = self.directory.path().join("source").join(path.as_str());
            let metadata = fs::metadata(&source_path).expect(WORKS);
            let contents = fs::read(&source_path).expect(WORKS);
            let file = File {
                size: metadata.len(),
                mtime_ns: metadata.mtime() * 1_000_000_000 + metadata.mtime_nsec(),
                mode: metadata.mode() & 0o7777,
                digest: digested.then(|| Digest::of(&contents)),
            };
            builder.push(&path, Entry::File(file)).expect("the paths are sorted");
        }
        builder.finish().expect("failed to store the manifest blocks").root
    }

    /// Builds a request to cache version `root` of the dataset called `name`.
    pub fn request(&self, name: &str, root: Root) -> CacheRequest {
        let uri = format!("file://{}", self.directory.path().join("source").display());
        CacheRequest {
            dataset: DatasetKey { namespace: "default".into(), name: name.into(), uid: format!("uid-{name}") },
            root,
            sources: vec![OpenMount { path: RelativePath::root(), backend: Location::new(uri).open().expect(WORKS) }],
            aliases: Vec::new(),
            sources_may_change: false,
            reads_copy: false,
            is_priced: false,
            fallbacks: Vec::new(),
            paths: Vec::new(),
            pinned: false,
            on_demand: false,
        }
    }
}

fn relative(path: &str) -> RelativePath {
    RelativePath::parse(path).expect("the path is relative")
}

/// Prepares the requested version, and loads its files.
async fn fill(engine: &Arc<dyn Engine>, request: &CacheRequest) -> Result<Loaded, EngineError> {
    engine.prepare(request).await.expect("the manifest blocks should be available");
    engine.load(request).await
}

/// A dataset's phase and `[cached bytes, total bytes, cached files, total files, bytes on all media]`, if prepared.
async fn status(engine: &Arc<dyn Engine>, name: &str) -> Option<(CachePhase, [u64; 5])> {
    let report: CacheReport =
        engine.status(&format!("uid-{name}")).await.expect("the engine should report its state")?;
    let media = report.nodes.iter().flat_map(|node| &node.media).map(|medium| medium.cached_bytes).sum();
    let numbers = [report.cached_bytes, report.total_bytes, report.cached_files, report.total_files, media];
    Some((report.phase, numbers))
}

/// The bytes that the engine has cached, across all datasets and media.
async fn used(engine: &Arc<dyn Engine>) -> u64 {
    let nodes = engine.usage().await.expect("the engine should report its state");
    nodes.iter().flat_map(|node| &node.media).map(|medium| medium.cached_bytes).sum()
}

/// Asserts that a load cached all requested files. `when` names the step in the failure message.
fn assert_complete(loaded: Result<Loaded, EngineError>, when: &str) {
    assert!(matches!(loaded, Ok(Loaded::Complete)), "{when}: {loaded:?}");
}

/// What `status` returns for a dataset that is fully cached and has these totals.
fn ready(bytes: u64, files: u64) -> Option<(CachePhase, [u64; 5])> {
    Some((CachePhase::Ready, [bytes, bytes, files, files, bytes]))
}

/// Runs every check.
///
/// # Panics
/// If one fails.
pub async fn suite(open: Open) {
    a_dataset_is_cached_and_reported_exactly(open).await;
    a_restart_keeps_everything(open).await;
    a_new_version_keeps_what_did_not_change(open).await;
    only_the_requested_paths_are_cached(open).await;
    a_dataset_that_does_not_fit_is_partial(open).await;
    shared_contents_are_stored_once_until_unreferenced(open).await;
    a_digest_mismatch_is_refused(open).await;
    a_source_that_changed_since_its_listing_is_refused(open).await;
    an_engine_does_nothing_before_it_is_prepared_and_after_it_is_stopped(open).await;
    an_opened_file_is_fetched_on_demand(open).await;
    concurrent_readers_of_a_partial_file_see_the_right_bytes(open).await;
    on_demand_files_are_evicted_unless_open(open).await;
    trim_keeps_open_and_shared_files(open).await;
    a_file_that_does_not_fit_is_read_uncached(open).await;
    wrong_contents_are_never_complete(open).await;
    only_the_prepared_version_is_opened(open).await;
    a_partial_download_survives_a_restart(open).await;
    a_new_version_discards_partial_downloads_of_changed_files(open).await;
    open_complete_never_fetches(open).await;
    the_location_table_lists_exactly_the_cached_files(open).await;
    a_load_fetches_its_files_and_protects_them_while_it_runs(open).await;
}

async fn a_dataset_is_cached_and_reported_exactly(open: Open) {
    for digested in [false, true] {
        let bed = Bed::new(open);
        bed.write("a", b"12345", 1);
        bed.write("dir/b", &vec![7; 9 << 20], 2);
        bed.write("empty", b"", 3);
        let engine = bed.engine(AMPLE);
        let request = bed.request("set", bed.version(&["a", "dir/b", "empty"], digested));
        assert_eq!(status(&engine, "set").await, None);
        engine.prepare(&request).await.expect("the manifest blocks should be available");
        let total = 5 + (9 << 20);
        assert_eq!(status(&engine, "set").await, Some((CachePhase::Filling, [0, total, 0, 3, 0])));
        assert_complete(engine.load(&request).await, "first load");
        assert_eq!(status(&engine, "set").await, ready(total, 3));
        assert_eq!(used(&engine).await, total);
        engine.evict("uid-set").await.expect("eviction should succeed");
        assert_eq!((status(&engine, "set").await, used(&engine).await), (None, 0));
        engine.evict("uid-set").await.expect("a repeated eviction should succeed");
    }
}

async fn a_restart_keeps_everything(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    let request = bed.request("set", bed.version(&["a"], false));
    let engine = bed.engine(AMPLE);
    assert_complete(fill(&engine, &request).await, "first load");
    engine.stop().await;
    drop(engine);
    // Remove the source, so that the data can only come from the cache.
    bed.remove("a");
    let engine = bed.engine(AMPLE);
    assert_eq!((status(&engine, "set").await, used(&engine).await), (ready(5, 1), 5));
    assert_complete(fill(&engine, &request).await, "load after a restart");
}

async fn a_new_version_keeps_what_did_not_change(open: Open) {
    for digested in [false, true] {
        let bed = Bed::new(open);
        bed.write("changed", b"old", 1);
        bed.write("dropped", b"to be dropped", 1);
        bed.write("kept", b"12345", 1);
        let engine = bed.engine(AMPLE);
        let first = bed.request("set", bed.version(&["changed", "dropped", "kept"], digested));
        assert_complete(fill(&engine, &first).await, "first version");
        bed.write("changed", b"newer", 2);
        bed.write("new", b"1234567", 2);
        let second = bed.request("set", bed.version(&["changed", "kept", "new"], digested));
        // Remove the unchanged file from the source, so that it must be reused from the cache.
        bed.remove("kept");
        assert_complete(fill(&engine, &second).await, "second version");
        assert_eq!((status(&engine, "set").await, used(&engine).await), (ready(5 + 5 + 7, 3), 17));
    }
}

async fn only_the_requested_paths_are_cached(open: Open) {
    let bed = Bed::new(open);
    bed.write("dir/a", b"12345", 1);
    bed.write("directory", b"other", 1);
    bed.write("other/b", b"123", 1);
    let engine = bed.engine(AMPLE);
    let root = bed.version(&["dir/a", "directory", "other/b"], false);
    let request = CacheRequest { paths: vec![relative("dir")], ..bed.request("set", root) };
    assert_complete(fill(&engine, &request).await, "one directory");
    assert_eq!((status(&engine, "set").await, used(&engine).await), (ready(5, 1), 5));
}

async fn a_dataset_that_does_not_fit_is_partial(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", &[1; 60], 1);
    bed.write("b", &[2; 60], 1);
    bed.write("c", &[3; 40], 1);
    let engine = bed.engine(100);
    let request = bed.request("set", bed.version(&["a", "b", "c"], false));
    let loaded = fill(&engine, &request).await;
    assert!(matches!(loaded, Ok(Loaded::Partial(_))), "{loaded:?}");
    let (phase, [cached_bytes, total_bytes, cached_files, total_files, media_bytes]) =
        status(&engine, "set").await.expect("the cache was prepared");
    assert_eq!((phase, total_bytes, total_files), (CachePhase::Partial, 160, 3));
    assert!(
        cached_bytes <= 100 && cached_bytes == media_bytes && cached_files < total_files,
        "{cached_bytes} bytes, {media_bytes} on media, {cached_files} files"
    );
    assert_eq!(used(&engine).await, cached_bytes);
    // Once there is space, the rest is fetched.
    bed.write("small", b"1", 1);
    let smaller_request = bed.request("set", bed.version(&["c", "small"], false));
    assert_complete(fill(&engine, &smaller_request).await, "a version that fits");
    assert_eq!(status(&engine, "set").await, ready(41, 2));
}

async fn shared_contents_are_stored_once_until_unreferenced(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"shared", 1);
    bed.write("b", b"own", 1);
    let engine = bed.engine(AMPLE);
    let request_one = bed.request("one", bed.version(&["a"], true));
    let request_two = bed.request("two", bed.version(&["a", "b"], true));
    engine.prepare(&request_one).await.expect("the manifest blocks should be available");
    engine.prepare(&request_two).await.expect("the manifest blocks should be available");
    let (loaded_one, loaded_two) = tokio::join!(engine.load(&request_one), engine.load(&request_two));
    assert_complete(loaded_one, "one");
    assert_complete(loaded_two, "two");
    assert_eq!((status(&engine, "one").await, status(&engine, "two").await), (ready(6, 1), ready(9, 2)));
    assert_eq!(used(&engine).await, 9);
    engine.evict("uid-one").await.expect("eviction should succeed");
    assert_eq!((status(&engine, "two").await, used(&engine).await), (ready(9, 2), 9));
    engine.evict("uid-two").await.expect("eviction should succeed");
    assert_eq!(used(&engine).await, 0);
}

async fn a_digest_mismatch_is_refused(open: Open) {
    let bed = Bed::new(open);
    bed.write("bad", b"12345", 1);
    bed.write("good", b"123", 1);
    let request = bed.request("set", bed.version(&["bad", "good"], true));
    bed.write("bad", b"54321", 1);
    let engine = bed.engine(AMPLE);
    let loaded = fill(&engine, &request).await;
    assert!(matches!(&loaded, Err(EngineError::DigestMismatch { path, .. }) if path == "bad"), "{loaded:?}");
    assert_eq!(status(&engine, "set").await, Some((CachePhase::Filling, [3, 8, 1, 2, 3])), "the good file is cached");
    bed.write("bad", b"12345", 1);
    assert_complete(engine.load(&request).await, "the right contents");
}

async fn a_source_that_changed_since_its_listing_is_refused(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    let request = bed.request("set", bed.version(&["a"], false));
    bed.write("a", b"54321", 2);
    let engine = bed.engine(AMPLE);
    let loaded = fill(&engine, &request).await;
    assert!(matches!(&loaded, Err(EngineError::SourceDiffers { path, .. }) if path == "a"), "{loaded:?}");
    assert_eq!(used(&engine).await, 0);
}

async fn open_complete_never_fetches(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    let engine = bed.engine(AMPLE);
    let request = on_demand(bed.request("set", bed.version(&["a"], false)));
    let path = relative("a");
    let open_if_complete = || engine.open_complete("uid-set", request.root, &path);
    assert!(matches!(open_if_complete().await, Err(EngineError::NotPrepared { .. })));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    assert!(open_if_complete().await.expect("the lookup should succeed").is_none());
    let file = engine.open("uid-set", request.root, &path).await.expect("the file should open");
    assert!(open_if_complete().await.expect("the lookup should succeed").is_none(), "the file is still being fetched");
    read(&file, 0, 5).await.expect("the read should succeed");
    let file = open_if_complete().await.expect("the lookup should succeed").expect("the file is complete");
    assert!(matches!(file.contents, Contents::Complete(_)));
    assert_eq!(read(&file, 0, 5).await.expect("the read should succeed"), b"12345");
}

async fn the_location_table_lists_exactly_the_cached_files(open: Open) {
    let bed = Bed::new(open);
    let names = ["a.txt", "a/b", "uncached"];
    for name in names {
        bed.write(name, name.as_bytes(), 1);
    }
    let engine = bed.engine(AMPLE);
    let request = on_demand(bed.request("set", bed.version(&["a/b", "a.txt", "uncached"], false)));
    assert!(matches!(engine.locations("uid-set", request.root).await, Err(EngineError::NotPrepared { .. })));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    for name in &names[..2] {
        let file = engine.open("uid-set", request.root, &relative(name)).await.expect("the file should open");
        read(&file, 0, name.len()).await.expect("the read should succeed");
    }
    let table = engine.locations("uid-set", request.root).await.expect("the version was prepared");
    let table = std::io::read_to_string(table).expect("the table should be readable");
    let record_with_contents = |record: &str| {
        let (path_and_size, location) = record.rsplit_once('\0')?;
        Some(format!("{path_and_size}\0{}", fs::read_to_string(location).ok()?).replace('\0', " "))
    };
    let records: Option<Vec<_>> = table.split("\0\0").skip(1).map(record_with_contents).collect();
    assert_eq!(records.expect("each location should exist"), ["a.txt 5 a.txt", "a/b 3 a/b"]);
    let other_root = bed.version(&["a.txt"], false);
    assert!(matches!(engine.locations("uid-set", other_root).await, Err(EngineError::Superseded { .. })));
}

async fn an_engine_does_nothing_before_it_is_prepared_and_after_it_is_stopped(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    let request = bed.request("set", bed.version(&["a"], false));
    let engine = bed.engine(AMPLE);
    let loaded = engine.load(&request).await;
    assert!(matches!(loaded, Err(EngineError::NotPrepared { .. })), "{loaded:?}");
    engine.stop().await;
    let loaded = fill(&engine, &request).await;
    assert!(matches!(loaded, Err(EngineError::Stopped { .. })), "{loaded:?}");
}

/// Reads a range from any kind of open file.
async fn read(file: &OpenFile, offset: u64, length: usize) -> Result<Vec<u8>, EngineError> {
    let length = length.min(usize::try_from(file.size.saturating_sub(offset)).unwrap_or(usize::MAX));
    let read_from = |local: &fs::File| {
        let mut buffer = vec![0; length];
        local.read_exact_at(&mut buffer, offset).expect("a cached file should be readable");
        buffer
    };
    match &file.contents {
        Contents::Complete(local) => Ok(read_from(local)),
        Contents::Filling(local, filling) => filling.fill(offset, length as u64).await.map(|()| read_from(local)),
        Contents::Uncached(reader) => reader.read(offset, length as u64).await.map(|bytes| bytes.to_vec()),
    }
}

/// Test data in which each byte depends on its offset, so that a read from a wrong offset is noticed.
fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| u8::try_from((at / 4096 * 31 + at) % 251).expect("less than 251")).collect()
}

fn on_demand(request: CacheRequest) -> CacheRequest {
    CacheRequest { on_demand: true, ..request }
}

async fn an_opened_file_is_fetched_on_demand(open: Open) {
    for digested in [false, true] {
        let bed = Bed::new(open);
        let contents = pattern((11 << 20) + 77);
        bed.write("dir/large", &contents, 1);
        bed.write("empty", b"", 1);
        bed.write("other", b"123", 1);
        let engine = bed.engine(AMPLE);
        let request = on_demand(bed.request("set", bed.version(&["dir/large", "empty", "other"], digested)));
        assert_complete(fill(&engine, &request).await, "an on-demand cache loads nothing up front");
        let total_bytes = contents.len() as u64 + 3;
        assert_eq!(status(&engine, "set").await, Some((CachePhase::OnDemand, [0, total_bytes, 0, 3, 0])));

        let file = engine.open("uid-set", request.root, &relative("dir/large")).await.expect("the file should exist");
        assert_eq!(file.size, contents.len() as u64);
        for offset in [5 << 20, 0, (11 << 20) + 70, (11 << 20) + 77] {
            let expected = &contents[offset..contents.len().min(offset + 100_000)];
            assert!(read(&file, offset as u64, 100_000).await.expect("the source is readable") == expected, "{offset}");
        }
        let reopened =
            engine.open("uid-set", request.root, &relative("dir/large")).await.expect("the file should exist");
        assert!(read(&reopened, 0, contents.len()).await.expect("the source is readable") == contents);
        let empty = engine.open("uid-set", request.root, &relative("empty")).await.expect("the file should exist");
        assert_eq!((empty.size, read(&empty, 0, 9).await.expect("an empty read should succeed")), (0, Vec::new()));
        drop((file, reopened, empty));
        let (phase, [cached_bytes, _, files, ..]) = status(&engine, "set").await.expect("the cache should exist");
        assert_eq!((phase, cached_bytes, files), (CachePhase::OnDemand, contents.len() as u64, 2));

        // The file is still complete after a restart without the source.
        bed.remove("dir/large");
        engine.stop().await;
        drop(engine);
        let engine = bed.engine(AMPLE);
        let file = engine.open("uid-set", request.root, &relative("dir/large")).await.expect("the file is complete");
        assert!(matches!(file.contents, Contents::Complete(_)));
        assert!(read(&file, 0, contents.len()).await.expect("it exists") == contents);
    }
}

async fn concurrent_readers_of_a_partial_file_see_the_right_bytes(open: Open) {
    let bed = Bed::new(open);
    let contents = Arc::new(pattern(20 << 20));
    bed.write("large", &contents, 1);
    let engine = bed.engine(AMPLE);
    let request = on_demand(bed.request("set", bed.version(&["large"], true)));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let readers = (0..16_usize).map(|reader| {
        let engine = engine.clone();
        let contents = contents.clone();
        let root = request.root;
        tokio::spawn(async move {
            let file = engine.open("uid-set", root, &relative("large")).await.expect("the file should exist");
            for step in 0..40 {
                let offset = (reader * 7 + step * 13) % 40 * (512 << 10);
                let bytes = read(&file, offset as u64, 600_000).await.expect("the source is readable");
                assert!(bytes == contents[offset..contents.len().min(offset + 600_000)], "reader {reader} at {offset}");
            }
        })
    });
    for reader in readers.collect::<Vec<_>>() {
        reader.await.expect("a reader panicked");
    }
    let file = engine.open("uid-set", request.root, &relative("large")).await.expect("the file should exist");
    assert!(read(&file, 0, contents.len()).await.expect("it exists") == *contents);
    assert_eq!(used(&engine).await, contents.len() as u64);
}

async fn on_demand_files_are_evicted_unless_open(open: Open) {
    let bed = Bed::new(open);
    let names = ["a", "b", "c", "d"];
    for name in names {
        bed.write(name, &[name.as_bytes()[0]; 30], 1);
    }
    bed.write("kept", &[9; 30], 1);
    let engine = bed.engine(100);
    let placed_request = bed.request("wanted", bed.version(&["kept"], true));
    assert_complete(fill(&engine, &placed_request).await, "the assigned dataset");
    let request = on_demand(bed.request("set", bed.version(&names, true)));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let open_one = |name: &'static str| {
        let engine = engine.clone();
        let root = request.root;
        async move {
            let file = engine.open("uid-set", root, &relative(name)).await.expect("the file should exist");
            assert_eq!(read(&file, 0, 30).await.expect("the source is readable"), [name.as_bytes()[0]; 30]);
            file
        }
    };
    let open_file = open_one("a").await;
    drop(open_one("b").await);
    // 90 of 100 bytes are used. One file must be evicted, but neither the open one nor the placed one.
    drop(open_one("c").await);
    assert!(used(&engine).await <= 100);
    assert_eq!(status(&engine, "wanted").await, ready(30, 1));
    bed.remove("a");
    assert!(matches!(engine.open("uid-set", request.root, &relative("a")).await, Ok(OpenFile { .. })));
    assert_eq!(read(&open_file, 0, 30).await.expect("the file is open"), [b'a'; 30]);
    drop(open_file);
    for name in ["d", "b", "c", "d"] {
        drop(open_one(name).await);
        assert!(used(&engine).await <= 100);
    }
    assert_eq!(status(&engine, "wanted").await, ready(30, 1));
}

async fn trim_keeps_open_and_shared_files(open: Open) {
    let bed = Bed::new(open);
    for (name, byte) in [("a", 1), ("b", 2), ("open", 3), ("both", 4)] {
        bed.write(name, &[byte; 30], 1);
    }
    bed.write("begun", &pattern(3 << 20), 1);
    let engine = bed.engine(AMPLE);
    engine.trim("uid-set", 0).await.expect("trimming an absent cache should succeed");
    let request = on_demand(bed.request("set", bed.version(&["a", "b", "open", "both", "begun"], true)));
    let other_request = on_demand(bed.request("other", bed.version(&["both"], true)));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    engine.prepare(&other_request).await.expect("the manifest blocks should be available");
    let open_one = async |name: &str| {
        let file = engine.open("uid-set", request.root, &relative(name)).await.expect("the file should exist");
        assert_eq!(read(&file, 0, 30).await.expect("the source is readable").len(), 30);
        file
    };
    for name in ["a", "b", "both", "begun"] {
        drop(open_one(name).await);
    }
    engine.trim("uid-set", 60).await.expect("trimming should succeed");
    assert_eq!(
        status(&engine, "set").await.map(|(_, [bytes, _, files, ..])| (bytes, files)),
        Some((60, 2)),
        "the most recently opened files are kept"
    );
    let file = open_one("open").await;
    engine.trim("uid-set", 0).await.expect("trimming should succeed");
    assert_eq!(status(&engine, "set").await.map(|(_, [bytes, _, files, ..])| (bytes, files)), Some((60, 2)));
    assert_eq!(read(&file, 0, 30).await.expect("the file is open"), [3; 30]);
    drop(file);
    engine.trim("uid-set", 0).await.expect("trimming should succeed");
    assert_eq!(status(&engine, "set").await.map(|(_, [bytes, ..])| bytes), Some(30));
    assert_eq!(read(&open_one("a").await, 0, 30).await.expect("an evicted file should be fetched again"), [1; 30]);
}

async fn a_file_that_does_not_fit_is_read_uncached(open: Open) {
    let bed = Bed::new(open);
    let contents = pattern(3 << 20);
    bed.write("large", &contents, 1);
    let engine = bed.engine(1 << 20);
    let request = on_demand(bed.request("set", bed.version(&["large"], false)));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let file = engine.open("uid-set", request.root, &relative("large")).await.expect("the file should exist");
    assert!(matches!(file.contents, Contents::Uncached(_)));
    assert!(read(&file, 0, contents.len()).await.expect("the source is readable") == contents);
    assert!(read(&file, (3 << 20) - 5, 100).await.expect("the source is readable") == contents[(3 << 20) - 5..]);
    assert_eq!(used(&engine).await, 0);
    bed.write("large", &contents, 2);
    let again = engine.open("uid-set", request.root, &relative("large")).await;
    let read_again = match &again {
        Ok(again) => read(again, 0, 10).await.map(drop),
        Err(_) => Err(EngineError::Stopped { op: "open" }),
    };
    assert!(read_again.is_err(), "another version's contents must not be served for this one");
}

async fn wrong_contents_are_never_complete(open: Open) {
    let bed = Bed::new(open);
    bed.write("small", b"12345", 1);
    let request = on_demand(bed.request("set", bed.version(&["small"], true)));
    bed.write("small", b"54321", 1);
    let engine = bed.engine(AMPLE);
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let file = engine.open("uid-set", request.root, &relative("small")).await.expect("the file should exist");
    let read_result = read(&file, 0, 5).await;
    assert!(
        matches!(read_result, Err(EngineError::DigestMismatch { .. })),
        "a single-part file is verified before it is read"
    );
    assert_eq!(used(&engine).await, 0);
    bed.write("small", b"12345", 1);
    assert_eq!(read(&file, 0, 5).await.expect("the right contents"), b"12345");
}

async fn only_the_prepared_version_is_opened(open: Open) {
    let bed = Bed::new(open);
    bed.write("a", b"12345", 1);
    let old_request = on_demand(bed.request("set", bed.version(&["a"], true)));
    let engine = bed.engine(AMPLE);
    let opened = engine.open("uid-set", old_request.root, &relative("a")).await.map(drop);
    assert!(matches!(opened, Err(EngineError::NotPrepared { .. })), "{opened:?}");
    engine.prepare(&old_request).await.expect("the manifest blocks should be available");
    let old_file = engine.open("uid-set", old_request.root, &relative("a")).await.expect("the file should exist");
    assert_eq!(read(&old_file, 0, 5).await.expect("the source is readable"), b"12345");
    let opened = engine.open("uid-set", old_request.root, &relative("b")).await.map(drop);
    assert!(matches!(opened, Err(EngineError::NotFound { .. })), "{opened:?}");
    bed.write("a", b"other", 2);
    let new_request = on_demand(bed.request("set", bed.version(&["a"], true)));
    engine.prepare(&new_request).await.expect("the manifest blocks should be available");
    let opened = engine.open("uid-set", old_request.root, &relative("a")).await.map(drop);
    assert!(matches!(opened, Err(EngineError::Superseded { .. })), "{opened:?}");
    let new_file = engine.open("uid-set", new_request.root, &relative("a")).await.expect("the file should exist");
    assert_eq!(read(&new_file, 0, 5).await.expect("the source is readable"), b"other");
    assert_eq!(read(&old_file, 0, 5).await.expect("the file is open"), b"12345", "open files do not change");
}

async fn a_partial_download_survives_a_restart(open: Open) {
    const MIB: usize = 1 << 20;
    for digested in [false, true] {
        let bed = Bed::new(open);
        let contents = pattern(11 * MIB + 77);
        bed.write("large", &contents, 1);
        let engine = bed.engine(AMPLE);
        let request = on_demand(bed.request("set", bed.version(&["large"], digested)));
        engine.prepare(&request).await.expect("the manifest blocks should be available");
        let file = engine.open("uid-set", request.root, &relative("large")).await.expect("the file should exist");
        read(&file, 2 * MIB as u64, 3 * MIB).await.expect("the source is readable");
        let partial_status = Some((CachePhase::OnDemand, [3 << 20, contents.len() as u64, 0, 1, 3 << 20]));
        assert_eq!((status(&engine, "set").await, used(&engine).await), (partial_status, 3 << 20), "while it is open");
        drop(file);
        assert_eq!(status(&engine, "set").await, partial_status, "closed");
        engine.stop().await;
        drop(engine);

        let engine = bed.engine(AMPLE);
        assert_eq!((status(&engine, "set").await, used(&engine).await), (partial_status, 3 << 20), "after a restart");
        if digested {
            // Change the source, so that fetching these bytes again would be detected.
            let mut altered_contents = contents.clone();
            altered_contents[2 * MIB..5 * MIB].fill(0);
            bed.write("large", &altered_contents, 1);
        }
        engine.prepare(&request).await.expect("the manifest blocks should be available");
        let file = engine.open("uid-set", request.root, &relative("large")).await.expect("the file should exist");
        assert!(read(&file, 2 * MIB as u64, 3 * MIB).await.expect("it exists") == contents[2 * MIB..5 * MIB]);
        assert!(read(&file, 0, contents.len()).await.expect("the source has the rest") == contents);
        assert_eq!(status(&engine, "set").await.expect("the cache should exist").1[2], 1, "the file is complete");
    }
}

async fn a_new_version_discards_partial_downloads_of_changed_files(open: Open) {
    let bed = Bed::new(open);
    bed.write("large", &pattern(5 << 20), 1);
    let engine = bed.engine(AMPLE);
    let old_request = on_demand(bed.request("set", bed.version(&["large"], false)));
    engine.prepare(&old_request).await.expect("the manifest blocks should be available");
    let file = engine.open("uid-set", old_request.root, &relative("large")).await.expect("the file should exist");
    read(&file, 0, 1 << 20).await.expect("the source is readable");
    drop(file);
    assert_eq!(used(&engine).await, 1 << 20);
    let new_contents = vec![7; 5 << 20];
    bed.write("large", &new_contents, 2);
    let new_request = on_demand(bed.request("set", bed.version(&["large"], false)));
    engine.prepare(&new_request).await.expect("the manifest blocks should be available");
    assert_eq!(used(&engine).await, 0);
    let file = engine.open("uid-set", new_request.root, &relative("large")).await.expect("the file should exist");
    assert!(read(&file, 0, new_contents.len()).await.expect("the source is readable") == new_contents);
}

async fn a_load_fetches_its_files_and_protects_them_while_it_runs(open: Open) {
    let bed = Bed::new(open);
    bed.write("dir/a", &[1; 30], 1);
    bed.write("dir/b", &pattern(2 << 20), 1);
    bed.write("dir0", b"not in it", 1);
    bed.write("one", &[2; 10], 1);
    let names = ["dir/a", "dir/b", "dir0", "one"];
    let engine = bed.engine(AMPLE);
    let request = on_demand(bed.request("set", bed.version(&names, false)));
    let prefetch_of = |root, paths: &[&str]| PrefetchRequest {
        uid: "uid-set".to_owned(),
        root,
        paths: paths.iter().map(|path| relative(path)).collect(),
        page_cache: false,
        most_bytes: None,
    };
    let progress = watch::Sender::default();
    let unprepared_result = engine.prefetch(&prefetch_of(request.root, &[]), &progress).await;
    assert!(matches!(unprepared_result, Err(EngineError::NotPrepared { .. })), "{unprepared_result:?}");
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let load =
        engine.prefetch(&prefetch_of(request.root, &["dir", "one"]), &progress).await.expect("the source is readable");
    let bytes = (2 << 20) + 40;
    assert_eq!((load.files_done, load.files_total, load.bytes_done, load.bytes_total), (3, 3, bytes, bytes));
    assert_eq!((load.without_space, progress.borrow().bytes_done), (None, bytes));
    assert_eq!(status(&engine, "set").await.map(|(_, counts)| counts[2]), Some(3), "no other files should be cached");
    // The file is fully cached, so the source is no longer needed.
    bed.remove("dir/b");
    engine.prefetch(&prefetch_of(request.root, &["dir"]), &progress).await.expect("it exists");
    let full_load = engine.prefetch(&prefetch_of(request.root, &[]), &progress).await.expect("the source has the rest");
    assert_eq!(full_load.files_done, 4);
    bed.write("one", b"new", 2);
    bed.write("dir/b", &pattern(2 << 20), 1);
    let newer_request = on_demand(bed.request("set", bed.version(&names, false)));
    engine.prepare(&newer_request).await.expect("the manifest blocks should be available");
    let superseded_result = engine.prefetch(&prefetch_of(request.root, &[]), &progress).await;
    assert!(matches!(superseded_result, Err(EngineError::Superseded { .. })), "{superseded_result:?}");

    // A load's files can be evicted afterwards, but not by the load itself.
    let bed = Bed::new(open);
    for name in ["a", "b", "c", "d"] {
        bed.write(name, &[3; 30], 1);
    }
    let engine = bed.engine(100);
    let request = on_demand(bed.request("set", bed.version(&["a", "b", "c", "d"], false)));
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let result = engine.prefetch(&prefetch_of(request.root, &[]), &progress).await.expect("the source is readable");
    assert!(result.files_done == 3 && result.without_space.is_some(), "{result:?}");
    engine.prefetch(&prefetch_of(request.root, &["d"]), &progress).await.expect("eviction frees space");
    assert_eq!(status(&engine, "set").await.map(|(_, [_, _, files, ..])| files), Some(3));

    engine.evict("uid-set").await.expect("trimming should succeed");
    engine.prepare(&request).await.expect("the manifest blocks should be available");
    let limited_request = PrefetchRequest { most_bytes: Some(70), ..prefetch_of(request.root, &[]) };
    let result = engine.prefetch(&limited_request, &progress).await.expect("the source is readable");
    assert!(result.files_done == 2 && result.without_space.is_some(), "{result:?}");
}
