//! The audit log, end to end: identical on every hub, and tampering on disk is detected.

use std::fs;
use std::path::PathBuf;

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use rusqlite::Connection;
use serde_json::Value;

/// The catalog file of a stopped hub.
fn catalog(federation: &Federation, hub: usize) -> PathBuf {
    let mut found = Vec::new();
    let mut folders = vec![federation.hub_dir(hub)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.file_type().unwrap().is_dir() {
                folders.push(entry.path());
            } else if name.starts_with("catalog-") && name.ends_with(".db") {
                found.push(entry.path());
            }
        }
    }
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

/// Stops the hub and edits its audit log. `reseal` also updates the clean-shutdown checksum, without which the hub
/// rebuilds its catalog from the Raft log.
fn forge(federation: &mut Federation, sql: &str, reseal: bool) {
    assert!(federation.stop_hub(1).success());
    let path = catalog(federation, 1);
    let db = Connection::open(&path).unwrap();
    assert!(db.execute(sql, []).unwrap() > 0, "{sql} changed nothing");
    drop(db);
    if reseal {
        let bytes = fs::read(&path).unwrap();
        let seal = serde_json::json!({ "bytes": bytes.len(), "crc32c": crc32c::crc32c(&bytes) });
        fs::write(path.with_extension("seal"), seal.to_string()).unwrap();
    }
    federation.run_hub(1);
    wait_for(DEADLINE, "the hub to respond", || federation.serves(1));
}

// Promise: security/hash-chain
#[test]
fn audit_log_lists_changes_and_detects_tampering() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    for name in ["one", "two", "three"] {
        api.kubectl(&["create", "namespace", name]).unwrap();
    }
    api.kubectl(&["delete", "namespace", "two"]).unwrap();
    let listed = api.fluvial(&["audit", "--since", "1h", "--user", "admin"]).unwrap();
    for words in [["create", "one", "201"], ["delete", "two", "200"]] {
        let has = |line: &str| words.iter().all(|word| line.contains(word)) && line.contains("user/admin");
        assert!(listed.lines().any(has), "{words:?}: {listed}");
    }
    assert!(!api.fluvial(&["audit", "--user", "nobody"]).unwrap().contains("create"));
    let rows: Value = serde_json::from_str(&api.fluvial(&["audit", "-o", "json"]).unwrap()).unwrap();
    let rows = rows.as_array().unwrap();
    let changed = rows.iter().find(|row| row["name"] == "three").unwrap()["sequence"].as_u64().unwrap();

    let head = api.fluvial(&["audit", "head"]).unwrap();
    let head = head.trim();
    assert!(api.fluvial(&["audit", "verify"]).unwrap().contains("are intact"));
    assert!(api.fluvial(&["audit", "verify", "--head", head]).unwrap().contains("are intact"));

    // Each forged edit of the audit log stays in place for the next ones. Verification reports the earliest in the log.
    let last: u64 = head.split(':').next().unwrap().parse().unwrap();
    forge(&mut federation, "DELETE FROM fv_row_audit WHERE sequence = 2", false);
    assert!(
        api.fluvial(&["audit", "verify", "--head", head]).unwrap().contains("are intact"),
        "the audit log should be rebuilt"
    );
    forge(&mut federation, &format!("DELETE FROM fv_row_audit WHERE sequence = {last}"), true);
    let output = api.fluvial(&["audit", "verify", "--head", head]).unwrap_err();
    assert!(
        output.contains(&format!("record {last} differs from the saved head"))
            || output.contains(&format!("record {last} was there: the end was cut off")),
        "{output}"
    );
    forge(&mut federation, &format!("UPDATE fv_row_audit SET \"user\" = 'user/eve' WHERE sequence = {changed}"), true);
    let output = api.fluvial(&["audit", "verify"]).unwrap_err();
    assert!(output.contains(&format!("record {changed} was changed")), "{output}");
    forge(&mut federation, "DELETE FROM fv_row_audit WHERE sequence = 2", true);
    let output = api.fluvial(&["audit", "verify"]).unwrap_err();
    assert!(output.contains("record 3 follows record 1"), "{output}");
}

#[test]
fn audit_log_is_identical_on_all_hubs_across_leader_changes() {
    let mut federation = Federation::start(3, &["a"]);
    let names: Vec<String> = (0..12).map(|number| format!("ns-{number}")).collect();
    for (number, name) in names.iter().enumerate() {
        if number == 6 {
            let leader = federation.leader();
            federation.kill_hub(leader);
            federation.run_hub(leader);
        }
        let hub = number % 3 + 1;
        wait_for(DEADLINE, "the namespace to be created", || {
            match federation.on(hub, &["create", "namespace", name]) {
                Err(output) if !output.contains("AlreadyExists") => Err(output),
                _ => Ok(()),
            }
        });
    }
    let output = wait_for(DEADLINE, "the audit log to verify", || federation.api.fluvial(&["audit", "verify"]));
    assert!(output.contains("are intact"), "{output}");
    let head = federation.api.fluvial(&["audit", "head"]).unwrap();
    let (sequence, hash) = head.trim().split_once(':').unwrap();
    let question = federation.folder().join("question.json");
    let sql = format!("SELECT hash FROM audit WHERE sequence = {sequence}");
    fs::write(&question, serde_json::json!({ "sql": sql }).to_string()).unwrap();
    let question = question.to_str().unwrap();
    for hub in 1..=3 {
        wait_for(DEADLINE, "the hub to have the same record", || {
            let output = federation.on(hub, &["create", "--raw", "/apis/fluvial.io/v1alpha1/query", "-f", question])?;
            if output.contains(hash) { Ok(()) } else { Err(output) }
        });
    }
    // Joins are logged with the identities they created.
    let rows = federation.api.query("SELECT message FROM audit WHERE verb = 'consume' ORDER BY sequence").unwrap();
    let joined: Vec<&str> = rows.as_array().unwrap().iter().map(|row| row["message"].as_str().unwrap()).collect();
    assert_eq!(joined, ["hub/2", "hub/3", "cluster/a"]);
}
