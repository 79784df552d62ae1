//! Tagged versions outlast syncs, migrations and their source, and cost only the files that differ.

use std::fs;
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::{run, small_dataset, states, until_file};

/// Lists the files of copies and of kept versions, without Fluvial's ownership records and descriptions.
fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        _ if path.ends_with(".fluvial-versions/claims") || path.ends_with(".fluvial-versions/catalog") => Vec::new(),
        Ok(entries) => entries.flatten().flat_map(|entry| files_below(&entry.path())).collect(),
        Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
    }
}

fn bytes_below(path: &Path) -> u64 {
    files_below(path).iter().flat_map(fs::metadata).map(|found| found.len()).sum()
}

#[track_caller]
fn until_states(api: &Api, expected: &[&str]) {
    wait_for(DEADLINE, "the homes", || match states(api) {
        found if found == expected => Ok(()),
        _ => Err(api.get("dataset", "d")),
    });
}

/// Checks that a tagged version survives ten syncs. `used` returns the space used in the Storage `cold`.
fn tag_outlasts_ten_syncs(up: &Up, used: impl Fn() -> u64) {
    const SIZE: usize = 100_000;
    const LARGE: usize = 9 << 20;
    let api = &up.api;
    let source = up.folder().join("source");
    let contents = |file: u64, round: u64| tree::bytes(file + 100 * round, if file == 0 { LARGE } else { SIZE });
    fs::create_dir_all(source.join("part")).unwrap();
    (0..8).for_each(|n| fs::write(source.join(format!("part/{n}")), contents(n, 0)).unwrap());
    api.path_dataset("d", &source);
    run(api, "sync d --to cold --wait", 0, "verified 8 file");
    run(api, "dataset tag d v1", 0, "cold");
    let before = used();

    fs::remove_file(source.join("part/7")).unwrap();
    for round in 1..=10 {
        let file = if round == 5 { 0 } else { 1 + round % 3 };
        fs::write(source.join(format!("part/{file}")), contents(file, round)).unwrap();
        run(api, "sync d --to cold --wait --keep 0", 0, "1 changed");
    }
    fs::remove_dir_all(&source).unwrap();
    assert_eq!(used() - before, (LARGE + 3 * SIZE) as u64);
    api.wait_until("storage", "cold", "/status/usedBytes", |bytes| *bytes == used());
    run(api, "verify d", 0, "is intact");
    for n in 0..8 {
        let output = api.command().args(["dataset", "cat", &format!("d@v1:part/{n}")]).output().unwrap();
        assert!(output.stdout == contents(n, 0), "{n}: {}", String::from_utf8_lossy(&output.stderr));
    }
    let mounted = Mounted::new(api, "d@v1", up.folder().join("mounted"));
    assert!((0..8).all(|n| fs::read(mounted.directory.join(format!("part/{n}"))).unwrap() == contents(n, 0)));
    mounted.end(api);
    run(api, "dataset cat d@2:part/2", 1, "no copy of version 2");
    run(api, "delete storage cold --remove-copies", 1, "the last copy that keeps version 1 (v1)");

    api.path_storage("back", "a", &up.folder().join("back"));
    run(api, "sync d@v1 --to back --wait", 0, "version 1 (v1)");
    assert!((0..8).all(|n| fs::read(up.folder().join(format!("back/d/part/{n}"))).unwrap() == contents(n, 0)));
    assert_eq!(api.get("dataset", "d").unwrap()["status"]["version"], 11);

    run(api, "dataset untag d v1", 0, "");
    api.wait_until("storage", "cold", "/status/usedBytes", |bytes| *bytes == before - SIZE as u64);
    assert_eq!(used(), before - SIZE as u64);
}

// Before a pass replaces or removes a file of a kept version, it saves the file under its digest in
// `STORAGE/.fluvial-versions/`.
//
// A version stays in the history if it is tagged, current, in use, a restore point, or the version that a copy has, or
// holds the lineage of such a version. Of the others, those that jobs wrote and the last of each day stay longest.
#[test]
fn a_tag_outlasts_ten_syncs_to_a_directory_and_the_source() {
    let up = Up::start(1, &["a"]);
    up.api.path_storage("cold", "a", &up.folder().join("cold"));
    tag_outlasts_ten_syncs(&up, || bytes_below(&up.folder().join("cold")));
}

#[test]
fn a_tag_outlasts_ten_syncs_to_a_bucket_and_the_source() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    minio.create_bucket("data");
    up.api.s3_storage("cold", "a", "data", &minio);
    tag_outlasts_ten_syncs(&up, || {
        minio.keys("data").iter().map(|key| minio.get_object("data", key).len() as u64).sum()
    });
}

