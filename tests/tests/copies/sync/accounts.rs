//! Tests that a copy's verdict and the SQL tables `copy_accounts` and `copy_entries` report every difference from its
//! source.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::{run, small_dataset};

fn entries(api: &Api) -> Vec<String> {
    let rows =
        api.query("select storage || ' ' || class || ' ' || path as entry from copy_entries order by 1").unwrap();
    rows.as_array().unwrap().iter().map(|row| row["entry"].as_str().unwrap().to_owned()).collect()
}

// `verify --old-source` fails if the old source has changed since the cutover, and lists the changes.
// The account of a copy in a Storage stays with that copy when its operations are gone. The table `copy_accounts` has
// the counts, and `copy_entries` the rows of the report.
//
// Three counts stand beside the classes. `outdated` counts the left-out and failed entries in whose place the target
// has something, `extraDirectories` the empty directories that only the target has, and `lostAttributes` the entries
// that lack some of their metadata.
// Limits of an account: The mode of the top directory is compared only by the first pass, and the marker that holds a
// directory's mode in a bucket is not missed if somebody deletes it. The times of objects that were taken over are not
// compared. A pass that stops before it writes, as at `--max-delete`, leaves the last account, and sets its `is_equal`
// to 0.
// The losses of objects that another machine or an early release has copied are unknown until `cutover --read-source`
// compares them. Copies in claims and in external locations have an account only in their operation. A restored or
// adopted copy has none before its next pass. After one name of a hard-linked file is removed, a follower reports the
// other name as a hard link until its next full pass. A kill may leave up to 1,000 removals uncounted.
// Promise: accounts/verdict
#[test]
fn no_verdict_hides_an_entry_that_only_one_end_has() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("odd");
    let mirror = up.folder().join("one/odd");
    small_dataset(api, up.folder());
    fs::create_dir(&source).unwrap();
    for name in ["stays", "leaves"] {
        fs::write(source.join(name), name).unwrap();
    }
    run(api, &format!("dataset create odd --mount {} --option skip_unsupported=true --wait", source.display()), 0, "");
    run(api, "sync odd --to one --wait", 0, "is up to date.");
    assert_eq!(
        api.query("select is_equal, copied from copy_accounts").unwrap(),
        json!([{ "is_equal": 1, "copied": 2 }])
    );

    fs::remove_file(source.join("leaves")).unwrap();
    run(api, "sync odd --to one --max-delete 0 --wait", 1, "TooManyDeletions");
    assert_eq!(api.query("select is_equal from copy_accounts").unwrap(), json!([{ "is_equal": 0 }]));

    UnixListener::bind(source.join("socket")).unwrap();
    fs::write(mirror.join("theirs"), "theirs").unwrap();
    let said =
        run(api, "sync odd --to one --no-delete --name second --wait -v", 0, "is up to date, except for 3 entries");
    for cause in ["1 left out: \"socket\"", "1 only at the target: \"leaves\"", "1 only at the target: \"theirs\""] {
        assert!(said.contains(cause), "{said}");
    }
    run(api, "delete datamigrate second", 0, "");
    assert_eq!(entries(api), ["one foreign theirs", "one left_out socket", "one retained leaves"]);
    let totals = api.query("select is_equal, at_source, at_target from copy_accounts").unwrap();
    assert_eq!(totals, json!([{ "is_equal": 0, "at_source": 2, "at_target": 3 }]));
    assert_eq!(run(api, "dataset report odd", 0, "Unsupported socket").lines().count(), 1);
    run(api, "verify odd", 0, "one/odd ended with 1 left out");

    let comparison = format!("verify {} {}", source.display(), mirror.display());
    run(api, &comparison, 1, "1 of the source's entries could not be compared");
    run(api, &format!("{comparison} --allow-left-out"), 0, "1 left out");

    let skips = r#"{"spec": {"options": {"skip_unsupported": "true"}}}"#;
    api.kubectl(&["patch", "storage", "one", "--type=merge", "-p", skips]).unwrap();
    let plan = api.fluvial(&["cutover", "odd", "--to", "one", "--dry-run"]).unwrap_or_else(|said| said);
    assert!(plan.contains("the real run would stop: the source has entries that are not copied"), "{plan}");
    run(api, "cutover odd --to one", 1, "--allow-left-out");
    run(api, "cutover odd --to one --allow-left-out", 0, "source and copy are equal, except for 2 entries");
    run(api, "verify odd --old-source", 0, "except for 1 entry");
    fs::rename(source.join("socket"), source.join("another")).unwrap();
    run(api, "verify odd --old-source", 1, "they are not the 1 that the cutover left out");
    run(api, "verify odd --old-source --allow-left-out", 0, "another");

    UnixListener::bind(mirror.join("late")).unwrap();
    run(api, "cutover odd --undo", 0, "that no version holds were not counted (");
}

