//! `fluvial up` and `fluvial down`: hubs and host members in one process, in the foreground or the background.
//!
//! Invariants: `down` signals a process only while that process holds the lock on `up.pid`, so a stale file is
//! harmless; an existing default kubeconfig is never replaced.

use std::fs::{self, File, TryLockError};
use std::io::{IsTerminal as _, Seek as _, SeekFrom, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_cli_member::engines::EngineOptions;
use fluvial_cli_member::member::metrics::MetricsOptions;
use fluvial_client::args::duration;
use fluvial_client::signals::shutdown_signal;
use fluvial_client::{client, output};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::Instant;

use crate::catalog_options::CatalogOptions;
use crate::local::{DEFAULT_LISTEN, Federation, FederationConfig};

const PID_FILE: &str = "up.pid";
const LOG_FILE: &str = "up.log";
/// The default data directory, relative to the home directory.
const DEFAULT_DATA_DIR: &str = ".local/share/fluvial";
/// How long to wait for the background process. It is longer than that process's own timeouts, so that its more
/// specific error is shown.
const START_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an interrupted command gets to clean up, or to report what it leaves behind.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The data directory; a fleet that is already in it starts again. Default: ~/.local/share/fluvial, with one member
    /// named "local".
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Number of hubs: 1, or 3 to survive the loss of one.
    #[arg(long)]
    hubs: Option<usize>,
    /// Names of the member clusters, separated by commas.
    #[arg(long, value_delimiter = ',')]
    members: Option<Vec<String>>,
    /// Address of the first hub. Default for a new fleet: 127.0.0.1:7461.
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Begin a new fleet without the AccessGrant "open": a namespace may use only what `namespace allow` grants it.
    #[arg(long)]
    separate_teams: bool,
    #[command(flatten)]
    catalog: CatalogOptions,
    /// Return when the fleet is ready and keep it running until `fluvial down`. It logs to up.log in the data directory.
    #[arg(short, long)]
    detach: bool,
    /// Marks the background process that --detach starts.
    #[arg(long, hide = true)]
    background: bool,
    /// Marks the fleet of a dry run, which does not become the default.
    #[arg(long, hide = true)]
    temporary: bool,
    #[command(flatten)]
    engines: EngineOptions,
    #[command(flatten, next_help_heading = "Metrics (each further member takes the next port)")]
    metrics: MetricsOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Down {
    /// The fleet's data directory. Default: the one that holds the current kubeconfig, else ~/.local/share/fluvial.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// How long to wait for it to stop.
    #[arg(long, default_value = "2m", value_parser = duration)]
    timeout: Duration,
}

fn in_home(path: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var_os("HOME").context("$HOME is not set: pass --data-dir")?).join(path))
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let Arguments { data_dir, hubs, mut members, listen, catalog, detach, background, engines, metrics, .. } =
        arguments;
    let engines = engines.config()?;
    let is_default = data_dir.is_none();
    let data_dir = data_dir.map_or_else(|| in_home(DEFAULT_DATA_DIR), Ok)?;
    if is_default && !data_dir.join("members").exists() {
        members.get_or_insert_with(|| vec!["local".to_owned()]);
    }
    if background {
        nix::unistd::setsid().context("detaching from the terminal")?;
    } else if detach {
        let mut command = this_program()?;
        command.args(std::env::args_os().skip(1));
        return announce(&start_in_background(&data_dir, command).await?, kubeconfig, "fluvial down");
    }
    let mut stop = std::pin::pin!(shutdown_signal()?);
    let config = FederationConfig {
        data_dir: data_dir.clone(),
        hubs,
        members,
        engines,
        listen,
        catalog,
        metrics: metrics.config(),
        separate_teams: arguments.separate_teams,
    };
    let federation = tokio::select! {
        started = Box::pin(Federation::start(config)) => started?,
        () = &mut stop => return Ok(()),
    };
    let lock = lock_pid_file(&data_dir).with_context(|| format!("writing {}", data_dir.join(PID_FILE).display()))?;
    // Hold the lock until the process exits, so that ports and stores are free when `down` returns.
    std::mem::forget(lock);
    // Do not touch the default kubeconfig for a script that runs a fleet in the foreground, in its own data directory.
    let make_default = !arguments.temporary && (is_default || background || std::io::stdout().is_terminal());
    let _link = make_default.then(|| DefaultKubeconfig::link(federation.kubeconfig()));
    let ready = json!({
        "address": federation.url(),
        "kubeconfig": federation.kubeconfig(),
        "pid": std::process::id(),
        "hubs": federation.hub_urls(),
        "members": federation.members(),
    });
    announce(&ready, kubeconfig, "Ctrl-C")?;
    let failure = tokio::select! {
        () = stop => None,
        failure = federation.failed() => Some(failure),
        never = Box::pin(federation.keep_kubeconfig()) => match never {},
    };
    federation.shutdown().await;
    failure.map_or(Ok(()), |failure| Err(failure).context("a hub had to stop"))
}

