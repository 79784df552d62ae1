//! The contract suite for read-only backends, run against real HDFS and web servers with varying capabilities.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use fluvial_base::manifest::{Entry, File, RelativePath};
use fluvial_transfer::backend::{Detail, Found, StorageBackend, Tag};
use fluvial_transfer::{Access, Location, TransferError, copy};
use tokio::sync::mpsc;

use crate::support::hdfs::Hdfs;
use crate::support::web::{ServerCapabilities, serve};
use crate::support::*;

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

/// Creates small and multipart files whose names need URL escaping.
fn make(root: &Path) -> BTreeMap<RelativePath, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (number, name) in
        ["plain.txt", "zero", "names/a b+%20&#?.txt", "names/\u{fc}ml\u{e4}ut", "names/quote'd", "deep/er/still/x"]
            .iter()
            .enumerate()
    {
        let data = if *name == "zero" { Vec::new() } else { bytes(number as u64, 1000 + number) };
        write(root, name, &data, 0o644, 1_700_000_000_000_000_000);
        files.insert(path(name), data);
    }
    let data = bytes(9, (3 << 20) + 5);
    write(root, "large", &data, 0o644, 1_700_000_000_000_000_000);
    files.insert(path("large"), data);
    files
}

async fn listed(backend: &dyn StorageBackend) -> BTreeMap<RelativePath, Found> {
    let (sender, mut receiver) = mpsc::channel(10_000);
    backend.list(Detail::Full, sender).await.unwrap();
    let mut all = BTreeMap::new();
    while let Some(found) = receiver.recv().await {
        all.insert(found.path.clone(), found);
    }
    all
}

fn files_of(all: &BTreeMap<RelativePath, Found>) -> Vec<(RelativePath, u64)> {
    let size = |found: &Found| match &found.entry {
        Entry::File(file) => Some((found.path.clone(), file.size)),
        _ => None,
    };
    all.values().filter_map(size).collect()
}

/// Runs the read contract. `ranges` is whether the server supports range requests.
async fn reads(location: &Location, missing: &Location, files: &BTreeMap<RelativePath, Vec<u8>>, ranges: bool) {
    let part = crate::selection::filtered(location, "*.txt", "names/").open().unwrap();
    assert_eq!(listed(&*part).await.into_keys().collect::<Vec<_>>(), [path("plain.txt")]);
    let backend = location.open().unwrap();
    backend.probe(Access::Read).await.unwrap();
    let all = listed(&*backend).await;
    let expected: Vec<_> = files.iter().map(|(path, data)| (path.clone(), data.len() as u64)).collect();
    assert_eq!(files_of(&all), expected);
    assert_eq!(listed(&*backend).await, all, "a second listing should be identical");
    for (path, data) in files {
        let found = &all[path];
        assert_eq!(&backend.stat(path).await.unwrap(), found);
        let (fetched, whole) = backend.fetch(path, data.len() as u64).await.unwrap();
        assert_eq!((&fetched, &whole[..]), (found, &data[..]));
        let (entry, _, whole) = backend.read_listed(path, &found.tag, data.len() as u64).await.unwrap();
        assert_eq!((&entry, &whole[..]), (&found.entry, &data[..]));
    }
    // Ranges, including at and past the end.
    let (large, data) = (path("large"), &files[&path("large")]);
    let tag = Some(&all[&large].tag);
    if ranges {
        for (offset, length) in [(1 << 20, 1000), (data.len() as u64 - 3, 100), (0, 5)] {
            let from = usize::try_from(offset).unwrap();
            let to = data.len().min(from + usize::try_from(length).unwrap());
            assert_eq!(backend.read(&large, tag, offset, length).await.unwrap(), data[from..to], "{offset} {length}");
        }
        assert_eq!(backend.read(&large, tag, data.len() as u64 + 9, 5).await.unwrap(), Bytes::new());
    } else {
        let refused = backend.read(&large, tag, 1 << 20, 1000).await;
        assert!(matches!(refused, Err(TransferError::Server { .. })), "{refused:?}");
    }
    assert_eq!(backend.read(&path("zero"), None, 0, 1).await.unwrap(), Bytes::new());
    // Missing files and version mismatches.
    let gone = backend.stat(&path("not/there")).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let gone = backend.read(&path("not/there"), None, 0, 1).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let gone = missing.open().unwrap().probe(Access::Read).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let (sender, _receiver) = mpsc::channel(1);
    let gone = missing.open().unwrap().list(Detail::Full, sender).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let other = backend.read(&path("plain.txt"), Some(&Tag("1 1000".into())), 0, 1000).await;
    assert!(matches!(other, Err(TransferError::Changed { .. })), "{other:?}");
    // Writes are rejected.
    let file = File { size: 1, mtime_ns: 1, mode: 0o644, digest: None };
    let refused = backend.put(&path("new"), &file, Bytes::from_static(b"1")).await;
    assert!(matches!(refused, Err(TransferError::ReadOnly { .. })), "{refused:?}");
    let refused = backend.probe(Access::Write).await;
    assert!(matches!(refused, Err(TransferError::ReadOnly { .. })), "{refused:?}");
    assert_eq!(listed(&*backend).await, all);
}

