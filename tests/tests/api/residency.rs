//! Tests that a namespace that is granted only one region has no data or credentials outside that region.

use std::path::Path;
use std::process::Command;

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::wait::wait_for;

#[track_caller]
fn run(api: &Api, line: &str) -> String {
    api.fluvial(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

#[track_caller]
fn until_rows(api: &Api, sql: &str, expected: &[&str]) {
    wait_for(2 * DEADLINE, sql, || {
        let rows = api.fluvial(&["query", "-o", "csv", sql])?;
        if rows.lines().skip(1).map(str::trim).eq(expected.iter().copied()) { Ok(()) } else { Err(rows) }
    });
}

fn has(folder: &Path, text: &str) -> bool {
    Command::new("grep").args(["-rqaF", "-e", text]).arg(folder).status().unwrap().success()
}

// The SQL table `outside_grants` lists the copies and snapshots that remain outside the granted places. Users can
// remove such copies.
//
// Only an administrator can migrate a copy out of a folder that is not granted.
// A paused job has lost its mounts, so it may fail when it resumes. A source that a cutover left outside can no longer
// be written.
// An agent also gets the keys of a cancelled operation, to clean up.
// `fluvial schedule explain` and Kueue's dispatcher also rank clusters that are not granted. Such a cluster still gets
// no data.
//
// `outside_grants` does not list exports, restored directories or the copies of deleted datasets, and covers only the
// newest 200 snapshots of each repository.
// Promise: grants/choices
// Promise: grants/narrowed
#[test]
fn data_keeps_to_its_region_and_waits_where_a_grant_is_narrowed() {
    const CACHES: &str = "select cluster || ' ' || phase from cache_locations order by 1";
    const OUTSIDE: &str = "select kind || ' ' || coalesce(storage, repository) from outside_grants order by 1";
    const PAUSED: &str =
        "select name from operations where phase = 'Paused' and message like '%AccessGrants: default%'";
    let mut fleet = Federation::start_with_init_arguments(1, &[], &["--separate-teams"]);
    let minio = Minio::start();
    for name in ["abroad", "berlin", "paris"] {
        fleet.add_member(name);
        fleet.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    }
    let admin = &fleet.api;
    let folder = fleet.folder();
    let label = |object: &str, label: &str| admin.kubectl(&["label", "--overwrite", object, label]).unwrap();
    let user = &Api { kubeconfig: folder.join("ann.kubeconfig") };
    run(admin, &format!("user create ann -f {}", user.kubeconfig.display()));
    admin.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann"]).unwrap();
    run(admin, "namespace allow default --cluster region=eu --storage region=eu --repository region=eu");
    admin.path_storage("archive", "abroad", &folder.join("archive"));
    admin.path_storage("disk", "paris", &folder.join("disk"));
    std::fs::write(folder.join("password"), "password").unwrap();
    run(
        admin,
        &format!(
            "repository create vault --cluster paris --uri file://{0}/vault --password file:{0}/password",
            folder.display()
        ),
    );
    for object in ["cluster/berlin", "cluster/paris", "storage/disk", "backuprepository/vault"] {
        label(object, "region=eu");
    }
    minio.create_bucket("raw");
    minio.put_object("raw", "d/salaries.csv", b"marker-of-the-region");
    wait_for(DEADLINE, "the role", || user.fluvial(&["dataset", "list"]));

    user.fluvial_with(&["dataset", "create", "d", "--mount", "s3://raw/d", "--wait"], &s3_options(&minio)).unwrap();
    assert_eq!(run(user, "dataset cat d:salaries.csv").trim(), "marker-of-the-region");
    run(user, "placement create everywhere --dataset d");
    until_rows(user, CACHES, &["berlin Ready", "paris Ready"]);
    assert!(has(&fleet.member_dir("berlin"), "salaries.csv"));
    let plan = run(user, "protect d --copies 1 --dry-run");
    assert!(plan.contains("disk") && !plan.contains("archive"), "{plan}");
    run(user, "backup d --repository vault --wait");
    run(user, "sync d --to disk --follow --interval 1s --name follower");
    until_rows(user, "select state from homes", &["Ready"]);
    until_rows(user, OUTSIDE, &[]);

    label("storage/disk", "region=us");
    label("cluster/paris", "region-");
    until_rows(user, CACHES, &["berlin Ready"]);
    until_rows(user, PAUSED, &["follower"]);
    until_rows(user, OUTSIDE, &["mirror disk", "snapshot vault"]);
    Federation::until_cache_is_empty(&fleet.member_dir("paris"));
    assert!(has(&folder.join("disk"), "marker-of-the-region"));
    minio.put_object("raw", "d/later.csv", b"written-later");
    label("cluster/paris", "region=eu");
    label("storage/disk", "region=eu");
    wait_for(2 * DEADLINE, "the next pass", || folder.join("disk/d/later.csv").metadata());
    until_rows(user, OUTSIDE, &[]);

    label("storage/disk", "region=us");
    label("cluster/paris", "region-");
    until_rows(user, PAUSED, &["follower"]);
    run(user, "op cancel follower");
    until_rows(user, "select phase from operations where name = 'follower'", &["Cancelled"]);
    run(user, "dataset delete d --remove-copies --allow-loss");
    assert!(!folder.join("disk/d/salaries.csv").exists());

    for text in [&minio.secret_key, "salaries.csv", "marker-of-the-region"] {
        assert!(!has(&fleet.member_dir("abroad"), text), "{text}");
    }
}
