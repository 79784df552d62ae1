//! Each kind of file of a stopped hub and a stopped agent gets a flipped bit, and is truncated. The process then gives
//! right answers, or names the file and the remedy.

use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::copy;

/// The name of the dataset's file. If a state file contains this name, the test flips a bit inside the name, so that
/// undetected damage shows up as a wrong answer.
const NEEDLE: &str = "needle.txt";
const REMEDIES: [&str; 6] = ["copy this file", "new one join", "new id", "join again", "delete", "restore"];

/// Adds one file of each kind to `found`. Files are of the same kind if their paths differ only in digits. Cached
/// contents are not state, and are left out.
fn kinds(root: &Path, directory: &Path, found: &mut BTreeMap<String, PathBuf>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let metadata = entry.metadata().unwrap();
        let name = path.strip_prefix(root).unwrap().to_str().unwrap();
        if metadata.is_dir() && name != "cache" {
            kinds(root, &path, found);
        } else if metadata.is_file() && metadata.len() > 0 {
            found.insert(name.replace(|character: char| character.is_ascii_digit(), ""), path.clone());
        }
    }
}

fn flip(bytes: &mut [u8]) {
    let at = (0..bytes.len()).rfind(|at| bytes[*at..].starts_with(NEEDLE.as_bytes()));
    bytes[at.unwrap_or(bytes.len() / 2)] ^= 1;
}

/// Damages each kind of file in `directory` by a bit flip and by truncation, and calls `check` with the file's name
/// each time.
fn for_each_damage(directory: &Path, expected: &[&str], mut check: impl FnMut(&str)) {
    let saved = directory.with_extension("saved");
    let mut files = BTreeMap::new();
    copy(directory, &saved);
    kinds(directory, directory, &mut files);
    assert!(expected.iter().all(|name| files.contains_key(*name)), "{:?}", files.keys());
    for file in files.values() {
        for truncates in [false, true] {
            copy(&saved, directory);
            let mut bytes = fs::read(file).unwrap();
            if truncates {
                bytes.truncate(bytes.len() / 2)
            } else {
                flip(&mut bytes)
            }
            fs::write(file, bytes).unwrap();
            let name = file.file_name().unwrap().to_str().unwrap();
            let outcome = catch_unwind(AssertUnwindSafe(|| check(name)));
            assert!(outcome.is_ok(), "{name} was {}", if truncates { "truncated" } else { "changed" });
        }
    }
}

#[track_caller]
fn assert_names_file_and_remedy(log: &str, file: &str) {
    let last = log.trim_end().lines().last().unwrap_or_default();
    let file = file.trim_end_matches("-wal");
    assert!(
        last.contains(file) && REMEDIES.iter().any(|remedy| last.contains(remedy)) && !log.contains("panicked"),
        "{log}"
    );
}

/// A hub and an agent, with a Secret and a dataset that is copied, cached and read.
fn fleet() -> Federation {
    let federation = Federation::start(1, &["a"]);
    let api = &federation.api;
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join(NEEDLE), "contents").unwrap();
    api.kubectl(&["create", "secret", "generic", "keys", "--from-literal=a=b"]).unwrap();
    api.path_dataset("d", &source);
    api.path_storage("disk", "a", &federation.folder().join("disk"));
    api.run("sync d --to disk --wait");
    api.run("load d --cluster a --wait");
    api.run(&format!("dataset cat d {NEEDLE}"));
    until_indexed(api);
    federation
}