// When a new copy replaces an old one, the old copy stays until its kept versions have been transferred. If no agent
// reaches both, the condition `KeptFilesMaintained` says so; run `fluvial migrate NAME@REF` for each version.
//
// Links and Quotas do not limit a handover.
#[test]
fn a_replaced_home_hands_over_what_differs_or_stays() {
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let used = || ["one", "two"].map(|name| bytes_below(&up.folder().join(name)));
    run(api, "dataset tag d v1 --allow-loss", 0, "no Storage has a copy");
    run(api, "migrate d@v1 --to one --wait", 0, "version 1 (v1)");
    for (file, target, state, expected) in
        [("1", "one", "one copy Ready", [66, 0]), ("2", "two --mode move", "two copy Ready", [0, 72])]
    {
        fs::write(source.join(file), "EDITED").unwrap();
        run(api, &format!("migrate d --to {target} --wait"), 0, "has version 1 (v1)");
        until_states(api, &[state]);
        assert_eq!(used(), expected);
        (0..3).for_each(|n| drop(run(api, &format!("dataset cat d@v1:{n}"), 0, &format!("file {n}"))));
    }

    api.path_storage("far", "b", &up.folder().join("far"));
    run(api, "migrate d --to far --mode move --wait", 0, "stays until");
    api.wait_until("dataset", "d", "/status/conditions", |all| {
        all.as_array().into_iter().flatten().any(|condition| {
            condition["type"] == "KeptFilesMaintained"
                && condition["message"].to_string().contains("no agent reaches both")
        })
    });
    run(api, "migrate d@v1 --to far --wait", 0, "version 1 (v1)");
    until_states(api, &["far copy Ready"; 2]);
    assert_eq!(used(), [0, 0]);
    run(api, "dataset cat d@v1:2", 0, "file 2");
    run(api, "dataset cat d:2", 0, "EDITED");
}

// A copy that a sync takes back to an earlier version also keeps the current one. A follower takes no version.
// An operation on `NAME@REF` copies that version or fails, and does not change the dataset's current version.
#[test]
fn a_chosen_version_is_copied_or_refused_and_the_current_one_stays() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    let vault = up.folder().join("vault");
    let password = up.folder().join("password");
    fs::write(&password, "secret").unwrap();
    let vault = vault.display();
    let password = password.display();
    run(api, &format!("repository create vault --uri file://{vault} --cluster a --password file:{password}"), 0, "");
    run(api, "backup d@1 --repository vault --wait", 0, "of version 1");
    fs::write(source.join("0"), "second").unwrap();
    for line in ["backup d@1 --repository vault --wait", "migrate d@1 --to one --wait"] {
        run(api, line, 1, "SourceChanged");
    }
    run(api, "sync d --to one --wait", 0, "");
    run(api, "sync d@1 --to two --wait", 1, "no copy of version 1");
    run(api, "migrate d@nine --to two --wait", 1, "has no version \"nine\"");
    run(api, "backup d@ --repository vault", 2, "the version after @");
    run(api, "sync d@2 --to two --follow", 1, "spec.version");
    run(api, "sync d --to two --path .fluvial-versions/x --wait", 1, "kept for earlier versions");

    run(api, "dataset tag d good", 0, "");
    fs::write(source.join("0"), "third!").unwrap();
    run(api, "sync d --to one --wait", 0, "");
    fs::remove_dir_all(&source).unwrap();
    run(api, "backup d@good --repository vault --wait", 0, "of version 2");
    run(api, "restore e --from default/d --repository vault --to two --wait", 0, "");
    run(api, "dataset cat e:0", 0, "second");
    for (line, contents) in
        [("sync d@good --to one --wait --keep 0", "second"), ("sync d@3 --to one --wait --keep 0", "third!")]
    {
        run(api, line, 0, "1 changed");
        assert_eq!(fs::read_to_string(mirror.join("0")).unwrap(), contents);
        run(api, "dataset cat d:0", 0, "third!");
    }

    api.wait_until("dataset", "d", "/status/homes/0/keptBytes", |bytes| *bytes == 6);
    fs::write(&files_below(&up.folder().join("one/.fluvial-versions"))[0], "rotten").unwrap();
    assert!(!run(api, "dataset cat d@good:0", 1, "").contains("rotten"));
    run(api, "verify d", 1, "has lost files of version 2 (good), such as \"0\"");
    run(api, "dataset cat d@good:1", 0, "file 1");
    assert!(!run(api, "dataset versions d@good", 0, "incomplete").contains("source"));
    run(api, "dataset delete d --remove-copies --allow-loss", 0, "deleted");
    assert_eq!(bytes_below(&up.folder().join("one")), 0);
}

// While a dataset is rolled back, a sync copies that version. Followers and cutovers wait until the rollback ends.
// `dataset tag --allow-loss` sets a tag as a mere name, which the dataset's condition `VersionsKept` then names. A
// cutover names the tags that it puts at risk.
// `dataset tag` counts the files of the version's copies, and fails if nothing keeps its bytes.
//
// During a rollback, the dataset's folder or URI still means the files that are there now.
#[test]
fn a_rollback_holds_through_syncs_and_a_cutover_names_the_tags_at_risk() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    run(api, "sync d --to one --follow --interval 1s --name follower --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    api.wait_until("dataset", "d", "/status/homes/0/kept/0", |root| root.is_string());
    fs::write(source.join("0"), "second").unwrap();
    api.wait_until("dataset", "d", "/status/version", |number| *number != 1);

    run(api, "dataset rollback d@v1", 0, "");
    api.wait_until("datamigrate", "follower", "/status/message", |text| {
        text.to_string().contains("rollback to version 1")
    });
    run(api, "sync d --to one --wait", 0, "to which the dataset is rolled back");
    until_file(&mirror.join("0"), "file 0");
    run(api, "dataset cat d:0", 0, "file 0");
    run(api, "dataset rollback d --release", 0, "");
    until_file(&mirror.join("0"), "second");

    run(api, "cutover d --to one", 0, "version 1 (v1) is not kept");
    fs::write(mirror.join("1"), "FILE 1").unwrap();
    run(api, "dataset cat d@v1:0", 0, "file 0");
    run(api, "dataset cat d@v1:1", 1, "before it could be set aside");
}
