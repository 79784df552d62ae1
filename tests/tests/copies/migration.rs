//! Migrations between the stores of two clusters, as users start them; what arrives is compared by `diff`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::mount::{HomeKind, Mounted, writable_dataset};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::json;

/// Returns the directory that the `file://` URI of a copy names.
fn folder(uri: &str) -> PathBuf {
    uri.strip_prefix("file://").unwrap_or_else(|| panic!("{uri} is not a local directory")).into()
}

#[test]
fn a_tree_goes_from_a_path_to_s3_to_s3_and_back_to_a_path() {
    let minio = Minio::start();
    ["first", "second"].iter().for_each(|bucket| minio.create_bucket(bucket));
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 11, 400, 60_000);
    fs::write(source.join("large.bin"), tree::bytes(1, 30 << 20)).unwrap();
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    api.s3_storage("first", "cloud", "first/homes", &minio);
    api.s3_storage("second", "onprem", "second", &minio);
    api.path_dataset("tree", &source);

    for storage in ["first", "second", "disk"] {
        api.fluvial(&["migrate", "tree", "--to", storage, "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();
        // The new copy is active immediately, but the status lists the old one (in `homes`) until its data is deleted.
        api.wait_until("dataset", "tree", "/status/homes", |homes| homes.as_array().map(Vec::len) == Some(1));
        api.home("tree", storage);
    }

    assert_eq!(tree::difference(&source, &folder(&api.home("tree", "disk"))), "");
    assert_eq!(minio.keys("first"), Vec::<String>::new(), "a move should leave nothing in the previous storage");
    assert_eq!(minio.keys("second"), Vec::<String>::new(), "a move should leave nothing in the previous storage");
    let rows = api.query("select phase, count(*) as n from operations group by phase").unwrap();
    assert_eq!(rows, serde_json::json!([{ "phase": "Complete", "n": 3 }]));
}

// A dry run of a named dataset may have the sources scanned, and the dataset then gets a new version if they have
// changed.
#[test]
fn dry_run_shows_route_and_bytes_without_copying() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 3, 50, 4000);
    api.path_storage("disk", "onprem", &up.folder().join("source"));
    api.s3_storage("s3", "cloud", "bucket", &minio);
    let bytes = api.path_dataset("tree", &source)["status"]["totalBytes"].clone();

    let plan = api.fluvial(&["migrate", "tree", "--to", "s3", "--dry-run", "-o", "json"]).unwrap();

    let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
    let text = plan.to_string();
    assert!(text.contains(&format!(":{bytes}")), "the plan should state the byte count: {text}");
    assert!(text.contains("push") && text.contains("onprem"), "only onprem can reach the directory: {text}");
    assert_eq!(minio.keys("bucket"), Vec::<String>::new());
    let homes = api.get("dataset", "tree").unwrap()["status"]["homes"].clone();
    assert!(homes.as_array().is_none_or(Vec::is_empty), "{homes}");
}

// A migration that could not copy some files leaves an `Incomplete` copy, which the next migration continues. A
// cancelled migration removes what it wrote, or says where its output may remain.
#[test]
fn a_cancelled_migration_leaves_nothing_and_another_one_can_follow() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 5, 1500, 20_000);
    fs::write(source.join("large.bin"), tree::bytes(2, 40 << 20)).unwrap();
    api.s3_storage("s3", "cloud", "bucket/homes", &minio);
    api.path_dataset("tree", &source);

    api.begin_migration("first", "tree", "s3");
    api.in_mid_copy("first");
    api.fluvial(&["op", "cancel", "first"]).unwrap();

    assert_eq!(api.ended("first").0, "Cancelled");
    assert_eq!(minio.keys("bucket"), Vec::<String>::new());
    assert_eq!(minio.uploads(), Vec::<String>::new());
    let homes = api.get("dataset", "tree").unwrap()["status"]["homes"].clone();
    assert!(homes.as_array().is_none_or(Vec::is_empty), "{homes}");
    api.fluvial(&["migrate", "tree", "--to", "s3", "--wait", "--timeout", "60s"]).unwrap();
}

