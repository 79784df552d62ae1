//! Sync, verify and cutover as people run them, and migrations of sources that change or have bad files.

mod accounts;
mod adoption;
mod archived;
mod counts;
mod cutover;
mod deletion;
mod headers;
mod kept;
mod large_buckets;
mod live;
mod loads;
mod locks;
mod mishaps;
mod moves;
mod new_buckets;
mod owners;
mod ownership;
mod protect;
mod protection;
mod races;
mod registered;
mod restore_points;
mod rules;
mod server_side;
mod successors;
mod tables;
mod through;
mod undo;
mod versions;
mod volumes;
mod writers;

use std::fs;
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// Runs a command that must exit with `code` and print `expected`.
#[track_caller]
pub fn run(api: &Api, line: &str, code: i32, expected: &str) -> String {
    let output = api.command().args(line.split(' ')).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(expected), "`{line}`: {}\n{text}", output.status);
    text
}

fn states(api: &Api) -> Vec<String> {
    let rows = api.query("select storage || ' ' || kind || ' ' || state as home from homes order by 1").unwrap();
    rows.as_array().unwrap().iter().map(|row| row["home"].as_str().unwrap().to_owned()).collect()
}

#[track_caller]
fn until_file(path: &Path, contents: &str) {
    wait_for(DEADLINE, "the file", || match fs::read_to_string(path) {
        Ok(found) if found == contents => Ok(()),
        other => Err(other),
    });
}

/// Creates the dataset `d` with the files `0` to `9`, and the Storages `one` and `two`.
fn small_dataset(api: &Api, folder: &Path) -> PathBuf {
    let source = folder.join("source");
    fs::create_dir_all(&source).unwrap();
    (0..10).for_each(|n| fs::write(source.join(n.to_string()), format!("file {n}")).unwrap());
    api.path_dataset("d", &source);
    ["one", "two"].into_iter().for_each(|name| api.path_storage(name, "a", &folder.join(name)));
    source
}

// Without `--path`, a sync updates the copy that the dataset already has in the Storage.
//
// Limits: a pass recognises a rename only if the old name is gone, so swapped names and rotated logs are transferred
// again. Of an incomplete copy, only the kept versions can be read through Fluvial.
// Renamed files do not count against `--max-delete`, except links and the files of a directory that a link has
// replaced. If they turn out to have other contents, the old files stay.
// Promise: ownership/overlap
// Promise: sync/max-delete
#[test]
fn sync_plans_limits_deletions_and_leaves_other_files_alone() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/train");
    run(api, "sync d --to one --path train --wait", 0, "verified 10 file");
    assert_eq!((tree::difference(&source, &mirror), states(api)), (String::new(), vec!["one mirror Ready".into()]));
    run(api, "dataset rescan d", 0, "nothing changed");
    fs::write(mirror.join("theirs"), "theirs").unwrap();

    (0..6).for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
    let plan = run(api, "sync d --to one --dry-run", 0, "the real run would stop: 6 of the copy's 10 files");
    assert!(plan.contains("  - 5\n") && plan.contains("Would remove 6 files in"), "{plan}");
    run(api, "sync d --to one --wait", 1, "--max-delete 6");
    assert!(mirror.join("0").exists() && states(api) == ["one mirror Ready"]);
    run(api, "sync d --to one --wait --max-delete 6", 0, "6 removed");

    api.path_dataset("other", &source);
    run(api, "sync other --to one --path train/inner --wait", 1, "overlaps a copy of dataset d");
    run(api, "sync d --to one --path ../out --wait", 1, "spec.to.storage.path");
    api.path_storage("around", "a", up.folder());
    run(api, "sync d --to around --path source/copy --wait", 1, "overlaps the dataset's source");

    fs::remove_dir_all(&source).unwrap();
    run(api, "sync d --to one --wait", 1, "SourceUnreadable");
    run(api, "dataset cat d:9", 0, "file 9");
    run(api, "sync d --to two --wait", 1, "use --allow-stale");
    assert!(!run(api, "sync d --to two --wait --allow-stale", 0, "took version").contains("up to date"));
    run(api, "migrate d --to two --mode move --wait", 1, "migrate d@2");
    run(api, "migrate d@2 --to two --mode move --wait", 0, "");
    assert_eq!(states(api), ["one mirror Ready", "two copy Ready", "two mirror Ready"]);
    assert!(!up.folder().join("two/d/theirs").exists());
    run(api, "dataset delete d --remove-copies --allow-loss", 0, "deleted");
    assert_eq!(fs::read_dir(&mirror).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["theirs"]);
}

