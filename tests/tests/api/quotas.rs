//! Quotas on bytes, restored datasets and priority, and what the client does with odd text and oversized input.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use crate::copies::sync::run;

const FILE: usize = 100_000;

/// A dataset of six files, whose contents no other dataset has.
fn dataset(up: &Up, name: &str) -> PathBuf {
    let source = up.folder().join(format!("source-{name}"));
    fs::create_dir(&source).unwrap();
    for n in 0..6 {
        fs::write(source.join(n.to_string()), format!("{name}{n}").repeat(FILE / 2)).unwrap();
    }
    up.api.path_dataset(name, &source);
    source
}

fn set_quota(api: &Api, spec: &Value) {
    let quota =
        json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Quota", "metadata": { "name": "q" }, "spec": spec });
    api.apply(&quota.to_string()).unwrap();
}

/// Waits until a field in the status of an object has a value.
#[track_caller]
fn until(api: &Api, (kind, name): (&str, &str), field: &str, expected: impl Into<Value>) {
    let expected = expected.into();
    wait_for(DEADLINE, &format!("{field} of {name} to be {expected}"), || {
        let object: Value = serde_json::from_str(&api.fluvial(&["get", kind, name, "-o", "json"])?).unwrap();
        if object["status"][field] == expected { Ok(()) } else { Err(object["status"].to_string()) }
    });
}

const QUOTA: (&str, &str) = ("quota", "q");

// `maxPriority` is checked when an operation is created, and when its priority is raised.
//
// `storageBytes` does not count restored directories, files that a cancelled pass added, repairs, or writes to sources.
// Once kept files have taken a namespace over its limit, later passes that must keep versions fail. A migration with
// `--mode move` needs room for both copies. Of the dry runs, only that of a sync checks the Quota.
// Promise: limits/checked-first
#[test]
fn copies_and_restores_stay_within_the_quota() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let disk = up.folder().join("disk");
    let sources = ["d", "e"].map(|name| dataset(&up, name));
    api.path_storage("disk", "a", &disk);
    set_quota(api, &json!({ "storageBytes": "1M", "maxPriority": 5 }));
    run(api, "sync d --to disk --priority 6", 1, "allows at most 5");

    // Both syncs wait for the same backup, so they are planned together when it ends.
    let migration = |name: &str| {
        let from = json!({ "dataset": { "name": name } });
        let to = json!({ "storage": { "name": "disk" } });
        let after = json!({ "kind": "DataBackup", "name": "saved" });
        let spec = json!({ "from": from, "to": to, "mode": "sync", "priority": 5, "runAfter": after });
        json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataMigrate", "metadata": { "name": name }, "spec": spec })
    };
    for name in ["d", "e"] {
        api.apply(&migration(name).to_string()).unwrap();
    }
    let raised = api.kubectl(&["patch", "datamigrate", "d", "--type=merge", "-p", r#"{"spec": {"priority": 6}}"#]);
    assert!(raised.unwrap_err().contains("allows at most 5"));
    let vault = up.folder().join("vault");
    run(
        api,
        &format!("repository create r --cluster a --password a-long-password --uri file://{}", vault.display()),
        0,
        "",
    );
    run(api, "backup d --repository r --name saved --wait", 0, "");
    let passed = ["d", "e"].map(|name| api.ended(name).0 == "Complete");
    assert_ne!(passed[0], passed[1]);
    let (first, second, source) = if passed[0] { ("d", "e", &sources[0]) } else { ("e", "d", &sources[1]) };
    until(api, ("datamigrate", second), "reason", "OverQuota");
    until(api, QUOTA, "storageBytes", 6 * FILE);
    assert!(!disk.join(second).join("0").exists());
    run(api, &format!("migrate {second} --to disk --wait"), 1, "the copy would have 586 KiB, but quota \"q\"");
    run(api, "restore d --repository r --to disk --wait", 1, "OverQuota");

    // Add a file that no scan has seen yet. The sync must still count it against the quota.
    fs::write(source.join("large"), vec![1; 5 * FILE]).unwrap();
    run(api, &format!("sync {first} --to disk --follow --interval 1s --name follower"), 0, "");
    until(api, ("datamigrate", "follower"), "reason", "OverQuota");
    assert!(!disk.join(first).join("large").exists());
    set_quota(api, &json!({ "storageBytes": 17 * FILE, "objects": { "datasets": 3 } }));
    until(api, QUOTA, "storageBytes", 11 * FILE);
    run(api, "op cancel follower", 0, "");
    api.ended("follower");
    run(api, "restore third --from default/d --repository r --to disk --wait", 0, "restored");
    run(api, "restore fourth --from default/d --repository r --to disk --wait", 1, "allows 3 datasets");

    set_quota(api, &json!({ "storageBytes": 1 }));
    fs::write(source.join("0"), "").unwrap();
    run(api, &format!("sync {first} --to disk --wait"), 0, "1 changed");
    until(api, QUOTA, "storageBytes", 16 * FILE);
}

// A Placement reserves the dataset's size, or that of its `paths`. With `paths`, the cache fetches files until the
// agent has reported their size, and only then fails with `OverQuota`. A mount, a job, a runtime or a Placement with
// `onDemand` reserves the dataset's size, or all that is left. Nodes then evict closed files, and a load that needs
// more fails. So a mount makes room for a load of paths that no Placement covers. Each pinned version counts
// separately, and lowering the limit takes no reservation back.
// Promise: limits/cached
#[test]
fn caches_stay_within_the_quota() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    for name in ["d", "e", "f"] {
        dataset(&up, name);
    }
    run(api, "placement create d --dataset d --wait", 0, "");
    set_quota(api, &json!({ "cacheBytes": 1 }));
    run(api, "placement create e --dataset e --wait", 1, "OverQuota");
    until(api, QUOTA, "cacheBytes", 6 * FILE);
    until(api, ("cachelocation", "d.a"), "phase", "Ready");

    set_quota(api, &json!({ "cacheBytes": "1M" }));
    run(api, "placement create part --dataset f --path 0 --wait", 0, "");
    until(api, QUOTA, "cacheBytes", 7 * FILE);
    run(api, "delete placement part", 0, "");
    until(api, QUOTA, "cacheBytes", 6 * FILE);
    run(api, "placement create f --dataset f --on-demand --wait", 0, "");
    until(api, QUOTA, "cacheBytes", 10 * FILE);
    run(api, "load f --wait", 1, "limits the dataset to 400000 bytes");

    run(api, "delete placement f", 0, "");
    run(api, "delete placement d", 0, "");
    until(api, ("cachelocation", "e.a"), "cachedBytes", 6 * FILE);
}

