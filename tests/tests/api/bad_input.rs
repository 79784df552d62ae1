//! Invalid input through the real binary and a stock `kubectl`: each error names the problem, and no state changes.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::{file_uri, s3_options};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Everything that the hub knows and that a refused write could have changed.
fn state(api: &Api) -> Value {
    let names = |kind: &str| api.kubectl(&["get", kind, "-A", "-o", "name"]).unwrap();
    json!(["datasets", "storages", "placements", "datamigrates", "secrets", "cachelocations"].map(names))
}

fn dataset(metadata: &Value, spec: &Value) -> String {
    json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": metadata, "spec": spec }).to_string()
}

#[test]
fn invalid_objects_are_rejected_naming_the_field() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let before = state(api);
    let named = |name: &str| json!({ "name": name, "namespace": "default" });
    let good = json!({ "mounts": [{ "mountPoint": "file:///srv", "name": "m" }] });
    let mounting = |uri: &str, path: &str| json!({ "mounts": [{ "mountPoint": uri, "path": path, "name": "m" }] });
    let long = "a".repeat(64);
    let cases = [
        ("malformed", r#"{"apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": {"#.to_owned(), ""),
        ("unknown field", dataset(&named("d"), &json!({ "mounts": [], "mountz": [] })), "mountz"),
        ("upper case", dataset(&named("Data"), &good), "metadata.name"),
        ("a leading digit", dataset(&named("1data"), &good), "metadata.name"),
        ("64 letters", dataset(&named(&long), &good), "metadata.name"),
        ("an empty mount", dataset(&named("d"), &mounting("", "/")), "spec.mounts[0].mountPoint"),
        (
            "a path that escapes the mount",
            dataset(&named("d"), &mounting("file:///srv/../etc", "/")),
            "spec.mounts[0].mountPoint",
        ),
        (
            "a path that escapes the dataset",
            dataset(&named("d"), &mounting("file:///srv", "/a/../..")),
            "spec.mounts[0].path",
        ),
        ("NUL", dataset(&named("d"), &mounting("file:///srv", "/a\0b")), "spec.mounts[0].path"),
        ("a label", dataset(&json!({ "name": "d", "labels": { "x": "'; drop table datasets; --" } }), &good), "labels"),
    ];
    for (what, body, field) in cases {
        let file = up.folder().join("object.json");
        fs::write(&file, body).unwrap();
        // Skip client-side validation to get the hub's own error.
        let validate = if what == "unknown field" { "--validate=strict" } else { "--validate=false" };
        let refused = api.kubectl(&["create", validate, "-f", file.to_str().unwrap()]);
        let output = refused.expect_err(what);
        assert!(output.contains(field), "{what}: {output}");
    }
    // These bodies are too deep or too large for kubectl to parse, so they are sent as raw requests.
    let depth = format!("{}1{}", "{\"deeper\":".repeat(5000), "}".repeat(5000));
    let size = dataset(&named("d"), &json!({ "mounts": [], "owner": { "x": "y".repeat(4 << 20) } }));
    for (what, body) in [("deeply nested", depth), ("oversized", size)] {
        let file = up.folder().join("object.json");
        fs::write(&file, body).unwrap();
        let path = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
        let output = api.kubectl(&["create", "--raw", path, "-f", file.to_str().unwrap()]).expect_err(what);
        assert!(!output.contains("panick") && !output.contains("EOF"), "{what}: {output}");
    }
    assert_eq!(state(api), before);
    // As in Fluid, an unsupported scheme is accepted and reported in the status.
    let odd = api.fluvial(&["dataset", "create", "odd", "--mount", "gopher://x/y", "--wait", "--timeout", "60s"]);
    assert!(odd.as_ref().is_err_and(|output| output.contains("gopher")), "{odd:?}");
    // After all the bad input, the hub still accepts and scans a valid dataset.
    fs::create_dir_all(up.folder().join("good")).unwrap();
    api.path_dataset("good", &up.folder().join("good"));
}