/// Prints the next steps on a terminal, and one line of JSON elsewhere.
fn announce(ready: &Value, kubeconfig: Option<PathBuf>, stop: &str) -> Result<()> {
    if !std::io::stdout().is_terminal() {
        return output::print(&ready.to_string());
    }
    let ours = ready["kubeconfig"].as_str().unwrap_or_default();
    let mut text = format!("Fluvial is ready at {}; try:\n", output::cell(&ready["address"]));
    if resolved(kubeconfig) != fs::canonicalize(ours).ok() {
        text.push_str(&format!("  export FLUVIAL_KUBECONFIG='{}'\n", ours.replace('\'', "'\\''")));
    }
    output::print(&format!("{text}  fluvial sync ./FOLDER --to ./COPY\n  fluvial status\nTo stop it: {stop}"))
}

/// The real path of the kubeconfig that other commands would use.
fn resolved(kubeconfig: Option<PathBuf>) -> Option<PathBuf> {
    client::kubeconfig(kubeconfig).ok()?.canonicalize().ok()
}

/// A link from the default kubeconfig to that of a running fleet. Dropping it removes the link.
struct DefaultKubeconfig {
    link: PathBuf,
    target: PathBuf,
}

impl DefaultKubeconfig {
    /// Creates the link. `None` if another default kubeconfig exists, or if the home directory cannot be written.
    fn link(target: PathBuf) -> Option<Self> {
        let link = in_home(client::DEFAULT_KUBECONFIG).ok()?;
        // A fleet that was killed leaves its link behind.
        if fs::read_link(&link).is_ok_and(|old| old == target || !link.exists()) {
            fs::remove_file(&link).ok()?;
        }
        fs::create_dir_all(link.parent()?).ok()?;
        std::os::unix::fs::symlink(&target, &link).ok()?;
        Some(Self { link, target })
    }
}

impl Drop for DefaultKubeconfig {
    fn drop(&mut self) {
        if fs::read_link(&self.link).is_ok_and(|target| target == self.target) {
            let _ = fs::remove_file(&self.link);
        }
    }
}

/// Writes and locks the pid file. Call this after the hubs have started, which proves that no other process uses the
/// directory.
fn lock_pid_file(data_dir: &Path) -> Result<File> {
    let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
    writeln!(file, "{}", std::process::id())?;
    file.as_file().try_lock()?;
    Ok(file.persist(data_dir.join(PID_FILE))?)
}

/// The id of the process that runs the fleet in a directory, if it is running.
fn running(data_dir: &Path) -> Result<Option<Pid>> {
    let path = data_dir.join(PID_FILE);
    let reading = || format!("reading {}", path.display());
    let file = match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        file => file.with_context(reading)?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(None),
        Err(TryLockError::WouldBlock) => {
            let text = std::io::read_to_string(file).with_context(reading)?;
            Ok(Some(Pid::from_raw(text.trim().parse::<i32>().ok().filter(|pid| *pid > 0).with_context(reading)?)))
        }
        Err(TryLockError::Error(error)) => Err(error).with_context(reading),
    }
}

fn this_program() -> Result<Command> {
    Ok(Command::new(std::env::current_exe().context("finding this program")?))
}

