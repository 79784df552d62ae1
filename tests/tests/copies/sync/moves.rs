//! Moves that name only their two folders or URIs: the cutover, late writes, and the way back.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::minio::Minio;

use super::run;

const CUTOVER: &str = "cutover s3://live --to s3://moved";
const VERIFY: &str = "verify s3://live s3://moved --old-source";
const REPAIR: &str = "verify s3://live s3://moved --old-source --repair";
const UNDO: &str = "cutover s3://live --to s3://moved --undo";

/// The options that put the source of a command on one server, and its target on another.
fn options(source: &Minio, target: &Minio) -> String {
    let of_end = |(end, minio): (&str, &Minio)| {
        format!(
            "--option {end}.endpoint={} --secret-option {end}.access_key_id={} --secret-option {end}.secret_access_key={}",
            minio.endpoint, minio.access_key, minio.secret_key
        )
    };
    [("source", source), ("target", target)].map(of_end).join(" ")
}

/// Every object of a bucket, as the tests' own S3 client reads it.
fn objects(minio: &Minio, bucket: &str) -> BTreeMap<String, Vec<u8>> {
    let keys = minio.all_keys(bucket).into_iter().filter(|key| !key.starts_with(".fluvial-versions/"));
    keys.map(|key| (key.clone(), minio.get_object(bucket, &key))).collect()
}

/// Starts a follower and tries a cutover while a program writes to the old bucket. Returns what the cutover has said.
fn cut_over_under_a_writer(api: &Api, old: &Minio, pair: &str) -> String {
    std::thread::scope(|scope| {
        let commands = scope.spawn(|| {
            run(api, &format!("sync {pair} --follow --until-reboot"), 0, "");
            run(api, &format!("{CUTOVER} --deadline 1s"), 1, "SourceChanging")
        });
        let mut number = 0_u64;
        while !commands.is_finished() {
            // The pause only paces the writer. The keys repeat, so that a listing of one page has them all.
            old.put_object("live", &format!("log/{}", number % 500), number.to_string().as_bytes());
            number += 1;
            std::thread::sleep(std::time::Duration::from_millis(300));
        }
        commands.join().unwrap()
    })
}