#[test]
fn invalid_file_names_and_escaping_symlinks_are_rejected() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let latin = up.folder().join("latin");
    let links = up.folder().join("links");
    fs::create_dir_all(&latin).unwrap();
    fs::create_dir_all(&links).unwrap();
    fs::write(latin.join(std::ffi::OsStr::from_bytes(b"caf\xe9.txt")), "x").unwrap();
    fs::write(up.folder().join("secret"), "not in the mount").unwrap();
    std::os::unix::fs::symlink("../secret", links.join("out")).unwrap();

    let output = api
        .fluvial(&["dataset", "create", "latin", "--mount", &file_uri(&latin), "--wait", "--timeout", "30s"])
        .unwrap_err();
    assert!(output.contains("caf\\xe9.txt") || output.contains("caf\\\\xe9.txt"), "{output}");

    // A link is kept as a link and never followed: what it points to is not part of the dataset.
    let linked =
        api.fluvial(&["dataset", "create", "links", "--mount", &file_uri(&links), "--wait", "--timeout", "30s"]);
    match linked {
        Err(output) => assert!(output.contains("out"), "{output}"),
        Ok(_) => {
            let read = api.fluvial(&["dataset", "cat", "links", "out"]);
            assert!(!read.unwrap_or_default().contains("not in the mount"), "a symlink escaped the mount");
        }
    }
}

#[test]
fn join_token_is_single_use_cluster_bound_and_expires() {
    let federation = Federation::start(1, &["a"]);
    let join = |name: &str, token: &str| {
        let folder = federation.folder().join(name);
        let folder = folder.to_str().unwrap();
        federation.api.fluvial(&[
            "member",
            "join",
            "--hub",
            &federation.urls[0],
            "--token",
            token,
            "--data-dir",
            folder,
        ])
    };
    let token = federation.token(&["--cluster", "once"]);
    let mut altered = token.clone().into_bytes();
    let last = altered.last_mut().unwrap();
    *last = if *last == b'a' { b'b' } else { b'a' };
    let altered = String::from_utf8(altered).unwrap();

    assert!(join("altered", &altered).is_err());
    join("first", &token).unwrap();
    let reused = join("second", &token).unwrap_err();
    assert!(reused.contains("used"), "{reused}");
    assert!(join("nonsense", "no-token").is_err());
    let short = federation.token(&["--cluster", "late", "--ttl", "1s"]);
    let made = Instant::now();
    wait_for(DEADLINE, "the one-second token to expire", || {
        let age = made.elapsed();
        if age > Duration::from_millis(2500) { Ok(()) } else { Err(age) }
    });
    let expired = join("late", &short).unwrap_err();
    assert!(expired.contains("expired"), "{expired}");
    let clusters = federation.api.query("select name from clusters order by name").unwrap();
    assert!(clusters.as_array().unwrap().iter().all(|row| row["name"] != "late"), "{clusters}");
}

#[test]
fn duplicate_agent_is_rejected_and_the_first_keeps_working() {
    let mut federation = Federation::start(1, &["a"]);
    let twin = federation.member_dir("twin");
    let copied = Command::new("cp").arg("-a").arg(federation.member_dir("a")).arg(&twin).status().unwrap();
    assert!(copied.success());

    federation.run_member("twin");

    wait_for(DEADLINE, "the duplicate agent to be rejected", || {
        let log = federation.log("member-twin");
        if log.contains("another agent") || log.contains("already") { Ok(()) } else { Err(log) }
    });
    assert!(federation.log("hub-1").contains("refused an agent on node"), "{}", federation.log("hub-1"));
    let events = federation.api.query("select name, type from events where reason = 'AgentRefused'").unwrap();
    assert_eq!(events, serde_json::json!([{ "name": "a", "type": "Warning" }]));
    let doctor = String::from_utf8(federation.api.command().arg("doctor").output().unwrap().stdout).unwrap();
    assert!(doctor.contains("cluster a: a second agent of this cluster was refused"), "{doctor}");
    let folder = federation.folder().join("data");
    tree::make(&folder, 1, 5, 10);
    assert_eq!(federation.api.path_dataset("still", &folder)["status"]["files"], 5);
    assert_eq!(federation.api.get("cluster", "a").unwrap()["status"]["state"], "Ready");
}