// A second migration of a dataset to the same Storage is refused, unless it has `runAfter`. A migration to another
// Storage is accepted.
//
// No migration of a dataset can start during a move or an import.
#[test]
fn second_concurrent_migration_to_the_same_storage_is_rejected() {
    let minio = Minio::start();
    ["bucket-one", "bucket-two"].iter().for_each(|bucket| minio.create_bucket(bucket));
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 9, 80, 10_000);
    api.s3_storage("one", "cloud", "bucket-one", &minio);
    api.s3_storage("two", "cloud", "bucket-two", &minio);
    api.path_dataset("tree", &source);

    // Hang the object store, so that the first migration cannot finish before the second is created.
    minio.hang();
    api.begin_migration("first", "tree", "one");
    let refused = api.fluvial(&["migrate", "tree", "--to", "one", "--name", "second"]).unwrap_err();
    minio.resume();

    assert!(refused.contains("\"first\"") && refused.contains("wait for it"), "{refused}");
    assert_eq!(api.get("datamigrate", "second"), None);
    api.begin_migration("second", "tree", "two");
    api.complete("first");
    api.complete("second");
    for storage in ["one", "two"] {
        api.home("tree", storage);
    }
}

#[test]
fn a_source_that_changes_in_mid_copy_is_noticed() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 13, 1200, 20_000);
    let changing = source.join("zz-last.bin");
    fs::write(&changing, tree::bytes(3, 20 << 20)).unwrap();
    api.s3_storage("s3", "cloud", "bucket", &minio);
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    api.path_dataset("tree", &source);

    api.begin_migration("out", "tree", "s3");
    api.in_mid_copy("out");
    fs::write(&changing, tree::bytes(4, 21 << 20)).unwrap();

    api.complete("out");
    api.fluvial(&["migrate", "tree", "--to", "disk", "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();
    assert_eq!(
        tree::difference(&source, &folder(&api.home("tree", "disk"))),
        "",
        "the latest version should arrive complete"
    );
}

// An object that the store copies is proved by the store's checksums of the two objects. Azure has none, so a migration
// there relies on Azure's confirmation and the size.
#[test]
fn migration_within_one_store_uses_server_side_copy() {
    let minio = Minio::start();
    ["one", "two"].map(|bucket| format!("bucket-{bucket}")).iter().for_each(|bucket| minio.create_bucket(bucket));
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 31, 60, 20_000);
    fs::write(source.join("large.bin"), tree::bytes(8, 20 << 20)).unwrap();
    api.s3_storage("one", "onprem", "bucket-one", &minio);
    // Use the same Secret, so that the hub sees the credentials as identical.
    let mut storage = api.get("storage", "one").unwrap();
    storage["metadata"] = serde_json::json!({ "name": "two" });
    storage["spec"]["uri"] = "s3://bucket-two".into();
    storage.as_object_mut().unwrap().remove("status");
    api.apply(&storage.to_string()).unwrap();
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    api.path_dataset("tree", &source);
    api.fluvial(&["migrate", "tree", "--to", "one", "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();

    let plan = api.fluvial(&["migrate", "tree", "--to", "two", "--dry-run", "-o", "json"]).unwrap();
    let plan: serde_json::Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["route"], "server-side", "{plan}");
    api.fluvial(&["migrate", "tree", "--to", "two", "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();
    api.wait_until("dataset", "tree", "/status/homes", |homes| homes.as_array().map(Vec::len) == Some(1));
    api.fluvial(&["migrate", "tree", "--to", "disk", "--wait", "--timeout", "60s"]).unwrap();
    assert_eq!(tree::difference(&source, &folder(&api.home("tree", "disk"))), "");
}

#[test]
fn the_lowest_of_several_quotas_refuses_a_migration() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), [1; 1000]).unwrap();
    api.path_dataset("set", &source);
    api.path_storage("disk", "a", &up.folder().join("disk"));
    // The lowest quota must apply. It is in the middle by both name and age, so that it cannot be chosen by accident.
    for (name, bytes) in [("large", 1_000_000), ("narrow", 10), ("wide", 2_000_000)] {
        let quota = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Quota", "metadata": { "name": name },
            "spec": { "storageBytes": bytes },
        });
        api.apply(&quota.to_string()).unwrap();
    }
    api.begin_migration("over", "set", "disk");
    let (phase, message) = api.ended("over");
    assert!(phase == "Failed" && message.contains("quota \"narrow\""), "{phase}: {message}");
}

