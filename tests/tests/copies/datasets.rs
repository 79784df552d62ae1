//! Datasets and caches through the CLI and `kubectl`: scanning, reading, diffing, placing and removing directory and
//! bucket sources.

use std::fs;
use std::process::Command;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

// Limits: a version leaves out the name `.fluvial-keys` at the top of a source. It has no owners, so a copied directory
// with mode 700 can usually be read only by the agent's user. Pods and jobs see mode 755 on the top directory.
// `skip_unsupported=true` leaves out a link that is absolute or points out of the tree, unless the dataset was
// registered for a folder.
#[test]
fn a_folder_is_listed_read_and_compared() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let one = up.folder().join("one");
    let other = up.folder().join("other");
    tree::make(&one, 7, 120, 5000);
    fs::create_dir_all(one.join("sub")).unwrap();
    fs::write(one.join("sub/known name.txt"), "what is in it\n").unwrap();
    assert!(Command::new("cp").arg("-a").args([&one, &other]).status().unwrap().success());
    fs::write(other.join("sub/known name.txt"), "something else\n").unwrap();
    fs::write(other.join("new.bin"), [0, 159, 146, 150]).unwrap();

    let status = api.path_dataset("one", &one)["status"].clone();
    api.path_dataset("other", &other);

    let bytes: u64 = walk(&one).iter().map(|file| file.metadata().unwrap().len()).sum();
    assert_eq!(status["files"], walk(&one).len(), "{status}");
    assert_eq!(status["totalBytes"], bytes, "{status}");
    let listed = api.fluvial(&["dataset", "ls", "one:sub"]).unwrap();
    assert_eq!(listed.trim(), "known name.txt");
    assert_eq!(api.fluvial(&["dataset", "cat", "one", "sub/known name.txt"]).unwrap(), "what is in it\n");
    let differences = api.fluvial(&["dataset", "diff", "one", "other"]).unwrap();
    for path in ["sub/known name.txt", "new.bin"] {
        assert!(differences.contains(path), "{differences}");
    }
    assert!(!differences.contains(".dat"), "only differences should be listed: {differences}");
    let missing = api.fluvial(&["dataset", "cat", "one", "sub/no such"]).unwrap_err();
    assert!(missing.contains("no such"), "{missing}");
}

#[test]
fn manifest_survives_loss_of_the_hub_it_was_pushed_to() {
    let mut federation = Federation::start(3, &["a"]);
    let folder = federation.folder().join("folder");
    tree::make(&folder, 7, 120, 5000);
    fs::create_dir_all(folder.join("deep/er")).unwrap();
    fs::write(folder.join("deep/er/deepest.txt"), "").unwrap();
    fs::write(folder.join("known.txt"), "what is in it\n").unwrap();
    federation.api.path_dataset("d", &folder);
    let until_every_hub_has = |federation: &Federation, name: &str| {
        let has = |hub: usize| {
            let files = fs::read_dir(federation.hub_dir(hub).join("blocks")).into_iter().flatten().flatten();
            files
                .filter_map(|file| fs::read(file.path()).ok())
                .any(|bytes| bytes.windows(name.len()).any(|window| window == name.as_bytes()))
        };
        wait_for(DEADLINE, name, || Some([1, 2, 3].map(has)).filter(|found| *found != [true; 3]).map_or(Ok(()), Err));
    };
    until_every_hub_has(&federation, "deepest.txt");
    // Delete the manifest blocks of two hubs, so that only the third has them, whichever hub the agent pushed them to.
    for hub in [1, 2] {
        federation.stop_hub(hub);
        fs::remove_dir_all(federation.hub_dir(hub).join("blocks")).unwrap();
        federation.run_hub(hub);
        wait_for(DEADLINE, "the hub to serve", || federation.serves(hub));
    }
    let kubeconfig = federation.folder().join("third.kubeconfig");
    let text = fs::read_to_string(&federation.api.kubeconfig).unwrap();
    fs::write(&kubeconfig, text.replace(&federation.urls[0], &federation.urls[2])).unwrap();
    let listed = Api { kubeconfig }.fluvial(&["dataset", "ls", "d"]).unwrap();
    assert!(listed.contains("known.txt"), "{listed}");
    // The next version shares the lost blocks, so the agent must ask which exist rather than rely on earlier pushes.
    fs::write(folder.join("known.txt"), "something else\n").unwrap();
    federation.api.fluvial(&["dataset", "rescan", "d"]).unwrap();
    until_every_hub_has(&federation, "deepest.txt");
}

