//! `fluvial up` and `fluvial down`: hubs and host members in one process, in the foreground or the background.
//!
//! Invariant: an existing default kubeconfig is never replaced.

use std::fs;
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use fluvial_base::helpers::quoting::shell_quoted;
use fluvial_cli_member::engines::EngineOptions;
use fluvial_cli_member::member::metrics::MetricsOptions;
use fluvial_client::args::duration;
use fluvial_client::signals::shutdown_signal;
use fluvial_client::{client, output};
use fluvial_member_agent::run::STOP_TIMEOUT_ON_HOST;
use serde_json::{Value, json};

use crate::background::{self, DEFAULT_DATA_DIR, PID_FILE, StartLock, in_home, resolved};
use crate::catalog_options::CatalogOptions;
use crate::local::{self, Federation, FederationConfig, Purpose};
use crate::{boot, on_demand};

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
    /// Address of the first hub. Default for a new fleet: 127.0.0.1:7461. Without --data-dir, any free port
    /// replaces one that is taken.
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// With false, a new fleet gets the AccessGrant "open", which lets every namespace use every place. Default: true.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    separate_teams: Option<bool>,
    #[command(flatten)]
    catalog: CatalogOptions,
    /// Return when the fleet is ready and keep it running until `fluvial down`. It logs to up.log in the data
    /// directory.
    #[arg(short, long)]
    detach: bool,
    /// Start the default fleet now, and let your systemd start it after each reboot. This takes no other option.
    #[arg(long, exclusive = true)]
    at_boot: bool,
    /// Marks the background process, and names the process that waits for its start.
    #[arg(long, hide = true, value_name = "PID")]
    pub background: Option<u32>,
    #[arg(long, hide = true, value_enum, default_value_t)]
    purpose: Purpose,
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
    /// How long to wait for it to stop. Default: 7m.
    #[arg(long, value_parser = duration)]
    timeout: Option<Duration>,
}

/// Runs a local fleet until it is stopped or a hub fails. With `--detach` or `--at-boot`, starts it in the background
/// and returns when it is ready.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    if arguments.at_boot {
        let data_dir = std::path::absolute(in_home(DEFAULT_DATA_DIR)?)?;
        on_demand::ensure_running(&data_dir).await?;
        return boot::enable(&data_dir).await;
    }
    let Arguments {
        data_dir,
        hubs,
        mut members,
        listen,
        catalog,
        background: parent_pid,
        purpose,
        engines,
        metrics,
        ..
    } = arguments;
    let engines = engines.config()?;
    // The default fleet is the one in the home directory, or any fleet that another command has started for itself.
    let is_default_fleet = data_dir.is_none() || purpose != Purpose::Fleet;
    let is_temporary = purpose == Purpose::DryRun;
    let data_dir = data_dir.map_or_else(|| in_home(DEFAULT_DATA_DIR), Ok)?;
    let mut start_lock = None;
    // With --detach this function runs twice: the first process starts a second one with the same arguments, and that
    // one, which has a `parent_pid`, runs the fleet.
    if parent_pid.is_some() {
        nix::unistd::setsid().context("detaching from the terminal")?;
    } else if arguments.detach {
        let mut command = background::this_program()?;
        command.args(std::env::args_os().skip(1));
        let fleet = background::start(&data_dir, &StartLock::take(&data_dir).await?, command).await?;
        return announce(&fleet.ready, kubeconfig, "fluvial down");
    } else if is_default_fleet {
        start_lock = Some(StartLock::take(&data_dir).await?);
    } else {
        background::make_private(&data_dir)?;
    }
    if is_default_fleet && !local::has_members(&data_dir) {
        members.get_or_insert_with(|| vec!["local".to_owned()]);
    }
    // A script that runs a fleet in the foreground, in its own data directory, gets no notes and no default kubeconfig.
    let is_for_user = !is_temporary && (is_default_fleet || parent_pid.is_some() || std::io::stdout().is_terminal());

    // Start the hubs and members.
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
        purpose,
        may_move: is_default_fleet,
        lists_work: is_for_user,
    };
    let federation = tokio::select! {
        started = Box::pin(Federation::start(config)) => started?,
        () = &mut stop => return Ok(()),
        // The command that started this process has ended before the fleet was ready, so give up the start.
        () = background::orphaned(parent_pid) => return Ok(()),
    };

    // Make the fleet known to other commands: by the default kubeconfig, the PID file and the announcement.
    let _link = is_for_user.then(|| DefaultKubeconfig::link(federation.kubeconfig()));
    if !is_temporary {
        let lock = background::lock_pid_file(&data_dir);
        // Hold the lock until the process exits, so that ports and stores are free when `down` returns.
        std::mem::forget(lock.with_context(|| format!("writing {}", data_dir.join(PID_FILE).display()))?);
        // From here on the PID file shows that the fleet runs, so other commands need not wait any longer.
        drop(start_lock);
        if parent_pid.is_some() {
            StartLock::release_inherited()?;
        }
    }
    let announcement = json!({
        "address": federation.url(),
        "kubeconfig": federation.kubeconfig(),
        "pid": std::process::id(),
        "hubs": federation.hub_urls(),
        "members": federation.members(),
        "notes": federation.notes(),
    });
    announce(&announcement, kubeconfig, "Ctrl-C")?;

    // Run until a signal arrives or a hub fails.
    let failure = tokio::select! {
        () = stop => None,
        // A dry run's fleet ends with the command that started it; any other fleet outlives that command.
        () = background::orphaned(parent_pid), if is_temporary => None,
        failure = federation.failed() => Some(failure),
        never = Box::pin(federation.keep_kubeconfig()) => match never {},
    };
    if is_temporary {
        let _ = fs::remove_file(federation.kubeconfig());
    }
    federation.shutdown().await;
    failure.map_or(Ok(()), |failure| Err(failure).context("a hub had to stop"))
}