// If somebody else writes files into the target of an export or import, the operation fails and leaves those files in
// place.
// An export copies a dataset to `to.externalStorage`, which must be empty. The hub does not track the result as a copy.
// Secrets come from the operation's namespace.
//
// With the endpoint as an option, Fluid's URI is `minio://BUCKET/PREFIX`. An export cannot go to a local directory.
// Only the agent that began a failed export or import can continue it.
//
// In Fluid's form `minio://HOST[:PORT]/BUCKET/PREFIX`, a port other than 443 means plain HTTP.
#[test]
fn an_export_needs_an_empty_target_and_leaves_the_files_of_other_writers() {
    let has_begun = Arc::new(AtomicBool::new(false));
    let is_open = Arc::new(AtomicBool::new(false));
    let gate = (has_begun.clone(), is_open.clone());
    let store = MemoryS3::start_with_gate(move |request| {
        let (has_begun, is_open) = &gate;
        let writes = request.method == "PUT" && request.uri.path().ends_with("/shared/ours");
        has_begun.fetch_or(writes, Ordering::Relaxed);
        if writes && !is_open.load(Ordering::Relaxed) { Verdict::Hold } else { Verdict::Pass }
    });
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("ours"), "ours").unwrap();
    api.path_dataset("set", &source);
    let keys = json!({ "access_key_id": MemoryS3::KEY, "secret_access_key": MemoryS3::KEY });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "stringData": keys });
    api.apply(&secret.to_string()).unwrap();
    let option = |key: &str| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": "keys", "key": key } } });
    let keys = ["access_key_id", "secret_access_key"].map(option);
    let export = |name: &str| {
        let options = json!({ "endpoint": store.endpoint(), "region": MemoryS3::REGION });
        let outside = json!({ "uri": format!("s3://out/{name}"), "options": options, "encryptOptions": keys });
        let operation = json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataMigrate", "metadata": { "name": name },
            "spec": { "from": { "dataset": { "name": "set" } }, "to": { "externalStorage": outside } },
        });
        api.apply(&operation.to_string()).unwrap();
    };

    export("empty");
    api.complete("empty");
    assert_eq!(store.get_object("out", "empty/ours").unwrap(), "ours");
    let homes = api.get("dataset", "set").unwrap()["status"]["homes"].clone();
    assert!(homes.as_array().is_none_or(Vec::is_empty), "{homes}");

    store.put_object("out", "taken/theirs", b"theirs");
    export("taken");
    assert_eq!(api.ended("taken").0, "Failed");
    assert_eq!(store.get_object("out", "taken/ours"), None);

    export("shared");
    wait_for(DEADLINE, "the first write", || has_begun.load(Ordering::Relaxed).then_some(()).ok_or("none yet"));
    store.put_object("out", "shared/theirs", b"theirs");
    is_open.store(true, Ordering::Relaxed);
    assert_eq!(api.ended("shared").0, "Failed");
    // Deleting the migrations waits for their clean-up, which must leave the other writer's objects in place.
    api.kubectl(&["delete", "datamigrate", "taken", "shared"]).unwrap();
    for key in ["taken/theirs", "shared/theirs"] {
        assert_eq!(store.get_object("out", key).expect(key), "theirs");
    }
}

