//! `fluvial load`, end to end: what it fetches and skips, and how it resumes after a kill.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::federation::{DEADLINE, Federation, Up};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::{Mounted, wait_for_mount_processes_to_exit};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

/// Files below a directory.
fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() { files.extend(files_below(&entry.path())) } else { files.push(entry.path()) }
    }
    files
}

/// Bytes of these files in the page cache, according to `fincore`.
fn in_memory(files: &[PathBuf]) -> u64 {
    let output = Command::new("fincore").args(["--bytes", "--noheadings", "--output", "RES"]).args(files).output();
    let output = output.expect("failed to run fincore");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).split_whitespace().map(|number| number.parse::<u64>().unwrap()).sum()
}

/// Evicts files from the page cache.
fn forget(files: &[PathBuf]) {
    for file in files {
        let forgotten = Command::new("dd")
            .arg(format!("of={}", file.display()))
            .args(["oflag=nocache", "conv=notrunc,fdatasync", "count=0"])
            .output();
        assert!(forgotten.expect("failed to run dd").status.success());
    }
}

#[test]
fn load_fetches_selected_paths_into_cache_and_page_cache() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("model")).unwrap();
    fs::write(source.join("model/weights"), tree::bytes(1, 20 << 20)).unwrap();
    fs::write(source.join("model/small"), "x").unwrap();
    fs::write(source.join("other"), tree::bytes(2, 5 << 20)).unwrap();
    api.path_dataset("set", &source);

    let nobody = api.fluvial(&["load", "set", "--dry-run"]).unwrap_err();
    assert!(nobody.contains("no cluster holds the dataset"), "{nobody}");
    let unknown = api.fluvial(&["load", "sett"]).unwrap_err();
    assert!(unknown.contains("spec.dataset.name") && unknown.contains("there are: set"), "{unknown}");
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    let plan = api.fluvial(&["load", "set", "--dry-run"]).unwrap();
    assert!(plan.contains("25.0 MiB") && plan.contains("0 of 3"), "{plan}");

    let done =
        api.fluvial(&["load", "set", "--path", "/model/", "--wait", "--timeout", "60s", "--name", "one"]).unwrap();
    assert!(done.contains("Cached 2 files (20.0 MiB)"), "{done}");
    let held = api.wait_until("cachelocation", "set.a", "/status/cachedFiles", |files| *files == 2);
    assert_eq!(held["status"]["cachedBytes"], (20 << 20) + 1, "{held}");
    fs::remove_file(source.join("model/weights")).unwrap();
    assert!(
        fs::read(mount.directory.join("model/weights")).unwrap() == tree::bytes(1, 20 << 20),
        "the file should be served from the cache, as the source is gone"
    );
    let rows = api.query("select kind, dataset, phase, to_cluster, bytes_done, files_done from operations").unwrap();
    let expected: Value = serde_json::json!({
        "kind": "DataLoad", "dataset": "set", "phase": "Complete", "to_cluster": "a", "bytes_done": (20 << 20) + 1, "files_done": 2
    });
    assert_eq!(rows[0], expected);
    let typo =
        api.fluvial(&["load", "set", "--path", "modle", "--name", "typo", "--wait", "--timeout", "60s"]).unwrap_err();
    assert!(typo.contains("TargetNotFound") && typo.contains("/modle"), "{typo}");
    api.fluvial(&["op", "delete", "typo"]).unwrap();

    // A page cache load restores evicted pages. The kernel may reclaim them at any time, so on a busy machine the load
    // may need repeating before the result is observed.
    let cache: Vec<PathBuf> =
        files_below(up.folder()).into_iter().filter(|file| file.to_str().unwrap().contains("/objects/")).collect();
    assert_eq!(cache.len(), 2);
    let mut seen = Vec::new();
    while seen.last().is_none_or(|bytes| *bytes < 20 << 20) {
        assert!(seen.len() < 5, "bytes in memory after each load: {seen:?}");
        forget(&cache);
        let before = in_memory(&cache);
        assert!(before < 10 << 20, "{before} bytes are still in memory");
        let load = ["load", "set", "--path", "model", "--tier", "page-cache", "--wait", "--timeout", "60s"];
        let done = api.fluvial(&load).unwrap();
        assert!(done.contains("Cached 2 files"), "{done}");
        seen.push(in_memory(&cache));
    }
    let loads: Value = serde_json::from_str(&api.kubectl(&["get", "dataloads", "-o", "json"]).unwrap()).unwrap();
    let warmed: Vec<u64> = loads["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|load| load["status"]["clusters"][0]["pageCacheBytes"].as_u64())
        .collect();
    assert_eq!(warmed, vec![(20 << 20) + 1; seen.len()]);
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn fluid_dataload_is_accepted_and_unknown_fields_are_rejected() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 5, 20, 10_000);
    api.path_dataset("set", &source);
    api.fluvial(&["placement", "create", "everywhere", "--dataset", "set", "--cluster", "a"])
        .unwrap_or_else(|error| panic!("{error}"));
    let file = up.folder().join("load.yaml");
    let text = |more: &str| {
        format!(
            "apiVersion: data.fluid.io/v1alpha1\nkind: DataLoad\nmetadata:\n  name: warm\n  namespace: default\nspec:\n  \
             dataset:\n    name: set\n    namespace: default\n  loadMetadata: true\n  target:\n    - path: /\n      \
             replicas: 1\n{more}"
        )
    };
    let apply = |more: &str| {
        fs::write(&file, text(more)).unwrap();
        api.kubectl(&["apply", "-f", file.to_str().unwrap()])
    };
    let refused = apply("  policy: Sometimes\n").unwrap_err();
    assert!(refused.contains("spec.policy"), "{refused}");
    fs::write(source.join("new"), "newer than the listing").unwrap();
    apply("").unwrap();
    let done = api.wait_until("dataload", "warm", "/status/phase", |phase| phase == "Complete");
    let seen = api.get("dataset", "set").unwrap();
    // The cache reports separately from the load, and may still be Ready with the previous version.
    let held = api.wait_until("cachelocation", "set.a", "/status", |status| {
        status["phase"] == "Ready" && status["totalFiles"] == seen["status"]["files"]
    });
    assert_eq!(
        done["status"]["progress"]["bytesDone"], held["status"]["totalBytes"],
        "the new file should be loaded too: {done}"
    );
    assert_eq!(done["status"]["progress"]["filesDone"], seen["status"]["files"], "{done}");
    assert_eq!(done["status"]["conditions"][0]["type"], "Complete", "{done}");
}

