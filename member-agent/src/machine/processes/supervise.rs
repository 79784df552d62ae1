//! The supervisor of one job: runs it with its datasets mounted, and records the result.
//!
//! The supervisor outlives the agent, and keeps all state in its directory: `alive` is locked while it or any
//! descendant lives; `runs` counts starts and is written before each; `ended` holds the result and is written once.
//!
//! Invariants: two runs of one operation never overlap; a run that may have started counts as started; no child can
//! gain privileges, whichever host files the dataset mount shadows.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_certs::files::write_secret;
use fluvial_kinds::display::human_bytes;
use fluvial_model::protocol::report::{MAX_RESULT_BYTES, ProcessPhase, ProcessReport};
use nix::fcntl::{FcntlArg, FdFlag, OFlag, fcntl};
use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_no_new_privs;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Gid, Pid, Uid, chown};
use secrecy::SecretString;

use super::job_spec::JobSpec;
use super::log::trim;
use super::{confine, file_view, links, network};
use crate::machine::control_group::{self, Limits};

pub(super) const ORDERS: &str = "orders.json";
pub(super) const ALIVE: &str = "alive";
pub(super) const ENDED: &str = "ended.json";
pub(super) const LOG: &str = "log";
pub(super) const RUNS: &str = "runs";
/// Marker file that exists while the job is paused.
pub(super) const PAUSE: &str = "pause";
/// File holding a stop request and its reason.
pub(super) const STOP: &str = "stop";
/// The job's home directory on the host.
const OWN: &str = "own";
const SCRIPT: &str = "script";
const RESULT: &str = "result";
/// The cgroup root.
pub(super) const GROUPS: &str = "/sys/fs/cgroup";

/// How often the supervisor checks its child, its lock, and the requests in its directory.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new supervisor tries to lock the file `alive` before it concludes that another one runs.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Grace period between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
/// Initial retry backoff; doubles after each run.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Builds the report of a failed job.
fn failed(reason: Reason, message: String) -> ProcessReport {
    let problem = Problem { reason, message: message.clone(), retrying: false };
    ProcessReport { phase: ProcessPhase::Failed, message, problem: Some(problem), ..ProcessReport::default() }
}

/// The reason for a stop request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The job was cancelled or unassigned.
    Cancelled,
    /// The agent is shutting down with full cleanup.
    Interrupted,
}

impl Stop {
    /// The text written to the stop file.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Cancelled => "cancelled",
            Self::Interrupted => "interrupted",
        }
    }

    fn requested(folder: &Path) -> Option<Self> {
        let text = fs::read_to_string(folder.join(STOP)).ok()?;
        [Self::Cancelled, Self::Interrupted].into_iter().find(|stop| stop.as_str() == text)
    }
}

/// The name of the control group of the job in this directory.
pub(super) fn group(folder: &Path) -> String {
    format!("fluvial-process-{}", folder.file_name().unwrap_or_default().display())
}

/// The name of the control group for the supervisor of the job in this directory.
pub(super) fn supervisor_group(folder: &Path) -> String {
    format!("{}-supervisor", group(folder))
}

/// Writes a file atomically and durably. Owner-only, because job specs may contain secrets.
pub(super) fn write(folder: &Path, name: &str, text: &str) -> io::Result<()> {
    write_secret(&folder.join(name), &SecretString::from(text)).map_err(io::Error::other)
}

