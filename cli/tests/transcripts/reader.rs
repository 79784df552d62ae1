//! Simulates a user at a shell, with an empty home directory and the keys of an S3 server.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command, Stdio};

use fluvial_tests::servers::minio::Minio;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use regex::Regex;
use tempfile::TempDir;

const COLUMNS: u16 = 100;
const ROWS: u16 = 40;
/// The time limit for one command, in seconds.
const DEADLINE: &str = "120";

/// Patterns of output that differs from run to run, each with the fixed text that replaces it in a transcript. A
/// replacement keeps the width or ends its line, so that tables stay aligned.
const BY_CHANCE: [(&str, &str); 13] = [
    // Progress lines and reasons for waiting appear only on a slow machine, so they are removed.
    (r"(?m)^(waiting|Preparing|Comparing|Copying|Executing|Finishing)\b.*\n(    \S.*\n)*", ""),
    (r"(?m)^Tables: +the tables of version \d+ are being read.*\n", ""),
    (r" in [\d.]+ (s|min)\b", " in 0.2 s"),
    (r"\d min ago  ", "just now   "),
    (r"\d min ago", "just now"),
    (r"(?m) \d+(s|m|m\d+s)$", " 1s"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "2027-01-04T12:00:00Z"),
    (r"127\.0\.0\.1:\d+", "127.0.0.1:12345"),
    (r"\b(photos|trips|odd|work)-[a-z0-9]{5}(-[a-z0-9]{5})?\b", "$1-xxxxx"),
    (r#""pid":\d+"#, r#""pid":1234"#),
    (r"\b[0-9a-f]{12}\b", "0123456789ab"),
    (r"snapshot [0-9a-f]{8}\b", "snapshot 01234567"),
    (r"[ \d.]{5}[MGT]iB( +0 B)", " 100 GiB$1"),
];

/// Where the output of a command goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Terminal,
    Pipe,
}

pub struct Reader {
    home: TempDir,
    store: Minio,
    /// The process groups of the commands that have left something running.
    groups: RefCell<Vec<Pid>>,
}

impl Reader {
    pub fn new() -> Self {
        let store = Minio::start();
        store.create_bucket("raw");
        store.create_bucket("archive");
        store.put_object("raw", "photos/2026/beach.jpg", &vec![0; 3_000_000]);
        store.put_object("raw", "photos/2026/first dance.jpg", &vec![0; 70_000]);
        store.put_object("raw", "photos/cat.jpg", b"cat");
        Self { home: tempfile::tempdir().unwrap(), store, groups: RefCell::default() }
    }

    /// Runs a shell command. The result's `stdout` has both its stdout and its stderr, in the order they were written.
    pub fn run(&self, command: &str, output: Output) -> process::Output {
        let mut shell = Command::new("timeout");
        shell.arg(DEADLINE);
        match output {
            Output::Terminal => {
                shell.args(["script", "-qec", &format!("stty cols {COLUMNS} rows {ROWS}; {command}"), "/dev/null"])
            }
            Output::Pipe => shell.args(["bash", "-c", &format!("exec 2>&1; {command}")]),
        };
        let programs = Path::new(env!("CARGO_BIN_EXE_fluvial")).parent().unwrap();
        let running = shell
            .current_dir(&self.home)
            .env_clear()
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()))
            .env("HOME", self.home.path())
            .envs([("SHELL", "/bin/bash"), ("TERM", "xterm"), ("AWS_EC2_METADATA_DISABLED", "true")])
            // The tests install no unit, and their output does not depend on whether the machine has systemd.
            .env("FLUVIAL_UNTIL_REBOOT", "true")
            .env("AWS_ENDPOINT_URL", &self.store.endpoint)
            .env("AWS_ACCESS_KEY_ID", &self.store.access_key)
            .env("AWS_SECRET_ACCESS_KEY", &self.store.secret_key)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let group = Pid::from_raw(running.id().try_into().unwrap());
        let done = running.wait_with_output().unwrap();
        self.groups.borrow_mut().extend(killpg(group, None).is_ok().then_some(group));
        done
    }

    /// Runs commands that must succeed.
    pub fn prepare(&self, commands: &str) {
        let done = self.run(&format!("set -ex -o pipefail\n{commands}"), Output::Pipe);
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
    }

    /// Runs the shell commands in `session`, one per line, and returns the transcript of the commands and their output.
    pub fn record(&self, session: &str, output: Output) -> String {
        let mut transcript = String::new();
        for line in session.lines() {
            if line.starts_with('#') {
                writeln!(transcript, "{line}").unwrap();
                continue;
            }
            let Some(command) = line.strip_prefix("$ ") else {
                self.prepare(line);
                continue;
            };
            // A background command must outlive the terminal and keep no pipe open, so it runs without a terminal and
            // its output is discarded.
            let done = if command.ends_with('&') {
                self.run(&format!("exec >/dev/null 2>&1; {command}"), Output::Pipe)
            } else {
                self.run(command, output)
            };
            let text = match output {
                Output::Terminal => on_screen(&done.stdout),
                Output::Pipe => String::from_utf8(done.stdout).unwrap(),
            };
            let failure = done.status.code().filter(|code| *code != 0).map(|code| format!("[exit code {code}]\n"));
            writeln!(transcript, "{line}\n{text}{}", failure.unwrap_or_default()).unwrap();
        }
        without_chance(&transcript.replace(self.home.path().to_str().unwrap(), "$HOME"))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.run("fluvial down", Output::Pipe);
        for group in self.groups.get_mut() {
            let _ = killpg(*group, Signal::SIGKILL);
        }
    }
}

/// Returns the text that a terminal shows after receiving `bytes`, without colours or the erased progress bar.
fn on_screen(bytes: &[u8]) -> String {
    let mut terminal = vt100::Parser::new(500.try_into().unwrap(), COLUMNS.try_into().unwrap(), 0);
    terminal.process(bytes);
    let rows: Vec<String> = terminal.screen().rows(0, COLUMNS).map(|row| format!("{}\n", row.trim_end())).collect();
    let used = rows.iter().rposition(|row| row != "\n").map_or(0, |last| last + 1);
    rows[..used].concat()
}

pub fn without_chance(text: &str) -> String {
    let replace = |text: String, (pattern, fixed): &(&str, &str)| {
        Regex::new(pattern).unwrap().replace_all(&text, *fixed).into_owned()
    };
    BY_CHANCE.iter().fold(text.to_owned(), replace)
}
