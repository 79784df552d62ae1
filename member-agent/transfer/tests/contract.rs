//! The contract tests that every storage backend must pass. This file has those for writing.

pub mod reads;
mod runs;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::limited::{Limit, Limited};
use fluvial_stores::backend::{Attributes, Detail, Found, Reader, StorageBackend, TargetState};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;

use crate::support::hooked::Hooked;
use crate::support::*;

pub fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

pub fn file(size: u64) -> File {
    File { size, mtime_ns: 1_600_000_000_987_654_321, mode: 0o750, digest: None }
}

pub async fn listed(backend: &dyn Reader, detail: Detail) -> BTreeMap<RelativePath, Found> {
    let (sender, mut receiver) = mpsc::channel(10_000);
    backend.list(detail, sender).await.unwrap();
    let mut all = BTreeMap::new();
    while let Some(found) = receiver.recv().await {
        all.insert(found.path.clone(), found);
    }
    all
}

/// An awkward file name that ends in a newline, for backends that allow it.
const ODD: &str = "d/ b\n";
/// An awkward file name that does not end in whitespace, for backends that trim whitespace from paths.
const LESS_ODD: &str = "d/ b\n?%20#c";
/// An awkward file name without a newline, for backends that reject newlines.
const LEAST_ODD: &str = "d/ b+?%20#c&<'\\";

/// Runs the contract tests for writable backends. `location` must be empty, and must accept the file name `odd`.
async fn holds(location: Location, odd: &str) {
    holds_behind(location, odd, |backend| backend).await;
}

