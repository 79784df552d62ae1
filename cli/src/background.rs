//! The process that runs a local fleet: how it is started in the background, found and stopped.
//!
//! Invariants: a process is signalled only while it holds the lock on `up.pid`, so a stale file is harmless; a fleet
//! starts and is stopped under the lock on `start.lock`; a background process keeps no descriptor of its caller.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{ErrorKind, Seek as _, SeekFrom, Write as _};
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_client::{client, output};
use fluvial_member_agent::run::STOP_TIMEOUT_ON_HOST;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::Instant;

pub(crate) const PID_FILE: &str = "up.pid";
pub(crate) const LOG_FILE: &str = "up.log";
const LOCK_FILE: &str = "start.lock";
/// What a fleet keeps in its data directory, beside a directory for each hub.
pub(crate) const OWN_FILES: [&str; 5] = ["members", "kubeconfig", LOCK_FILE, LOG_FILE, PID_FILE];
/// The default data directory, relative to the home directory.
pub(crate) const DEFAULT_DATA_DIR: &str = ".local/share/fluvial";
/// How long to wait until the background process is ready. It exceeds that process's own timeouts, so that the user
/// sees their more specific errors.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a fleet may take to end after SIGKILL, or to be started again by systemd.
pub(crate) const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the start lock, which a dry run may hold for an hour.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3900);
/// How long a command waits for the start lock before it tells the user why.
const SILENT_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Resolves `path` against the user's home directory.
pub(crate) fn in_home(path: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var_os("HOME").context("$HOME is not set: pass --data-dir")?).join(path))
}

/// The real path of the kubeconfig that other commands would use.
pub(crate) fn resolved(kubeconfig: Option<PathBuf>) -> Option<PathBuf> {
    client::kubeconfig(kubeconfig).ok()?.canonicalize().ok()
}

/// Creates a fleet's data directory if it is missing, and closes it and its log to other users.
///
/// A directory that `--data-dir` names keeps its mode if it holds other files too, because it may be a home or `/tmp`.
pub(crate) fn make_private(data_dir: &Path) -> Result<()> {
    fluvial_certs::files::create_private_dir(data_dir).with_context(|| format!("creating {}", data_dir.display()))?;
    let is_own = |name: &str| OWN_FILES.contains(&name) || name.starts_with("hub-");
    let mut entries = fs::read_dir(data_dir).with_context(|| format!("reading {}", data_dir.display()))?.flatten();
    if data_dir.ends_with(DEFAULT_DATA_DIR) || entries.all(|entry| is_own(&entry.file_name().to_string_lossy())) {
        restrict(data_dir, 0o700)?;
    }
    restrict(&data_dir.join(LOG_FILE), 0o600)
}

/// Sets the mode of a file, unless the file is missing or belongs to another user, such as the root of a volume.
fn restrict(path: &Path, mode: u32) -> Result<()> {
    match fs::set_permissions(path, Permissions::from_mode(mode)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => Ok(()),
        outcome => outcome.with_context(|| format!("setting the mode of {} to {mode:o}", path.display())),
    }
}

/// The right to start or stop the fleet in a directory.
///
/// The background process shares the lock as its standard input, so the lock lasts even if the caller is killed.
pub(crate) struct StartLock(File);

impl StartLock {
    /// Waits for the lock. Creates the directory if it is missing, and makes it private.
    pub(crate) async fn take(data_dir: &Path) -> Result<Self> {
        let path = data_dir.join(LOCK_FILE);
        let locking = || format!("locking {}", path.display());
        make_private(data_dir)?;
        let file = File::options().create(true).read(true).append(true).open(&path).with_context(locking)?;
        let began = Instant::now();
        let mut is_silent = true;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self(file)),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(error).with_context(locking),
            }
            ensure!(began.elapsed() < LOCK_TIMEOUT, "another command has held {} for {LOCK_TIMEOUT:?}", path.display());
            if is_silent && began.elapsed() >= SILENT_WAIT {
                is_silent = false;
                output::aside(
                    "waiting for another command, which starts or stops the local fleet or uses it for a dry run",
                );
            }
        }
    }

    /// Whether some process has the lock now.
    pub(crate) fn is_held(data_dir: &Path) -> bool {
        let file = File::open(data_dir.join(LOCK_FILE));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Releases the start lock that the background process has inherited as its standard input, by replacing that input
    /// with `/dev/null`.
    pub(crate) fn release_inherited() -> Result<()> {
        nix::unistd::dup2_stdin(File::open("/dev/null")?).context("releasing the start lock")
    }
}

/// Closes the file descriptors above stderr that this process has inherited, so that it does not keep its caller's
/// locks or pipes open.
///
/// A descriptor stays open if an argument names it as `/dev/fd/N`. Call this before the process opens anything itself.
pub(crate) fn close_inherited_descriptors() {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<RawFd> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for descriptor in open.into_iter().filter(|descriptor| *descriptor > 2) {
        if !std::env::args_os().any(|word| Path::new(&word).ends_with(format!("fd/{descriptor}"))) {
            // Ignore errors: the list includes the descriptor that read `/proc/self/fd`, which is closed already.
            let _ = nix::unistd::close(descriptor);
        }
    }
}

