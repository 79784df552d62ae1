//! Tests copies to an object store over a high-latency network: their parallelism, requests and reported bottleneck.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::{MemoryS3, Requests, Verdict};
use fluvial_tests::wait::wait_for;

/// A fleet with the dataset `d` of small local files, and the Storage `far`.
fn far_store(files: usize) -> (Up, MemoryS3, Line) {
    far_store_of(MemoryS3::start(), files)
}

fn far_store_of(store: MemoryS3, files: usize) -> (Up, MemoryS3, Line) {
    let up = Up::start(1, &["a"]);
    let line = Line::start(&store.endpoint(), Shape::new(100, 400));
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    for number in 0..files {
        fs::write(source.join(number.to_string()), number.to_string()).unwrap();
    }
    up.api.path_dataset("d", &source);
    let create = ["storage", "create", "far", "--cluster=a", "--uri=s3://bucket", "--no-check", "--check-every=1h"];
    up.api.fluvial_with(&create, &MemoryS3::options(&line.endpoint())).unwrap();
    up.api.until_checked("far");
    (up, store, line)
}

#[test]
fn parallelism_bounds_the_connections_and_a_change_costs_seven_requests() {
    let (up, store, line) = far_store(60);
    up.api.fluvial(&["sync", "d", "--to=far", "--parallelism=1", "--wait"]).unwrap();
    // Four files are in flight at a time. Each may open a new connection and then use another that has become free, so
    // there can be more connections than files in flight.
    let connections = line.take_traffic().connections;
    assert!(connections <= 12, "{connections}");

    up.api.until_described("d");
    store.take_requests();
    fs::write(up.folder().join("source/7"), "changed").unwrap();
    up.api.fluvial(&["sync", "d", "--to=far", "--wait", "--keep=0"]).unwrap();
    up.api.until_described("d");
    // Besides writing the changed file, the sync reads and writes the copy's ownership record, and lists and writes its
    // description.
    assert_eq!(store.take_requests(), Requests { list: 3, get: 1, put: 3, ..Requests::default() });
    assert_eq!(store.get_object("bucket", "d/7").unwrap(), "changed");
}

// A copy adapts the number of its parallel transfers, or *streams*, to the bandwidth, and uses fewer while a store
// throttles. `--parallelism N` fixes the number.
#[test]
fn without_parallelism_a_far_store_gets_more_files_at_once() {
    // With its 16 initial streams, a copy has at most 64 files in flight. So 80 concurrent uploads prove that it has
    // added streams.
    const FILES: usize = 80;
    let uploads = Arc::new(Mutex::new(BTreeSet::new()));
    let arrived = uploads.clone();
    let store = MemoryS3::start_with_gate(move |request| {
        let file = request.uri.path().strip_prefix("/bucket/d/").and_then(|name| name.parse::<usize>().ok());
        let Some(file) = file.filter(|_| request.method == "PUT") else { return Verdict::Pass };
        let mut arrived = arrived.lock().unwrap();
        arrived.insert(file);
        if arrived.len() < FILES { Verdict::Hold } else { Verdict::Pass }
    });
    let (up, _store, _line) = far_store_of(store, FILES);
    up.api.fluvial(&["sync", "d", "--to=far", "--name=copy"]).unwrap();
    wait_for(DEADLINE, "all uploads to be in flight", || {
        let count = uploads.lock().unwrap().len();
        if count == FILES { Ok(()) } else { Err(count) }
    });
    up.api.complete("copy");
}

// `status.progress.bottleneck` names what limits a running copy.
#[test]
fn a_target_that_throttles_is_the_bottleneck_and_gets_every_file() {
    let (up, store, _line) = far_store(400);
    store.throttle(Some(5));
    up.api.fluvial(&["sync", "d", "--to=far", "--name=copy"]).unwrap();
    up.api.wait_until("datamigrate", "copy", "/status/progress/bottleneck", |name| name == "target");
    store.throttle(None);
    up.api.complete("copy");
    assert!(up.api.get("datamigrate", "copy").unwrap()["status"]["progress"]["bottleneck"].is_null());
    for number in 0..400 {
        assert_eq!(store.get_object("bucket", &format!("d/{number}")).unwrap(), number.to_string());
    }
}

// The first sync of a new bucket makes one request for each object, and the next scan makes none. With the source
// option `metadata=listing`, no scan asks about single objects.
//
// The first scan of a large bucket without stored modes, times and links asks only about a sample of the objects, and
// leaves the rest to the next scan. Waiting for the scan, as `dataset create --wait` and rules do, can double the
// requests of a first sync.
#[test]
fn a_sync_of_a_new_bucket_and_the_next_scan_ask_about_no_object() {
    const OBJECTS: usize = 50;
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    let store = MemoryS3::start_with_gate(move |request| {
        let is_object = request.uri.path().contains("/object-");
        counted.fetch_add(usize::from(is_object && request.method == "GET"), Ordering::Relaxed);
        if is_object && request.method == "HEAD" { Verdict::Hold } else { Verdict::Pass }
    });
    store.generate("bucket", OBJECTS as u64, |number| format!("d/object-{number:03}"), b"1");
    let up = Up::start(1, &["a"]);
    up.api.path_storage("disk", "a", &up.folder().join("disk"));
    let create = ["dataset", "create", "d", "--mount=s3://bucket/d"];
    up.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
    up.api.fluvial(&["sync", "d", "--to=disk", "--wait"]).unwrap();
    up.api.fluvial(&["dataset", "rescan", "d", "--wait"]).unwrap();
    let status = &up.api.get("dataset", "d").unwrap()["status"];
    assert!(status["version"] == 1 && status["digested"] == true && status["files"] == OBJECTS, "{status}");
    assert_eq!(status["homes"][0]["root"], status["root"]);
    assert_eq!(reads.load(Ordering::Relaxed), OBJECTS);
}
