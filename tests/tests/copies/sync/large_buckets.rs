//! Syncs and cutovers of buckets whose listings take long.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::run;

fn key(number: u64) -> String {
    format!("d{:04}/f{number:08}", number / 1000)
}

fn name_ends(api: &Api, old: &MemoryS3, new: &MemoryS3) {
    let [at_old, at_new] = [old, new].map(|store| MemoryS3::options(&store.endpoint()).join(" "));
    run(api, &format!("storage create new --cluster a --uri s3://new {at_new} --no-check"), 0, "");
    run(api, &format!("dataset create d --source s3://old {at_old}"), 0, "");
}

// After a pause or a kill, a copy that writes while it lists begins both listings again. It skips what it has copied,
// and goes on writing as soon as the source has shown so many of those files that the limit on removals cannot stop it.
//
// A first copy begins to write after the first thousand entries of its listing. It lists the whole source first if it
// needs the total for a price, `--max-cost`, a Quota or a Storage's capacity; for a chosen version; with
// `--keep-owners` or `--keep-locks`; and when it is resumed with `--keep-foreign` or `--delete-before`. The plan's
// estimate of disk space is too low for paths of more than 40 bytes.
//
// A first copy into an empty target begins to write while it still lists, unless it needs the total for a price or a
// limit. Later syncs list first, so that they can stop before they remove too many files. From 50,000 objects on, the
// plan estimates the disk space that the listings take at the agent and at each hub.
#[test]
fn copying_begins_during_the_listing_and_goes_on_after_a_pause_and_a_kill() {
    let listings = Arc::new(Mutex::new(Vec::new()));
    let asked = listings.clone();
    let old = MemoryS3::start_with_gate(move |request| {
        asked
            .lock()
            .unwrap()
            .extend(request.uri.query().filter(|query| query.contains("list-type")).map(str::to_owned));
        Verdict::Pass
    });
    let mut up = Up::start(1, &["a"]);
    let new = MemoryS3::start();
    old.generate("old", 10_000_000, key, b"1");
    name_ends(&up.api, &old, &new);
    let copied = || new.count_objects_and_uploads("new").0;
    let until_more = |more: usize| {
        let wanted = copied() + more;
        wait_for(DEADLINE, "copied objects", || if copied() >= wanted { Ok(()) } else { Err(copied()) });
    };
    run(&up.api, "sync d --to new --path / --name move", 0, "");
    until_more(100);
    assert!(old.take_requests().list < 5000, "at most half of the bucket is listed");

    run(&up.api, "op pause move", 0, "");
    up.api.wait_until("datamigrate", "move", "/status/phase", |phase| phase == "Paused");
    let theirs = key(copied() as u64 / 1000 * 1000 + 2500);
    new.put_object("new", &theirs, b"theirs");
    run(&up.api, "op resume move", 0, "");
    until_more(300);
    up.kill();
    up.run();
    until_more(3500);
    run(&up.api, "op cancel move", 0, "");

    // Count the scan's listings, which are the only ones that ask for metadata. The scan must stop early, both before
    // and after the kill.
    let of_scan = listings.lock().unwrap().iter().filter(|query| query.contains("metadata")).count();
    assert!(of_scan < 200, "{of_scan}");
    assert_eq!(old.take_requests().head, 0, "no scan has read the objects");
    assert_eq!(new.get_object("new", &theirs).unwrap(), "theirs");
}

/// A store that holds back the later pages of its listings while the flag is set.
fn with_one_page() -> (MemoryS3, Arc<AtomicBool>) {
    let is_held = Arc::new(AtomicBool::new(true));
    let gate = is_held.clone();
    let store = MemoryS3::start_with_gate(move |request| {
        let is_later_page =
            request.uri.query().is_some_and(|query| query.contains("token") || query.contains("start-after"));
        if is_later_page && gate.load(Ordering::SeqCst) { Verdict::Hold } else { Verdict::Pass }
    });
    (store, is_held)
}

#[track_caller]
fn until_there(what: &str, is_there: impl Fn() -> bool) {
    wait_for(DEADLINE, what, || is_there().then_some(()).ok_or("it is not there"));
}

#[test]
fn an_object_that_the_next_page_shows_to_have_the_name_of_a_directory_is_taken_back() {
    let (old, is_held) = with_one_page();
    old.generate("old", 999, key, b"1");
    old.put_object("old", "last", b"an object");
    old.put_object("old", "last/inside", b"a file");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let copy = up.folder().join("disk/d");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    run(api, &format!("dataset create d --source s3://old {}", MemoryS3::options(&old.endpoint()).join(" ")), 0, "");
    run(api, "sync d --to disk --name first", 0, "");
    until_there("the last object of the first page", || copy.join("last").is_file());

    is_held.store(false, Ordering::SeqCst);
    api.complete("first");
    assert_eq!(std::fs::read_to_string(copy.join("last/inside")).unwrap(), "a file");
    let status = &api.get("datamigrate", "first").unwrap()["status"];
    assert!(status["changes"]["added"] == 1000 && status["report"]["leftOut"] == 1, "{status}");
}