// The cutover ends the pair's follower or schedule. It refuses a whole bucket with a top-level `_catalog/`, a name that
// Fluvial reserves. The check of the old source accepts removals there. A late file that the new source has changed or
// deleted too is a conflict, as are the other late files of its table. The repair checks the target again just before
// each write, but not atomically, and is refused after a sync back. The sync back and the undo name the files that a
// filter leaves behind in the new bucket. Without the sync, the undo stops if the new bucket has changed, unless it has
// `--abandon-changes`. It does not look at keys that are no paths.
// Promise: sync/undo
#[test]
fn a_live_bucket_moves_to_another_server_with_its_late_writes_and_back() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let (old, new) = (Minio::start(), Minio::start());
    old.create_bucket("live");
    new.create_bucket("moved");
    for key in ["same", "d/late-edit", "d/new-edit", "both", "new-deleted", "edited-and-deleted", "old-deleted"] {
        old.put_object("live", key, b"first");
    }
    let pair = format!("s3://live --to s3://moved {}", options(&old, &new));
    assert!(!run(api, &format!("cutover {pair} --dry-run"), 0, "dry run").contains("(an unknown place)"));
    run(api, &format!("{REPAIR} --dry-run"), 2, "without --repair");
    assert!(objects(&new, "moved").is_empty());
    run(api, VERIFY, 1, "there is no cutover from s3://live to s3://moved");

    let said = cut_over_under_a_writer(api, &old, &pair);
    assert!(said.find("The cutover has failed").unwrap() < said.find(" log/").unwrap(), "{said}");
    let said = run(api, CUTOVER, 0, "switched from s3://live to s3://moved");
    run(api, CUTOVER, 0, "has been the dataset's source since");
    assert!([VERIFY, UNDO].iter().all(|command| said.contains(&format!("`fluvial {command}`"))), "{said}");
    assert_eq!(objects(&new, "moved"), objects(&old, "live"));
    assert!(run(api, VERIFY, 0, "is as it was cut over").contains("metadata or tags is not checked"));

    // Programs move on in the new bucket, while a forgotten one writes to the old. Sizes do not tell the edits apart.
    for key in ["d/new-edit", "both", "new-only", "twice"] {
        new.put_object("moved", key, b"newer");
    }
    new.delete("moved/new-deleted");
    new.delete("moved/edited-and-deleted");
    for key in ["d/late-edit", "both", "edited-and-deleted", "twice"] {
        old.put_object("live", key, b"later");
    }
    let large = vec![7; 9 << 20];
    old.put_object("live", "e/large", &large);
    old.put_with("live/e/typed", &[("content-type", "text/x-late")], b"later");
    old.delete("live/old-deleted");
    let (before, mut expected) = (objects(&old, "live"), objects(&new, "moved"));
    run(api, &format!("sync {pair}"), 1, &format!("`fluvial {REPAIR}`"));
    run(api, VERIFY, 1, &format!("`fluvial {REPAIR}`"));
    assert_eq!(objects(&new, "moved"), expected);

    expected.extend(["d/late-edit", "e/typed", "e/large"].map(|key| (key.to_owned(), before[key].clone())));
    for copied in ["3 late writes", "0 late writes"] {
        let said = run(api, REPAIR, 1, copied);
        let conflicts = said.lines().filter(|line| line.contains("conflict: "));
        let keys: Vec<_> = conflicts.filter_map(|line| line.split_whitespace().nth(1)?.strip_suffix(':')).collect();
        assert_eq!(keys, ["both", "edited-and-deleted", "twice"], "{said}");
        assert!(objects(&new, "moved") == expected && objects(&old, "live") == before);
    }
    assert_eq!(new.headers("moved/e/typed", ["content-type"]), ["text/x-late"]);
    run(api, VERIFY, 1, "1 added, 2 changed");

    // The user settles the conflicts. A late write that is deleted after it was brought over stays deleted.
    new.put_object("moved", "both", b"later");
    old.put_object("live", "twice", b"newer");
    old.delete("live/edited-and-deleted");
    new.delete("moved/e/large");
    let expected = objects(&new, "moved");
    run(api, REPAIR, 0, "0 late writes");
    run(api, VERIFY, 0, "has no write that was not copied to s3://moved");
    assert_eq!(objects(&new, "moved"), expected);

    upload(&up, &new, "moved", "uploaded", "");
    run(api, UNDO, 1, "`fluvial sync s3://moved --to s3://live --delete-foreign`");
    old.put_object("live", "same", b"FIRST");
    old.put_object("live", "forgotten", b"only here");
    // The dataset never shows this directory of a whole bucket.
    new.put_object("moved", "_catalog/new.json", b"{}");
    let left_behind = "\"_catalog/new.json\"";
    let back = format!("sync s3://moved --to s3://live --delete-foreign {}", options(&new, &old));
    let plan = run(api, &format!("{back} --dry-run"), 0, "~ same (");
    assert!(plan.contains(left_behind) && !plan.contains("? d/late-edit") && !plan.contains("? both"), "{plan}");
    let said = run(api, &back, 0, "up to date");
    assert!(said.contains(left_behind) && !said.contains("nothing was kept"), "{said}");
    let displaced = said.split([' ', ';', '\n']).find(|word| word.starts_with("live@")).expect(&said).to_owned();
    // A file that was synced back is no late write, so it does not return once it is deleted.
    new.delete("moved/new-only");
    run(api, REPAIR, 1, "has been synced back");
    assert!(!objects(&new, "moved").contains_key("new-only"));
    run(api, &format!("sync s3://moved --to s3://live {}", options(&new, &old)), 0, "up to date");
    let mut expected = objects(&new, "moved");
    expected.remove("_catalog/new.json");
    run(api, &format!("{UNDO} --dry-run"), 0, "would switch back to s3://live");
    let said = run(api, UNDO, 0, "switched back to s3://live");
    assert!(said.contains("\"_catalog/new.json\"") && !said.contains("note: warning"), "{said}");
    assert_eq!(objects(&old, "live"), expected);

    // The old files are kept in the old bucket, and are no files of the dataset.
    assert_eq!(api.get("dataset", "live").unwrap()["status"]["files"], expected.len());
    run(api, &format!("dataset cat {displaced}:forgotten"), 0, "only here");
    let status = api.fluvial(&["status"]).unwrap_or_else(|said| said);
    assert!(status.contains("was the source") && !status.contains("cannot be used"), "{status}");

    // Both buckets have been the dataset's source, and take a single file like any other.
    upload(&up, &old, "live", "plain", "");
    upload(&up, &new, "moved", "forced", " --take-over --max-delete 999 --delete-before");
}

/// Syncs a new file into a bucket, and checks that no other object is touched or mentioned.
fn upload(up: &Up, minio: &Minio, bucket: &str, name: &str, flags: &str) {
    let file = up.folder().join(name);
    fs::write(&file, name).unwrap();
    let mut expected = objects(minio, bucket);
    expected.insert(name.to_owned(), name.as_bytes().to_vec());
    let Minio { endpoint, access_key, secret_key, .. } = minio;
    let line = format!(
        "sync {} --to s3://{bucket}/ --option target.endpoint={endpoint} --secret-option \
         target.access_key_id={access_key} --secret-option target.secret_access_key={secret_key}{flags}",
        file.display()
    );
    let said = run(&up.api, &line, 0, "up to date");
    assert!(!said.contains("only at the target"), "{said}");
    assert!(objects(minio, bucket) == expected);
}