#[test]
fn unwritable_storage_fails_the_migration_with_the_reason() {
    let minio = Minio::start();
    minio.create_bucket("bucket");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 23, 40, 400_000);
    api.path_dataset("tree", &source);
    let small = Tmpfs::mount(&up.folder().join("small"), "size=2m");
    let frozen = Tmpfs::mount(&up.folder().join("frozen"), "ro,size=1m");
    let mut wrong = s3_options(&minio);
    wrong.last_mut().unwrap().push_str("-wrong");
    api.fluvial_with(
        &["storage", "create", "refuses", "--uri", "s3://bucket", "--cluster", "cloud", "--no-check"],
        &wrong,
    )
    .unwrap();
    api.path_storage("small", "cloud", &small.0);
    api.path_storage("frozen", "cloud", &frozen.0);

    let missing = api.fluvial(&["migrate", "tree", "--to", "nowhere", "--name", "m-nowhere"]).unwrap_err();
    assert!(missing.contains("nowhere"), "{missing}");
    for (storage, words) in [
        ("refuses", &["403", "SignatureDoesNotMatch", "credentials", "refused"][..]),
        ("small", &["space", "full", "room"]),
        ("frozen", &["read-only", "Read-only"]),
    ] {
        let name = format!("m-{storage}");
        let started = api.fluvial(&["migrate", "tree", "--to", storage, "--name", &name]);
        let output = match started {
            Err(output) => output,
            // The migration may wait for space or valid credentials, but must say so. It is then cancelled.
            Ok(_) => {
                let found = api.wait_until("datamigrate", &name, "/status/message", |message| {
                    words.iter().any(|word| message.as_str().is_some_and(|message| message.contains(word)))
                });
                let status = found["status"].clone();
                if status["phase"] != "Failed" {
                    api.fluvial(&["op", "cancel", &name]).unwrap();
                }
                assert_ne!(api.ended(&name).0, "Complete");
                status["message"].as_str().unwrap().to_owned()
            }
        };
        assert!(words.iter().any(|word| output.contains(word)), "{storage}: {output}");
        assert!(!output.contains(&minio.secret_key), "{storage}: a secret was leaked");
    }
    let homes = api.get("dataset", "tree").unwrap()["status"]["homes"].clone();
    assert!(homes.as_array().is_none_or(Vec::is_empty), "{homes}");
    let left = fs::read_dir(&small.0).unwrap().flatten().map(|entry| entry.path()).collect::<Vec<_>>();
    let left: Vec<_> = left.iter().filter(|path| files(path) > 0).collect();
    assert!(left.is_empty(), "partial data should be removed: {left:?}");

    api.begin_migration("patient", "tree", "small");
    api.wait_until("datamigrate", "patient", "/status/message", |text| {
        text.to_string().contains("when there is space")
    });
    assert!(Command::new("mount").args(["-o", "remount,size=128m"]).arg(&small.0).status().unwrap().success());
    api.complete("patient");
}

#[test]
fn writing_endless_or_oversized_queries_are_rejected_without_harm() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    api.apply(&dataset(
        &json!({ "name": "d", "labels": { "team": "a" } }),
        &json!({ "mounts": [{ "mountPoint": "file:///nowhere", "name": "m" }] }),
    ))
    .unwrap();
    for sql in [
        "delete from datasets",
        "update clusters set name = 'x'",
        "drop table datasets",
        "attach '/etc/passwd' as p",
        "pragma journal_mode = delete",
        "select load_extension('x')",
        "select 1; delete from datasets",
        "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n",
        "select hex(randomblob(2000000000))",
        "select group_concat(hex(zeroblob(100000000))) from datasets, clusters",
        "select * from no_such_table",
        "",
    ] {
        let output = api.query(sql).expect_err(sql);
        assert!(output.starts_with("error: ") && output.trim().lines().count() <= 3, "{sql}: {output}");
    }
    let label = "select count(*) as n from datasets where name = 'd'' or ''1''=''1'";
    assert_eq!(api.query(label).unwrap()[0]["n"], 0);
    assert_eq!(api.query("select name from datasets").unwrap(), json!([{ "name": "d" }]));
    let quick = Instant::now();
    api.kubectl(&["get", "clusters"]).unwrap();
    assert!(quick.elapsed() < DEADLINE / 2);
}

/// How many files lie below a path.
fn files(path: &Path) -> usize {
    if !path.is_dir() {
        return 1;
    }
    fs::read_dir(path).unwrap().flatten().map(|entry| files(&entry.path())).sum()
}

/// A small file system, unmounted on drop.
pub struct Tmpfs(pub std::path::PathBuf);

impl Tmpfs {
    pub fn mount(folder: &Path, options: &str) -> Self {
        fs::create_dir_all(folder).unwrap();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(folder).status().unwrap();
        assert!(mounted.success(), "this test mounts a tmpfs and must run as root");
        Self(folder.to_owned())
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
