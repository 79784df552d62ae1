//! Usage counting, and Placements that expire.

use std::fs;

use fluvial_proto::csi::volume_capability::{AccessType, MountVolume};
use fluvial_proto::csi::{NodeStageVolumeRequest, NodeUnstageVolumeRequest, VolumeCapability};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::mount::Mounted;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use crate::reading::reads::client::{Settings, request};

/// The size of the test file in bytes. A read through the hub needs more than one chunk for it.
const SIZE: usize = 1_500_000;

#[track_caller]
fn run(api: &Api, command: &str) -> String {
    api.fluvial(&command.split_whitespace().collect::<Vec<_>>()).unwrap()
}

/// Creates a dataset with one `file`.
fn dataset(api: &Api, name: &str, options: &str) {
    let source = api.kubeconfig.with_file_name(format!("source-{name}"));
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join("file"), vec![b'x'; SIZE]).unwrap();
    run(api, &format!("dataset create {name} --wait --mount {} {options}", source.display()));
}

fn user(api: &Api, name: &str) -> Api {
    let user = Api { kubeconfig: api.kubeconfig.with_file_name(name) };
    run(api, &format!("user create {name} -f {}", user.kubeconfig.display()));
    user
}

#[track_caller]
pub(super) fn until_rows(api: &Api, sql: &str, expected: &Value) {
    wait_for(DEADLINE, &format!("{expected} from {sql}"), || match api.query(sql) {
        Ok(rows) if rows == *expected => Ok(()),
        other => Err(other),
    });
}

#[track_caller]
fn until_read(api: &Api, dataset: &str, opens: usize, bytes: usize) {
    let sql = format!("select sum(opens) opens, sum(bytes_read) bytes from usage where dataset = '{dataset}'");
    until_rows(api, &sql, &json!([{ "opens": opens, "bytes": bytes }]));
}

// Reads count in `usage` whether they come through a mount, a volume, a job, the S3 endpoint, the hub, the local socket
// or a location table. Listings, loads and copies do not.
// A dataset's rows are deleted with it.
//
// In a mount, volume or job, `opens` counts each `open` for reading. With passthrough, `bytes_read` counts the file's
// size, however much is read, and otherwise the bytes that the kernel requests, including readahead. The S3 endpoint
// and the hub count each `GET` that returns bytes, and the bytes served. The local socket counts each descriptor that
// it hands out, and the file's size. For a location table, the client reports both.
//
// Reads at the source, over Vineyard's socket or from Fluid's volumes are not counted.
//
// The metrics miss the reads from a location table. They count as usage if the client's next request for the table
// reports `opens` and `bytesRead`.
#[test]
fn every_way_of_reading_counts_and_copies_do_not() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    dataset(api, "set", "");
    dataset(api, "writable", "--access-mode ReadWriteMany");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    api.begin_migration("copy", "set", "disk");
    api.complete("copy");
    run(api, "placement create near --dataset set --wait");
    run(api, "load set --wait");
    run(api, "dataset ls set");

    run(api, "dataset cat set file");
    until_read(api, "set", 1, SIZE);
    let s3 = Settings::of(api, &["set"]);
    request("GET", &s3.url("GET", "set/file"), &[("range", "bytes=10-16")]).unwrap();
    request("HEAD", &s3.url("HEAD", "set/file"), &[]).unwrap();
    s3.open("set/file", false).unwrap().unwrap();
    let mut table = s3.clone();
    table.0["locations"] = json!(true);
    table.0["opens"] = json!(10);
    table.0["bytesRead"] = json!(100);
    table.open("set/", false).unwrap().unwrap();
    until_read(api, "set", 13, 2 * SIZE + 107);

    run(api, "process set --mount-path /mnt --wait -- cksum /mnt/file");
    for name in ["set", "writable"] {
        let mount = Mounted::new(api, name, up.folder().join(name));
        fs::read(mount.directory.join("file")).unwrap();
        mount.end(api);
    }
    until_read(api, "set", 15, 4 * SIZE + 107);
    until_read(api, "writable", 1, SIZE);

    run(api, "dataset cat writable file");
    run(api, "dataset delete writable");
    dataset(api, "writable", "");
    assert_eq!(api.query("select * from usage where dataset = 'writable'").unwrap(), json!([]));
    run(api, "dataset cat writable file");
    until_read(api, "writable", 1, SIZE);
}

