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
        assert!(printed.status.success() && text.contains("s3://archive/odd is up to date, except for"), "{text}");
        assert!(text.lines().count() <= limit && text.lines().all(|line| line.chars().count() <= 160), "{text}");
    }
}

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
        rm source/1 && fluvial sync ./source --to ./disk/copy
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

/// Tests the systemd unit that `fluvial up --at-boot` installs. No systemd is running here, so `systemctl` works
/// offline and the test runs the unit's `ExecStart` command itself.
// Promise: local-fleet/at-boot
#[test]
fn the_unit_for_a_reboot_is_enabled_and_lets_a_follower_go_on() {
    let reader = Reader::new();
    reader.prepare(
        r#"mkdir bin photos && echo a >photos/a
        printf '#!/bin/sh\necho "$*" >~/lingers\n' >bin/loginctl && chmod +x bin/loginctl
        fluvial sync ./photos --to ./copy --follow --interval 1s 2>&1 | grep -F 'run `fluvial up --at-boot`'
        PATH=~/bin:$PATH SYSTEMD_OFFLINE=1 fluvial up --at-boot
        grep enable-linger lingers
        unit=.config/systemd/user/default.target.wants/fluvial.service
        systemd-analyze verify "$unit"
        fluvial sync ./photos --to ./copy --follow --interval 1s 2>&1 | grep 'systemd starts the local fleet again'
        fluvial down
        echo b >photos/b
        eval "$(sed -n 's/^ExecStart=//p' "$unit")" >unit.log 2>&1 &
        until cmp photos/b copy/b; do sleep 0.2; done
        fluvial down
        wait $!"#,
    );
}