/// How many runs of the job in `folder` have been started. 0 if none is recorded.
pub(super) fn runs(folder: &Path) -> u32 {
    fs::read_to_string(folder.join(RUNS)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Runs the job specified in `folder` to completion, and writes its result there. Blocks. Returns early if another
/// supervisor runs the job, or if it has ended already.
pub fn supervise(folder: &Path) -> io::Result<()> {
    let alive = File::options().create(true).append(true).open(folder.join(ALIVE))?;
    let timeout = Instant::now() + WAIT_TIMEOUT;
    loop {
        match alive.try_lock() {
            Ok(()) => break,
            // The agent's liveness check holds the lock only briefly. If it stays locked, the job is already running.
            Err(TryLockError::WouldBlock) if Instant::now() < timeout => std::thread::sleep(POLL_INTERVAL),
            Err(TryLockError::WouldBlock) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    if folder.join(ENDED).exists() {
        return Ok(());
    }
    // Children inherit the lock, so it stays held if they outlive the supervisor.
    fcntl(&alive, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let spec: JobSpec = serde_json::from_slice(&fs::read(folder.join(ORDERS))?)?;
    let ended = run_with_retries(folder, &spec)
        .unwrap_or_else(|error| Some(failed(Reason::NotStarted, format!("the process could not be started: {error}"))));
    if let Some(end) = ended {
        write(folder, ENDED, &serde_json::to_string(&end)?)?;
    }
    Ok(())
}

/// Runs the job until it succeeds, runs out of retries or time, or is stopped, and returns its final report. `None` if
/// the agent's shutdown interrupted it, so that it may run again.
fn run_with_retries(folder: &Path, spec: &JobSpec) -> io::Result<Option<ProcessReport>> {
    let mut runs_started = runs(folder);
    // An earlier supervisor has started the last permitted run, and has recorded no result.
    if runs_started > spec.retries {
        let message = "the machine or its agent stopped while it was running: its outcome is unknown";
        return Ok(Some(failed(Reason::Interrupted, message.to_owned())));
    }
    let deadline = spec.timeout_seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
    let log = File::options().create(true).append(true).open(folder.join(LOG))?;
    let mut log_start = 0;
    // Checks for a stop request or the deadline. It is called throughout every wait, so it also trims the log.
    let mut poll_stop = || {
        log_start = trim(&log, log_start).unwrap_or(log_start);
        match Stop::requested(folder) {
            Some(stop) => Some(Termination::Stopped(stop)),
            None if deadline.is_some_and(|deadline| Instant::now() >= deadline) => Some(Termination::Late),
            None => None,
        }
    };
    let report_of = |termination| match termination {
        Termination::Stopped(Stop::Interrupted) => None,
        Termination::Stopped(Stop::Cancelled) => {
            let message = "it was stopped".to_owned();
            Some(ProcessReport { phase: ProcessPhase::Stopped, message, ..ProcessReport::default() })
        }
        Termination::Late => {
            let seconds = spec.timeout_seconds.unwrap_or_default();
            Some(failed(
                Reason::DeadlineExceeded,
                format!("the process did not finish within {seconds} s and was stopped"),
            ))
        }
    };
    if let Some(stop) = poll_stop() {
        return Ok(report_of(stop));
    }

    // Mount the datasets, and log what will not work as the job's author may expect.
    enter(folder, spec)?;
    let warnings = warnings(spec);
    for warning in &warnings {
        writeln!(&log, "fluvial: warning: {warning}")?;
    }
    let oom_kills = || control_group::oom_kills(Path::new(GROUPS), &group(folder));
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        runs_started += 1;
        // Count the run before it starts, so that a crash cannot give the job more runs than it is allowed.
        write(folder, RUNS, &runs_started.to_string())?;
        // The control group counts the kills of all runs, so only an increase belongs to this run.
        let earlier_kills = oom_kills();
        let status = match run_once(folder, spec, &log, &mut poll_stop)? {
            Ok(status) => status,
            Err(stop) => return Ok(report_of(stop)),
        };
        let mut message = describe(status, runs_started);
        if let Some(limit) = spec.limits.memory_bytes
            && oom_kills() > earlier_kills
        {
            message += &format!("; a process ran out of memory: the job's memory limit is {}", human_bytes(limit));
        }
        message.extend(warnings.iter().flat_map(|warning| ["; warning: ", warning]));
        if status.success() {
            let result = result(folder)?;
            return Ok(Some(ProcessReport { phase: ProcessPhase::Done, message, result, ..ProcessReport::default() }));
        }
        if runs_started > spec.retries {
            return Ok(Some(failed(Reason::ExitCode, message)));
        }
        let retry_at = Instant::now() + backoff.next_delay();
        // Sleep in short steps, so that a stop request or the deadline also ends the backoff.
        while Instant::now() < retry_at {
            if let Some(stop) = poll_stop() {
                return Ok(report_of(stop));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Warnings about what will not work as the job's author may expect. The job's datasets must be mounted already.
fn warnings(spec: &JobSpec) -> Vec<String> {
    let ignored =
        |name: &String| format!("resource {name:?} is ignored on a host: the job gets whatever the machine has");
    let parts = spec.shows.iter().filter(|(_, mount_path)| spec.sub_path_mounts.contains(mount_path));
    let links = parts.filter_map(|(part, mount_path)| links::warning(part, mount_path));
    let network = network::warning(spec.network).filter(|_| !spec.hidden.is_empty());
    spec.ignored_resources.iter().map(ignored).chain(links).chain(network).collect()
}

/// Reads what the job wrote to `$FLUVIAL_RESULT`. The job controls that path and this process is root, so only a
/// regular file with a single hard link is read: a link could lead to the agent's key, and a FIFO would block.
fn result(folder: &Path) -> io::Result<String> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    let file = match File::options().read(true).custom_flags(flags.bits()).open(folder.join(OWN).join(RESULT)) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ELOOP | libc::ENXIO)) => {
            return Ok(String::new());
        }
        opened => opened?,
    };
    let metadata = file.metadata()?;
    let mut text = Vec::new();
    if metadata.is_file() && metadata.nlink() == 1 {
        file.take(MAX_RESULT_BYTES).read_to_end(&mut text)?;
    }
    Ok(String::from_utf8_lossy(&text).trim_end().to_owned())
}

/// Why the supervisor terminated the job.
enum Termination {
    Stopped(Stop),
    Late,
}

/// Says how a run ended, with the number of the attempt if it was not the first.
fn describe(status: ExitStatus, runs: u32) -> String {
    let times = if runs > 1 { format!(" in attempt {runs}") } else { String::new() };
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("it ended{times} with exit code {code}"),
        (None, Some(signal)) => {
            let name = Signal::try_from(signal).map_or_else(|_| signal.to_string(), |signal| signal.to_string());
            format!("it was terminated{times} by {name}")
        }
        (None, None) => format!("it ended{times}"),
    }
}

/// Enters a new mount namespace with the datasets and the home directory, visible only to this process and its
/// children. An isolated job gets them in its own namespace instead. Two jobs can therefore use the same path.
fn enter(folder: &Path, spec: &JobSpec) -> io::Result<()> {
    let describe = |what: &str, error: nix::Error| io::Error::other(format!("{what}: {error}"));
    let none: Option<&Path> = None;
    unshare(CloneFlags::CLONE_NEWNS)
        .map_err(|error| describe("create a private namespace for mounts (the agent must run as root)", error))?;
    // Propagate host unmounts; otherwise this namespace would pin every host disk until the job ends.
    mount(none, Path::new("/"), none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)
        .map_err(|error| describe("make its mounts private", error))?;

    // Prepare the job's home directory, with its script.
    let home = folder.join(OWN);
    fs::create_dir_all(&home)?;
    if let Some(script) = &spec.script {
        // Write the script elsewhere and rename it into place. An earlier run may have left a link at that path, which
        // a direct write would follow.
        fs::write(folder.join(SCRIPT), script)?;
        fs::rename(folder.join(SCRIPT), home.join(SCRIPT))?;
    }
    if let Some((user, group)) = spec.user {
        chown(&home, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?;
    }

    // Mount the home directory and the datasets. For an isolated job, only check here that the datasets can be opened.
    let is_isolated = !spec.hidden.is_empty();
    if !is_isolated {
        file_view::bind(&home, &spec.own, MsFlags::empty())?;
    }
    for (source, target) in &spec.shows {
        let open_error =
            |error| io::Error::other(format!("open the dataset or subPath for {}: {error}", target.display()));
        if is_isolated {
            confine::open_part(source).map_err(open_error)?;
        } else {
            fs::metadata(source).map_err(open_error)?;
            file_view::bind(source, target, MsFlags::empty())?;
        }
    }
    set_no_new_privs()?;
    Ok(())
}

/// Starts the job's command and waits for it, pausing it on request. Returns its exit status, or the reason from
/// `poll_stop` for which it was terminated.
fn run_once(
    folder: &Path,
    spec: &JobSpec,
    log: &File,
    poll_stop: &mut impl FnMut() -> Option<Termination>,
) -> io::Result<Result<ExitStatus, Termination>> {
    let (program, arguments) = spec.command.split_first().ok_or_else(|| io::Error::other("there is no command"))?;
    let script: Option<PathBuf> = spec.script.as_ref().map(|_| spec.own.join(SCRIPT));
    let mut command = Command::new(program);
    // The job inherits nothing from the agent's environment except `PATH`.
    command.args(arguments).args(script).env_clear();
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", &spec.own);
    command.env("FLUVIAL_RESULT", spec.own.join(RESULT));
    command.envs(&spec.environment);
    command.current_dir(spec.working_directory.as_ref().unwrap_or(&spec.own));
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).process_group(0);
    if let Some((user, group)) = spec.user {
        command.gid(group).uid(user);
    }

    // Start the command under its resource limits. It is isolated if any paths must be hidden from it.
    let spawned = with_limits(folder, spec.limits, move || {
        if spec.hidden.is_empty() {
            command.spawn().map(|child| (child, None))
        } else {
            confine::spawn(command, folder, folder.join(OWN), spec.clone())
                .map(|(child, sandbox)| (child, Some(sandbox)))
        }
    });
    let (mut child, sandbox) = match spawned {
        Ok(spawned) => spawned,
        Err(error) => {
            let why = format!("start {program}: {error}");
            // The command could not be started, so reset the count of runs.
            write(folder, RUNS, "0")?;
            return Err(io::Error::new(error.kind(), why));
        }
    };

    // Wait until it exits or must be terminated, and pause or resume it on request.
    let mut is_paused = false;
    let outcome = loop {
        if let Some(status) = child.try_wait()? {
            break Ok(status);
        }
        if folder.join(PAUSE).exists() != is_paused {
            is_paused = !is_paused;
            signal(&child, if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT });
        }
        if let Some(termination) = poll_stop() {
            end(&mut child)?;
            break Err(termination);
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    // Kill any leftover children.
    signal(&child, Signal::SIGKILL);
    if let Some(sandbox) = sandbox {
        sandbox.end();
    }
    Ok(outcome)
}

/// Calls `spawn` while this process is in the job's control group, so that the children inherit its limits.
///
/// The supervisor then leaves the group. At the memory limit the kernel kills the group's largest process, and the
/// supervisor must live to record the result.
fn with_limits<T>(folder: &Path, limits: Limits, spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    if limits == Limits::default() {
        return spawn();
    }
    let join = |name: &str, limits| control_group::join(Path::new(GROUPS), name, std::process::id(), limits);
    join(&group(folder), limits)?;
    let spawned = spawn();
    // A failure to leave the job's control group is ignored, because the job is running and must be supervised.
    let _ = join(&supervisor_group(folder), Limits::default());
    spawned
}

/// Sends a signal to the job's whole process group.
fn signal(child: &Child, signal: Signal) {
    // An error is ignored, because the process group may be gone already.
    let _ = killpg(Pid::from_raw(child.id().cast_signed()), signal);
}

/// Terminates the job, gracefully if possible.
fn end(child: &mut Child) -> io::Result<()> {
    signal(child, Signal::SIGTERM);
    // A stopped process handles SIGTERM only after it resumes.
    signal(child, Signal::SIGCONT);
    let timeout = Instant::now() + GRACE;
    while Instant::now() < timeout {
        if child.try_wait()?.is_some() {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    signal(child, Signal::SIGKILL);
    child.wait().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_regular_file_counts_as_the_result_of_a_job() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key.pem");
        let path = folder.path().join(OWN).join(RESULT);
        fs::create_dir(folder.path().join(OWN)).unwrap();
        fs::write(&key, "secret").unwrap();
        let take = || {
            let text = result(folder.path()).unwrap();
            fs::remove_file(&path).unwrap();
            text
        };
        fs::write(&path, "42\n").unwrap();
        assert_eq!(take(), "42");
        std::os::unix::fs::symlink(&key, &path).unwrap();
        assert_eq!(take(), "");
        fs::hard_link(&key, &path).unwrap();
        assert_eq!(take(), "");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(take(), "");
    }
}
