//! Patterns, followed links and nested sources, from the command line to mounts, copies and backups.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use fluvial_tests::federation::{Api, Federation, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;

fn write(root: &Path, files: &[&str]) {
    for file in files.iter().map(|file| root.join(file)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "contents").unwrap();
    }
}

/// Runs a command line, checks its exit code, and returns all that it printed.
#[track_caller]
fn run(api: &Api, code: i32, line: &str) -> String {
    let output = api.command().args(line.split(' ')).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

// With `followLinks`, the dataset has the target of each link in its place, even if the target is outside the source.
// Promise: datasets/filters
#[test]
fn a_filtered_snapshot_is_the_same_in_mounts_backups_and_relayed_copies() {
    let mut federation = Federation::start(1, &["b"]);
    let api = &federation.api.clone();
    let folder = federation.folder().join("allowed");
    let top = folder.to_str().unwrap();
    write(&folder, &["in/blobs/1", "in/rev/.git/HEAD", "in/rev/a.tmp", "in/more/b", "in/more/b.tmp", "../private"]);
    write(&folder, &["expected/model", "expected/sub/b"]);
    symlink("../blobs/1", folder.join("in/rev/model")).unwrap();
    federation.member_arguments = ["--listen", "127.0.0.1:0", "--local", top].map(str::to_owned).into();
    federation.add_member("a");
    api.path_storage("here", "a", &folder.join("in"));
    api.path_storage("restored", "a", &folder.join("restored"));
    api.path_storage("there", "b", &folder.join("there"));
    let scan_fails =
        |why: &str| api.wait_until("dataset", "set", "/status/conditions", |all| all.to_string().contains(why));
    let is_expected = |uri: &str| {
        assert_eq!(tree::difference(&folder.join("expected"), Path::new(uri.trim_start_matches("file://"))), "");
    };

    run(
        api,
        0,
        &format!("dataset create set --mount {top}/in/more=/sub --mount {top}/in/rev=/ --exclude .git --exclude *.tmp"),
    );
    run(api, 0, "dataset rescan set --timeout 60s");
    assert_ne!(api.fluvial(&["dataset", "cat", "set", "model"]).unwrap_or_default(), "contents");
    let only_links = run(api, 0, &format!("dataset create links --mount {top}/in/rev --include model --wait"));
    assert!(only_links.contains("set-source links --follow-links"), "{only_links}");
    run(api, 0, "dataset delete links");
    run(api, 0, "dataset set-source set --follow-links --wait --timeout 60s");
    assert_eq!(run(api, 0, "dataset cat set model"), "contents");
    let mounted = Mounted::by(api, "set", "a", folder.join("mounted"));
    is_expected(&format!("{top}/mounted"));
    mounted.end(api);
    run(api, 0, &format!("repository create vault --uri file://{top}/vault --cluster a --password a-long-password"));
    run(api, 0, "backup set --repository vault --wait --timeout 120s");
    run(api, 0, "migrate set --to there --name copy --wait --timeout 60s");
    assert_eq!(api.get("datamigrate", "copy").unwrap()["status"]["plan"]["through"], "a");
    is_expected(&api.home("set", "there"));
    assert_eq!(run(api, 0, "dataset diff set set --exit-code"), "", "both have digests");
    run(api, 0, "restore set --repository vault --to restored --wait --timeout 120s");
    is_expected(&api.home("set", "restored"));

    run(api, 0, "dataset set-source set --clear-filters --include *.tmp --wait --timeout 60s");
    assert_eq!(run(api, 0, "dataset ls -R set"), "a.tmp\nsub/\nsub/b.tmp\n");
    symlink("../../../private", folder.join("in/rev/out.tmp")).unwrap();
    run(api, 0, "dataset rescan set --no-wait");
    scan_fails("allowed host directory");
}

// - `fluvial dataset diff` shows a renamed file as one change, unless you pass `--no-renames`. It says so if it could
//   not compare contents for lack of digests. With `--exit-code`, it exits with 1 if there are differences, and with 2
//   if it fails.
// - A dataset with patterns can only be mounted read-only, and an external engine does not serve it.
// - An option that has no effect on a folder is refused.
// - The syntax is that of `.gitignore` (`name`, `/name`, `name/`, `**`, `!name`), with `{a,b}` for alternatives.
//   Comments, empty patterns and malformed patterns are refused.
#[test]
fn mistakes_are_named_and_diff_says_what_it_compared() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let top = up.folder().display();
    write(up.folder(), &["source/a", "source/b.tmp"]);
    let says = |code, line: &str, expected: &str| {
        let text = run(api, code, line);
        assert!(text.contains(expected), "{line}: {text}");
    };
    let create = format!("dataset create --mount {top}/source --wait --timeout 60s");
    for pattern in ["[a", "{a", "", "#a", "./a", "!a", "/", "a\\"] {
        says(1, &format!("{create} bad --exclude={pattern}"), "spec.mounts[0].exclude");
    }
    says(
        1,
        &format!("{create} all --option exclude=*.tmp"),
        "option `exclude` has no effect on a folder: use --exclude",
    );
    run(api, 0, &format!("{create} all"));
    says(0, &format!("{create} some --exclude *.tmp --access-mode ReadWriteMany"), "can only be mounted read-only");
    says(1, &format!("mount some {top}/mounted --detach"), "--read-only");
    says(0, "dataset diff all some", "- b.tmp");
    says(1, "dataset diff all some --exit-code", "- b.tmp");
    says(0, "dataset diff all all --exit-code", "contents were not compared");
    says(2, "dataset diff all missing --exit-code", "missing");
}