// An import copies `from.externalStorage` to a new `path` in the source of the dataset `to.dataset`, and then scans
// that dataset. It never overwrites files.
#[test]
fn import_from_an_external_location_never_overwrites() {
    let minio = Minio::start();
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    writable_dataset(api, HomeKind::Bucket, "ReadOnlyMany", up.folder(), Some(&minio));
    minio.create_bucket("theirs");
    for (key, content) in [("run/weights", "heavy"), ("run/log/one", "done"), ("other", "stays")] {
        minio.put_object("theirs", key, content.as_bytes());
    }
    let keys = json!({ "access_key_id": minio.access_key, "secret_access_key": minio.secret_key });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "keys" }, "stringData": keys });
    api.apply(&secret.to_string()).unwrap();
    let option = |key: &str| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": "keys", "key": key } } });
    let keys = ["access_key_id", "secret_access_key"].map(option);
    let bring = |name: &str, path: &str| {
        let outside = json!({
            "uri": "s3://theirs/run", "options": { "endpoint": minio.endpoint, "region": Minio::REGION },
            "encryptOptions": keys,
        });
        let operation = json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataMigrate", "metadata": { "name": name },
            "spec": { "from": { "externalStorage": outside }, "to": { "dataset": { "name": "set", "path": path } } },
        });
        api.apply(&operation.to_string()).unwrap();
        api.ended(name)
    };
    let ended = bring("new", "/runs/first");
    assert_eq!(ended.0, "Complete", "{ended:?}");
    assert_eq!(minio.get_object("home", "set/runs/first/log/one"), b"done");
    api.wait_until("dataset", "set", "/status/files", |files| *files == 3);
    for taken in ["/runs/first", "/"] {
        let ended = bring(if taken == "/" { "all" } else { "again" }, taken);
        assert_eq!(ended.0, "Failed", "{ended:?}");
    }
    let keys = minio.keys("home");
    assert_eq!(keys, ["set/first", "set/runs/first/log/one", "set/runs/first/weights"]);
}

#[test]
fn azure_round_trip_and_wrong_key_is_reported_without_leaking() {
    let azurite = Azurite::start();
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 17, 120, 60_000);
    fs::write(source.join("large.bin"), tree::bytes(6, 20 << 20)).unwrap();
    let storage = |name: &str, uri: &str, key: &str| {
        let arguments = ["storage", "create", name, "--uri", uri, "--cluster", "cloud", "--no-check"];
        api.fluvial_with(&arguments, &azurite.options(key)).unwrap();
    };
    storage("azure", "azblob://container/homes", Azurite::KEY);
    storage("refuses", "azblob://container/refused", "d3Jvbmctc2VjcmV0");
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    api.path_dataset("tree", &source);

    api.begin_migration("refused", "tree", "refuses");
    let found = api.wait_until("datamigrate", "refused", "/status/message", |message| {
        message.as_str().is_some_and(|message| message.contains("refused") && message.contains("AuthorizationFailure"))
    });
    assert!(!found.to_string().contains("d3Jvbmctc2VjcmV0"), "a secret was leaked: {found}");
    if found["status"]["phase"] != "Failed" {
        api.fluvial(&["op", "cancel", "refused"]).unwrap();
    }
    assert_ne!(api.ended("refused").0, "Complete");
    assert_eq!(azurite.names(), Vec::<String>::new());

    for storage in ["azure", "disk"] {
        api.fluvial(&["migrate", "tree", "--to", storage, "--mode", "move", "--wait", "--timeout", "120s"]).unwrap();
        // The new copy is active immediately, but the status lists the old one (in `homes`) until its data is deleted.
        api.wait_until("dataset", "tree", "/status/homes", |homes| homes.as_array().map(Vec::len) == Some(1));
        let home = api.home("tree", storage);
        let inside = azurite.names();
        if storage == "azure" {
            let below = home.strip_prefix("azblob://container/").unwrap();
            assert!(inside.contains(&format!("{below}/large.bin")), "plain blobs below {below}: {inside:?}");
        } else {
            assert_eq!(inside, Vec::<String>::new(), "a move should leave nothing in the previous storage");
        }
    }
    assert_eq!(tree::difference(&source, &folder(&api.home("tree", "disk"))), "");
}

