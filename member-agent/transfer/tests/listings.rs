//! What listings cost: ranges of keys in parallel, no requests for single objects, and only the keys that have changed.

use std::fs;
use std::sync::{Arc, Mutex};

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::{Attributes, Detail};
use fluvial_transfer::copy::copy;
use fluvial_transfer::scan::{Scan, ScanHistory};
use futures::future::try_join_all;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::support::azurite::{ACCOUNT, Azurite, KEY};
use crate::support::gcs::Gcs;
use crate::support::oss::Oss;
use crate::support::proxy::{Act, Proxy};
use crate::support::recorded::{Metadata, lock};
use crate::support::sas::account_token;
use crate::support::*;

type Requests = Arc<Mutex<Vec<String>>>;

/// A proxy that records each request as `METHOD TARGET`.
fn recording(port: u16, rewrite: fn(&str) -> String) -> (u16, Requests) {
    let requests = Requests::default();
    let recorded = requests.clone();
    let proxy = Proxy::start(port, move |asked| {
        recorded.lock().unwrap().push(format!("{} {}", asked.method, asked.target));
        Act::Ask(rewrite(&asked.target))
    });
    (proxy.port, requests)
}

fn take(requests: &Requests) -> Vec<String> {
    std::mem::take(&mut requests.lock().unwrap())
}

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

async fn put(location: &Location, names: &[impl AsRef<str>], data: &'static str) {
    let backend = location.open().unwrap();
    let file = File { size: data.len() as u64, mtime_ns: 5, mode: 0o600, digest: None };
    let paths: Vec<_> = names.iter().map(|name| path(name.as_ref())).collect();
    for paths in paths.chunks(16) {
        try_join_all(
            paths.iter().map(async |path| backend.put(path, &file, &Attributes::default(), data.into()).await),
        )
        .await
        .unwrap();
    }
}

async fn listed(location: &Location) -> Vec<String> {
    let (sender, mut receiver) = mpsc::channel(1000);
    let mut found = Vec::new();
    location.open().unwrap().list(Detail::Tags, sender).await.unwrap();
    receiver.recv_many(&mut found, 1000).await;
    let mut names: Vec<_> = found.iter().map(|found| found.path.to_string()).collect();
    names.sort();
    names
}