#[test]
fn a_relay_carries_files_while_its_source_is_listed() {
    let (old, is_held) = with_one_page();
    old.generate("old", 1100, key, b"1");
    let new = MemoryS3::start();
    let up = Up::start(1, &["a", "near"]);
    let api = &up.api;
    name_ends(api, &old, &new);
    run(api, "sync d --to new --path / --through near --name first", 0, "");
    until_there("a copied object", || new.get_object("new", &key(0)).is_some());

    is_held.store(false, Ordering::SeqCst);
    api.complete("first");
    assert_eq!(new.count_objects_and_uploads("new"), (1100, 0));
    assert_eq!(api.get("datamigrate", "first").unwrap()["status"]["plan"]["through"], "near");
}

// A cutover lists the source at least twice, also if it is a large bucket that looks idle. So it notices a write to a
// key that the first listing had already passed. `cutover --dry-run` says for how long the writers must stop.
#[test]
fn a_cutover_does_not_switch_under_a_writer_behind_its_listing() {
    // Each listing of the old bucket waits after its first page, until the writer has added a key to that page.
    let is_writing = Arc::new(AtomicBool::new(false));
    let is_held = Arc::new(AtomicBool::new(false));
    let gate = (is_writing.clone(), is_held.clone(), Arc::new(AtomicBool::new(false)));
    let old = MemoryS3::start_with_gate(move |request| {
        let (is_writing, is_held, has_begun) = &gate;
        let Some(query) = request.uri.query().filter(|query| query.contains("list-type")) else { return Verdict::Pass };
        if !query.contains("token") && !query.contains("start-after") {
            has_begun.store(is_writing.load(Ordering::SeqCst), Ordering::SeqCst);
            return Verdict::Pass;
        }
        if has_begun.swap(false, Ordering::SeqCst) {
            is_held.store(true, Ordering::SeqCst);
        }
        if is_held.load(Ordering::SeqCst) { Verdict::Hold } else { Verdict::Pass }
    });
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let new = MemoryS3::start();
    old.generate("old", 52_000, key, b"1");
    name_ends(api, &old, &new);
    run(api, "sync d --to new --path / --wait", 0, "verified 52,000 files (50.8 KiB)");
    let plan = run(api, "cutover d --to new --dry-run", 0, "must stop for about");
    assert!(plan.contains("Room:"), "{plan}");

    is_writing.store(true, Ordering::SeqCst);
    run(api, "cutover d --to new --deadline 1s --name early --no-wait", 0, "");
    let mut written = Vec::new();
    let status = wait_for(DEADLINE, "the end of the cutover", || {
        if is_held.load(Ordering::SeqCst) {
            written.push(format!("arrivals/{}", written.len()));
            old.put_object("old", written.last().unwrap(), b"order");
            is_held.store(false, Ordering::SeqCst);
        }
        let status = api.get("datamigrate", "early").unwrap()["status"].clone();
        if status["phase"] == "Complete" || status["phase"] == "Failed" { Ok(status) } else { Err(status) }
    });
    assert_eq!(status["reason"], "SourceChanging", "{status}");

    is_writing.store(false, Ordering::SeqCst);
    run(api, "cutover d --to new", 0, &format!("Compared 52,{:03} files", written.len()));
    assert!(written.iter().all(|key| new.get_object("new", key).is_some()));
}

// A first sync avoids a scan's request for each object, unless the user waits for the scan with `dataset create
// --wait`.
#[test]
fn a_first_sync_to_two_targets_gets_a_whole_scan() {
    let up = Up::start(1, &["a"]);
    let [source, one, two] = ["source", "one/copy", "two/copy"].map(|name| up.folder().join(name));
    std::fs::create_dir(&source).unwrap();
    (0..1500).for_each(|number| std::fs::write(source.join(number.to_string()), "contents").unwrap());
    let line = format!("sync {} --to {} --to {} --timeout 100s", source.display(), one.display(), two.display());
    run(&up.api, &line, 0, "1,500 files");
    assert_eq!([one, two].map(|copy| tree::difference(&source, &copy)), ["", ""]);
}

// A Storage is also checked for two minutes after an operation on one of its datasets has failed. The column `seen_at`
// says when a copy was last seen.
#[test]
fn a_failed_sync_has_its_idle_storage_checked() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    super::small_dataset(api, up.folder());
    run(api, "sync d --to one --wait", 0, "");
    std::fs::remove_dir_all(up.folder().join("one")).unwrap();
    run(api, "sync d --to one --wait", 1, "");
    api.wait_until("dataset", "d", "/status/homes/0/absence/reason", |reason| reason == "Unreachable");
}
