//! Restarts the user's local fleet with this program, if the fleet uses a lower protocol number.
//!
//! The fleet's process is killed, because a fleet that is asked to stop unmounts its datasets and interrupts its jobs.
//! Hubs and agents survive a kill, and the new agents take over the mounts with their open files.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use fluvial_base::compatibility::PROTOCOL;
use fluvial_client::{client, output};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};
use nix::unistd::Pid;
use tokio::process::Command;

use crate::background::{self, RESTART_TIMEOUT, StartLock, read_proc_strings, resolved, running};
use crate::{boot, on_demand};

/// Restarts the fleet that `kubeconfig`, or the default one, belongs to, if it is the user's own and has a lower
/// number. Any other mismatch is left for the command to report. A dry run fails instead.
pub(crate) async fn restart_if_outdated(kubeconfig: Option<PathBuf>, is_dry_run: bool) -> Result<()> {
    let Some(kubeconfig) = resolved(kubeconfig) else { return Ok(()) };
    let Some(data_dir) = kubeconfig.parent() else { return Ok(()) };
    let Ok(Some(fleet)) = running(data_dir) else { return Ok(()) };
    if runs_this_program(fleet) || !is_own(fleet, &kubeconfig) {
        return Ok(());
    }
    let error = Box::pin(client::connect(Some(kubeconfig.clone()))).await.err();
    let Some(error) = error else { return Ok(()) };
    let number = client::mismatch_in(&error).map_or(PROTOCOL, |mismatch| mismatch.number);
    // Another command may be restarting the fleet, and the lock waits for that.
    let lock = StartLock::take(data_dir).await?;
    if number < PROTOCOL && running(data_dir)? == Some(fleet) {
        anyhow::ensure!(
            !is_dry_run,
            "the local fleet uses protocol {number}, and a dry run does not upgrade it: run `fluvial status` first"
        );
        output::aside(&format!("note: restarting the local fleet, to upgrade it from protocol {number} to {PROTOCOL}"));
        Box::pin(restart(fleet, data_dir, lock)).await.context("upgrading the local fleet")?;
    }
    Ok(())
}

fn runs_this_program(fleet: Pid) -> bool {
    let program = |process: Pid| fs::metadata(format!("/proc/{process}/exe")).ok().map(|file| (file.dev(), file.ino()));
    program(fleet) == program(Pid::this())
}

/// Whether the fleet is this user's default one, or one that they have detached. Any other belongs to the script that
/// runs it, and a container would end with its first process.
fn is_own(fleet: Pid, kubeconfig: &Path) -> bool {
    let owner = fs::metadata(format!("/proc/{fleet}")).ok().map(|process| process.uid());
    let is_detached = read_proc_strings(fleet, "cmdline").is_some_and(|words| words.iter().any(|it| is_marker(it)));
    let is_default = on_demand::local_fleet(Some(kubeconfig.to_owned())).is_some();
    owner == Some(nix::unistd::geteuid().as_raw()) && fleet.as_raw() != 1 && (is_detached || is_default)
}

/// Whether `word` is the argument that marks a background process.
fn is_marker(word: &OsStr) -> bool {
    word.as_bytes().starts_with(b"--background")
}

/// Replaces the fleet's process with one of this program: in its systemd unit, or else in the background.
async fn restart(fleet: Pid, data_dir: &Path, lock: StartLock) -> Result<()> {
    if boot::is_unit_process(fleet).await {
        boot::update_unit(data_dir).await?;
        background::terminate(data_dir, fleet, Signal::SIGKILL, RESTART_TIMEOUT).await?;
        boot::restart_unit().await?;
        // The unit's process takes the lock itself.
        drop(lock);
        return background::until_running(data_dir).await;
    }
    let command = successor(fleet)?;
    let fleet_umask = on_demand::umask_of(fleet).context("reading its umask")?;
    background::terminate(data_dir, fleet, Signal::SIGKILL, RESTART_TIMEOUT).await?;
    let own_umask = umask(Mode::from_bits_truncate(fleet_umask));
    let started = background::start(data_dir, &lock, command).await;
    umask(own_umask);
    started.map(drop)
}

/// The command that runs this program with the arguments, environment and working directory of `fleet`.
fn successor(fleet: Pid) -> Result<Command> {
    let words = read_proc_strings(fleet, "cmdline").context("reading its arguments")?;
    let mut command = background::this_program()?;
    command.args(repeatable_arguments(words.into_iter().skip(1))?).env_clear();
    command.current_dir(fs::canonicalize(format!("/proc/{fleet}/cwd")).unwrap_or_else(|_| PathBuf::from("/")));
    for entry in read_proc_strings(fleet, "environ").unwrap_or_default() {
        let mut parts = entry.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        command.envs(parts.next().zip(parts.next()));
    }
    Ok(command)
}

/// The arguments that start a fleet again. `--listen` with port 0 is left out, since the fleet has recorded its port.
fn repeatable_arguments(words: impl Iterator<Item = OsString>) -> Result<Vec<OsString>> {
    let mut arguments: Vec<OsString> = Vec::new();
    for word in words.filter(|word| !is_marker(word)) {
        let text = word.to_string_lossy().into_owned();
        ensure!(
            !text.contains("/dev/fd/") && !text.contains("/proc/self/fd/"),
            "it was started with {text}, which cannot be read again: run `fluvial down`, and start it as before"
        );
        let is_any_port = text.ends_with(":0")
            && (text.starts_with("--listen=") || arguments.pop_if(|last| *last == "--listen").is_some());
        if !is_any_port {
            arguments.push(word);
        }
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_keeps_the_arguments_that_work_twice() {
        let repeated = |line: &str| {
            let arguments = repeatable_arguments(line.split(' ').map(OsString::from)).ok()?;
            arguments.join(OsStr::new(" ")).into_string().ok()
        };
        assert_eq!(repeated("up -d --listen [::1]:70 --background=12").unwrap(), "up -d --listen [::1]:70");
        assert_eq!(repeated("up --listen 127.0.0.1:0 --hubs 3 --background").unwrap(), "up --hubs 3");
        assert_eq!(repeated("up --listen=127.0.0.1:0").unwrap(), "up");
        assert_eq!(repeated("up --metrics-token-file /dev/fd/63"), None);
    }
}