// A sync or migration to a damaged copy repairs it.
// Promise: migrations/old-copies
#[test]
fn migration_looks_at_the_source_and_keeps_a_copy_that_had_far_more() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let home = || PathBuf::from(api.home("d", "one").trim_start_matches("file://"));
    run(api, "migrate d --to one --wait", 0, "complete and verified");
    run(api, "migrate d --to one --dry-run", 0, "already has this version");

    let time = fs::metadata(source.join("3")).unwrap().modified().unwrap();
    fs::write(source.join("3"), "FILE 3").unwrap();
    fs::File::open(source.join("3")).unwrap().set_modified(time).unwrap();
    run(api, "migrate d --to one --dry-run", 0, "Would change 1 file in");
    run(api, "dataset cat d:3", 0, "FILE 3");
    run(api, "migrate d --to one --wait", 0, "6 B transferred");
    api.wait_until("dataset", "d", "/status/homes", |homes| homes[1].is_null());
    fs::remove_file(home().join("4")).unwrap();
    run(api, "migrate d --to one --wait", 0, "repaired");
    assert_eq!(tree::difference(&source, &home()), "");

    (0..9).for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
    run(api, "migrate d --to one --wait", 0, "stays, because it has 9 files more");
    assert_eq!(states(api), ["one copy Ready"; 2]);
    run(api, "migrate d --to one --wait --max-delete 9", 0, "is being removed");
}

// A bad file does not stop the other files.
//
// A pass reports an object that a store refuses, and copies the others. It does the same if the source keeps answering
// with a 5xx error for one object while it serves others. A response that breaks off counts as an outage, and so does a
// 5xx error of the target.
// Promise: migrations/dry-run
#[test]
fn a_bad_file_is_reported_and_costs_nothing_of_what_was_copied() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    minio.create_bucket("data");
    api.s3_storage("cloud", "a", "data", &minio);
    let deep = vec!["x".repeat(250); 4].join("/");
    fs::create_dir_all(source.join(&deep)).unwrap();
    let long = format!("{deep}/{}", "y".repeat(30));
    fs::write(source.join(&long), "long").unwrap();

    run(api, "migrate d --to cloud --dry-run", 0, "1 failed: ");
    for verb in ["migrate", "sync"] {
        run(api, &format!("{verb} d --to cloud --name {verb} --wait"), 1, "Incomplete");
        let rows: Value = serde_json::from_str(&run(api, &format!("op report {verb} -o json"), 0, "")).unwrap();
        assert_eq!((&rows[0]["path"], &rows[0]["reason"], &rows[1]), (&json!(long), &json!("Refused"), &Value::Null));
        run(api, &format!("op report {verb} -o csv"), 0, &format!("path,reason,message,copy\n{long},Refused,"));
        run(api, &format!("op delete {verb}"), 0, "");
    }
    assert_eq!(states(api), ["cloud copy Incomplete", "cloud mirror Incomplete"]);
    // The copies need attention, although their operations are gone.
    let attention = || {
        let answer = api.read("/apis/fluvial.io/v1alpha1/attention?check=damaged").unwrap();
        let items = serde_json::from_str::<Value>(&answer).unwrap()["items"].take();
        items.as_array().unwrap().iter().map(|item| item["state"].clone()).collect::<Vec<_>>()
    };
    assert!(attention().contains(&json!("Incomplete")), "{:?}", attention());
    run(api, "status", 0, "Copies that cannot be used");

    fs::rename(source.join(&long), source.join("short")).unwrap();
    fs::remove_dir_all(source.join("x".repeat(250))).unwrap();
    for verb in ["migrate", "sync"] {
        run(api, &format!("{verb} d --to cloud --name {verb}-2 --wait"), 0, "verified");
        assert_eq!(api.get("datamigrate", &format!("{verb}-2")).unwrap()["status"]["changes"]["bytes"], 4);
    }
    assert_eq!(minio.keys("data").len(), 22);
    assert_eq!(attention().len(), 0);
}

