//! Damage, and work that is held up, as `status`, `doctor`, SQL, events and the metrics show them.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::steps::file_uri;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Waits until the output has all of `parts`.
#[track_caller]
fn until_shown(output: impl Fn() -> Result<String, String>, parts: &[&str]) {
    wait_for(DEADLINE, &format!("{parts:?}"), || {
        let text = output()?;
        if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
    });
}

fn status(api: &Api) -> Value {
    serde_json::from_str(&api.fluvial(&["status", "-o", "json"]).unwrap()).unwrap()
}

// A schedule has the problem `LastRunFailed` until a run completes or it is paused. A failure counts in
// `fluvial status` and `fluvial_unresolved_failures` until an operation of the same kind, mode, dataset and target
// succeeds.
#[test]
fn a_failure_ends_with_a_later_success_and_a_stuck_follower_shows_everywhere() {
    let fleet = Federation::start(1, &["a"]);
    let api = fleet.api.clone();
    let folder = fleet.folder().to_owned();
    let run = |line: &str| api.fluvial(&line.split(' ').collect::<Vec<_>>());
    let metrics = || api.read("/metrics");
    fs::create_dir(folder.join("source")).unwrap();
    fs::write(folder.join("source/file"), "sound").unwrap();
    fs::write(folder.join("password"), "correct horse battery").unwrap();
    api.path_dataset("photos", &folder.join("source"));
    api.path_storage("disk", "a", &folder.join("disk"));
    run("sync photos --to disk --wait").unwrap();
    assert_eq!(status(&api)["last"], json!({ "backup": null, "check": null, "hubSnapshot": null }));

    fs::write(folder.join("disk/photos/file"), "wrong").unwrap();
    run("verify photos --name damaged --wait").unwrap_err();
    let shown = status(&api);
    assert_eq!([&shown["failed"][0]["name"], &shown["risks"][0]["name"]], ["damaged", "photos"], "{shown}");
    until_shown(metrics, &["unresolved_failures{kind=\"DataMigrate\"} 1", "fluvial_copies{state=\"Damaged\"} 1"]);
    // A repair of one copy, as a rule makes it, resolves the verification of all.
    run("verify photos --storage disk --repair --wait").unwrap();
    assert_eq!(status(&api)["failed"], json!([]));
    run("verify photos --wait").unwrap();
    let vault = file_uri(&folder.join("vault"));
    let password = format!("file:{}", folder.join("password").display());
    run(&format!("repository create vault --uri {vault} --cluster a --password {password}")).unwrap();
    run("backup photos --repository vault --wait").unwrap();
    let shown = status(&api);
    assert_eq!([&shown["failed"], &shown["risks"]], [&json!([]); 2], "{shown}");
    assert!(shown["last"]["check"].is_string() && shown["last"]["backup"].is_string(), "{shown}");
    until_shown(metrics, &["unresolved_failures{kind=\"DataMigrate\"} 0", "fluvial_datasets_at_risk 0"]);
    assert!(!metrics().unwrap().contains("fluvial_last_backup_timestamp_seconds 0"));

    run("sync photos --to disk --follow --interval 1s --name follower --wait").unwrap();
    fs::rename(folder.join("source"), folder.join("away")).unwrap();
    let follower = api.wait_until("datamigrate", "follower", "/status/problem", Value::is_object);
    let reason = format!("{}: ", follower["status"]["problem"]["reason"].as_str().unwrap());
    until_shown(|| run("status"), &["Operations that are stalled", &reason]);
    until_shown(|| run("op list"), &[&reason]);
    until_shown(|| run("describe datamigrate follower"), &["Stalled", "Warning"]);
    let doctor = || Ok(String::from_utf8(api.command().arg("doctor").output().unwrap().stdout).unwrap());
    until_shown(doctor, &["operation default/follower: ", "the last backup was"]);
    until_shown(metrics, &["stuck_operations{kind=\"DataMigrate\"} 1"]);
    let stuck = api.query("select count(*) as n from syncs where failures > 0 and problem is not null").unwrap();
    assert_eq!(stuck[0]["n"], 1);

    let stranger = Api { kubeconfig: folder.join("stranger") };
    run(&format!("user create stranger -f {}", stranger.kubeconfig.display())).unwrap();
    let shown = status(&stranger);
    assert_eq!([&shown["unreachable"], &shown["risks"], &shown["stuck"]], [&json!([]); 3], "{shown}");
    assert_eq!(shown["last"], json!({ "backup": null, "check": null }));

    fs::rename(folder.join("away"), folder.join("source")).unwrap();
    until_shown(|| run("describe datamigrate follower"), &["Recovered"]);
    until_shown(metrics, &["stuck_operations{kind=\"DataMigrate\"} 0"]);
}
