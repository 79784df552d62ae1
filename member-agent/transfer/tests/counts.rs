//! Counts the system calls and SQL statements that each small file adds to a first pass between folders. Unlike
//! timings, these counts catch slowdowns on any machine.

use std::fs;
use std::process::Command;

use crate::support::*;

/// The number of files to copy. It exceeds one listing page, so that the pass starts writing while it still lists.
const FILES: usize = 1500;

struct Costs {
    /// The system calls on single files of the source or the copy. Calls on directories are shared by batches of files.
    calls: usize,
    statements: usize,
}

fn costs_of(files: usize) -> Costs {
    let bench = Bench::new();
    let [source, target, log] = ["source", "target", "log"].map(|name| bench.path(name));
    for number in 0..files {
        write(&source, &format!("{}/small-file-{number}", number / 500), b"contents", 0o644, 1);
    }
    let mut strace = Command::new("strace");
    strace.args(["--follow-forks", "--seccomp-bpf", "--trace=%file,%desc"]);
    strace.args(["--decode-fds=path", "--string-limit=0", "--output"]).arg(&log);
    strace.arg(example("counted_mirror")).args([local(&source).uri, local(&target).uri]).arg(bench.path("state"));
    let output = strace.output().expect("strace is missing: run `tests/bed/install strace`");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_same(&source, &target);

    let log = fs::read(log).unwrap();
    let is_on_file = |line: &&str| line.contains("small-file-") || line.contains(".fluvial-tmp-");
    // A call that another thread interrupts has two lines in the log, so skip the second. Skip syncs too, because how
    // many files share one depends on the machine.
    let is_counted = |line: &&str| !line.contains(" resumed>") && !line.contains("sync(");
    Costs {
        calls: String::from_utf8_lossy(&log).lines().filter(is_on_file).filter(is_counted).count(),
        statements: String::from_utf8(output.stdout).unwrap().trim().parse().unwrap(),
    }
}

#[test]
fn a_small_local_file_costs_few_system_calls_and_statements() {
    let fewer = costs_of(FILES);
    let more = costs_of(2 * FILES);
    let calls = more.calls.saturating_sub(fewer.calls) as f64 / FILES as f64;
    let statements = more.statements.saturating_sub(fewer.statements) as f64 / FILES as f64;
    assert!(
        (10.0..17.5).contains(&calls) && (4.0..9.0).contains(&statements),
        "{calls} calls, {statements} statements"
    );
}