// `fluvial verify LOCATION` compares copies with what was recorded when they were written: all copies if the location
// is a source, or the copy that lies there, which may be one file. It does not notice later changes of the source, and
// repeats what the last pass left out. For a location that is both, the latest sync decides, and a warning says so if
// the location itself is not checked.
#[test]
fn a_verdict_and_a_repair_concern_only_the_named_copy() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let at = folder.display();
    fs::create_dir_all(folder.join("disk/monday")).unwrap();
    fs::write(folder.join("disk/monday/theirs"), "theirs").unwrap();
    fs::create_dir(folder.join("work")).unwrap();
    fs::write(folder.join("work/file"), "first").unwrap();
    run(api, &format!("sync {at}/work --to {at}/disk/monday"), 0, "except for 1 entry");
    run(api, &format!("sync {at}/work --to {at}/disk/tuesday"), 0, "");
    fs::write(folder.join("disk/monday/file"), "edited").unwrap();

    let said = run(api, &format!("verify {at}/disk/tuesday --repair"), 0, "tuesday is intact");

    assert!(!said.contains("monday"), "{said}");
    assert_eq!(fs::read_to_string(folder.join("disk/monday/file")).unwrap(), "edited");
    run(api, &format!("verify {at}/work"), 1, "monday is damaged");
    let said = run(api, &format!("protect {at}/work --to {at}/disk/safe"), 0, "1 copy");
    assert!(!said.contains("except"), "{said}");
}

// A copy that is made from another copy, as a rule makes all but its first, also counts the attributes that the other
// one lacks. The table `copy_entries` lists them, but the operation's report does not.
#[test]
fn a_copy_of_a_copy_names_the_attributes_that_both_lack() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let at = folder.display();
    fs::create_dir(folder.join("work")).unwrap();
    fs::write(folder.join("work/file"), "linked").unwrap();
    fs::hard_link(folder.join("work/file"), folder.join("work/link")).unwrap();

    run(api, &format!("protect {at}/work --to {at}/one/work --to {at}/two/work"), 0, "2 copies");

    let account = json!({ "is_equal": 0, "lost_attributes": 2 });
    assert_eq!(api.query("select is_equal, lost_attributes from copy_accounts").unwrap(), json!([account, account]));
    let rows = api.query("select storage, count(*) as n from copy_entries group by 1 order by 1").unwrap();
    assert_eq!(rows, json!([{ "storage": "one", "n": 2 }, { "storage": "two", "n": 2 }]));
}

// A copy that is made from another copy in a bucket, as a rule makes all but its first, gets the odd keys that Fluvial
// wrote there. If the other copies are folders, it gets the source's. An earlier version that this copy only keeps
// comes without them.
//
// Limit: a change to odd keys makes no new version, so a rule copies it only with the next change to a file. A follower
// copies it in its next pass.
#[test]
fn a_bucket_that_joins_a_rule_with_a_folder_gets_the_markers_of_the_source() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let minio = Minio::start();
    ["old", "new"].into_iter().for_each(|bucket| minio.create_bucket(bucket));
    minio.put_object("old", "file", b"1");
    minio.put_with("old/logs/", &[("x-amz-meta-team", "vision")], b"");
    let protect = format!("protect s3://old {} --to {}/disk/old", s3_options(&minio).join(" "), up.folder().display());
    run(api, &protect, 0, "1 copy");

    run(api, &format!("{protect} --to s3://new/copy"), 0, "2 copies");

    assert_eq!(minio.headers("new/copy/logs/", ["x-amz-meta-team"]), ["vision"]);
    run(api, &format!("verify s3://new/copy {}", s3_options(&minio).join(" ")), 0, "1 of its keys");
}