fn until_indexed(api: &Api) {
    wait_for(DEADLINE, "the file index", || {
        let schema = api.read("/apis/fluvial.io/v1alpha1/query/schema")?;
        if schema.contains(r#""fileIndex":"ready""#) { Ok(()) } else { Err(String::new()) }
    });
}

// If another file of a stopped hub or agent is damaged, the process works correctly, or exits with the file's name and
// the remedy.
//
// Limits: damage to the catalog is detected only at a hub's start. A power failure together with damage to exactly the
// log's last commits is not detected. After a kill, only the structure of an agent's databases is checked.
#[test]
fn a_hub_answers_rightly_or_names_its_damaged_file() {
    let mut federation = fleet();
    federation.stop_member("a");
    federation.stop_hub(1);
    let expected = ["blocks/blocks.db", "ca.pem", "data.key", "files.db", "hub.json", "store/log.db"];
    for_each_damage(&federation.hub_dir(1), &expected, |file| {
        federation.run_hub(1);
        let has_ended = wait_for(DEADLINE, "the hub to serve or to exit", || match federation.hub_ended(1) {
            Some(_) => Ok(true),
            None => federation.api.read("/api/v1/namespaces").map(|_| false),
        });
        if has_ended {
            federation.hub_ends(1);
            return assert_names_file_and_remedy(&federation.log("hub-1"), file);
        }
        let api = &federation.api;
        assert_eq!(api.get("secret", "keys").unwrap()["data"]["a"], "Yg==");
        assert_eq!(api.query("select count(*) as n from copies where state = 'Ready'").unwrap(), json!([{ "n": 2 }]));
        if file != "blocks.db" {
            until_indexed(api);
        }
        match api.query(&format!("select path from files where name = '{NEEDLE}'")) {
            Ok(rows) => assert_eq!(rows, json!([{ "path": NEEDLE }])),
            Err(refusal) => assert!(file == "blocks.db" && refusal.contains("fluvial dataset rescan"), "{refusal}"),
        }
        federation.kill_hub(1);
    });
}

// A damaged block is never used, and a hub fetches it again from an agent that has it.
//
// A damaged database is salvaged once that leaves 1 GiB free, or a quarter of a small disk. The old file stays as
// `salvaged.db` until you delete it.
#[test]
fn a_hub_gets_lost_manifests_back_from_an_agent() {
    let mut federation = fleet();
    federation.api.run("dataset tag d v1 --allow-loss");
    fs::write(federation.folder().join("source/later.txt"), "more").unwrap();
    federation.api.run("dataset rescan d --wait");
    federation.stop_member("a");
    federation.stop_hub(1);
    fs::remove_dir_all(federation.hub_dir(1).join("blocks")).unwrap();
    federation.run_hub(1);
    let doctor = |api: &Api| String::from_utf8(api.command().arg("doctor").output().unwrap().stdout).unwrap();
    wait_for(DEADLINE, "doctor to name the dataset", || {
        let output = doctor(&federation.api);
        if output.contains("manifests of default/d") { Ok(()) } else { Err(output) }
    });

    federation.run_member("a");
    wait_for(DEADLINE, "the repair", || {
        let output = doctor(&federation.api);
        if output.contains("manifests of") { Err(output) } else { Ok(()) }
    });
    federation.stop_member("a");
    let listed = federation.api.run("dataset ls d@v1");
    assert!(listed.contains(NEEDLE) && !listed.contains("later.txt"), "{listed}");
}

// If another file of a stopped hub or agent is damaged, the process works correctly, or exits with the file's name and
// the remedy.
#[test]
fn an_agent_works_rightly_or_names_its_damaged_file() {
    let mut federation = fleet();
    federation.stop_member("a");
    let expected = ["agent.json", "blocks/blocks.db", "cert.pem", "journal.db", "key.pem", "ledger.db"];
    for_each_damage(&federation.member_dir("a"), &expected, |file| {
        let before = federation.log("member-a").len();
        federation.run_member("a");
        let has_ended = wait_for(DEADLINE, "the agent to connect or to exit", || {
            let has_ended = federation.ended("a").is_some();
            let log = federation.log("member-a").split_off(before);
            if has_ended || log.contains("is connected to hub") { Ok(has_ended) } else { Err(log) }
        });
        if has_ended {
            assert_names_file_and_remedy(&federation.log("member-a")[before..], file);
        } else {
            let read = wait_for(DEADLINE, "a read", || federation.api.fluvial(&["dataset", "cat", "d", NEEDLE]));
            assert_eq!(read, "contents");
            assert_eq!(federation.api.query("select count(*) as n from versions").unwrap(), json!([{ "n": 1 }]));
        }
        federation.stop_member("a");
    });
}
