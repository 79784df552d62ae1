//! Tests the protection of datasets: confirmed copies, rules that repair them, draining a Storage, and lost sources.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::{run, small_dataset, until_file};

/// Runs an SQL query, and returns each row as a line of CSV without the header.
pub(super) fn column(api: &Api, sql: &str) -> Vec<String> {
    let text = api.fluvial(&["query", "-o", "csv", sql]).unwrap();
    text.lines().skip(1).map(|line| line.trim().to_owned()).collect()
}

#[track_caller]
pub(super) fn until_rows(api: &Api, sql: &str, expected: &[&str]) {
    wait_for(2 * DEADLINE, sql, || Some(column(api, sql)).filter(|rows| rows != expected).map_or(Ok(()), Err));
}

pub(super) const HOMES: &str = "select dataset || ' ' || storage || ' ' || state from homes order by 1";
const AT_RISK: &str = "select name from datasets where at_risk order by 1";

fn priced_storage(api: &Api, folder: &Path, name: &str, more: &str) {
    run(api, &format!("storage create {name} --cluster a --uri {}/{name} {more}", folder.display()), 0, "created");
}

// The plan names the copies that a rule will remove.
// Deleting a rule removes no copy, and `--remove-copies` is refused for the copies that a rule maintains.
//
// During the alarm, a cutover needs `--max-delete`. If the first copy is lost, another takes its role, and all of that
// copy's files are written once more.
//
// Among Storages, a rule prefers a value of `spreadBy` other than the source's, then a Storage that already has a copy,
// then the lowest `pricePerGbMonth`, and then the most room.
// Promise: protection/follows
// Promise: protection/repair
// Promise: protection/damage
#[test]
fn rule_chooses_follows_and_repairs_and_keeps_damage_from_spreading() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    priced_storage(api, folder, "cheap", "--cloud x --price-per-gb-month 0.01");
    priced_storage(api, folder, "twin", "--cloud x --price-per-gb-month 0.02");
    priced_storage(api, folder, "full", "--cloud y --price-per-gb-month 0.001 --capacity 10");
    priced_storage(api, folder, "dear", "--cloud z --price-per-gb-month 0.05");

    let rule = "protect d --spread-by cloud --interval 1s --copies";
    let plan = run(api, &format!("{rule} 2 --dry-run"), 0, "not chosen: full: it has no room");
    assert!(
        plan.contains("twin: it has the same cloud as cheap") && plan.contains("nothing says which cloud"),
        "{plan}"
    );
    assert_eq!(column(api, "select name from copy_rules"), [""; 0]);
    run(api, "sync d --to one --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    fs::write(source.join("0"), "second").unwrap();
    run(api, "sync d --to one --wait", 0, "");
    let said = run(api, &format!("{rule} 2 --wait"), 0, "2 copies of version 2");
    assert!(said.contains("/cheap/") && said.contains("/dear/"), "{said}");
    let kept = "select storage from copies where kind = 'kept' and state = 'Ready' order by 1";
    assert_eq!(column(api, kept), ["cheap", "dear", "one"]);
    run(api, "delete storage cheap --remove-copies", 1, "rule d keeps its copy in cheap");

    fs::write(folder.join("third"), "third").unwrap();
    fs::rename(folder.join("third"), source.join("1")).unwrap();
    until_file(&folder.join("cheap/d/1"), "third");
    until_file(&folder.join("dear/d/1"), "third");

    // Replace all files in one atomic step. If a scan saw only a few of the changes, it would not block the next pass,
    // which would then copy all of them.
    let encrypted = folder.join("encrypted");
    fs::create_dir(&encrypted).unwrap();
    (0..10).for_each(|n| fs::write(encrypted.join(n.to_string()), "ransom").unwrap());
    until_rows(api, "select name from operations where finished_at is null", &[]);
    renameat2(AT_FDCWD, &encrypted, AT_FDCWD, &source, RenameFlags::RENAME_EXCHANGE).unwrap();
    let risk = wait_for(DEADLINE, "the refusal", || {
        let risk = column(api, "select risk from datasets").concat();
        if risk.contains("if the change is meant") { Ok(risk) } else { Err(risk) }
    });
    for storage in ["cheap", "dear"] {
        assert_eq!(fs::read_to_string(folder.join(storage).join("d/9")).unwrap(), "file 9");
    }
    run(
        api,
        risk.split('`').nth(1).unwrap().strip_prefix("fluvial ").map(|line| format!("{line} --wait")).as_ref().unwrap(),
        0,
        "",
    );
    until_file(&folder.join("cheap/d/9"), "ransom");
    until_file(&folder.join("dear/d/9"), "ransom");
    until_rows(api, AT_RISK, &[]);

    fs::remove_dir_all(folder.join("dear/d")).unwrap();
    until_file(&folder.join("dear/d/9"), "ransom");
    until_rows(api, AT_RISK, &[]);
    fs::write(folder.join("cheap/d/5"), "rotten").unwrap();
    run(api, &format!("{rule} 2 --verify-every 2s"), 0, "configured");
    until_file(&folder.join("cheap/d/5"), "ransom");

    run(api, &format!("{rule} 3 --verify-every= --wait"), 1, "only 2 of 3 copies have a Storage");
    run(api, &format!("{rule} 1 --wait"), 0, "1 copy of version");
    until_rows(api, HOMES, &["d cheap Ready", "d one Ready"]);
    assert_eq!(fs::read_dir(folder.join("dear/d")).unwrap().count(), 0);
    assert_eq!(tree::difference(&source, &folder.join("cheap/d")), "");
    run(api, "delete copyrule d", 0, "");
    until_rows(api, "select count(wanted_copies) from datasets", &["0"]);
    assert_eq!(column(api, HOMES), ["d cheap Ready", "d one Ready"]);
}

