//! The local fleet that a command with folders or URIs starts when no fleet is configured.
//!
//! Invariants: the fleet inherits no cloud settings or credentials, because each command brings its own; the fleet of a
//! dry run serves only that command, and holds the start lock until it ends.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use fluvial_client::output;
use fluvial_client::signals::shutdown_signal;
use fluvial_kinds::sources::cloud_variables::is_cloud_variable;
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::time::Instant;

use crate::background::{self, DEFAULT_DATA_DIR, StartLock, in_home, resolved, running};

pub(crate) const STOPPED: &str = "the local fleet is stopped; `fluvial up --detach` starts it again, with all its data";

/// How long a running command waits for somebody to start the local fleet again after it has stopped.
const GONE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long it waits while another command is starting the fleet, for example during an upgrade.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];

/// Runs a command on the configured fleet or, if there is none, on the default local fleet, which is started if needed.
///
/// Only a dry run installs signal handlers here, so any other command handles Ctrl-C as it does on a running fleet.
pub(crate) async fn with_local_fleet<F: Future<Output = Result<()>>>(
    is_dry_run: bool,
    run: impl FnOnce(Option<PathBuf>) -> F,
) -> Result<()> {
    let data_dir = in_home(DEFAULT_DATA_DIR)?;
    // The default kubeconfig belongs to another fleet, so use that one.
    if resolved(None).is_some_and(|configured| !lies_in(&configured, &data_dir)) {
        return run(None).await;
    }
    // A dry run must leave nothing behind, so a first fleet goes into a temporary folder.
    if is_dry_run && !data_dir.exists() {
        let folder = tempfile::tempdir().context("making a folder")?;
        return with_temporary_fleet(folder.path(), &StartLock::take(folder.path()).await?, run).await;
    }
    // Use the running fleet, or start one.
    let lock = StartLock::take(&data_dir).await?;
    match running(&data_dir)? {
        Some(pid) => warn_of_differences(pid),
        None if is_dry_run => return with_temporary_fleet(&data_dir, &lock, run).await,
        None => {
            let fleet = background::start(&data_dir, &lock, up_command(&data_dir, "command")?).await?;
            let shown_dir = output::places::as_paths(&format!("file://{}", data_dir.display()));
            output::aside(&format!("note: started a local fleet in {shown_dir}; `fluvial down` stops it"));
            background::print_notes(&fleet.ready);
        }
    }
    drop(lock);
    let kubeconfig = Some(data_dir.join("kubeconfig"));
    while_fleet_runs(kubeconfig.clone(), run(kubeconfig)).await
}

/// Starts a fleet for a dry run, runs the command on it, and stops the fleet again, also after an interrupt.
async fn with_temporary_fleet<F: Future<Output = Result<()>>>(
    data_dir: &Path,
    lock: &StartLock,
    run: impl FnOnce(Option<PathBuf>) -> F,
) -> Result<()> {
    let interrupted = shutdown_signal()?;
    let mut fleet = background::start(data_dir, lock, up_command(data_dir, "dry-run")?).await?;
    let kubeconfig = PathBuf::from(fleet.ready["kubeconfig"].as_str().context("the fleet named no kubeconfig")?);
    let outcome = tokio::select! {
        outcome = run(Some(kubeconfig)) => outcome,
        () = interrupted => Err(anyhow!("interrupted")),
        _ = fleet.process.wait() => Err(anyhow!("the local fleet has stopped: run the command again")),
    };
    outcome.and(fleet.stop().await)
}

/// Starts the default local fleet as a command would, unless it is running.
pub(crate) async fn ensure_running(data_dir: &Path) -> Result<()> {
    let lock = StartLock::take(data_dir).await?;
    if running(data_dir)?.is_none() {
        background::print_notes(&background::start(data_dir, &lock, up_command(data_dir, "command")?).await?.ready);
    }
    Ok(())
}

