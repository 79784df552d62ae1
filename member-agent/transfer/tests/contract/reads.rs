//! The part of the contract that every backend meets: listing and reading.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::{Detail, Found};
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::copy;
use tokio::sync::mpsc;

use super::{listed, path};
use crate::support::*;

/// Creates small and multipart files whose names need URL escaping.
pub fn make(root: &Path) -> BTreeMap<RelativePath, Vec<u8>> {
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

pub fn files_of(all: &BTreeMap<RelativePath, Found>) -> Vec<(RelativePath, u64)> {
    let size = |found: &Found| match &found.entry {
        Entry::File(file) => Some((found.path.clone(), file.size)),
        _ => None,
    };
    all.values().filter_map(size).collect()
}

/// Runs the read contract. `ranges` is whether the server supports range requests.
pub async fn reads(location: &Location, missing: &Location, files: &BTreeMap<RelativePath, Vec<u8>>, ranges: bool) {
    let part = crate::selection::filtered(location, "*.txt", "names/").open_reader().unwrap();
    assert_eq!(listed(&*part, Detail::Full).await.into_keys().collect::<Vec<_>>(), [path("plain.txt")]);
    let backend = location.open_reader().unwrap();
    backend.probe(Access::Read).await.unwrap();
    let all = listed(&*backend, Detail::Full).await;
    let expected: Vec<_> = files.iter().map(|(path, data)| (path.clone(), data.len() as u64)).collect();
    assert_eq!(files_of(&all), expected);
    assert_eq!(listed(&*backend, Detail::Full).await, all, "a second listing should be identical");
    for (path, data) in files {
        let found = &all[path];
        assert_eq!(&backend.stat(path).await.unwrap(), found);
        let (fetched, whole) = backend.fetch(path, data.len() as u64).await.unwrap();
        assert_eq!((&fetched, &whole[..]), (found, &data[..]));
        let (entry, _, whole) = backend.read_listed(path, &found.tag, data.len() as u64).await.unwrap();
        assert_eq!((&entry, &whole[..]), (&found.entry, &data[..]));
    }
    // Read byte ranges, including ranges at and past the end of the file.
    let large = path("large");
    let data = &files[&path("large")];
    let tag = Some(&all[&large].tag);
    if ranges {
        for (offset, length) in [(1 << 20, 1000), (data.len() as u64 - 3, 100), (0, 5)] {
            let from = usize::try_from(offset).unwrap();
            let to = data.len().min(from + usize::try_from(length).unwrap());
            assert_eq!(backend.read(&large, tag, offset, length).await.unwrap(), data[from..to], "{offset} {length}");
            let mut download = backend.download(&large, tag, offset, (to - from) as u64).await.unwrap();
            assert_eq!(download.next(2).await.unwrap(), data[from..from + 2]);
            assert_eq!(download.next(to - from - 2).await.unwrap(), data[from + 2..to]);
            assert_eq!(download.next(1).await, None);
        }
        assert_eq!(backend.read(&large, tag, data.len() as u64 + 9, 5).await.unwrap(), Bytes::new());
    } else {
        let refused = backend.read(&large, tag, 1 << 20, 1000).await;
        assert!(matches!(refused, Err(TransferError::Server { .. })), "{refused:?}");
    }
    assert_eq!(backend.read(&path("zero"), None, 0, 1).await.unwrap(), Bytes::new());
    // Asking for a missing file fails with `NotFound`.
    let gone = backend.stat(&path("not/there")).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let gone = backend.read(&path("not/there"), None, 0, 1).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let gone = missing.open_reader().unwrap().probe(Access::Read).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    let (sender, _receiver) = mpsc::channel(1);
    let gone = missing.open_reader().unwrap().list(Detail::Full, sender).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    // A read with the wrong tag fails with `Changed`, even if the range begins after the end of the file.
    for (name, offset) in [("plain.txt", 0), ("plain.txt", 5000), ("zero", 0)] {
        let other = backend.read(&path(name), tag, if ranges { offset } else { 0 }, 1000).await;
        assert!(matches!(other, Err(TransferError::Changed { .. })), "{name} at {offset}: {other:?}");
    }
    let other = backend.download(&path("plain.txt"), tag, 0, 1000).await.map(drop);
    assert!(matches!(other, Err(TransferError::Changed { .. })), "{other:?}");
    if backends::of_uri(&location.uri).unwrap().is_writable() {
        return;
    }
    // Writes are rejected.
    let refused = location.open().map(drop);
    assert!(matches!(refused, Err(TransferError::ReadOnly { .. })), "{refused:?}");
    let refused = backend.probe(Access::Write).await;
    assert!(matches!(refused, Err(TransferError::ReadOnly { .. })), "{refused:?}");
    assert_eq!(listed(&*backend, Detail::Full).await, all);
}

/// Copies `location` to a local directory, and asserts that the copy has the contents in `files`.
pub async fn arrives(location: Location, files: &BTreeMap<RelativePath, Vec<u8>>) {
    let bench = Bench::new();
    let report = copy(job("1", location, local(&bench.path("target"))), bench.context()).await.unwrap();
    assert_eq!(report.totals.files, files.len() as u64);
    for (path, data) in files {
        assert!(fs::read(bench.path("target").join(path.as_str())).unwrap() == *data, "{path}");
    }
}