// You can change the `spec.cluster` and the keys of a Storage in a bucket, and the Storage keeps its copies.
//
// A source inside the folder of a Storage belongs to that Storage's cluster.
//
// A Storage with `spec.draining` takes no new copies, and each of its copies moves to another Storage with its kept
// versions. `fluvial storage drain` exits with 1 if a copy cannot be moved.
//
// A copy that is a dataset's source stays until the dataset is cut over again. Followers that write to a draining
// Storage wait until they are cancelled.
#[test]
fn drain_moves_copies_with_their_tags_and_a_bucket_changes_its_cluster() {
    let up = Up::start(1, &["a", "b"]);
    let mut minio = Minio::start();
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "delete storage two", 0, "");
    run(api, "sync d --to one --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    fs::write(source.join("0"), "second").unwrap();
    run(api, "sync d --to one --wait", 0, "");
    fs::remove_dir_all(&source).unwrap();
    run(api, "storage drain one", 1, "only 0 of 1 copies have a Storage (one: it is being drained)");
    run(api, "sync d --to one --wait", 1, "is being drained");
    minio.create_bucket("new");
    api.s3_storage("new", "a", "new", &minio);
    run(api, "storage drain one", 0, "can go");
    assert_eq!(fs::read_dir(folder.join("one/d")).unwrap().count(), 0);
    run(api, "delete storage one", 0, "");

    minio.rotate_key();
    run(api, &format!("storage set new --cluster b {}", s3_options(&minio).join(" ")), 0, "configured");
    until_rows(api, "select cluster || ' ' || state from homes", &["b Ready"]);
    assert_eq!(run(api, "dataset cat d@v1 0", 0, ""), "file 0");
    assert_eq!(minio.get_object("new", "d/0"), b"second");
}

