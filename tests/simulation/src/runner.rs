//! Runs each seed in its own process, one per core. Runs cannot affect each other, and a hang or abort fails only one
//! seed.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fluvial_runtime::simulation::Bug;
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::world::{self, Options};

/// A seed fails after this timeout. A normal one takes up to a minute of CPU time, but in CI it has a low priority and
/// may get almost none for minutes.
const LIMIT: Duration = Duration::from_secs(900);

/// The result of one seed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// The violation, or why the run reached no verdict.
    pub fault: Option<String>,
    /// Why the run tested nothing. This is a failure even without a violation.
    pub idle: Option<String>,
    pub figures: BTreeMap<String, u64>,
    /// The full trace, if requested.
    #[serde(skip)]
    pub trace: String,
}

impl Report {
    /// Why the seed has failed, if it has.
    pub fn failure(&self) -> Option<&str> {
        self.fault.as_deref().or(self.idle.as_deref())
    }
}

/// Runs simulation seeds, each in a child process.
pub struct Runner {
    program: PathBuf,
    scratch: tempfile::TempDir,
}

impl Runner {
    /// Creates a runner that starts `program` for each seed. That program must pass its hidden arguments to [`serve`].
    pub fn new(program: &Path) -> Self {
        let memory = Path::new("/dev/shm");
        // Prefer an in-memory file system: durability is simulated anyway.
        let scratch = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
        let scratch = scratch.expect("failed to create a directory for the simulated disks");
        let source = scratch.path().join("preload.c");
        std::fs::write(&source, include_str!("preload.c"))
            .expect("failed to write the source of the preloaded library");
        let built = Command::new("cc")
            .args(["-O2", "-shared", "-fPIC", "-o"])
            .arg(scratch.path().join("preload.so"))
            .arg(&source)
            .arg("-ldl")
            .status()
            .expect("failed to run the C compiler");
        assert!(built.success(), "failed to build the preloaded library");
        Self { program: program.to_owned(), scratch }
    }

    /// Runs one seed; `trace` keeps everything that happened.
    pub fn run(&self, options: Options, trace: bool) -> Report {
        let disk =
            tempfile::tempdir_in(self.scratch.path()).expect("failed to create a directory for the seed's disks");
        std::fs::write(disk.path().join("control"), b"").expect("failed to create the disk's control file");
        let mut command = Command::new(&self.program);
        command
            .args(["one", &options.seed.to_string(), "--seconds", &options.seconds.to_string(), "--disk"])
            .arg(disk.path())
            .env("LD_PRELOAD", self.scratch.path().join("preload.so"))
            .env("FLUVIAL_SIM_SEED", options.seed.to_string())
            .env("FLUVIAL_SIM_DISK", disk.path())
            .env_remove("RUST_BACKTRACE")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        if let Some(bug) = options.bug {
            command.args(["--bug", &format!("{bug:?}")]);
        }
        if trace {
            command.arg("--trace");
        }
        let mut child = command.spawn().expect("failed to start the seed's process");
        let mut stdout = child.stdout.take().expect("its output");
        let mut stderr = child.stderr.take().expect("its errors");
        let text = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = stdout.read_to_end(&mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        });
        let errors = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            let _ = stderr.read_to_end(&mut bytes);
            String::from_utf8_lossy(&bytes).into_owned()
        });
        let deadline = Instant::now() + LIMIT;
        let status = loop {
            if let Some(status) = child.try_wait().expect("failed to poll the seed's process") {
                break Some(status);
            }
            if Instant::now() > deadline {
                child.kill().expect("failed to kill the seed's process");
                child.wait().expect("failed to wait for the seed's process");
                break None;
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        let text = text.join().unwrap_or_default();
        let errors = errors.join().unwrap_or_default();
        let (before, last) = text.trim_end().rsplit_once('\n').unwrap_or(("", text.trim_end()));
        let mut report = serde_json::from_str(last).unwrap_or_else(|_| Report {
            seed: options.seed,
            fault: Some(match status {
                None => format!("timed out after {} s", LIMIT.as_secs()),
                Some(status) => format!("the process exited with {status}: {}", errors.trim()),
            }),
            idle: None,
            figures: BTreeMap::new(),
            trace: String::new(),
        });
        report.trace = if trace { format!("{before}\n") } else { String::new() };
        report
    }

    /// Runs the seeds that `next` returns on all cores, and passes each report to `each`, which returns whether to
    /// continue.
    pub fn run_all(
        &self,
        next: impl FnMut() -> Option<Options> + Send,
        each: impl FnMut(Options, Report) -> bool + Send,
    ) {
        let next = Mutex::new(next);
        let each = Mutex::new(each);
        let enough = AtomicBool::new(false);
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    while !enough.load(Ordering::Relaxed) {
                        let options = (next.lock().expect("no thread panicked"))();
                        let Some(options) = options else { return };
                        let report = self.run(options, false);
                        if !(each.lock().expect("no thread panicked"))(options, report) {
                            enough.store(true, Ordering::Relaxed);
                        }
                    }
                });
            }
        });
    }
}

/// The child process: runs one seed and prints the trace, if requested, and the result.
#[allow(clippy::print_stdout, reason = "this process reports on stdout")]
pub fn serve(options: Options, disk: &Path, trace: bool) {
    let outcome = world::run(options, Disk::new(disk));
    if trace {
        print!("{}", outcome.trace);
    }
    let world::Outcome { fault, idle, figures, .. } = outcome;
    let report = Report { seed: options.seed, fault, idle, figures, trace: String::new() };
    println!("{}", serde_json::to_string(&report).expect("a report serializes to JSON"));
}

/// Parses the name of a known bug.
///
/// # Errors
/// With the list of valid names.
pub fn bug(name: &str) -> Result<Bug, String> {
    let found = Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name);
    found.ok_or_else(|| format!("known bugs are {:?}", Bug::ALL))
}