// An undo also notices a file with other contents of the same size and time, and a new entry at which the scan fails,
// such as a fifo.
#[test]
fn an_undo_notices_changes_that_no_version_shows() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    small_dataset(api, up.folder());
    let copy = up.folder().join("one/d");
    run(api, "cutover d --to one", 0, "source and copy are equal");
    let time = copy.join("0").metadata().unwrap().modified().unwrap();
    fs::write(copy.join("0"), "FILE 0").unwrap();
    fs::File::open(copy.join("0")).unwrap().set_modified(time).unwrap();
    run(api, "cutover d --undo", 1, "would abandon the changes");

    assert!(std::process::Command::new("mkfifo").arg(copy.join("pipe")).status().unwrap().success());
    run(api, "cutover d --undo", 1, "at least one entry was added that no version can hold");
    run(api, "cutover d --undo --abandon-changes", 0, "could not be counted");
}

// A pass that finds a file changed or gone since its listing says "is synced" and that the copy may be behind. `status`
// shows the copy as behind until the next pass, unless a rule protects it. A change to a file that was already copied
// is not seen.
#[test]
fn a_pass_that_saw_its_source_change_says_so_until_the_next_one() {
    let [is_read, is_changed] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let gate = (is_read.clone(), is_changed.clone());
    let store = MemoryS3::start_with_gate(move |request| {
        let is_held = request.method == "GET" && request.uri.path() == "/old/a" && !gate.1.load(Ordering::SeqCst);
        gate.0.fetch_or(is_held, Ordering::SeqCst);
        if is_held { Verdict::Hold } else { Verdict::Pass }
    });
    store.put_object("old", "a", b"listed");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    api.path_storage("disk", "a", &up.folder().join("disk"));
    let options = MemoryS3::options(&store.endpoint()).join(" ");
    run(api, &format!("dataset create d --source s3://old {options} --wait"), 0, "");
    run(api, "sync d --to disk --name first", 0, "");
    wait_for(DEADLINE, "the read", || is_read.load(Ordering::SeqCst).then_some(()).ok_or("it has not begun"));
    store.put_object("old", "a", b"written since");
    is_changed.store(true, Ordering::SeqCst);

    let said = run(api, "op wait first", 0, "the source changed during the copy");
    assert!(!said.contains("up to date"), "{said}");
    run(api, "status", 0, "behind the source");
    run(api, "sync d --to disk --wait", 0, "is up to date.");
    run(api, "status", 0, "up to date");
}

// Of the files with equal contents, a comparison counts and names those that have another mode or, between buckets,
// other content headers, user metadata or tags. As in a sync, they are no failure.
//
// An entry counts in `lostAttributes` until `sync --verify read-back` writes it again. An object at the target that
// somebody overwrites with the same bytes counts as equal, whatever its metadata. A directory that could not be read or
// made counts as one entry.
// Promise: locations/comparison
#[test]
fn a_comparison_counts_the_files_that_lack_their_mode_or_attributes() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let minio = Minio::start();
    minio.create_bucket("both");
    for (name, headers, size) in [
        ("plain", &[][..], 0),
        ("encoded", &[("content-encoding", "gzip")], 1),
        ("tagged", &[("x-amz-tagging", "team=a")], 1),
        ("large", &[("x-amz-meta-owner", "ann")], 2 << 20),
    ] {
        minio.put_with(&format!("both/old/{name}"), headers, &vec![1; size]);
        minio.put_with(&format!("both/new/{name}"), &[], &vec![1; size]);
    }
    let line = format!("verify s3://both/old s3://both/new {}", s3_options(&minio).join(" "));
    let said = run(api, &line, 0, "4 equal, 0 different, 0 missing, 3 without some metadata");
    for named in ["encoded: it differs in content-encoding", "tagged: it differs in tags", "in user metadata"] {
        assert!(said.contains(named), "{said}");
    }

    let [private, open] = [("private", 0o600), ("open", 0o777)].map(|(name, mode)| {
        let folder = up.folder().join(name);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("key"), "key").unwrap();
        fs::set_permissions(folder.join("key"), fs::Permissions::from_mode(mode)).unwrap();
        folder.display().to_string()
    });
    run(api, &format!("verify {private} {open}"), 0, "its mode is 600 at the source, and 777 at the target");
}