/// Bytes of partial downloads recorded in a member's cache index. Reads a copy, because the agent locks the database.
fn checkpointed_bytes(federation: &Federation, member: &str) -> u64 {
    let count = "import sqlite3, sys; print(sum(bin(b).count('1') for row in sqlite3.connect(sys.argv[1]).execute(\
                 'SELECT parts FROM unfinished') for b in row[0]) << 20)";
    let directory = federation.member_dir(member);
    let copy = tempfile::tempdir().unwrap();
    // Copy the WAL first, so that pages checkpointed in between are in both files.
    for file in ["cache.db-wal", "cache.db"] {
        let _ = fs::copy(directory.join(file), copy.path().join(file));
    }
    let output = Command::new("python3").args(["-c", count]).arg(copy.path().join("cache.db")).output();
    String::from_utf8_lossy(&output.unwrap().stdout).trim().parse().unwrap_or(0)
}

// A load resumes after a crash.
// Promise: mounts/partial-files
#[test]
fn killed_agent_resumes_partial_downloads() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = tree::bytes(71, 48 << 20);
    minio.put_object("data", "large", &contents);
    let proxy = Proxy::start(&minio.endpoint);
    let mut federation = Federation::start(1, &["m"]);
    federation.api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    proxy.set(Some(Plan { fault: Fault::StallAt(32 << 20), every: 1 }));
    federation.api.fluvial(&["load", "set", "--name", "warm"]).unwrap();
    let before = wait_for(DEADLINE, "a large part of the file to be recorded as fetched", || {
        let bytes = checkpointed_bytes(&federation, "m");
        if bytes >= 24 << 20 { Ok(bytes) } else { Err(bytes) }
    });
    federation.kill_member("m");
    wait_for(DEADLINE, "the killed agent's reads to end", || match proxy.connections() {
        0 => Ok(()),
        open => Err(open),
    });
    // Block the source until the cached bytes have been checked.
    proxy.set(Some(Plan { fault: Fault::Status(503), every: 1 }));
    federation.run_member("m");
    federation.api.wait_until("cachelocation", "set.m", "/status/cachedBytes", |bytes| bytes.as_u64() >= Some(before));
    let read = proxy.bytes();
    proxy.set(None);

    federation.api.fluvial(&["op", "wait", "warm", "--timeout", "60s"]).unwrap();

    let rest = contents.len() as u64 - before;
    let fetched = proxy.bytes() - read;
    assert!(fetched <= rest, "{fetched} bytes were fetched after the kill, but only {rest} were missing");
    assert!(fs::read(mount.directory.join("large")).unwrap() == contents);
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    wait_for_mount_processes_to_exit(federation.folder());
}