// `fluvial op report` lists the files that a copy lacks, and `fluvial dataset report` lists the files that a scan left
// out.
//
// `op report` and `dataset report` need the right `datasets/tree`. Hub snapshots do not contain the reports.
#[test]
fn what_was_left_out_is_counted_in_every_result_and_listed_whole() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    (0..40).for_each(|n| std::os::unix::fs::symlink("/etc", source.join(format!("link-{n}"))).unwrap());
    run(
        api,
        &format!("dataset create odd --mount {} --option skip_unsupported=true --wait", source.display()),
        0,
        "40 left out",
    );
    assert_eq!(run(api, "dataset report odd", 0, "link-39").lines().count(), 40);
    for (n, line) in
        ["migrate odd --to one", "migrate odd --to one", "migrate odd --to two", "sync odd --to two"].iter().enumerate()
    {
        run(api, &format!("{line} --name op-{n} --wait"), 3, "40 left out");
        assert_eq!(run(api, &format!("op report op-{n}"), 0, "Unsupported link-39").lines().count(), 40);
    }
}

// `--repair` takes each faulty file from another copy or from the source, and writes it only if it has the right
// digest. A sync or migration to a damaged copy repairs it.
//
// If a copy that has become the source differs, the reason is `SourceChanged`, since programs may have written to it.
// Promise: sync/verify
#[test]
fn verify_names_damage_and_repairs_copies_from_each_other() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("two/d");
    run(api, "verify d", 1, "no copy");
    run(api, "migrate d --to one --wait", 0, "");
    run(api, "sync d --to two --wait", 0, "");
    run(api, "verify d", 0, "is intact");
    let home = PathBuf::from(api.home("d", "one").trim_start_matches("file://"));
    // The size and the time stay, so only reading the file shows the damage.
    restore_points::rot(&mirror.join("1"));
    run(api, "verify d --storage one", 0, "is intact");
    run(api, "verify d --storage two", 1, "two/d/1: its contents differ");
    assert_eq!(states(api), ["one copy Ready", "two mirror Damaged"]);
    run(api, "status", 0, "two/d is damaged");

    fs::remove_file(home.join("2")).unwrap();
    let retired = up.folder().join("retired");
    fs::rename(&source, &retired).unwrap();
    run(api, "verify d --repair", 0, "1 repaired");
    assert_eq!([tree::difference(&retired, &home), tree::difference(&retired, &mirror)], ["", ""]);
    assert_eq!(states(api), ["one copy Ready", "two mirror Ready"]);

    [&home, &mirror].into_iter().for_each(|copy| fs::remove_file(copy.join("3")).unwrap());
    run(api, "verify d --repair", 1, "/3: it is missing");
    api.fluvial(&["verify", "d", "--repair", "--schedule", "*/2 * * * * *", "--name", "weekly"]).unwrap();
    wait_for(DEADLINE, "the report of a run", || match api.fluvial(&["op", "report", "weekly"]) {
        Ok(report) if report.contains("/3: it is missing") => Ok(()),
        other => Err(other),
    });
    fs::rename(&retired, &source).unwrap();
    [&home, &mirror].into_iter().for_each(|copy| until_file(&copy.join("3"), "file 3"));
}

