//! ⑤ Runs jobs and scripts over datasets on this machine, each under a supervisor ([`mod@supervise`]) that outlives the
//! agent.
//!
//! The agent writes the job spec ([`job_spec`]), starts the supervisor, and reads the status from the job's directory,
//! so a restarted agent finds both running and finished jobs. Output goes to the job's [`log`].
//!
//! Invariants: a started job is rerun only if it has retries left; a job is gone when [`Processes::remove`] returns.

mod confine;
mod file_view;
mod job_spec;
mod links;
pub mod log;
mod network;
mod supervise;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::ProcessWork;
use fluvial_model::protocol::report::{ProcessPhase, ProcessReport};
use fluvial_mount::device;
use fluvial_mount::lock_file::is_locked;
use nix::errno::Errno;
use nix::sys::statvfs::statvfs;
use nix::unistd::User;

use self::job_spec::JobSpec;
pub use self::supervise::supervise;
use self::supervise::{ALIVE, ENDED, GROUPS, LOG, ORDERS, PAUSE, STOP, Stop, group, runs, write};
use crate::machine::control_group;

/// Parent of the job directories, in the data directory.
const FOLDER: &str = "processes";
/// Supervisor stop timeout: the job's grace period plus a margin.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a job waits for its mounts after the agent has started. An external engine may have to start first.
const MOUNT_TIMEOUT: Duration = Duration::from_mins(10);
/// Poll interval while waiting for a supervisor.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The agent's jobs. Clones share state.
#[derive(Debug, Clone)]
pub struct Processes {
    folder: PathBuf,
    program: PathBuf,
    user: Option<(u32, u32)>,
    /// Set at shutdown, to prevent new starts.
    ending: Arc<AtomicBool>,
}

/// Resolves a user name or number to a uid and gid. A number is used as both.
///
/// # Errors
/// If there is no such user.
pub fn user(name: &str) -> io::Result<(u32, u32)> {
    if let Ok(number) = name.parse::<u32>() {
        return Ok((number, number));
    }
    let found = User::from_name(name)?;
    let none = || io::Error::new(io::ErrorKind::NotFound, format!("the machine has no user {name}"));
    found.map(|user| (user.uid.as_raw(), user.gid.as_raw())).ok_or_else(none)
}

impl Processes {
    /// Manages the jobs in a data directory. Supervisors run `program`; jobs run as `user`, by default the agent's.
    pub fn new(data_dir: &Path, program: PathBuf, user: Option<(u32, u32)>) -> Self {
        Self { folder: data_dir.join(FOLDER), program, user, ending: Arc::default() }
    }

    /// The directory of an operation's job.
    fn of(&self, operation: &str) -> PathBuf {
        self.folder.join(operation)
    }

    /// The path of a job's log, which may not exist.
    pub fn log(&self, operation: &str) -> PathBuf {
        self.of(operation).join(LOG)
    }

    /// Reconciles a job and returns its status. `elapsed` is how long the caller has been monitoring the job. The call
    /// blocks briefly, or for as long as the process of one of the job's mounts takes to restart.
    ///
    /// # Errors
    /// If the job cannot run on a bare host, its datasets are not mounted in time, or on disk errors.
    pub fn reconcile(&self, work: &ProcessWork, elapsed: Duration) -> Result<ProcessReport, Problem> {
        let internal_problem = |error: io::Error| {
            let message = format!("monitor process {}: {}", work.name, chain(&error));
            Problem { reason: Reason::Internal, message, retrying: true }
        };
        let folder = self.of(&work.operation);

        // Write the job's spec once, and pass a cancellation or the end of a pause on to its supervisor.
        if !folder.join(ORDERS).exists() {
            let spec = JobSpec { hidden: confine::hidden_paths(work), ..JobSpec::of(work, self.user)? };
            let spec = serde_json::to_string(&spec).map_err(|error| internal_problem(error.into()))?;
            fs::create_dir_all(&folder).and_then(|()| write(&folder, ORDERS, &spec)).map_err(internal_problem)?;
        }
        if work.cancel {
            ask_to_stop(&folder, Stop::Cancelled).map_err(internal_problem)?;
        }
        if folder.join(PAUSE).exists() {
            fs::remove_file(folder.join(PAUSE)).map_err(internal_problem)?;
        }
        // Check liveness before the result: the job may finish in between.
        let has_supervisor = is_alive(&folder).map_err(internal_problem)?;
        let runs = runs(&folder);
        if let Some(final_report) = ended(&folder).map_err(internal_problem)? {
            return Ok(final_report);
        }
        let phase = if runs > 0 { ProcessPhase::Running } else { ProcessPhase::Waiting };
        // Check the mounts here too. The hub waits for them only before it assigns the job, and not after this machine
        // has restarted.
        let will_run = !has_supervisor && !work.cancel && runs <= work.retries;
        let lacks_mount = will_run && !mount_points(work).all(is_mounted);

        // Start a supervisor if none runs, unless the agent is shutting down or a mount is missing.
        if !has_supervisor && !self.ending.load(Ordering::Relaxed) {
            if lacks_mount && elapsed > MOUNT_TIMEOUT {
                let message = "its datasets could not be mounted again, so it was not restarted".to_owned();
                return Err(Problem { reason: Reason::NotMounted, message, retrying: false });
            } else if lacks_mount {
                let message = "waiting for its datasets to be mounted".to_owned();
                return Ok(ProcessReport { phase, message, ..ProcessReport::default() });
            }
            self.start(&folder).map_err(internal_problem)?;
        }
        let message = if runs > 1 { format!("run {runs}") } else { String::new() };
        Ok(ProcessReport { phase, message, ..ProcessReport::default() })
    }