// A migration or a backup that reads from a copy switches to the source if that copy stops answering.
//
// A pass that reads the source, or through a relay, waits instead of switching.
#[test]
fn migration_reads_the_source_when_the_copy_does_not_answer() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    minio.create_bucket("far");
    api.s3_storage("far", "a", "far", &minio);
    api.kubectl(&["patch", "storage", "far", "--type=merge", "-p", r#"{"spec":{"checkEvery":"2s"}}"#]).unwrap();
    run(api, "migrate d --to far --wait", 0, "");
    minio.hang();
    run(api, "migrate d --to one --wait --timeout 60s", 0, "complete and verified");
    assert_eq!(tree::difference(&source, Path::new(api.home("d", "one").strip_prefix("file://").unwrap())), "");

    until_rows(api, HOMES, &["d far Unreachable", "d one Ready"]);
    assert_eq!(column(api, "select state from storages where name = 'far'"), ["Unreachable"]);
    minio.resume();
    until_rows(api, HOMES, &["d far Ready", "d one Ready"]);
}

// `fluvial dataset tag` warns if it could not record the tag in the claim of a copy.
// A cutover from a lost source ends the followers that read the old source, so they overwrite nothing if it returns.
//
// If the source is lost during a pass, the last complete version stays a restore point. An agent that was frozen or cut
// off during a pass can still write a few files when it comes back; `fluvial verify` finds them.
// Promise: protection/at-risk
// Promise: protection/source-lost
#[test]
fn a_cloud_is_lost_with_its_agent_and_its_bucket() {
    let mut fleet = Federation::start(1, &["east", "west"]);
    let east = Minio::start();
    let others = Minio::start();
    let api = fleet.api.clone();
    let disk = fleet.folder().join("disk");
    let api = &api;
    until_rows(api, "select count(*) from clusters where state = 'Ready'", &["2"]);
    for (cloud, cluster, minio, price) in [
        ("east", "east", &east, 1),
        ("west", "west", &others, 2),
        ("north", "west", &others, 3),
        ("south", "west", &others, 4),
    ] {
        minio.create_bucket(cloud);
        let options = s3_options(minio).join(" ");
        let line = format!(
            "storage create {cloud} --cluster {cluster} --uri s3://{cloud} --cloud {cloud} --price-per-gb-month {price}"
        );
        run(api, &format!("{line} {options}"), 0, "created");
    }
    for (name, minio) in [("gone", &east), ("safe", &others)] {
        minio.create_bucket("raw");
        minio.put_object("raw", "file", name.as_bytes());
        api.s3_dataset(name, "raw", minio);
    }
    fs::create_dir(&disk).unwrap();
    fs::write(disk.join("file"), "old").unwrap();
    run(api, &format!("dataset create disk --mount {} --cluster east --wait", disk.display()), 0, "");
    run(api, "sync disk --to west --follow --interval 1s --name follower --wait", 0, "");
    run(api, "protect gone safe --name gold --copies 2 --spread-by cloud --replace-after 5s --wait", 0, "2 datasets");
    assert_eq!(
        column(api, HOMES),
        ["disk west Ready", "gone north Ready", "gone west Ready", "safe east Ready", "safe west Ready"]
    );
    assert_eq!(column(api, AT_RISK), [""; 0]);

    fleet.kill_member("east");
    east.hang();
    run(api, "dataset tag safe@1 late", 0, "the tag is not yet recorded in east");
    let healed = "select dataset || ' ' || storage from copies where dataset = 'safe' and kind = 'mirror' and state = 'Ready' order by 1";
    until_rows(api, healed, &["safe north", "safe west"]);
    until_rows(api, AT_RISK, &["disk", "gone"]);
    api.wait_until("datamigrate", "follower", "/status/problem/reason", |reason| reason == "AgentUnreachable");

    run(api, "sync gone --to south --allow-stale --wait --timeout 30s", 0, "verified 1 file");

    run(api, "cutover safe --source-lost", 1, "its source can be listed");
    run(api, "cutover --source-lost --cluster east", 1, "run the command again with --yes");
    run(api, "cutover --source-lost --cluster east --yes --parallelism 3", 0, "2 of 2 datasets");
    let streams = api.kubectl(&["get", "datamigrates", "-o", "jsonpath={.items[*].spec.parallelism}"]).unwrap();
    assert_eq!(streams.trim(), "3 3");
    until_rows(
        api,
        "select name || ' ' || copies from datasets where not at_risk order by 1",
        &["disk 0", "gone 2", "safe 2"],
    );
    others.put_object("west", "disk/file", b"new");

    east.resume();
    fleet.run_member("east");
    until_rows(api, "select storage from homes where dataset = 'safe' order by 1", &["north", "west"]);
    api.wait_until("datamigrate", "follower", "/status/reason", |reason| reason == "CutOver");
    assert_eq!(others.get_object("west", "disk/file"), b"new");
    assert_eq!(east.keys("east"), [""; 0]);
    assert_eq!(others.get_object("south", "gone/file"), b"gone");
}
