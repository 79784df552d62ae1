//! Runs a component as a process group of this machine, which the next agent finds again by its pid file.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileTypeExt as _;
use std::process::Stdio;
use std::time::Duration;

use fluvial_model::engines::log::last_line;
use fluvial_model::engines::{Component, Role};
use fluvial_mount::machine::boot_id;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::time::Instant;

use super::directory::EngineDirectory;

/// The time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The size at which a log is rotated.
const MAX_LOG_BYTES: u64 = 8 << 20;
/// The agent's environment variables that components inherit. The agent's cloud credentials are not among them.
const INHERITED: [&str; 8] =
    ["PATH", "JAVA_HOME", "TZ", "SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

/// The start time of a live process, which distinguishes it from a later process with the same pid. `None` if the
/// process is gone or a zombie.
fn start_time(pid: Pid) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // After the command's name come the state (`Z` for a zombie), 18 other fields, and the start time.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.nth(18).map(str::to_owned)
}

/// Reads a component's process group from its pid file. `None` if the file is missing, is from before a reboot, or
/// names a pid that now belongs to another process.
///
/// The group is returned even if its leader has exited, because other members may still run.
fn group(directory: &EngineDirectory, role: Role) -> Option<Pid> {
    let text = fs::read_to_string(directory.file(role, "pid")).ok()?;
    let [pid, started, boot] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let pid = Pid::from_raw(pid.parse().ok().filter(|pid| *pid > 1)?);
    (boot == boot_id() && start_time(pid).is_none_or(|now| now == started)).then_some(pid)
}

pub(super) fn is_running(directory: &EngineDirectory, role: Role) -> bool {
    group(directory, role).and_then(start_time).is_some()
}

/// Starts a component's script in a new process group, with its output appended to its log, and writes its pid file.
pub(super) fn start(directory: &EngineDirectory, component: &Component) -> io::Result<()> {
    let role = component.role;
    let log = File::options().create(true).append(true).open(directory.file(role, "log"))?;
    // Tokio reaps a child whose handle was dropped.
    let mut child = tokio::process::Command::new("/bin/sh")
        .arg(directory.file(role, "sh"))
        .args(&component.arguments)
        .current_dir(&directory.0)
        .env_clear()
        .envs(INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
        .env("HOME", &directory.0)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()?;
    let pid = Pid::from_raw(child.id().unwrap_or_default().cast_signed());
    let record = format!("{pid} {} {}", start_time(pid).unwrap_or_default(), boot_id());
    // Without a pid file the process could never be found again, so kill it if the write fails.
    fs::write(directory.file(role, "pid"), record).inspect_err(|_| drop(child.start_kill()))
}

/// Ends a component's processes, including those that its main process left behind.
pub(super) async fn stop(directory: &EngineDirectory, role: Role) {
    if let Some(group) = group(directory, role) {
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            // An error is ignored, because it only means that the process group is gone already.
            let _ = killpg(group, signal);
            let deadline = Instant::now() + STOP_TIMEOUT;
            while is_running(directory, role) && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        // Remove JuiceFS's socket. Its path cannot be configured, and JuiceFS removes it only after a clean exit.
        let socket = format!("/tmp/fuse_fd_comm.{group}");
        if fs::symlink_metadata(&socket).is_ok_and(|metadata| metadata.file_type().is_socket()) {
            let _ = fs::remove_file(socket);
        }
    }
    let _ = fs::remove_file(directory.file(role, "pid"));
}

/// Rotates a component's log if it exceeds `MAX_LOG_BYTES`: copies it to `ROLE.log.1`, and truncates it in place.
pub(super) fn rotate_log(directory: &EngineDirectory, role: Role) -> io::Result<()> {
    let log = directory.file(role, "log");
    if log.metadata().is_ok_and(|metadata| metadata.len() > MAX_LOG_BYTES) {
        fs::copy(&log, directory.file(role, "log.1"))?;
        File::options().write(true).open(&log)?.set_len(0)?;
    }
    Ok(())
}

/// The last line of a component's log that is not part of a stack trace.
pub(super) fn last_log_line(directory: &EngineDirectory, role: Role) -> Option<String> {
    let mut log = File::open(directory.file(role, "log")).ok()?;
    let mut tail = Vec::new();
    // Read only the end of the log. If the log is shorter than that, the seek fails and all of it is read.
    let is_cut = log.seek(SeekFrom::End(-16_384)).is_ok();
    log.read_to_end(&mut tail).ok()?;
    last_line(&String::from_utf8_lossy(&tail), is_cut).map(str::to_owned)
}