// `cache_usage` is reported and kept as `usage` is, so it outlasts restarts. The metrics count from the agent's start.
//
// `source_bytes` covers readers, prefetching and loads, but not the discarded bytes of a broken transfer. A file was
// prefetched in vain if it is evicted before its first open, or is still unopened when the machine has not read the
// dataset for 5 minutes.
//
// Two kinds of open do not reach the cache, and are hits only in SQL and `describe`: those from a location table, and
// those of a file that the mount still holds from an earlier open. `unused_bytes` is a lower bound. It leaves out
// readahead within a file, files that a location table has listed, and all but 32,768 unopened files at a time.
// kubectl's `CACHE HIT RATIO` is the share of hits since the agents started, to about a percentage point. It is empty
// before the first open, and for a Placement that is `Partial`.
#[test]
fn the_second_read_of_a_file_is_a_hit_in_sql_describe_and_the_status() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    dataset(api, "set", "");
    // Two mounts share the cache. One alone might answer the second open from a file that it still holds.
    let mounts = ["first", "second"].map(|name| Mounted::new(api, "set", up.folder().join(name)));
    assert!(!run(api, "describe dataset set").contains("Hits"));
    let figures = "select sum(hits) hits, sum(misses) misses, sum(source_bytes) fetched, sum(unused_bytes) unused, \
                   sum(waited_seconds) > 0 waited from cache_usage where dataset = 'set'";
    for (hits, mount) in mounts.iter().enumerate() {
        assert_eq!(fs::read(mount.directory.join("file")).unwrap().len(), SIZE);
        until_rows(api, figures, &json!([{ "hits": hits, "misses": 1, "fetched": SIZE, "unused": 0, "waited": 1 }]));
    }
    let described = run(api, "describe dataset set");
    for text in ["1 of 2 opens (50%); readers waited", "from stores or other clusters; 0 B prefetched in vain"] {
        assert!(described.contains(text), "{described}");
    }
    api.wait_until("dataset", "set", "/status/cacheStates/cacheHitRatio", |ratio| ratio == "50%");
    for mount in mounts {
        mount.end(api);
    }
}

// A dataset's rows are deleted with it. For each dataset and cluster, the tables keep 92 days with reads and 256 users.
// Promise: clusters/clocks
// Promise: clusters/once
#[test]
fn reads_count_once_across_nodes_crashes_and_wrong_clocks() {
    let mut federation = Federation::start(1, &[]);
    let api = &federation.api.clone();
    let clock = Clock::new(federation.folder(), "agents");
    federation.agent_environment = clock.environment();
    federation.member_arguments = vec![format!("--listen=127.0.0.1:{}", fluvial_tests::bed::free_port())];
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/address", Value::is_string);
    federation.add_node("a", "n1");
    api.wait_until("cluster", "a", "/status/nodes/1", Value::is_object);
    dataset(api, "set", "");
    clock.shift(3 * 3600);
    let own = Mounted::by(api, "set", "a", federation.folder().join("own"));
    let node = Mounted::with(api, "set", federation.folder().join("node"), &["--cluster=a", "--node=n1"]);
    let read_both = || [&own, &node].map(|mount| fs::read(mount.directory.join("file")).unwrap());
    let until_opens = |opens: u32| until_rows(api, "select sum(opens) n from usage", &json!([{ "n": opens }]));

    read_both();
    until_opens(2);
    federation.kill_hub(1);
    read_both();
    federation.kill_member("a");
    federation.kill_node("n1");
    federation.run_member("a");
    federation.run_node("n1");
    read_both();
    federation.run_hub(1);
    until_opens(6);
    read_both();
    until_opens(8);

    let last = api.query("select max(last_used_at) at from usage where cluster = 'a'").unwrap();
    let age = jiff::Timestamp::now().duration_since(last[0]["at"].as_str().unwrap().parse().unwrap());
    assert!((0..600).contains(&age.as_secs()), "{last}");
    own.end(api);
    node.end(api);
}

// Reads through a mount or a job on a host are attributed to its creator. Users see the `usage` of only the datasets
// that they can see, and a share does not show `readers`.
// Promise: clusters/readers
#[test]
fn a_share_is_listed_and_its_readers_are_recorded_on_request() {
    let up = Up::start_open(1, &["a"]);
    let api = &up.api;
    dataset(api, "shared", "--label tier=hot");
    dataset(api, "private", "");
    let [ann, eve] = ["ann", "eve"].map(|name| user(api, name));
    run(api, "dataset share shared --with ann");
    run(&ann, "dataset diff shared 1");
    for options in ["", "-A", "-l tier=hot", "-o name", "-o json"] {
        let listed = run(&ann, &format!("dataset list {options}"));
        assert!(listed.contains("shared") && !listed.contains("private"), "{listed}");
    }
    assert_eq!(run(&ann, "dataset list -l tier=cold").trim(), "");
    assert!(ann.fluvial(&["dataset", "list", "-n", "other"]).unwrap_err().contains("add -A"));
    assert!(eve.fluvial(&["dataset", "list"]).unwrap_err().contains("cannot list"));

    let record = |value: &str| {
        api.kubectl(&["annotate", "--overwrite", "dataset", "shared", &format!("fluvial.io/record-readers={value}")])
    };
    assert!(record("yes").unwrap_err().contains("true or false"));
    record("true").unwrap();
    run(api, "process private --mount-path /mnt --wait -- cksum /mnt/file");
    run(api, "process shared --mount-path /mnt --wait -- cksum /mnt/file");
    run(&ann, "dataset cat shared file");
    Settings::of(&ann, &["shared"]).get("shared/file").unwrap();
    let mount = Mounted::by(&ann, "shared", "a", up.folder().join("mount"));
    fs::read(mount.directory.join("file")).unwrap();
    mount.end(api);
    until_read(api, "private", 1, SIZE);
    let readers = "select reader, opens from readers order by opens";
    until_rows(api, readers, &json!([{ "reader": "admin", "opens": 1 }, { "reader": "ann", "opens": 3 }]));

    assert_eq!(ann.query("select distinct dataset from usage").unwrap(), json!([{ "dataset": "shared" }]));
    assert_eq!(ann.query(readers).unwrap(), json!([]));
    assert_eq!(eve.query("select * from usage").unwrap(), json!([]));
    record("false").unwrap();
    until_rows(api, readers, &json!([]));
}