#[test]
fn a_folder_is_cut_over_without_a_sync_and_a_table_with_a_conflict_gets_no_late_commit() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [old, new] = ["old", "disk/new"].map(|name| up.folder().join(name));
    let commit = |number: u32| format!("t/_delta_log/{number:020}.json");
    fs::create_dir_all(old.join("t/_delta_log")).unwrap();
    fs::write(old.join(commit(0)), "{}\n").unwrap();
    fs::write(old.join("a"), "first").unwrap();
    let [from, to] = [&old, &new].map(|path| path.display().to_string());
    for expected in ["switched from", "since"] {
        run(api, &format!("cutover {from} --to {to}"), 0, expected);
    }
    run(api, &format!("cutover {to} --to {from}"), 1, "--undo");

    fs::write(old.join("a"), "later").unwrap();
    fs::create_dir(old.join("d")).unwrap();
    std::os::unix::fs::symlink("../a", old.join("d/link")).unwrap();
    let repair = format!("verify {from} --old-source --repair");
    run(api, &repair, 0, "2 late writes");
    run(api, "dataset cat old@1 a", 0, "first");
    assert_eq!(fs::read_to_string(new.join("d/link")).unwrap(), "later");

    // A repair keeps what it replaces, even an earlier late write.
    fs::write(old.join("a"), "garbage").unwrap();
    let said = run(api, &repair, 0, "1 late write");
    let displaced = said.split_whitespace().find(|word| word.contains('@')).unwrap().trim_end_matches(';');
    run(api, &format!("dataset cat {displaced} a"), 0, "later");
    run(api, "dataset cat old@1 a", 0, "first");

    // A mode and an empty directory are late writes too.
    let modes = [("a", 0o600), ("d", 0o700), ("empty", 0o750)];
    fs::create_dir(old.join("empty")).unwrap();
    for (name, mode) in modes {
        fs::set_permissions(old.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    run(api, &format!("verify {from} --old-source"), 1, "1 added, 2 changed");
    run(api, &repair, 0, "3 late writes");
    for (name, mode) in modes {
        assert_eq!(fs::metadata(new.join(name)).unwrap().permissions().mode() & 0o777, mode, "{name}");
    }

    fs::write(new.join(commit(1)), "{\"new\":1}\n").unwrap();
    for number in [1, 2] {
        fs::write(old.join(commit(number)), "{\"old\":1}\n").unwrap();
    }
    fs::write(new.join("x"), "a file").unwrap();
    fs::create_dir(old.join("x")).unwrap();
    fs::write(old.join("x/y"), "in a directory").unwrap();
    run(api, &repair, 1, "3 files were changed on both sides");
    assert!(!new.join(commit(2)).exists() && new.join("x").is_file());
    assert_eq!(fs::read_to_string(new.join(commit(1))).unwrap(), "{\"new\":1}\n");

    // After a second move, each message names the command that finds late writes to the folder in between.
    fs::remove_dir_all(old.join("x")).unwrap();
    for number in [1, 2] {
        fs::remove_file(old.join(commit(number))).unwrap();
    }
    let third = up.folder().join("disk/third").display().to_string();
    let compare = format!("verify {to} {third}");
    let advice = format!("`fluvial {compare}`");
    run(api, &format!("cutover {to} --to {third}"), 0, &advice);
    fs::write(new.join("forgotten"), "late").unwrap();
    run(api, &format!("{compare} --old-source"), 1, &advice);
    run(api, &format!("verify {from} --old-source"), 0, &advice);
    assert!(run(api, &compare, 1, "forgotten").contains("`fluvial sync FILE --to DIRECTORY/`"));
}

#[test]
fn a_lost_folder_is_replaced_by_the_copy_at_a_path() {
    let up = Up::start(1, &["a"]);
    let [old, new] = ["old", "disk/new"].map(|name| up.folder().join(name));
    fs::create_dir(&old).unwrap();
    fs::write(old.join("a"), "first").unwrap();
    let pair = format!("{} --to {}", old.display(), new.display());
    run(&up.api, &format!("sync {pair}"), 0, "up to date");
    run(&up.api, &format!("sync {pair} --schedule @yearly --until-reboot --name yearly"), 0, "");
    fs::remove_dir_all(&old).unwrap();
    run(&up.api, &format!("cutover {pair}-typo --source-lost"), 1, "there is no copy of");
    run(&up.api, &format!("cutover {pair} --source-lost"), 0, "switched from");
    assert_eq!(up.api.kubectl(&["get", "datamigrate", "yearly", "-o", "jsonpath={.spec.cancel}"]).unwrap(), "true");
}