/// Copies to a directory and compares the contents.
async fn arrives(location: Location, files: &BTreeMap<RelativePath, Vec<u8>>) {
    let bench = Bench::new();
    let report = copy(job("1", location, local(&bench.path("target"))), bench.context()).await.unwrap();
    assert_eq!(report.totals.files, files.len() as u64);
    for (path, data) in files {
        assert!(fs::read(bench.path("target").join(path.as_str())).unwrap() == *data, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_hdfs_is_read_and_copied() {
    let bench = Bench::new();
    let source = bench.path("source");
    let files = make(&source);
    let hdfs = Hdfs::start(&source);
    let location = hdfs.location("data/set");
    reads(&location, &hdfs.location("data/none"), &files, true).await;
    arrives(location.clone(), &files).await;
    let file = hdfs.location("data/set/plain.txt").open().unwrap().probe(Access::Read).await;
    assert!(matches!(file, Err(TransferError::NotFound { .. })), "a file is not a directory: {file:?}");

    // The first name node is on standby.
    let refusal = r#"{"RemoteException":{"exception":"StandbyException","javaClassName":"","message":""}}"#;
    let standby = proxy::Proxy::start(hdfs.port, move |_| proxy::Act::Reply(403, refusal.to_owned()));
    let mut pair = location.clone();
    pair.options.insert("endpoint".into(), format!("http://127.0.0.1:{},http://127.0.0.1:{}", standby.port, hdfs.port));
    arrives(pair, &files).await;

    // An overwrite creates a new version, which a reader in mid-file detects.
    let backend = location.open().unwrap();
    let old = backend.stat(&path("large")).await.unwrap();
    let url =
        format!("http://127.0.0.1:{}/webhdfs/v1/data/set/large?op=CREATE&overwrite=true&user.name=root", hdfs.port);
    let answer = reqwest::Client::new().put(url).body(vec![7; (3 << 20) + 5]).send().await.unwrap();
    assert_eq!(answer.status(), 201);
    let changed = backend.read(&path("large"), Some(&old.tag), 1 << 20, 1000).await;
    assert!(matches!(changed, Err(TransferError::Changed { .. })), "{changed:?}");
    let now = backend.stat(&path("large")).await.unwrap();
    assert_eq!(backend.read(&path("large"), Some(&now.tag), 5, 3).await.unwrap(), [7; 3][..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn web_index_tree_is_read_and_copied() {
    let bench = Bench::new();
    let source = bench.path("source");
    let files = make(&source);
    for (etags, ranges) in [(true, true), (false, true), (false, false)] {
        let url = serve(&source, ServerCapabilities { etags, ranges });
        let missing = Location::new(format!("{url}none/"));
        reads(&Location::new(url.clone()), &missing, &files, ranges).await;
        if ranges {
            arrives(Location::new(url.clone()), &files).await;
        }
        let one = BTreeMap::from([(path("x"), files[&path("deep/er/still/x")].clone())]);
        let missing = Location::new(format!("{url}none"));
        let single = Location::new(format!("{url}deep/er/still/x"));
        let backend = single.open().unwrap();
        assert_eq!(files_of(&listed(&*backend).await), [(path("x"), 1005)]);
        arrives(single, &one).await;
        assert!(matches!(missing.open().unwrap().probe(Access::Read).await, Err(TransferError::NotFound { .. })));
        // A file URL with a trailing slash is not an index page.
        let page = Location::new(format!("{url}plain.txt/")).open().unwrap().probe(Access::Read).await;
        assert!(page.is_err(), "{page:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_web_file_is_detected() {
    for (etags, ranges) in [(true, true), (false, true)] {
        let bench = Bench::new();
        let source = bench.path("source");
        write(&source, "file", &bytes(1, 5000), 0o644, 1_700_000_000_000_000_000);
        let backend = Location::new(serve(&source, ServerCapabilities { etags, ranges })).open().unwrap();
        let old = backend.stat(&path("file")).await.unwrap();
        write(&source, "file", &bytes(2, 5000), 0o644, 1_700_000_001_000_000_001);
        for range in [(0, 5000), (100, 100), (9000, 1)] {
            let changed = backend.read(&path("file"), Some(&old.tag), range.0, range.1).await;
            assert!(matches!(changed, Err(TransferError::Changed { .. })), "{range:?} {changed:?}");
        }
    }
}
