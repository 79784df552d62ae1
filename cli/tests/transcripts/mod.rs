//! The whole output of the commonest commands and errors, in a terminal of 100 columns and in a pipe.
//!
//! A file `NAME.session` has one shell command on each line. Those after `$ ` are recorded, the others prepare or wait,
//! and comments go into the transcript. To accept a change of the output, run the tests with `INSTA_UPDATE=always`, and
//! read the difference as a stranger would.

mod reader;

use std::fs;

use fluvial_tests::bed::repo_root;

use reader::{Output, Reader};

fn check(name: &str, output: Output) {
    let session = fs::read_to_string(repo_root().join(format!("cli/tests/transcripts/{name}.session"))).unwrap();
    let transcript = Reader::new().record(&session, output);
    let ending = if output == Output::Terminal { "terminal" } else { "pipe" };
    insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(format!("{name}.{ending}"), transcript);
    });
}

macro_rules! sessions {
    ($($name:ident),*) => {$(
        mod $name {
            #[test]
            fn in_a_terminal() {
                super::check(stringify!($name), super::Output::Terminal);
            }

            #[test]
            fn in_a_pipe() {
                super::check(stringify!($name), super::Output::Pipe);
            }
        }
    )*};
}

sessions!(folder, mishaps, buckets, protection, clusters, errors, help);

