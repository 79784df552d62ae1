//! An object without a digest is overwritten with the same size and time between two ranged requests.

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::client::{Settings, request};
use super::{DATASETS, LARGE};

const RANGE_BYTES: usize = 4096;

fn put(store: &MemoryS3, contents: &[u8]) {
    store.put_object("data", "set/file", contents);
    store.set_metadata("data", "set/file", "x-amz-meta-mtime", "5.000000000");
}

/// The bytes at an offset, or `None` if the request fails.
fn read(s3: &Settings, offset: usize) -> Option<Vec<u8>> {
    let range = format!("bytes={offset}-{}", offset + RANGE_BYTES - 1);
    let response = request("GET", &s3.url("GET", "set/file"), &[("range", range.as_str())]).ok()?;
    response.status().is_success().then(|| response.into_body())
}

fn is_refused_until_a_rescan(size: usize, is_cached: bool) {
    let (old, new) = (tree::bytes(1, size), tree::bytes(2, size));
    let store = MemoryS3::start();
    put(&store, &old);
    let up = Up::start(1, &["a"]);
    let create = ["dataset", "create", "set", "--source", "s3://data/set", "--wait"];
    up.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
    let mount = is_cached.then(|| Mounted::new(&up.api, "set", up.folder().join("mount")));
    let s3 = Settings::of(&up.api, &["set"]);
    let last = size - RANGE_BYTES;
    assert!(wait_for(DEADLINE, "the first range", || read(&s3, last).ok_or("refused")) == old[last..]);

    put(&store, &new);
    let offset = (size - RANGE_BYTES) / 4;
    for attempt in 0..3 {
        assert!(read(&s3, offset).is_none(), "attempt {attempt} has got a range of another object");
    }

    up.api.run("dataset rescan set --wait");
    let rescanned = wait_for(DEADLINE, "the new version", || read(&s3, offset).ok_or("refused"));
    assert!(rescanned == new[offset..offset + RANGE_BYTES]);
    if let Some(mount) = mount {
        mount.end(&up.api);
    }
}

#[test]
fn an_overwritten_object_is_refused_until_a_rescan() {
    is_refused_until_a_rescan(LARGE, false);
}

#[test]
fn an_overwritten_object_that_is_read_in_one_request_is_refused_until_a_rescan() {
    is_refused_until_a_rescan(RANGE_BYTES, false);
}

#[test]
fn an_overwritten_object_that_is_partly_cached_is_refused_until_a_rescan() {
    is_refused_until_a_rescan(LARGE, true);
}

// Until a version has digests, a source file counts as unchanged if its size and time match, and a file that was opened
// in that time is read only from the source. An agent that has recently read an object for such a version also refuses
// one with another ETag, and the reader is then not sent to another agent. Only digests hold on every agent and after
// restarts.
#[test]
fn the_hub_asks_no_other_agent_for_an_object_that_one_has_found_overwritten() {
    let store = MemoryS3::start();
    let old = tree::bytes(1, LARGE);
    put(&store, &old);
    let up = Up::start(1, &["a", "b"]);
    let create = ["dataset", "create", "set", "--source", "s3://data/set", "--wait"];
    up.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).unwrap();
    let s3 = Settings::of(&up.api, &["set", "--cluster=a"]);
    up.api.wait_until("dataset", "set", "/status/versions/0/contentsRoot", |root| root.is_string());
    store.take_requests();
    assert!(wait_for(DEADLINE, "the first range", || read(&s3, 0).ok_or("refused")) == old[..RANGE_BYTES]);
    assert_eq!(store.take_requests().head, 0, "the answer to the first range tells the ETag");

    put(&store, &tree::bytes(2, LARGE));
    let file = format!("{DATASETS}/set/file?path=file&cluster=a");
    let refusal = up.api.kubectl(&["get", "--raw", &file]).map(|_| "the new object").unwrap_err();
    assert!(refusal.contains("rescan"), "{refusal}");
}