// A migration retries after a timeout, throttling or a server error. It also waits if the target is full, or if
// credentials that had worked are refused. A one-time sync between locations gives up after a while.
//
// Limit: a migration is incremental only if the same agent made the previous copy within the last 180 days.
// Promise: migrations/incremental
#[test]
fn a_migration_outlasts_its_credentials_and_the_next_one_sends_only_what_changed() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir_all(source.join("private")).unwrap();
    fs::set_permissions(source.join("private"), fs::Permissions::from_mode(0o700)).unwrap();
    (0..16).for_each(|n| fs::write(source.join(format!("private/{n}")), tree::bytes(n, 256 << 10)).unwrap());
    std::os::unix::fs::symlink("/usr/bin/python3", source.join("python")).unwrap();
    api.s3_storage("s3", "cloud", "bucket", &minio);
    api.path_storage("disk", "onprem", &source);
    let create = [
        "dataset",
        "create",
        "tree",
        "--mount",
        source.to_str().unwrap(),
        "--option",
        "skip_unsupported=true",
        "--wait",
    ];
    api.fluvial(&create).unwrap();
    let status = || api.get("dataset", "tree").unwrap()["status"].clone();
    assert!(status()["conditions"].to_string().contains("1 left out"), "{}", status());
    let set_rate = |rate: u64| {
        let spec = json!({ "from": "onprem", "to": "cloud", "bandwidthBytesPerSecond": rate });
        let link = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": "link" }, "spec": spec });
        api.apply(&link.to_string()).unwrap();
    };
    let set_key = |key: &str| {
        let patch = json!({ "stringData": { "secret_access_key": key } }).to_string();
        api.kubectl(&["patch", "secret", "s3-storage-options", "-n", "fluvial-system", "--type=merge", "-p", &patch])
            .unwrap();
    };

    // At this rate the copy would take a minute.
    set_rate(64 << 10);
    api.begin_migration("first", "tree", "s3");
    api.wait_until("datamigrate", "first", "/status/progress/filesDone", |files| files.as_u64() > Some(0));
    set_key("expired");
    api.wait_until("datamigrate", "first", "/status/message", |text| text.to_string().contains("new credentials"));
    set_rate(1 << 30);
    set_key(&minio.secret_key);
    api.complete("first");

    let first = status()["root"].as_str().unwrap().to_owned();
    fs::write(source.join("new"), "four").unwrap();
    api.fluvial(&["dataset", "rescan", "tree"]).unwrap();
    let differences = api.fluvial(&["dataset", "diff", "tree", &first]).unwrap();
    assert!(differences.contains("new") && !differences.contains("private"), "{differences}");
    api.begin_migration("second", "tree", "s3");
    let (_, message) = api.ended("second");
    assert!(message.contains("except for 1 entry; 4 B transferred, 4.0 MiB unchanged"), "{message}");
    assert!(message.contains("; the previous copy"), "{message}");
    api.wait_until("dataset", "tree", "/status/homes", |homes| homes.as_array().map(Vec::len) == Some(1));
    assert_eq!(minio.keys("bucket").len(), 18, "17 files and the private directory's marker");

    let mount = Mounted { directory: up.folder().join("mount") };
    api.fluvial(&["mount", "tree", mount.directory.to_str().unwrap(), "--cluster", "cloud", "--detach"]).unwrap();
    assert_eq!(mount.directory.join("private").metadata().unwrap().permissions().mode() & 0o7777, 0o700);
    mount.end(api);
}