#[test]
fn the_readme_shows_what_its_commands_print() {
    let readme = fs::read_to_string(repo_root().join("README.md")).unwrap();
    let shown: String = readme.split("```console\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    let mut session = fs::read_to_string(repo_root().join("cli/tests/transcripts/readme.sh")).unwrap();
    session.extend(shown.lines().filter(|line| line.starts_with("$ ")).map(|line| format!("{line}\n")));
    let printed = Reader::new().record(&session, Output::Terminal);
    let lines = |text: &str| -> Vec<String> {
        text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
    };
    assert!(shown.contains("$ fluvial sync"));
    assert_eq!(lines(&printed), lines(&reader::without_chance(&shown)));
}

// `status.report.causes` groups the entries by up to six causes, each with a count, an example and a remedy. The
// command line, the web page and the Python SDK show these groups, and the sentences in `status.notes`.
//
// In JSON, an operation's counts are in `changes` and `account`, its examples in `report.causes`, and its advice in
// `notes` and `warnings`.
#[test]
fn a_hundred_odd_entries_take_ten_lines_at_first_and_five_later() {
    let reader = Reader::new();
    reader.prepare(
        "mkdir odd && cd odd && echo a >a && for n in $(seq 25); do mkfifo pipe-$n; ln -s /etc/hostname outside-$n; \
         ln -s nowhere/$n broken-$n; touch $'latin-\\xe9'$n; done",
    );
    for limit in [10, 5] {
        let printed = reader.run("fluvial sync ./odd --to s3://archive/odd", Output::Pipe);
        let text = reader::without_chance(&String::from_utf8_lossy(&printed.stdout));
        assert!(
            printed.status.code() == Some(3) && text.contains("s3://archive/odd is up to date, except for"),
            "{text}"
        );
        assert!(text.lines().count() <= limit && text.lines().all(|line| line.chars().count() <= 160), "{text}");
    }
}

// An operation that has left out data is still `Complete`, with the count in `status.dataLeftOut`.
// Promise: accounts/left-out
#[test]
fn data_that_is_left_out_has_an_exit_status_of_its_own() {
    Reader::new().prepare(
        r"mkdir papers && echo a >papers/a && mkfifo papers/pipe
        status() { fluvial $* >said 2>&1 && echo 0 || echo $?; }
        test $(status sync ./papers --to ./copy -q) = 0 && test ! -s said
        echo thesis >papers/$'r\xe9sum\xe9'
        test $(status sync ./papers --to ./copy -q --name odd) = 3
        grep '1 entry with data was left out' said
        test $(status op wait odd) = 3
        test $(status sync ./papers --to ./one --to ./two) = 3
        test $(status sync ./papers --to ./copy --allow-left-out) = 0
        test $(status protect ./papers --to ./copy) = 3
        test $(status protect ./papers --to ./copy --allow-left-out) = 0",
    );
}

// A reader that closes the pipe, as `head` does, changes neither the work of a command nor its exit status. Only
// commands that do nothing but print, such as `ls` and `dataset cat`, end with their reader.
#[test]
fn a_closed_pipe_changes_no_exit_status() {
    Reader::new().prepare(
        r"mkdir old new && echo a >old/a && echo b >new/b
        exec 3> >(true) && wait $!
        status() { fluvial $* >&3 2>&3 && echo 0 || echo $?; }
        test $(status sync ./old --to ./copy) = 0
        cmp old/a copy/a
        test $(status verify ./old ./new) = 1
        test $(status ls ./old) = 0
        rm old/a
        test $(status sync ./old --to ./copy) = 1",
    );
}

// A pass counts the links that are absolute or point above the top of the copy, and names `--follow-links`.
#[test]
fn a_sync_says_that_links_lead_out_of_the_copy() {
    Reader::new().prepare(
        r"mkdir -p blobs snapshot/deep && echo weights >blobs/1 && echo a >snapshot/a
        ln -s ../blobs/1 snapshot/model && ln -s ../a snapshot/deep/inside
        for run in first repeat; do
            fluvial sync ./snapshot --to s3://archive/links 2>&1 | grep '1 link leads out of the copy.*--follow-links'
        done
        fluvial sync ./snapshot --to ./files --follow-links >said 2>&1
        if grep 'out of the copy' said; then exit 1; fi",
    );
}

// `-v` names each changed file, and so lists a large bucket before its copy begins. In a pipe, progress takes a line
// every 30 s at most.
#[test]
fn only_a_terminal_gets_colours_and_no_color_turns_them_off() {
    let reader = Reader::new();
    reader.prepare("mkdir photos && echo a >photos/a");
    let is_green = |variable: &str, output| {
        let printed = reader.run(&format!("{variable} fluvial sync ./photos --to ./copy"), output);
        let text = String::from_utf8(printed.stdout).unwrap();
        assert!(text.contains("./copy is up to date"), "{text}");
        text.contains("\u{1b}[32m")
    };
    assert!(is_green("", Output::Terminal));
    assert!(!is_green("NO_COLOR=1", Output::Terminal));
    assert!(!is_green("", Output::Pipe));
}

// `restore` follows no link inside a source or a copy.
#[test]
fn restore_follows_no_link_takes_any_name_and_leaves_copies_alone() {
    Reader::new().prepare(
        r#"mkdir -p source/deep && cd source && echo one >1 && echo two >2 && ln -s 1 current && ln -s ../1 deep/up
        echo odd >'back\slash?' && cd ..
        for number in $(seq 20); do echo >source/unchanged-$number; done
        fluvial protect ./source --to ./copy
        cp -a source before
        ln -sfn 2 source/current && echo work >>source/2 && rm -r source/deep 'source/back\slash?' source/1
        fluvial protect ./source --to ./copy

        fluvial restore ./copy/1 | grep 'to ./1'
        grep -x one 1 && test ! -e copy/1
        fluvial restore ./source/current --at 1 --force
        grep -x work source/2
        for path in 1 deep 'back\slash?'; do fluvial restore "./source/$path"; done
        fluvial restore ./source/2 --at 1 --force
        diff -r --no-dereference before source"#,
    );
}

#[test]
fn restore_reads_a_copy_that_is_behind_and_status_lists_that_copy_first() {
    Reader::new().prepare(
        r"mkdir source && for name in 1 2 3; do echo $name >source/$name; done
        fluvial sync ./source --to ./ahead/copy --to ./behind/copy
        echo 4 >source/4 && fluvial sync ./source --to ./ahead/copy
        rm source/1 && fluvial sync ./source --to ./ahead/copy
        fluvial status | sed -n 3p | grep 'behind/copy .*behind the source'
        fluvial restore ./source/1
        grep -x 1 source/1",
    );
}

#[test]
fn nothing_is_promised_that_the_copies_do_not_have() {
    Reader::new().prepare(
        r"mkdir source && for name in 1 2 3; do echo $name >source/$name; done
        fluvial sync ./source --to ./disk/copy
        rm source/1 && fluvial sync ./source --to ./disk/copy --keep 0
        if fluvial restore ./source/1 --dry-run 2>refusal; then exit 1; fi
        grep 'no copy keeps' refusal
        fluvial sync ./disk --to ./second/disk 2>&1 | grep -F '.fluvial-versions, which is not copied'

        rm source/2 source/3
        if fluvial protect ./source --to ./disk/copy 2>refusal; then exit 1; fi
        grep 'earlier listing' refusal

        fluvial down
        fluvial restore ./source/2 --dry-run | grep 'Would restore'
        (fluvial status || true) 2>&1 | grep 'is stopped'",
    );
}

/// Writes stand-ins for `systemctl` and `loginctl` on a machine that systemd runs while the file `booted` exists. The
/// real `systemctl` enables the unit, offline.
const SYSTEMD: &str = r#"mkdir bin photos && echo a >photos/a && unset FLUVIAL_UNTIL_REBOOT
    printf '#!/bin/sh\necho "$*" >>~/lingers\n' >bin/loginctl
    printf '#!/bin/sh\n[ "$1" = show ] || SYSTEMD_OFFLINE=1 exec %s "$@"\n[ -e ~/booted ] && echo Version=1\n' \
        "$(command -v systemctl)" >bin/systemctl
    chmod +x bin/* && PATH=~/bin:$PATH
    unit=.config/systemd/user/default.target.wants/fluvial.service
"#;

// Where no unit can be installed, the command says why and asks before it sets anything up. Without a terminal it
// fails, unless the user has started the fleet with `fluvial up`: it then warns, also with `-q`.
// Where the fleet cannot be started at boot, as in a container, the command says why and asks before it sets anything
// up.
//
// `--until-reboot` installs nothing and asks nothing; `fluvial up --detach` resumes the work after a reboot.
#[test]
fn without_systemd_protect_asks_before_it_sets_anything_up() {
    let commands = r#"if fluvial protect ./photos --to ./copy -q 2>said; then exit 1; fi
        grep 'cannot outlive a reboot.*--until-reboot' said
        if echo n | script -qec 'fluvial protect ./photos --to ./copy' said; then exit 1; fi
        test ! -e copy && test ! -e .local/share/fluvial
        echo y | script -qec 'fluvial protect ./photos --to ./copy' said
        cmp photos/a copy/a
        if fluvial sync ./photos --to ./other --schedule '0 2 * * *'; then exit 1; fi
        fluvial protect ./photos --to ./copy --until-reboot 2>&1 | grep 'a reboot stops this'
        fluvial down && fluvial up --detach
        fluvial protect ./photos --to ./copy -q 2>&1 | grep 'will not start the local fleet'
        test ! -e "$unit"
        fluvial up --at-boot
        test -e "$unit""#;
    Reader::new().prepare(&[SYSTEMD, commands].concat());
}

/// No systemd is running here, so the test runs the unit's `ExecStart` command itself.
// Promise: local-fleet/at-boot
#[test]
fn the_unit_for_a_reboot_is_enabled_and_lets_a_follower_go_on() {
    let commands = r#"touch booted
        fluvial sync ./photos --to ./once
        test ! -e "$unit"
        fluvial sync ./photos --to ./copy --follow --interval 1s 2>&1 | grep 'systemd starts the local fleet again'
        grep enable-linger lingers
        systemd-analyze verify "$unit"
        fluvial down
        echo b >photos/b
        eval "$(sed -n 's/^ExecStart=//p' "$unit")" >unit.log 2>&1 &
        until cmp photos/b copy/b; do sleep 0.2; done
        fluvial down
        wait $!"#;
    Reader::new().prepare(&[SYSTEMD, commands].concat());
}