/// Builds the `fluvial up` command that runs the fleet in `data_dir`. It does not inherit this process's cloud
/// variables or SSH agent, because each command brings its own credentials.
fn up_command(data_dir: &Path, purpose: &str) -> Result<Command> {
    let mut command = background::this_program()?;
    command.args(["up", "--purpose", purpose, "--data-dir"]).arg(std::path::absolute(data_dir)?).current_dir("/");
    for (name, _) in std::env::vars_os() {
        if name == "SSH_AUTH_SOCK" || name.to_str().is_some_and(is_cloud_variable) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Whether the real path `kubeconfig` is inside `data_dir`.
fn lies_in(kubeconfig: &Path, data_dir: &Path) -> bool {
    data_dir.canonicalize().is_ok_and(|real| kubeconfig.starts_with(real))
}

/// If `kubeconfig`, or the default one, belongs to the default local fleet, returns its real path and the data
/// directory of that fleet.
pub(crate) fn local_fleet(kubeconfig: Option<PathBuf>) -> Option<(PathBuf, PathBuf)> {
    let local = resolved(kubeconfig).zip(in_home(DEFAULT_DATA_DIR).ok());
    local.filter(|(kubeconfig, data_dir)| lies_in(kubeconfig, data_dir))
}

/// Whether a command with this kubeconfig will work on the default local fleet, which is running or which it starts.
pub(crate) fn will_use_local_fleet(kubeconfig: Option<PathBuf>, starts_fleet: bool) -> bool {
    if starts_fleet && kubeconfig.is_none() {
        return resolved(None).is_none() || local_fleet(None).is_some();
    }
    local_fleet(kubeconfig.clone()).is_some() && !is_stopped(kubeconfig)
}

/// Whether the fleet in `data_dir` runs because the user has started it with `fluvial up`, and not for a command.
pub(crate) fn is_run_by_user(data_dir: &Path) -> bool {
    let words = running(data_dir).ok().flatten().and_then(|fleet| background::read_proc_strings(fleet, "cmdline"));
    words.is_some_and(|words| !words.iter().any(|word| word.to_string_lossy().starts_with("--purpose")))
}

/// Whether a command with this kubeconfig is meant for the default local fleet, and that fleet exists but is stopped.
pub(crate) fn is_stopped(kubeconfig: Option<PathBuf>) -> bool {
    let Ok(data_dir) = in_home(DEFAULT_DATA_DIR) else { return false };
    // A fleet that stops cleanly removes the default kubeconfig, so a command without any is meant for it too.
    let is_meant = (kubeconfig.is_none() && resolved(None).is_none()) || local_fleet(kubeconfig).is_some();
    is_meant && data_dir.join("kubeconfig").exists() && matches!(running(&data_dir), Ok(None))
}

/// Runs `work`, and fails if it uses the default local fleet and that fleet stops and is not started again.
///
/// Commands wait through the outages of other fleets, but usually nothing restarts the local one.
pub(crate) async fn while_fleet_runs(
    kubeconfig: Option<PathBuf>,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let Some((kubeconfig, data_dir)) = local_fleet(kubeconfig) else { return work.await };
    fluvial_client::client::advise_if_unreachable("the local fleet may have stopped");
    let running_pid = || running(&data_dir).ok().flatten();
    let first_pid = running_pid();
    let first_kubeconfig = fs::read(&kubeconfig).ok();
    let fleet_gone = async {
        let mut last_seen = Instant::now();
        while last_seen.elapsed() < GONE_TIMEOUT
            || (last_seen.elapsed() < RESTART_TIMEOUT && StartLock::is_held(&data_dir))
        {
            tokio::time::sleep(WATCH_INTERVAL).await;
            // A fleet that has come back on another port has rewritten the kubeconfig, and is out of the command's
            // reach.
            let is_reachable = running_pid()
                .is_some_and(|pid| Some(pid) == first_pid || fs::read(&kubeconfig).ok() == first_kubeconfig);
            if is_reachable {
                last_seen = Instant::now();
            }
        }
    };
    tokio::select! {
        outcome = work => outcome,
        () = fleet_gone => Err(anyhow!(
            "the local fleet has stopped (log: {}); `fluvial up --detach` starts it again and continues its work",
            data_dir.join(background::LOG_FILE).display()
        )),
    }
}

/// Warns if the running fleet has other proxy variables or a looser umask than this command. Both apply to a whole
/// process, so the fleet cannot take them from the command.
fn warn_of_differences(fleet: Pid) {
    let (Some(theirs), Some(ours)) = (ProcessSettings::of(fleet), ProcessSettings::of(Pid::this())) else { return };
    let advice = "after `fluvial down`, the next command starts it with its own";
    // The values are not shown, because a proxy's URL may hold a password.
    if !ours.proxies.is_empty() && ours.proxies != theirs.proxies {
        output::aside(&format!(
            "warning: the local fleet keeps the proxy variables that it was started with; {advice}"
        ));
    }
    // Warn only if the fleet would create files with permissions that this command withholds.
    if ours.umask & !theirs.umask != 0 {
        output::aside(&format!(
            "warning: except in a sync, the local fleet keeps the umask {:03o} that it was started with; {advice}",
            theirs.umask
        ));
    }
}

pub(crate) fn umask_of(process: Pid) -> Option<u32> {
    fluvial_base::copies::modes::umask_in_status(&fs::read_to_string(format!("/proc/{process}/status")).ok()?)
}

struct ProcessSettings {
    proxies: BTreeMap<String, String>,
    umask: u32,
}

impl ProcessSettings {
    /// Reads a process's proxy variables and umask from `/proc`.
    fn of(pid: Pid) -> Option<Self> {
        let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
        let proxies = String::from_utf8_lossy(&environment)
            .split('\0')
            .filter_map(|entry| entry.split_once('='))
            .map(|(name, value)| (name.to_ascii_uppercase(), value.to_owned()))
            .filter(|(name, value)| PROXY_VARIABLES.contains(&name.as_str()) && !value.is_empty())
            .collect();
        Some(Self { proxies, umask: umask_of(pid)? })
    }
}
