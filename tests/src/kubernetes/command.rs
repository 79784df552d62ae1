//! Runs commands, and shortens logs for error messages.

use std::path::Path;
use std::process::Command;

use crate::output::stdout_of;

/// How much of a log is shown when something fails.
const LINES_SHOWN: usize = 15;

pub(super) fn last_lines(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_else(|error| error.to_string());
    let lines: Vec<_> = text.lines().collect();
    let shown = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
    format!("--- {}\n{}", log.display(), shown.join("\n"))
}

/// Runs a system command that must succeed, and returns its stdout.
#[track_caller]
pub(super) fn succeed(command: &mut Command) -> String {
    let output =
        command.output().unwrap_or_else(|error| panic!("{command:?}: {error}; run `tests/bed/install kubernetes`"));
    stdout_of(output).unwrap_or_else(|error| panic!("{command:?}: {error}"))
}