// The `fluvial` command escapes control and bidirectional characters in tables and in job logs on a terminal. JSON and
// YAML use their own escapes, and keep their values.
// Promise: security/csv
// Promise: security/terminals
#[test]
fn text_stays_text_and_oversized_input_names_the_limit() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("a\u{202e}txt.exe"), "x").unwrap();
    api.path_dataset("d", &source);
    run(api, "dataset ls d", 0, "a\\u{202e}txt.exe");
    run(api, "apply -f no\u{1b}[2Jfile", 1, "no\\u001b[2Jfile");
    let sql = "select '=1+1' as \"@a\", -1 as b, '-2.5' as c, char(27, 8238) as d";
    assert_eq!(
        api.fluvial(&["query", "-o", "csv", sql]).unwrap().trim_end(),
        "'@a,b,c,d\n'=1+1,-1,-2.5,\\u001b\\u202e"
    );
    let escaped = api.fluvial(&["query", "-o", "json", sql]).unwrap();
    assert!(escaped.is_ascii(), "{escaped:?}");
    assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap()[0]["d"], "\u{1b}\u{202e}");

    // A job's log is escaped only on a terminal, which `script` provides.
    let job = ["process", "d", "--name", "clears", "--mount-path", "/mnt", "--wait", "--timeout", "60s", "--"];
    api.fluvial(&[&job[..], &["sh", "-c", r"printf 'a\033[2J\n'"]].concat()).unwrap();
    assert_eq!(api.fluvial(&["op", "logs", "clears"]).unwrap(), "a\u{1b}[2J\n");
    let mut terminal = Command::new("script");
    terminal.args(["-qec", r#""$PROGRAM" --kubeconfig "$CONFIG" op logs clears"#, "/dev/null"]);
    terminal.env("SHELL", "/bin/sh").env("PROGRAM", fluvial_bin()).env("CONFIG", &api.kubeconfig);
    let shown = terminal.env("XDG_CACHE_HOME", up.folder().join("client-cache")).output().unwrap();
    assert!(String::from_utf8_lossy(&shown.stdout).contains(r"a\u001b[2J"), "{shown:?}");

    let data = json!({ "key": "x".repeat(3_000_000) });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "stringData": data });
    let file = up.folder().join("large.json");
    fs::write(&file, secret.to_string()).unwrap();
    run(api, &format!("apply -f {}", file.display()), 1, "more than the limit of 1572864 bytes (1.5 MiB)");
}