// Promise: clusters/expiry
#[test]
fn a_placement_stays_expired_until_its_spec_changes() {
    let federation = Federation::start(1, &["a"]);
    let api = &federation.api;
    dataset(api, "set", "");
    for wrong in ["--expires-at=2001-01-01", "--expires-at=2030", "--expire-after-idle=soon", "--expire-after-idle=0s"]
    {
        let refusal = api.fluvial(&["placement", "create", "near", "--dataset=set", wrong]).unwrap_err();
        assert!(refusal.contains(wrong.split_once('=').unwrap().1), "{refusal}");
    }
    run(api, "placement create near --dataset set --expires-at 7d --pinned --wait");
    let apply = |time: jiff::Timestamp| {
        let spec = json!({ "datasets": { "names": ["set"] }, "expiresAt": time });
        let metadata = json!({ "name": "near" });
        let object =
            json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement", "metadata": metadata, "spec": spec });
        api.apply(&object.to_string()).unwrap();
    };
    let soon = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(3);
    apply(soon);
    until_rows(api, "select name from placements where expired_at is not null", &json!([{ "name": "near" }]));
    until_rows(api, "select reason from events where kind = 'Placement'", &json!([{ "reason": "Expired" }]));
    Federation::until_cache_is_empty(&federation.member_dir("a"));

    let expired = api.get("placement", "near");
    apply(soon);
    assert_eq!(api.get("placement", "near"), expired);
    apply(soon + jiff::SignedDuration::from_hours(1));
    until_rows(api, "select cached_bytes n from cache_locations", &json!([{ "n": SIZE }]));
}

// With `--expire-after-idle`, a Placement expires once none of its datasets has been read or mounted for that long.
// Reads count in `usage`, but listings, loads and copies do not.
//
// Expiry also applies to a `pinned` Placement. The idle period is at least 20 s, and misses the reads of a single node
// that is cut off.
#[tokio::test(flavor = "multi_thread")]
async fn only_an_unused_placement_expires_when_idle() {
    let mut federation = Federation::start(1, &[]);
    let api = &federation.api.clone();
    let folder = federation.folder().to_owned();
    federation.member_arguments = vec![format!("--csi-endpoint=unix://{}", folder.join("csi.sock").display())];
    federation.add_member("a");
    let place = |name: &str| {
        dataset(api, name, "");
        run(api, &format!("placement create {name} --dataset {name} --expire-after-idle 1s --wait"));
    };
    place("pod");
    let mut node = crate::reading::volumes::driver(folder.join("csi.sock")).await;
    let volume_id = "default/pod".to_owned();
    let staging_target_path = folder.join("staged").display().to_string();
    let capability =
        VolumeCapability { access_type: Some(AccessType::Mount(MountVolume::default())), access_mode: None };
    let stage = NodeStageVolumeRequest {
        volume_id: volume_id.clone(),
        staging_target_path: staging_target_path.clone(),
        volume_capability: Some(capability),
    };
    node.node_stage_volume(stage).await.unwrap();
    place("mounted");
    let mount = Mounted::new(api, "mounted", folder.join("mount"));
    place("read");
    place("unused");

    let expired = wait_for(2 * DEADLINE, "an expiry", || {
        run(api, "dataset cat read file");
        // This sleep only reduces the load from polling.
        std::thread::sleep(std::time::Duration::from_secs(3));
        let rows = api.query("select name from placements where expired_at is not null").unwrap();
        if rows == json!([]) { Err(rows) } else { Ok(rows) }
    });
    assert_eq!(expired, json!([{ "name": "unused" }]));
    api.wait_until("placement", "mounted", "/status/conditions/0/reason", |reason| reason == "InUse");
    assert_eq!(api.query("select distinct dataset from usage").unwrap(), json!([{ "dataset": "read" }]));

    fs::read(folder.join("staged/file")).unwrap();
    node.node_unstage_volume(NodeUnstageVolumeRequest { volume_id, staging_target_path }).await.unwrap();
    until_read(api, "pod", 1, SIZE);
    mount.end(api);
}