/// Runs a command on the configured fleet or, if there is none, on the default local fleet, which is started if needed.
/// A fleet that was started for a dry run is stopped afterwards, and deleted if it was new.
pub(crate) async fn with_local_fleet<F: Future<Output = Result<()>>>(
    is_dry_run: bool,
    run: impl FnOnce(Option<PathBuf>) -> F,
) -> Result<()> {
    let default = in_home(DEFAULT_DATA_DIR)?;
    let is_other = |configured: PathBuf| !default.canonicalize().is_ok_and(|it| configured.starts_with(it));
    if resolved(None).is_some_and(is_other) {
        return run(None).await;
    }
    if running(&default)?.is_some() {
        return run(Some(default.join("kubeconfig"))).await;
    }
    let is_new = !default.join("members").exists();
    let temporary = (is_dry_run && is_new).then(tempfile::tempdir).transpose().context("making a folder")?;
    let data_dir = temporary.as_ref().map_or(default.as_path(), tempfile::TempDir::path);
    let mut command = this_program()?;
    command.arg("up").arg("--data-dir").arg(data_dir).current_dir("/");
    fluvial_client::commands::places::variables().for_each(|name| _ = command.env_remove(name));
    if is_new {
        command.arg("--members=local");
        if is_dry_run || std::net::TcpListener::bind(DEFAULT_LISTEN).is_err() {
            command.arg("--listen=127.0.0.1:0");
        }
    }
    if is_dry_run {
        command.arg("--temporary");
    }
    start_in_background(data_dir, command).await?;
    if !is_dry_run {
        eprintln!("started a local fleet in {}; `fluvial down` stops it", data_dir.display());
    }
    // Starting the fleet installed signal handlers, so SIGINT and SIGTERM no longer end this process unless they are
    // handled here.
    let mut work = std::pin::pin!(run(Some(data_dir.join("kubeconfig"))));
    let outcome = tokio::select! {
        outcome = &mut work => outcome,
        () = shutdown_signal()? => {
            let ended = tokio::time::timeout(CLEAN_UP_TIMEOUT, work).await;
            ended.unwrap_or_else(|_| Err(anyhow::anyhow!("interrupted: `fluvial op list` shows what goes on")))
        }
    };
    if is_dry_run {
        stop(data_dir, STOP_TIMEOUT).await?;
    }
    outcome
}

/// Runs `fluvial up` in the background and returns the JSON that it prints when it is ready.
async fn start_in_background(data_dir: &Path, mut command: Command) -> Result<Value> {
    if let Some(pid) = running(data_dir)? {
        bail!(
            "the fleet is already running as process {pid}; to stop it: fluvial down --data-dir {}",
            data_dir.display()
        );
    }
    let path = data_dir.join(LOG_FILE);
    let log =
        fs::create_dir_all(data_dir).and_then(|()| File::options().create(true).read(true).append(true).open(&path));
    let mut log = log.with_context(|| format!("opening {}", path.display()))?;
    let log_start = log.metadata()?.len();
    let stop = shutdown_signal()?;
    let mut child = command
        .arg("--background")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log.try_clone()?)
        .spawn()
        .context("starting the background process")?;
    let mut lines = BufReader::new(child.stdout.take().context("the background process has no output")?).lines();
    let problem = tokio::select! {
        line = lines.next_line() => match line {
            Ok(Some(line)) => return serde_json::from_str(&line).context("reading the background process's output"),
            _ => {
                log.seek(SeekFrom::Start(log_start))?;
                let text = std::io::read_to_string(log).unwrap_or_default();
                text.lines().rev().find_map(|line| line.strip_prefix("error: ")).unwrap_or("its process ended").to_owned()
            }
        },
        () = tokio::time::sleep(START_TIMEOUT) => format!("it was not ready within {START_TIMEOUT:?}"),
        () = stop => "interrupted".to_owned(),
    };
    child.kill().await.context("ending the background process")?;
    bail!("the fleet did not start: {problem} (log: {})", path.display())
}

pub(crate) async fn down(kubeconfig: Option<PathBuf>, Down { data_dir, timeout }: Down) -> Result<()> {
    let current = || Some(resolved(kubeconfig)?.parent()?.to_owned()).filter(|folder| folder.join(PID_FILE).exists());
    let data_dir = data_dir.or_else(current).map_or_else(|| in_home(DEFAULT_DATA_DIR), Ok)?;
    if stop(&data_dir, timeout).await? {
        output::print(&format!("stopped; the fleet's data stays in {}", data_dir.display()))
    } else {
        output::print(&format!("no fleet is running in {}", data_dir.display()))
    }
}

/// Stops the fleet in a directory, and returns whether it was running.
async fn stop(data_dir: &Path, timeout: Duration) -> Result<bool> {
    let Some(pid) = running(data_dir)? else { return Ok(false) };
    kill(pid, Signal::SIGTERM).with_context(|| format!("stopping process {pid}"))?;
    let deadline = Instant::now() + timeout;
    while running(data_dir)? == Some(pid) {
        ensure!(Instant::now() < deadline, "process {pid} was asked to stop but is still running after {timeout:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}