// Promise: clusters/retention
#[test]
fn cancelled_load_stops_immediately_and_keeps_fetched_data() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "a", &tree::bytes(1, 1 << 20));
    minio.put_object("data", "b", &tree::bytes(2, 200 << 20));
    let proxy = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    proxy.set(Some(Plan { fault: Fault::Slow, every: 1 }));
    api.fluvial(&["load", "set", "--name", "warm"]).unwrap();
    api.wait_until("dataload", "warm", "/status/progress/filesDone", |files| *files == 1);
    api.fluvial(&["op", "cancel", "warm"]).unwrap();
    let refused = api.fluvial(&["op", "wait", "warm", "--timeout", "30s"]).unwrap_err();
    assert!(refused.contains("is Cancelled"), "{refused}");
    wait_for(DEADLINE, "requests to the source to stop", || {
        let before = proxy.bytes();
        std::thread::sleep(std::time::Duration::from_millis(500));
        if proxy.bytes() == before { Ok(()) } else { Err(proxy.bytes()) }
    });
    api.wait_until("cachelocation", "set.m", "/status/cachedFiles", |files| *files == 1);
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

/// A cluster with a cache of 1 MiB, and an empty cache of the dataset `set`, whose file `large` does not fit in it.
fn small_cache() -> Federation {
    let mut federation = Federation::start(1, &[]);
    let tier = federation.member_dir("a").join("cache");
    federation.member_arguments = vec![format!("--tier=SSD={}:1Mi", tier.display())];
    federation.add_member("a");
    federation.api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("large"), tree::bytes(1, 3 << 20)).unwrap();
    fs::write(source.join("one"), "12345").unwrap();
    fs::write(source.join("two"), "678").unwrap();
    federation.api.path_dataset("set", &source);
    federation.api.run("placement create near --dataset set --cluster a --on-demand --wait");
    federation
}

// A load fetches what it can before it fails with `NoSpace` or `TargetNotFound`.
#[test]
fn a_load_fetches_what_it_can_before_it_fails() {
    let federation = small_cache();
    let api = &federation.api;
    for (failing, other, reason, cached) in [("absent", "one", "TargetNotFound", 5), ("large", "two", "NoSpace", 8)] {
        let load = ["load", "set", "--path", failing, "--path", other, "--wait", "--timeout", "60s"];
        let failure = api.fluvial(&load).unwrap_err();
        assert!(failure.contains(reason), "{failure}");
        api.wait_until("cachelocation", "set.a", "/status/cachedBytes", |bytes| *bytes == cached);
    }
    let both = api.fluvial(&["load", "set", "--path", "absent", "--path", "large", "--wait", "--timeout", "60s"]);
    let both = both.unwrap_err();
    assert!(both.contains("has no \"/absent\"") && both.contains("; also, "), "{both}");
}

#[test]
fn removing_a_connected_cluster_empties_its_cache() {
    let federation = small_cache();
    federation.api.run("load set --path one --wait --timeout 60s");
    assert_eq!(files_below(&federation.member_dir("a").join("cache/objects")).len(), 1);
    federation.api.run("cluster remove a");
    Federation::until_cache_is_empty(&federation.member_dir("a"));
}

// A load that is larger than a node's whole cache evicts nothing there.
#[test]
fn a_load_that_cannot_fit_evicts_nothing() {
    let federation = small_cache();
    let api = &federation.api;
    for (name, files) in [("kept", 6), ("oversized", 15)] {
        let source = federation.folder().join(name);
        fs::create_dir(&source).unwrap();
        (0..files).for_each(|n| fs::write(source.join(n.to_string()), tree::bytes(files * 100 + n, 100_000)).unwrap());
        api.path_dataset(name, &source);
        api.run(&format!("placement create {name} --dataset {name} --cluster a --on-demand --wait"));
    }
    api.run("load kept --wait --timeout 60s");

    let failure = api.fluvial(&["load", "oversized", "--wait", "--timeout", "60s"]).unwrap_err();

    assert!(failure.contains("12 files with 1200000 bytes in all"), "{failure}");
    assert_eq!(files_below(&federation.member_dir("a").join("cache/objects")).len(), 9);
    assert!(api.kubectl(&["get", "dataloads"]).unwrap().contains("NoSpace"));
}