/// Runs the contract tests for writable backends, with each opened backend wrapped by `behind`.
async fn holds_behind(
    location: Location,
    odd: &str,
    behind: impl Fn(Arc<dyn StorageBackend>) -> Arc<dyn StorageBackend>,
) {
    let backend = behind(location.open_target().unwrap());
    assert_eq!(backend.target_state().await.unwrap(), TargetState::Absent);
    let (sender, _receiver) = mpsc::channel(1);
    let absent = backend.list(Detail::Full, sender).await;
    assert!(matches!(absent, Err(TransferError::NotFound { .. })), "{absent:?}");

    // Write small files with their times and modes, including some with awkward names.
    let mut tags = BTreeMap::new();
    for name in ["a", odd, "d/e/\u{fc}", "zero"] {
        let data = Bytes::from(if name == "zero" { String::new() } else { name.to_owned() });
        let tag = backend.put(&path(name), &file(data.len() as u64), &Attributes::default(), data).await.unwrap().tag;
        tags.insert(path(name), tag);
    }
    // Upload a file in parts, sending them out of order and one of them twice.
    let part = backend.part_limits().smallest.max(64 << 10) as usize;
    let data = Bytes::from(bytes(5, 2 * part + 3));
    let large = path("large");
    let upload = backend.begin(&large, &file(data.len() as u64), &Attributes::default()).await.unwrap();
    assert!(backend.can_continue(&large, &upload).await.unwrap());
    let mut receipts = vec![String::new(); 3];
    for number in [2, 0, 1, 0] {
        let offset = number * part;
        let slice = data.slice(offset..data.len().min(offset + part));
        receipts[number] = backend.put_part(&large, &upload, number as u32, offset as u64, slice).await.unwrap();
    }
    let tag = backend.complete(&large, &upload, &file(data.len() as u64), &receipts).await.unwrap().tag;
    tags.insert(large.clone(), tag);
    // Create a symlink and an empty directory.
    tags.insert(path("d/link"), backend.make_symlink(&path("d/link"), "../a").await.unwrap().tag);
    backend.make_directory(&path("empty"), true).await.unwrap();
    backend.sync(&[path("a"), path("zero")]).await.unwrap();
    assert_eq!(backend.target_state().await.unwrap(), TargetState::Partial);

    // The listing has exactly the entries written above.
    let all = listed(&*backend, Detail::Full).await;
    let mtime_ns = backend.capabilities().stored_time(file(0).mtime_ns);
    let expected = |name: &str, size: u64| (path(name), Entry::File(File { mtime_ns, ..file(size) }));
    let entries: BTreeMap<_, _> = [
        expected("a", 1),
        expected(odd, odd.len() as u64),
        expected("d/e/\u{fc}", "d/e/\u{fc}".len() as u64),
        expected("zero", 0),
        expected("large", data.len() as u64),
        (path("d/link"), Entry::Symlink { target: "../a".to_owned() }),
        (path("empty"), Entry::DIRECTORY),
    ]
    .into();
    // A backend need not list non-empty directories, so leave them out of the comparison.
    let found: BTreeMap<_, _> = all
        .values()
        .filter(|found| ![path("d"), path("d/e")].contains(&found.path))
        .map(|found| (found.path.clone(), found.entry.clone()))
        .collect();
    assert_eq!(found, entries);
    for (path, tag) in &tags {
        assert_eq!(&all[path].tag, tag, "a write should return the same version token as the listing: {path:?}");
    }
    let only_tags = listed(&*backend, Detail::Tags).await;
    assert!(all.iter().all(|(path, found)| only_tags[path].tag == found.tag));

    // `stat` and `fetch` agree with the listing.
    for found in all.values().filter(|found| !found.entry.is_directory()) {
        assert_eq!(&backend.stat(&found.path).await.unwrap(), found);
        if let Entry::File(file) = &found.entry {
            let (fetched, data) = backend.fetch(&found.path, file.size).await.unwrap();
            assert_eq!((&fetched, data.len() as u64), (found, file.size));
        }
    }
    let missing = backend.stat(&path("d/not there")).await;
    assert!(matches!(missing, Err(TransferError::NotFound { .. })), "{missing:?}");

    // Read byte ranges, including ranges at and past the end of the file.
    let tag = &tags[&large];
    let range = backend.read(&large, Some(tag), part as u64 - 1, 3).await.unwrap();
    assert_eq!(range, data.slice(part - 1..part + 2));
    assert_eq!(backend.read(&large, Some(tag), 2 * part as u64, 100).await.unwrap(), data.slice(2 * part..));
    assert_eq!(backend.read(&large, Some(tag), data.len() as u64 + 9, 5).await.unwrap(), Bytes::new());
    assert_eq!(backend.read(&path("zero"), Some(&tags[&path("zero")]), 0, 1).await.unwrap(), Bytes::new());

    // Overwriting a file changes its version tag, and reads with the old tag then fail.
    let old = &tags[&path("a")];
    let new = backend.put(&path("a"), &file(1), &Attributes::default(), Bytes::from_static(b"b")).await.unwrap().tag;
    assert_ne!(&new, old);
    let changed = backend.read(&path("a"), Some(old), 0, 1).await;
    assert!(matches!(changed, Err(TransferError::Changed { .. })), "{changed:?}");
    let emptied = backend.read(&path("zero"), Some(old), 0, 1).await;
    assert!(matches!(emptied, Err(TransferError::Changed { .. })), "{emptied:?}");
    let missing = backend.read(&path("not/there"), None, 0, 1).await;
    assert!(matches!(missing, Err(TransferError::NotFound { .. })), "{missing:?}");

    // Abort and remove are idempotent.
    let upload = backend.begin(&path("given-up"), &file(1), &Attributes::default()).await.unwrap();
    for _ in 0..2 {
        backend.abort(&path("given-up"), &upload).await.unwrap();
        backend.remove(&path("zero")).await.unwrap();
        backend.remove(&path("empty")).await.unwrap();
    }
    if backend.can_continue(&path("given-up"), &upload).await.unwrap() {
        // SeaweedFS claims that an aborted upload can continue. It fails the next part instead, with the error that
        // makes a copy start the file again.
        assert!(location.uri.starts_with("s3://"), "an aborted upload can be continued");
        let part = backend.put_part(&path("given-up"), &upload, 0, 0, "1".into()).await;
        assert!(matches!(&part, Err(TransferError::Server { code, .. }) if code == "NoSuchUpload"), "{part:?}");
    }
    let left = listed(&*backend, Detail::Tags).await;
    assert!(["zero", "empty", "given-up"].iter().all(|name| !left.contains_key(&path(name))));

    // After commit the tree is at its final path, and can be removed as a whole.
    backend.commit().await.unwrap();
    let visible = behind(location.open().unwrap());
    visible.probe(Access::Read).await.unwrap();
    assert_eq!(visible.read(&path("a"), Some(&new), 0, 9).await.unwrap(), Bytes::from_static(b"b"));
    for _ in 0..2 {
        visible.remove_all().await.unwrap();
    }
    let gone = visible.probe(Access::Read).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_place_directory_meets_the_contract() {
    let bench = Bench::new();
    let location = local(&bench.path("place"));
    holds_behind(location.clone(), ODD, |_| location.open_in_place().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limited_backend_meets_the_contract() {
    let bench = Bench::new();
    let limit = Arc::new(Limit::new(Arc::new(|| Some(64 << 20))));
    holds_behind(local(&bench.path("place")), ODD, |backend| {
        Arc::new(Hooked {
            reader: Arc::new(Limited::new(backend.clone(), limit.clone())),
            ..Hooked::new(backend, |_| true)
        })
    })
    .await;
}