    /// Starts the supervisor of the job in `folder`. If an earlier shutdown of the agent has left a stop request, that
    /// request is removed first.
    fn start(&self, folder: &Path) -> io::Result<()> {
        if fs::read_to_string(folder.join(STOP)).is_ok_and(|stop| stop == Stop::Interrupted.as_str()) {
            fs::remove_file(folder.join(STOP))?;
        }
        let mut command = Command::new(&self.program);
        command.arg("run-process").arg("--folder").arg(folder);
        let log = File::options().create(true).append(true).open(folder.join(LOG))?;
        // Use a separate process group, so that signals to the agent's group do not stop the job.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let mut child = std::os::unix::process::CommandExt::process_group(&mut command, 0).spawn()?;
        // Wait until the supervisor takes the lock or exits, so that the next reconcile does not start another.
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !is_alive(folder)? && child.try_wait()?.is_none() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        // Wait for the child on a thread of its own, so that it does not remain as a zombie when it exits.
        std::thread::spawn(move || child.wait());
        Ok(())
    }

    /// Pauses a job until it is next reconciled.
    pub fn pause(&self, work: &ProcessWork) -> io::Result<()> {
        let folder = self.of(&work.operation);
        // A job without a directory has not started, and needs no pausing.
        if folder.exists() { write(&folder, PAUSE, "") } else { Ok(()) }
    }

    /// Stops a job and deletes its state and log. Blocks until it exits.
    pub fn remove(&self, work: &ProcessWork) -> io::Result<()> {
        let folder = self.of(&work.operation);
        if !folder.exists() {
            return Ok(());
        }
        stop(&folder, Stop::Cancelled)?;
        // Remove the mount points, whose mounts are gone by now. A directory that is not empty stays.
        for directory in mount_points(work) {
            let _ = fs::remove_dir(directory);
        }
        if let Ok(spec) = JobSpec::of(work, None) {
            control_group::remove(Path::new(GROUPS), &group(&folder));
            control_group::remove(Path::new(GROUPS), &supervise::supervisor_group(&folder));
            // Also remove the mount point of the job's home directory.
            let _ = fs::remove_dir(spec.own);
        }
        fs::remove_dir_all(&folder)
    }

    /// Stops all jobs, for a shutdown with full cleanup. Those with retries left rerun when the agent restarts. Blocks.
    pub fn interrupt(&self) {
        self.ending.store(true, Ordering::Relaxed);
        let folders = fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let alive: Vec<PathBuf> = folders.filter(|folder| is_alive(folder).unwrap_or(false)).collect();
        // Signal all jobs first, so that their grace periods overlap.
        let result: Vec<io::Result<()>> = alive.iter().map(|folder| ask_to_stop(folder, Stop::Interrupted)).collect();
        for (folder, result) in alive.iter().zip(result) {
            if let Err(error) = result.and_then(|()| stop(folder, Stop::Interrupted)) {
                tracing::warn!(%error, "failed to stop a process");
            }
        }
    }
}

/// Where the job's datasets are mounted on this machine.
fn mount_points(work: &ProcessWork) -> impl Iterator<Item = &Path> {
    std::iter::once(&work.directory).chain(work.others.iter().map(|other| &other.directory)).map(Path::new)
}

/// Whether a working mount is at `directory`. A FUSE mount whose process has died does not count.
fn is_mounted(directory: &Path) -> bool {
    let listed = device::mount_point(directory).and_then(|directory| device::mounted_at(&directory));
    matches!(listed, Ok(Some(_))) && statvfs(directory).err() != Some(Errno::ENOTCONN)
}

/// Whether the supervisor of the job in `folder`, or any of its descendants, is alive. They all hold a lock on one
/// file.
fn is_alive(folder: &Path) -> io::Result<bool> {
    is_locked(&folder.join(ALIVE))
}

/// The final report of the job in `folder`, or `None` if the job has not finished.
fn ended(folder: &Path) -> io::Result<Option<ProcessReport>> {
    match fs::read(folder.join(ENDED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(serde_json::from_slice(&read?)?)),
    }
}

/// Leaves a stop request for the job's supervisor. An earlier request is not overwritten.
fn ask_to_stop(folder: &Path, stop: Stop) -> io::Result<()> {
    if folder.join(STOP).exists() { Ok(()) } else { write(folder, STOP, stop.as_str()) }
}

/// Asks the job in `folder` to stop, and blocks until all its processes have exited or the timeout has passed.
fn stop(folder: &Path, why: Stop) -> io::Result<()> {
    ask_to_stop(folder, why)?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while is_alive(folder)? {
        if Instant::now() >= deadline {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("timed out waiting for {} to exit", folder.display()),
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