/// Says that the fleet is ready. A terminal gets commands to try, and `stop` as the way to stop the fleet. A pipe or a
/// file gets `ready` as one line of JSON.
fn announce(ready: &Value, kubeconfig: Option<PathBuf>, stop: &str) -> Result<()> {
    background::print_notes(ready);
    if !std::io::stdout().is_terminal() {
        return output::print(&ready.to_string());
    }
    let ours = ready["kubeconfig"].as_str().unwrap_or_default();
    let mut text = format!("Fluvial is ready at {}; try:\n", output::cell(&ready["address"]));
    // Other commands would use another kubeconfig than the fleet's, so say how to select it.
    if resolved(kubeconfig) != fs::canonicalize(ours).ok() {
        text.push_str(&format!("  export FLUVIAL_KUBECONFIG={}\n", shell_quoted(ours)));
    }
    output::print(&format!("{text}  fluvial sync ./FOLDER --to ./COPY\n  fluvial status\nTo stop it: {stop}"))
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
        // A fleet that was killed leaves its link behind. Remove the link if it points to this fleet or to nothing.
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

/// Stops the fleet in `--data-dir`, or else the one that holds the current kubeconfig, or else the default one.
pub(crate) async fn down(kubeconfig: Option<PathBuf>, Down { data_dir, timeout }: Down) -> Result<()> {
    let current = || Some(resolved(kubeconfig)?.parent()?.to_owned()).filter(|folder| folder.join(PID_FILE).exists());
    let data_dir = data_dir.or_else(current).map_or_else(|| in_home(DEFAULT_DATA_DIR), Ok)?;
    if background::stop(&data_dir, timeout.unwrap_or(STOP_TIMEOUT_ON_HOST)).await? {
        let shown_dir = output::places::as_paths(&format!("file://{}", std::path::absolute(&data_dir)?.display()));
        output::print(&format!("The fleet has stopped. Its data stays in {shown_dir}."))
    } else {
        output::print(&format!("no fleet is running in {}", data_dir.display()))
    }
}