#[test]
fn a_bucket_written_by_another_tool_is_a_dataset_and_its_keys_stay_secret() {
    let minio = Minio::start();
    minio.create_bucket("theirs");
    for n in 0..30 {
        minio.put_object("theirs", &format!("data/part {n}/ü-{n}.bin"), &tree::bytes(n, 1000));
    }
    let up = Up::start(1, &["a"]);
    let api = &up.api;

    let dataset = api.s3_dataset("theirs", "theirs/data", &minio);

    assert_eq!(dataset["status"]["files"], 30);
    assert_eq!(dataset["status"]["totalBytes"], 30_000);
    assert_eq!(
        api.command().args(["dataset", "cat", "theirs", "part 3/ü-3.bin"]).output().unwrap().stdout,
        tree::bytes(3, 1000)
    );
    let rows = api.query("select name, files, total_bytes from datasets").unwrap();
    assert_eq!(rows[0]["files"], 30, "{rows}");
    let everything = api.kubectl(&["get", "datasets,storages,events", "-A", "-o", "yaml"]).unwrap()
        + &api.fluvial(&["query", "-o", "json", "select * from datasets"]).unwrap()
        + &api.fluvial(&["describe", "dataset", "theirs"]).unwrap()
        + &fs::read_to_string(up.folder().join("up.log")).unwrap();
    assert!(!everything.contains(&minio.secret_key), "a secret was leaked");
}

#[test]
fn placements_follow_names_labels_count_and_spread_and_caches_follow_placements() {
    let minio = Minio::start();
    minio.create_bucket("data");
    for n in 0..20 {
        minio.put_object("data", &format!("f{n}"), &tree::bytes(n, 10_000));
    }
    let up = Up::start(1, &["a", "b", "c"]);
    let api = &up.api;
    for (cluster, zone, gpu) in [("a", "z1", "yes"), ("b", "z1", "yes"), ("c", "z2", "yes")] {
        let labels = [&format!("topology.kubernetes.io/zone={zone}"), &format!("gpu={gpu}")];
        api.kubectl(&["label", "cluster", cluster, labels[0], labels[1]]).unwrap();
    }
    api.s3_dataset("hot", "data", &minio);
    let clusters = |placement: &str, wanted: usize| {
        let placed = api.wait_until("placement", placement, "/status/clusters", |clusters| {
            clusters.as_array().is_some_and(|clusters| clusters.len() == wanted)
        });
        placed["status"]["clusters"].as_array().unwrap().iter().map(|c| c.as_str().unwrap().to_owned()).collect()
    };

    api.fluvial(&[
        "placement",
        "create",
        "by-name",
        "--dataset",
        "hot",
        "--cluster",
        "b",
        "--wait",
        "--timeout",
        "60s",
    ])
    .unwrap();
    assert_eq!(clusters("by-name", 1), Vec::<String>::from(["b".into()]));
    let cached = "select cluster, cached_bytes, phase from cache_locations order by cluster";
    let rows = api.query(cached).unwrap();
    assert_eq!(rows[0]["cluster"], "b", "{rows}");
    assert_eq!(rows[0]["cached_bytes"], 200_000, "{rows}");

    api.fluvial(&[
        "placement",
        "create",
        "spread",
        "--dataset",
        "hot",
        "--cluster-selector",
        "gpu=yes",
        "--count",
        "2",
        "--spread-by",
        "zone",
        "--wait",
        "--timeout",
        "60s",
    ])
    .unwrap();
    let spread: Vec<String> = clusters("spread", 2);
    assert!(spread.contains(&"c".to_owned()), "c is the only cluster in one of the two zones: {spread:?}");
    let reasons = api.fluvial(&["describe", "placement", "spread"]).unwrap();
    for cluster in ["a", "b", "c"] {
        assert!(
            reasons.lines().any(|line| line.contains(cluster)),
            "a reason should be given for every cluster: {reasons}"
        );
    }

    for placement in ["by-name", "spread"] {
        api.fluvial(&["delete", "placement", placement, "--wait"]).unwrap();
    }
    wait_for(DEADLINE, "the caches to be removed", || {
        let rows = api.query(cached).unwrap();
        if rows.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(rows) }
    });
    let used = "select name, used_bytes from clusters";
    wait_for(DEADLINE, "the disks to be free again", || {
        let rows = api.query(used).unwrap();
        if rows.as_array().unwrap().iter().all(|row| row["used_bytes"] == 0) { Ok(()) } else { Err(rows) }
    });
}

// Sources that are missing or empty at first are scanned again until their files have arrived.
// If a scan fails, the dataset keeps its last version, and the condition `Scanned` gives the cause. The scan is tried
// again.
#[test]
fn sources_that_begin_empty_or_missing_are_scanned_when_files_arrive() {
    let minio = Minio::start();
    minio.create_bucket("empty");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let empty = up.folder().join("empty");
    let missing = up.folder().join("missing");
    fs::create_dir(&empty).unwrap();
    api.path_dataset("empty-folder", &empty);
    api.fluvial(&["dataset", "create", "missing-folder", "--mount", &format!("file://{}", missing.display())]).unwrap();
    let template = api.s3_dataset("empty-bucket", "empty", &minio);
    for (name, uri) in [("empty-prefix", "s3://empty/data"), ("missing-bucket", "s3://later/data")] {
        let mut dataset = template.clone();
        dataset["metadata"] = serde_json::json!({ "name": name });
        dataset["spec"]["mounts"][0]["mountPoint"] = uri.into();
        let file = up.folder().join(name);
        fs::write(&file, dataset.to_string()).unwrap();
        api.kubectl(&["create", "-f", file.to_str().unwrap()]).unwrap();
    }
    let unreadable = ["missing-folder", "empty-prefix", "missing-bucket"];
    for name in unreadable {
        api.wait_until("dataset", name, "/status/phase", |phase| phase == "Failed");
    }

    fs::create_dir(&missing).unwrap();
    minio.create_bucket("later");
    for (folder, bucket) in [(&empty, "empty"), (&missing, "later")] {
        fs::write(folder.join("file"), "content").unwrap();
        minio.put_object(bucket, "data/file", b"content");
    }

    for name in unreadable.into_iter().chain(["empty-folder", "empty-bucket"]) {
        api.wait_until("dataset", name, "/status", |status| status["phase"] == "Bound" && status["files"] == 1);
    }
}

