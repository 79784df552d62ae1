//! Tests the extra files that readers of a copy would see, and removals from tables. The module `table_readers` tests
//! with real tables.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::{run, small_dataset, until_file};

fn write(folder: &Path, path: &str, text: &str) {
    fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
    fs::write(folder.join(path), text).unwrap();
}

// `--delete-foreign` removes foreign files, and those inside tables count only against a `--max-delete` that the user
// gives. With `--allow-left-out`, a cutover leaves foreign files in place. That accepts foreign commits only if the
// source has nothing to add to their table.
// Promise: tables/foreign-files
#[test]
fn old_parts_of_another_tool_stop_a_cutover_until_they_are_removed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    for (folder, path) in [(&source, "out/part-new"), (&source, "out/_SUCCESS"), (&mirror, "out/day=1/part-old")] {
        write(folder, path, "rows");
    }
    write(&mirror, "theirs/file", "outside of any table");
    run(api, "sync d --to one --wait", 0, "1 files that Fluvial did not write are inside tables");
    run(
        api,
        "cutover d --to one --dry-run",
        0,
        "the real run would stop: the copy's tables or marked directories have 1 files",
    );
    run(api, "cutover d --to one", 1, "(\"out/day=1\")");
    run(api, "cutover d --to one --delete-foreign --dry-run", 0, "out/day=1/part-old");
    assert!(mirror.join("out/day=1/part-old").exists());

    run(api, "cutover d --to one --delete-foreign", 0, "source and copy are equal");
    assert_eq!(tree::difference(&source.join("out"), &mirror.join("out")), "");
    assert!(!mirror.join("theirs").exists());
}

// If removals that no commit explains exceed the limit, a follower leaves those files in the copy, counts them in
// `changes.doubtful`, and goes on copying commits.
// Promise: tables/vacuum
#[test]
fn a_follower_copies_new_commits_while_doubtful_removals_wait() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    let parts = || (0..40).map(|number| format!("t/part-{number}"));
    parts().for_each(|part| write(&source, &part, &part));
    write(&source, "t/_delta_log/0.json", "{}");
    run(api, "sync d --to one --wait", 0, "up to date");

    // Remove the data files without a Delta commit that records their removal.
    parts().for_each(|part| fs::remove_file(source.join(part)).unwrap());
    write(&source, "t/_delta_log/1.json", "{}");
    run(api, "sync d --to one --wait", 1, "40 of the copy's 51 files have left the source");
    run(api, "sync d --to one --follow --interval 1s --name follower --wait", 0, "Following");
    write(&source, "t/_delta_log/2.json", "{}");
    until_file(&mirror.join("t/_delta_log/2.json"), "{}");
    api.wait_until("datamigrate", "follower", "/status/changes/doubtful", |count| count == 40);
    assert!(parts().all(|part| mirror.join(part).exists()));

    let removes: String = (0..40).map(|number| format!("{{\"remove\":{{\"path\":\"part-{number}\"}}}}\n")).collect();
    write(&source, "t/_delta_log/3.json", &removes);
    wait_for(DEADLINE, "the vacuum to be copied", || match tree::difference(&source, &mirror) {
        difference if difference.is_empty() => Ok(()),
        difference => Err(difference),
    });
}

// Promise: protection/damage
#[test]
fn a_rule_follows_the_vacuum_of_a_table() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    let parts = || (0..40).map(|number| format!("t/data/{number}.lance"));
    parts().for_each(|part| write(&source, &part, &part));
    write(&source, "t/_versions/1.manifest", &parts().collect::<String>());
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "protect d --copies 2 --wait", 0, "");

    write(&source, "t/data/all.lance", "compacted");
    write(&source, "t/_versions/2.manifest", "all.lance");
    parts().chain(["t/_versions/1.manifest".to_owned()]).for_each(|path| fs::remove_file(source.join(path)).unwrap());
    run(api, "dataset rescan d --wait", 0, "");
    for copy in [mirror, up.folder().join("two/d")] {
        wait_for(DEADLINE, "the rule to follow", || match tree::difference(&source, &copy) {
            difference if difference.is_empty() => Ok(()),
            difference => Err((difference, api.query("select risk from datasets"))),
        });
    }
}

// A hint such as `_last_checkpoint` may have been replaced at the source since the scan. If no copy has the old file, a
// mount says that it does not exist, so that readers list the log instead.
//
// Icechunk's references are not hints. A replaced reference cannot be read until you rescan the dataset, unless it has
// a copy.
#[test]
fn a_hint_that_was_replaced_at_the_source_is_missing_and_not_unreadable() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    for path in ["t/_delta_log/0.json", "t/_delta_log/_last_checkpoint"] {
        write(&source, path, "{}");
    }
    run(api, "dataset rescan d --wait", 0, "");
    let _mounted = Mounted::new(api, "d", up.folder().join("mounted"));
    write(&source, "t/_delta_log/_last_checkpoint", r#"{"version":10}"#);

    let opened = fs::File::open(up.folder().join("mounted").join("t/_delta_log/_last_checkpoint"));
    assert_eq!(opened.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    assert_eq!(fs::read_to_string(up.folder().join("mounted").join("t/_delta_log/0.json")).unwrap(), "{}");
    run(api, "dataset cat d t/_delta_log/_last_checkpoint", 1, "NotFound");
}