// The SQL table `syncs` shows each follower's lag: the copy has every change that is older than that.
//
// Limits: the lag may be wrong by 10% or about a minute. While nothing changes, `passes` and `synced_at` advance only
// about once an hour.
//
// A follower (`sync --follow`) is a sync that keeps running. After a failure it shows the reason, and tries again.
// Promise: sync/undo
#[test]
fn follower_watches_its_folder_shows_its_lag_and_ends_with_a_cutover_under_a_mount() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    let mounted = Mounted::new(api, "d", up.folder().join("mounted"));
    run(api, "sync d --to one --follow --interval 1h --name follower --wait", 0, "Following");
    fs::create_dir_all(source.join("made/below")).unwrap();
    for text in ["with its directory", "in a new directory"] {
        fs::write(source.join("made/below/file"), text).unwrap();
        until_file(&mirror.join("made/below/file"), text);
    }
    fs::remove_dir_all(source.join("made")).unwrap();
    wait_for(DEADLINE, "the removal", || if mirror.join("made").exists() { Err(()) } else { Ok(()) });
    api.fluvial(&["sync", "d", "--to", "two", "--schedule", "*/2 * * * * *", "--name", "nightly"]).unwrap();
    fs::write(source.join("new"), "new").unwrap();
    ["one/d/new", "two/d/new", "mounted/new"].into_iter().for_each(|path| until_file(&up.folder().join(path), "new"));
    run(api, "op delete nightly", 0, "");
    assert_eq!(
        api.query("select name, lag_seconds < 60 as near from syncs").unwrap(),
        json!([{ "name": "follower", "near": 1 }])
    );
    run(api, "status", 0, "LAG");
    assert!(api.read("/metrics").unwrap().contains(r#"fluvial_sync_lag_seconds{storage="one"}"#));

    fs::write(mirror.join("their [notes]*"), "theirs").unwrap();
    run(api, "cutover d --to one", 0, "are equal, except for 1 entry:\n  1 only at the target");
    api.complete("follower");
    let retired = up.folder().join("retired");
    fs::rename(&source, &retired).unwrap();
    run(api, "dataset rescan d", 0, "nothing changed");
    assert_eq!(fs::read_to_string(up.folder().join("mounted/7")).unwrap(), "file 7");
    fs::write(mirror.join("later"), "later").unwrap();
    run(api, "dataset rescan d", 0, "12 files");
    until_file(&up.folder().join("mounted/later"), "later");
    run(api, "sync d --to one --wait", 1, "has been the dataset's source");

    fs::rename(&retired, &source).unwrap();
    run(api, "cutover d --undo", 1, "1 added, 0 changed, 0 removed");
    run(api, "cutover d --undo --abandon-changes", 0, "not copied back");
    assert_eq!(api.get("dataset", "d").unwrap()["status"]["files"], 11);
    run(api, "sync d --to one --wait", 0, "11 unchanged");
    assert!(mirror.join("later").exists());
    mounted.end(api);
}

// Promise: limits/budget
#[test]
fn sync_and_repair_work_over_a_relay() {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--listen".into(), "127.0.0.1:0".into()];
    for name in ["a", "b"] {
        federation.add_member(name);
        federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    }
    let api = &federation.api;
    let folder = federation.folder();
    api.path_storage("here", "a", &folder.join("source"));
    api.path_storage("there", "b", &folder.join("there"));
    let source = small_dataset(api, folder);
    api.apply("apiVersion: fluvial.io/v1alpha1\nkind: Link\nmetadata: {name: l}\nspec: {from: a, to: b, egressPricePerGB: 1.0e9}").unwrap();
    run(api, "sync d --to there --dry-run", 0, "Route:");
    run(api, "sync d --to there --max-cost 5 --wait", 1, "60.00 exceeds");
    run(api, "sync d --to there --wait", 0, "verified 10 file");
    fs::rename(source.join("1"), source.join("renamed")).unwrap();
    fs::write(source.join("2"), "22").unwrap();
    run(api, "sync d --to there --max-cost 5 --wait", 0, "1 changed, 1 renamed, 8 unchanged.");
    fs::remove_file(folder.join("there/d/5")).unwrap();
    run(api, "verify d --repair", 0, "1 repaired");
    assert_eq!(tree::difference(&source, &folder.join("there/d")), "");
}

// A change in a source folder starts a pass without waiting for the interval. If the folder cannot be watched, the
// follower says why, and full passes find the changes.
// A follower lists both ends in full once every `--interval`.
// The SQL table `syncs` shows each follower's lag: the copy has every change that is older than that.
//
// A watch is subject to inotify's limits, and misses writes through `mmap` or another hard link. Network file systems,
// FUSE, Kubernetes nodes and sources with `followLinks` cannot be watched.
//
// `--follow --dry-run` shows how many requests the listings make in a month.
#[test]
fn a_follower_that_cannot_watch_says_why_and_lists_both_ends_until_it_is_paused() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let mirror = up.folder().join("one/d");
    run(api, "dataset set-source d --follow-links --wait", 0, "");
    run(api, "sync d --to one --follow --interval 1s --name follower --wait", 0, "Following");
    api.wait_until("datamigrate", "follower", "/status/follow/watch", |why| why.to_string().contains("follows links"));
    // Waits until the follower only polls. From then on, a pass starts only if the agent's own listing finds a change.
    let until_idle = || {
        api.wait_until("datamigrate", "follower", "/status/follow", |follow| {
            follow["polls"]["replacePasses"] == true && follow["lagBoundSeconds"].is_u64()
        });
    };

    until_idle();
    fs::write(source.join("new"), "new").unwrap();
    until_file(&mirror.join("new"), "new");
    until_idle();
    fs::remove_file(mirror.join("3")).unwrap();
    until_file(&mirror.join("3"), "file 3");

    until_idle();
    run(api, "op pause follower", 0, "");
    api.wait_until("datamigrate", "follower", "/status", |status| {
        status["phase"] == "Paused" && status["follow"]["lagBoundSeconds"].is_null()
    });
}