/// Resolves when the parent process, which has this id, has ended. Without an id it never resolves.
pub(crate) async fn orphaned(parent: Option<u32>) {
    let Some(parent) = parent else { return std::future::pending().await };
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Writes and locks the pid file. Call this after the hubs have started, which proves that no other process uses the
/// directory.
pub(crate) fn lock_pid_file(data_dir: &Path) -> Result<File> {
    let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
    writeln!(file, "{}", std::process::id())?;
    file.as_file().try_lock()?;
    Ok(file.persist(data_dir.join(PID_FILE))?)
}

/// The id of the process that runs the fleet in a directory, if it is running.
pub(crate) fn running(data_dir: &Path) -> Result<Option<Pid>> {
    let path = data_dir.join(PID_FILE);
    let reading = || format!("reading {}", path.display());
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.with_context(reading)?,
    };
    // The running process holds an exclusive lock on the file, so a file that can be locked is stale.
    match file.try_lock_shared() {
        Ok(()) => Ok(None),
        Err(TryLockError::WouldBlock) => {
            let text = std::io::read_to_string(file).with_context(reading)?;
            Ok(Some(Pid::from_raw(text.trim().parse::<i32>().ok().filter(|pid| *pid > 0).with_context(reading)?)))
        }
        Err(TryLockError::Error(error)) => Err(error).with_context(reading),
    }
}

/// Waits until a fleet that systemd starts in a directory is running.
pub(crate) async fn until_running(data_dir: &Path) -> Result<()> {
    let deadline = Instant::now() + RESTART_TIMEOUT;
    while running(data_dir)?.is_none() {
        ensure!(
            Instant::now() < deadline,
            "it did not start within {RESTART_TIMEOUT:?}: see `journalctl --user -u fluvial`"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Reads the NUL-terminated strings in `/proc/PID/FILE`, such as `cmdline` or `environ`.
pub(crate) fn read_proc_strings(process: Pid, file: &str) -> Option<Vec<OsString>> {
    let bytes = fs::read(format!("/proc/{process}/{file}")).ok()?;
    Some(bytes.strip_suffix(&[0])?.split(|byte| *byte == 0).map(|entry| OsStr::from_bytes(entry).to_owned()).collect())
}

pub(crate) fn this_program() -> Result<Command> {
    Ok(Command::new(std::env::current_exe().context("finding this program")?))
}

/// A fleet that this process has started. Dropping this value leaves the fleet running.
pub(crate) struct Started {
    pub process: Child,
    /// The JSON that the fleet printed when it was ready.
    pub ready: Value,
}

impl Started {
    /// Stops the fleet with SIGTERM, and kills it if it has not ended within [`STOP_TIMEOUT_ON_HOST`].
    pub(crate) async fn stop(mut self) -> Result<()> {
        let Some(pid) = self.process.id() else { return Ok(()) };
        kill(Pid::from_raw(pid.try_into()?), Signal::SIGTERM).with_context(|| format!("stopping process {pid}"))?;
        if tokio::time::timeout(STOP_TIMEOUT_ON_HOST, self.process.wait()).await.is_err() {
            self.process.kill().await.with_context(|| format!("killing process {pid}"))?;
        }
        Ok(())
    }
}

/// Prints what a fleet has resumed and cancelled at its start.
pub(crate) fn print_notes(ready: &Value) {
    for note in ready["notes"].as_array().into_iter().flatten() {
        output::aside(&output::places::as_paths(&output::cell(note)));
    }
}

/// Starts `command`, a `fluvial up`, in the background, and waits until it prints that it is ready. The fleet stops if
/// this process ends before then.
pub(crate) async fn start(data_dir: &Path, lock: &StartLock, mut command: Command) -> Result<Started> {
    if let Some(pid) = running(data_dir)? {
        bail!(
            "the fleet is already running as process {pid}; to stop it: fluvial down --data-dir {}",
            data_dir.display()
        );
    }
    let path = data_dir.join(LOG_FILE);
    let log = File::options().create(true).read(true).append(true).mode(0o600).open(&path);
    let mut log = log.with_context(|| format!("opening {}", path.display()))?;
    let log_start = log.metadata()?.len();
    let mut child = command
        .arg(format!("--background={}", std::process::id()))
        .stdin(lock.0.try_clone()?)
        .stdout(Stdio::piped())
        .stderr(log.try_clone()?)
        .spawn()
        .context("starting the background process")?;
    let mut lines = BufReader::new(child.stdout.take().context("the background process has no output")?).lines();
    let problem = tokio::select! {
        line = lines.next_line() => match line {
            Ok(Some(line)) => {
                let ready = serde_json::from_str(&line).context("reading the background process's output")?;
                return Ok(Started { process: child, ready });
            }
            _ => {
                // The process has ended without becoming ready. Take the reason from what it has logged.
                log.seek(SeekFrom::Start(log_start))?;
                let text = std::io::read_to_string(log).unwrap_or_default();
                text.lines().rev().find_map(|line| line.strip_prefix("error: ")).unwrap_or("its process ended").to_owned()
            }
        },
        () = tokio::time::sleep(START_TIMEOUT) => format!("it was not ready within {START_TIMEOUT:?}"),
    };
    child.kill().await.context("ending the background process")?;
    bail!("the fleet did not start: {problem} (log: {})", path.display())
}

/// Stops the fleet in a directory, and returns whether it was running.
pub(crate) async fn stop(data_dir: &Path, timeout: Duration) -> Result<bool> {
    if running(data_dir)?.is_none() {
        return Ok(false);
    }
    let _lock = StartLock::take(data_dir).await?;
    if let Some(pid) = running(data_dir)? {
        terminate(data_dir, pid, Signal::SIGTERM, timeout).await?;
    }
    Ok(true)
}

/// Stops the process of the fleet in a directory with `signal`. The caller holds the start lock.
pub(crate) async fn terminate(data_dir: &Path, pid: Pid, signal: Signal, timeout: Duration) -> Result<()> {
    kill(pid, signal).with_context(|| format!("stopping process {pid}"))?;
    let deadline = Instant::now() + timeout;
    while running(data_dir)? == Some(pid) {
        ensure!(Instant::now() < deadline, "process {pid} was asked to stop but is still running after {timeout:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