// If a scan fails, the dataset keeps its last version, and the condition `Scanned` gives the cause. The scan is tried
// again.
// Promise: datasets/scan-triggers
#[test]
fn changed_sources_are_rescanned_on_request_and_periodically() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("kept")).unwrap();
    fs::write(source.join("kept/file"), "kept").unwrap();
    fs::write(source.join("gone"), "gone").unwrap();
    let first = api.path_dataset("set", &source)["status"]["root"].as_str().unwrap().to_owned();
    let unchanged = api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    assert!(unchanged.contains("nothing changed"), "{unchanged}");

    fs::remove_file(source.join("gone")).unwrap();
    fs::write(source.join("new"), "new").unwrap();
    let changed = api.fluvial(&["dataset", "rescan", "set"]).unwrap();

    assert!(changed.contains("2 files") && changed.contains("a new version"), "{changed}");
    let differs = api.fluvial(&["dataset", "diff", "set", &first]).unwrap();
    assert!(differs.contains("gone") && differs.contains("new") && !differs.contains("kept/file"), "{differs}");
    let before = api.fluvial(&["dataset", "ls", "set", "--root", &first]).unwrap();
    assert!(
        before.contains("gone") && !before.contains("new"),
        "the previous version should still be listable: {before}"
    );

    let every = "fluvial.io/rescan-every";
    let refused = api.kubectl(&["annotate", "dataset", "set", &format!("{every}=1s")]).unwrap_err();
    assert!(refused.contains(every) && refused.contains("5s"), "{refused}");
    api.kubectl(&["annotate", "dataset", "set", &format!("{every}=5s")]).unwrap();
    fs::write(source.join("later"), "later").unwrap();
    api.wait_until("dataset", "set", "/status/files", |files| *files == 3);
    fs::remove_dir_all(&source).unwrap();
    let scanned = |object: &serde_json::Value| {
        let all = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
        all.into_iter().find(|condition| condition["type"] == "Scanned").unwrap_or_default()
    };
    wait_for(DEADLINE, "the missing source to be reported", || {
        let now = scanned(&api.get("dataset", "set").unwrap_or_default());
        if now["reason"] == "SourceUnreadable" { Ok(()) } else { Err(now.to_string()) }
    });
    let status = api.get("dataset", "set").unwrap()["status"].clone();
    assert_eq!((&status["phase"], &status["files"]), (&"Bound".into(), &3.into()), "{status}");
}

#[test]
fn a_rewrite_with_the_same_size_and_time_raises_the_count_and_an_addition_does_not() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "old").unwrap();
    let first = api.path_dataset("set", &source)["status"].clone();
    assert!(first["rewrites"].is_null(), "{first}");
    let rescanned = || {
        api.run("dataset rescan set --wait");
        api.get("dataset", "set").unwrap()["status"].clone()
    };

    let modified = fs::metadata(source.join("file")).unwrap().modified().unwrap();
    let replacement = up.folder().join("replacement");
    fs::write(&replacement, "new").unwrap();
    fs::File::open(&replacement).unwrap().set_modified(modified).unwrap();
    fs::rename(&replacement, source.join("file")).unwrap();
    let rewritten = rescanned();
    assert!(rewritten["root"] != first["root"] && rewritten["rewrites"].is_u64(), "{rewritten}");

    fs::write(source.join("added"), "added").unwrap();
    let grown = rescanned();
    assert!(grown["files"] == 2 && grown["rewrites"] == rewritten["rewrites"], "{grown}");
}

/// All files below a folder.
fn walk(folder: &std::path::Path) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(walk(&path)) } else { found.push(path) }
    }
    found
}

#[test]
fn set_source_tries_a_new_key_before_it_succeeds() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "set/file", b"1");
    let up = Up::start(1, &["a"]);
    up.api.s3_dataset("set", "data/set", &minio);
    let set_key = |key: &str| {
        let option = format!("--secret-option=secret_access_key={key}");
        up.api.fluvial(&["dataset", "set-source", "set", &option, "--wait", "--timeout=60s"])
    };
    set_key(&minio.secret_key).unwrap();
    assert!(set_key("mistyped").unwrap_err().contains("AccessDenied"));
}