// After four pages of S3, GCS or OSS, the rest is split into ranges of keys, of which 32 are read at a time. That adds
// up to 50% more requests, and less than 5% from ten million objects on. On Azure, large directories are listed in
// parallel, so a container without directories is read page by page.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_listing_is_split_and_has_every_object_once() {
    let gcs = Gcs::start();
    let oss = Oss::start(None);
    let azurite = Azurite::start();
    let mut names: Vec<_> = (0..240).map(|n| format!("día {}/{}/part-{n:04}", n / 120, n / 60)).collect();
    names.extend(["día 0.txt", "día 1/direct", "zebra"].map(String::from));
    names.sort();
    let gcs_front = recording(gcs.port, str::to_owned);
    let oss_front = recording(oss.port, str::to_owned);
    // Shrink Azure's pages from 5,000 blobs to 20. That needs a SAS token, which does not sign the query.
    let azure_front = recording(azurite.port, |target| target.replace("maxresults=5000", "maxresults=20"));
    let mut azure = azurite.unsigned(azure_front.0, "tree");
    azure.secrets.insert("sas_token".into(), account_token(ACCOUNT, KEY).into());
    for (location, (_, requests), sign) in [
        (gcs.location_at(gcs_front.0, "tree"), gcs_front, "startOffset="),
        (oss.location_at(oss_front.0, "tree"), oss_front, "start-after="),
        (azure, azure_front, "delimiter="),
    ] {
        put(&location, &names, "1").await;
        take(&requests);
        assert_eq!(listed(&location).await, names, "{location:?}");
        let asked = take(&requests);
        assert!(asked.iter().filter(|request| request.contains(sign)).count() > 1, "{asked:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_listed_metadata_a_scan_asks_about_no_object_and_a_copy_keeps_all_metadata() {
    let minio = Minio::start();
    let gcs = Gcs::start();
    let s3_front = recording(minio.port, str::to_owned);
    let gcs_front = recording(gcs.port, str::to_owned);
    for (mut source, (_, requests)) in
        [(minio.location_at(s3_front.0, "tree"), s3_front), (gcs.location_at(gcs_front.0, "tree"), gcs_front)]
    {
        let bench = Bench::new();
        make_tree_without(&bench, &["new\nline", " leading and trailing "]);
        copy(job("up", local(&bench.path("source")), source.clone()), bench.context()).await.unwrap();
        source.options.insert("metadata".into(), "listing".into());
        take(&requests);

        let scanned = scan(&at_root(source.clone()), &bench.blocks(), CancellationToken::new()).await.unwrap();
        let asked = take(&requests);
        assert!(asked.iter().all(|request| request.contains("prefix=")), "{asked:#?}");
        // Caches recognise the files of such a version by what `stat` and `fetch` say.
        let backend = source.open().unwrap();
        for entry in fluvial_base::manifest::read::walk(scanned.root, bench.blocks().getter()) {
            if let (path, entry @ Entry::File(File { size: ..100, .. })) = entry.unwrap() {
                assert_eq!(backend.stat(&path).await.unwrap().entry, entry, "{path}");
                assert_eq!(backend.fetch(&path, 100).await.unwrap().0.entry, entry, "{path}");
            }
        }

        let copied = copy(mirror(&source, &local(&bench.path("back")), None), bench.context()).await.unwrap();
        assert_same(&bench.path("source"), &bench.path("back"));
        assert_eq!(copied.listed_root, Some(scanned.root), "the next scan would take it for another version");
    }
}

async fn rescan(bench: &Bench, source: &Location, changes: Option<(&Scan, &[&str])>) -> Scan {
    let changes =
        changes.map(|(last, prefixes)| (last.root, prefixes.iter().map(|prefix| (*prefix).to_owned()).collect()));
    let history = ScanHistory {
        listing: Some(bench.blocks().scan_listing("source").unwrap()),
        changes,
        ..ScanHistory::default()
    };
    let mounts = [at_root(source.clone())[0].open().unwrap()];
    fluvial_transfer::scan::scan(&mounts, &bench.blocks(), history, CancellationToken::new()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_of_the_changed_keys_finds_what_a_full_one_does() {
    let minio = Minio::start();
    let bench = Bench::new();
    let (port, requests) = recording(minio.port, str::to_owned);
    let source = minio.location_at(port, "tree");
    let direct = minio.location("tree");
    put(&direct, &["a/1", "a/10", "a/2", "deep/er/only", "top"], "old").await;
    let first = rescan(&bench, &source, None).await;
    let mut last = first.clone();
    let steps: [(&[&str], &[&str], &[&str]); 4] = [
        (&["a/1", "new/dir/file"], &[], &["a/1", "new/dir/file"]),
        (&[], &["deep/er/only"], &["deep/er/only"]),
        (&["a/3"], &["a/1", "a/10"], &["a"]),
        (&[], &[], &["never/was"]),
    ];
    for (written, removed, prefixes) in steps {
        put(&direct, written, "newer").await;
        for name in removed {
            direct.open().unwrap().remove(&path(name)).await.unwrap();
        }
        take(&requests);
        last = rescan(&bench, &source, Some((&last, prefixes))).await;
        let asked = take(&requests);
        assert_eq!(asked.len(), prefixes.len() + written.len(), "{asked:#?}");
        assert!(!asked.iter().any(|request| request.ends_with("prefix=tree%2F")), "{asked:#?}");
        assert_eq!(last, rescan(&Bench::new(), &direct, None).await, "{prefixes:?}");
    }

    // The reported changes are relative to a different version than the saved listing, so the scan must list
    // everything.
    put(&direct, &["unreported"], "1").await;
    assert_eq!(rescan(&bench, &source, Some((&first, &["top"]))).await, rescan(&Bench::new(), &direct, None).await);
}

/// The number of objects in a [`PlainBucket`].
const PLAIN_OBJECTS: usize = 1100;

/// A bucket that lists no metadata, with objects that another tool has written and that are too large to be links.
struct PlainBucket {
    oss: Oss,
    source: Location,
    requests: Requests,
}

impl PlainBucket {
    fn start() -> Self {
        let oss = Oss::start(None);
        let (port, requests) = recording(oss.port, str::to_owned);
        let bucket = Self { source: oss.location_at(port, "tree"), oss, requests };
        for number in 0..PLAIN_OBJECTS {
            bucket.put(&format!("many/{number:04}"), &[0; 5000], &[]);
        }
        bucket
    }

    fn put(&self, name: &str, data: &[u8], metadata: &[(&str, &str)]) {
        let user = metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        lock(&self.oss.contents).put(&format!("tree/{name}"), data.to_vec(), Metadata { user, ..Metadata::default() });
    }

    /// Returns a scan, and how many objects it has looked up.
    async fn scan(&self, bench: &Bench, is_first: bool) -> (Scan, usize) {
        let listing = Some(bench.blocks().scan_listing("source").unwrap());
        let history = ScanHistory { listing, is_first, ..ScanHistory::default() };
        let mounts = [at_root(self.source.clone())[0].open().unwrap()];
        let blocks = bench.blocks();
        let scan = fluvial_transfer::scan::scan(&mounts, &blocks, history, CancellationToken::new()).await.unwrap();
        let is_lookup = |request: &String| request.starts_with("HEAD") && request.contains("many");
        (scan, take(&self.requests).into_iter().filter(is_lookup).count())
    }
}

const EXECUTABLE: &[(&str, &str)] = &[("fluvial-mode", "755"), ("mtime", "5.000000000")];

fn entry_in(scan: &Scan, bench: &Bench, name: &str) -> Entry {
    let mut entries = fluvial_base::manifest::read::walk(scan.root, bench.blocks().getter()).map(Result::unwrap);
    entries.find(|(path, _)| path.as_str() == name).unwrap().1
}

// The sample has every object of up to 4 KiB, which could be a link, so it never misses one. Of the others it has the
// first in each directory, every 256th, and the first of each second of upload, or of each minute after 1,000 different
// seconds. The next scan that lists the rest looks them up, and makes a new version only if something differs.
//
// A first scan takes a sample from 1,000 files on. The first version can therefore show a file with mode 644 and its
// upload time instead of its stored ones.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_scan_looks_up_a_sample_of_plain_objects_and_later_scans_find_the_same_version() {
    let bucket = PlainBucket::start();
    let bench = Bench::new();
    let (first, lookups) = bucket.scan(&bench, true).await;
    assert_eq!(lookups, PLAIN_OBJECTS.div_ceil(256));
    assert_eq!(bucket.scan(&bench, false).await, (first.clone(), PLAIN_OBJECTS - lookups));
    assert_eq!(bucket.scan(&bench, false).await, (first.clone(), 0));
    // An agent without the listing does not sample a dataset that has a version.
    assert_eq!(bucket.scan(&Bench::new(), false).await, (first, PLAIN_OBJECTS));
}

// The scan looks up all objects if one of the sample has a stored mode or time, is a link, or cannot be read.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_scan_looks_up_every_object_once_if_its_sample_has_a_link_or_a_mode() {
    let bucket = PlainBucket::start();
    let executable = Entry::File(File { size: 5000, mtime_ns: 5_000_000_000, mode: 0o755, digest: None });
    bucket.put("many/0007", &[0; 5000], EXECUTABLE);
    bucket.put("link", b"target", &[("fluvial-kind", "symlink")]);
    let bench = Bench::new();
    let (scan, lookups) = bucket.scan(&bench, true).await;
    assert_eq!(entry_in(&scan, &bench, "link"), Entry::Symlink { target: "target".into() });
    assert_eq!((entry_in(&scan, &bench, "many/0007"), lookups), (executable.clone(), PLAIN_OBJECTS));

    bucket.put("link", b"no longer one", &[]);
    bucket.put("tools/run", &[0; 5000], EXECUTABLE);
    let bench = Bench::new();
    let (scan, lookups) = bucket.scan(&bench, true).await;
    assert_eq!(entry_in(&scan, &bench, "tools/run"), executable);
    assert_eq!((entry_in(&scan, &bench, "many/0007"), lookups), (executable, PLAIN_OBJECTS));
}

// The claim may lie at, above or below the source. Finding it takes one request for each level of the prefix.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_scan_looks_up_every_object_if_a_sync_has_claimed_a_part_of_the_prefix() {
    let bucket = PlainBucket::start();
    bucket.put("many/0007", &[0; 5000], EXECUTABLE);
    for (path, lookups) in [("trees", PLAIN_OBJECTS.div_ceil(256)), ("tree/many", PLAIN_OBJECTS)] {
        let claim = format!(".fluvial-versions/claims/{path}/claim.json");
        lock(&bucket.oss.contents).put(&claim, b"{}".to_vec(), Metadata::default());
        assert_eq!(bucket.scan(&Bench::new(), true).await.1, lookups, "{path}");
    }
}

// The sample can miss a file with a stored mode or time that was written without a claim, for example through a mount
// or by rclone, among objects without them and in the same second or minute. The file can be read, except through a
// relay. A migration or backup of that version fails with `SourceChanged` instead of losing the mode.
#[tokio::test(flavor = "multi_thread")]
async fn the_next_scan_corrects_a_mode_that_the_sample_has_missed() {
    let bucket = PlainBucket::start();
    let bench = Bench::new();
    bucket.put("many/0007", &[0; 5000], EXECUTABLE);
    let (first, _) = bucket.scan(&bench, true).await;
    // Readers recognise the object by its upload time.
    let assumed = File { size: 5000, mtime_ns: 1_700_000_000_000_000_000, mode: 0o644, digest: None };
    assert_eq!(entry_in(&first, &bench, "many/0007"), Entry::File(assumed));

    let (second, _) = bucket.scan(&bench, false).await;
    let stored = File { mtime_ns: 5_000_000_000, mode: 0o755, ..assumed };
    assert_eq!(entry_in(&second, &bench, "many/0007"), Entry::File(stored));
    assert_eq!(second, bucket.scan(&Bench::new(), false).await.0);
}

// A pass still compares all entries if more than 50,000 paths are changed or foreign, if it lists more than 4 million,
// if it copies a given version, or if it reads all files again.
#[tokio::test(flavor = "multi_thread")]
async fn a_few_changes_to_a_large_mirror_are_verified_without_listing_it_again() {
    let bench = Bench::new();
    let gcs = Gcs::start();
    let root = bench.path("source");
    let source = local(&bench.path("source"));
    for number in 0..1100 {
        write(&root, &format!("many/{number}"), b"", 0o644, 1);
    }
    let (port, requests) = recording(gcs.port, str::to_owned);
    for (number, target) in [local(&bench.path("mirror")), gcs.location_at(port, "mirror")].into_iter().enumerate() {
        let _ = fs::remove_dir_all(root.join("few"));
        for name in ["few/edited", "few/gone/last", "few/turns"] {
            write(&root, name, name.as_bytes(), 0o644, 1);
        }
        let first = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
        write(&root, "few/edited", b"other", 0o644, 2);
        fs::remove_dir_all(root.join("few/gone")).unwrap();
        write(&root, "few/new/first", b"new", 0o644, 2);
        take(&requests);

        let second = copy(mirror(&source, &target, Some(&first)), bench.context()).await.unwrap();
        let first_pages =
            take(&requests).into_iter().filter(|request| request.contains("o?prefix=mirror%2F&maxResults=1000"));
        assert_eq!(first_pages.count(), number, "listings of the bucket");
        fs::remove_file(root.join("few/turns")).unwrap();
        write(&root, "few/turns/directory", b"new", 0o644, 2);
        let third = copy(mirror(&source, &target, Some(&second)), bench.context()).await.unwrap();
        assert_eq!((third.changes.added, third.changes.removed, third.changes.unchanged), (1, 1, 1102));
        let fourth = copy(mirror(&source, &target, Some(&third)), bench.context()).await.unwrap();
        assert!(second.is_complete() && third.is_complete() && fourth.changes.is_empty(), "{third:?} {fourth:?}");
        assert_eq!((third.root, second.totals.files), (fourth.root, 1103));
    }
}
