//! Lets the user's systemd start the local fleet after a reboot.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_client::reboot::Reboot;
use fluvial_client::{eprintln_or_drop, output};
use fluvial_member_agent::run::STOP_TIMEOUT_ON_HOST;
use nix::unistd::Pid;
use tokio::process::Command;

use crate::background::{DEFAULT_DATA_DIR, in_home};
use crate::on_demand;

const UNIT: &str = "fluvial.service";
/// The link that `systemctl enable` makes, relative to the directory of the user's units.
const ENABLED: &str = "default.target.wants/fluvial.service";
const DISABLE: &str = "systemctl --user disable fluvial";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The directory of the user's systemd units.
fn unit_directory() -> Result<PathBuf> {
    let stated = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Ok(stated.map_or_else(|| in_home(".config"), Ok)?.join("systemd/user"))
}

/// Makes sure, before a command sets up continuing work in the default fleet, that the work goes on after a reboot or
/// that the user accepts its end. Returns the note for the command's result.
///
/// # Errors
/// If systemd cannot start the fleet, and the user has not accepted that.
pub(crate) async fn outlive_reboots(reboot: Reboot) -> Result<&'static str> {
    const GOES_ON: &str = "note: after a reboot, systemd starts the local fleet again, and this goes on";
    const STOPS: &str = "note: a reboot stops this until `fluvial up --detach`";
    if reboot.until_reboot {
        return Ok(if is_enabled() { GOES_ON } else { STOPS });
    }
    let data_dir = std::path::absolute(in_home(DEFAULT_DATA_DIR)?)?;
    let Err(why) = start_at_boot(&data_dir).await else { return Ok(GOES_ON) };
    let problem = format!("this cannot outlive a reboot, because {why:#}");
    if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
        let question = format!("{problem}.\nGo on, and run `fluvial up --detach` after each reboot yourself? [y/N]");
        ensure!(matches!(output::ask(&question).await?.as_str(), "y" | "yes"), "cancelled: nothing was set up");
    } else if on_demand::is_run_by_user(&data_dir) {
        // Whatever has run `fluvial up`, such as a container's entry point, is also what starts the fleet again.
        eprintln_or_drop!("warning: systemd will not start the local fleet after a reboot, because {why:#}");
    } else {
        bail!("{problem}; nothing was set up: to accept that a reboot stops it, add --until-reboot");
    }
    Ok(STOPS)
}

/// Has systemd start the fleet in `data_dir` when the machine boots. The error says why that is impossible.
async fn start_at_boot(data_dir: &Path) -> Result<()> {
    ensure!(is_systemd_running().await, "systemd does not run this machine");
    let was_enabled = is_enabled();
    ensure!(
        lingers().await,
        "your units start only when you log in (`sudo loginctl enable-linger $USER` changes that)"
    );
    install(data_dir).await?;
    if !was_enabled {
        output::aside(&format!("note: enabled the user unit {UNIT}; to undo that: `{DISABLE}`"));
    }
    Ok(())
}

/// Installs and enables a unit that runs the default fleet, which is in `data_dir`, and says when that will start.
pub(crate) async fn enable(data_dir: &Path) -> Result<()> {
    install(data_dir).await?;
    let is_lingering = lingers().await;
    let when = if !is_systemd_running().await {
        output::aside(
            "warning: systemd does not run this machine now; unless it does after the reboot, nothing starts",
        );
        "when your systemd does"
    } else if is_lingering {
        "when the machine does"
    } else {
        output::aside("note: to start it before you log in, run `sudo loginctl enable-linger $USER`");
        "when you log in"
    };
    output::aside(&format!("The local fleet now starts {when}. To undo that: {DISABLE}"));
    Ok(())
}

/// Whether `process` is the one that the user's unit runs.
pub(crate) async fn is_unit_process(process: Pid) -> bool {
    if !unit_directory().is_ok_and(|units| units.join(UNIT).exists()) {
        return false;
    }
    let shown = run_program("systemctl", &["--user", "show", "--property=MainPID", UNIT]).await;
    shown.is_ok_and(|answer| answer.trim() == format!("MainPID={process}"))
}

/// Makes the running unit start this program the next time.
pub(crate) async fn update_unit(data_dir: &Path) -> Result<()> {
    write_unit(data_dir)?;
    run_program("systemctl", &["--user", "daemon-reload"]).await.map(drop)
}

pub(crate) async fn restart_unit() -> Result<()> {
    run_program("systemctl", &["--user", "restart", UNIT]).await.map(drop)
}

/// Writes the unit, with the present path of this program. Returns the unit's file.
fn write_unit(data_dir: &Path) -> Result<PathBuf> {
    let program = std::env::current_exe().context("finding this program")?;
    let file = unit_directory()?.join(UNIT);
    let writing_context = || format!("writing {}", file.display());
    std::fs::create_dir_all(unit_directory()?).with_context(writing_context)?;
    std::fs::write(&file, unit_file_text(&program, data_dir)?).with_context(writing_context)?;
    Ok(file)
}

/// Writes the unit, and enables it unless it is enabled.
async fn install(data_dir: &Path) -> Result<()> {
    let file = write_unit(data_dir)?;
    if !is_enabled() {
        let enabled = run_program("systemctl", &["--user", "enable", UNIT]).await;
        enabled.with_context(|| format!("{} was written, but could not be enabled", file.display()))?;
    }
    Ok(())
}

fn is_enabled() -> bool {
    unit_directory().is_ok_and(|units| units.join(ENABLED).exists())
}

/// Whether systemd manages this machine. In a chroot `systemctl` succeeds without an answer, so the answer decides.
async fn is_systemd_running() -> bool {
    run_program("systemctl", &["show", "--property=Version"]).await.is_ok_and(|answer| answer.starts_with("Version="))
}

/// Whether the user's systemd starts at boot, and not only at login. Turns that on if the user may.
async fn lingers() -> bool {
    let user = nix::unistd::getuid().to_string();
    let shown = run_program("loginctl", &["show-user", &user, "--property=Linger"]).await;
    shown.is_ok_and(|answer| answer.trim() == "Linger=yes")
        || run_program("loginctl", &["--no-ask-password", "enable-linger"]).await.is_ok()
}

/// The systemd unit that runs the fleet in `data_dir`. It restarts the fleet only on failure, so not after `fluvial
/// down`. Mount processes outlive a fleet that is killed, so that the next one can take them over.
fn unit_file_text(program: &Path, data_dir: &Path) -> Result<String> {
    let [program, data_dir] = [program, data_dir].map(|path| path.to_str().map(quoted));
    let (program, data_dir) = program.zip(data_dir).context("systemd takes only paths in UTF-8")?;
    // Escape `$` only in the data directory: systemd expands variables in arguments, but not in the program's path.
    let data_dir = data_dir.replace('$', "$$");
    let stop_minutes = STOP_TIMEOUT_ON_HOST.as_secs() / 60;
    Ok(format!(
        "[Unit]\nDescription=Fluvial's local fleet\n\n\
         [Service]\nExecStart={program} up --purpose command --data-dir {data_dir}\nRestart=on-failure\nRestartSec=30\n\
         KillMode=process\nTimeoutStopSec={stop_minutes}min\n\n\
         [Install]\nWantedBy=default.target\n"
    ))
}

/// Quotes and escapes one word for a command line in a systemd unit (systemd.syntax(7), "Quoting").
fn quoted(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%"))
}

/// Runs a program with a timeout, and returns its output. Fails with its stderr if it does not succeed.
async fn run_program(program: &str, arguments: &[&str]) -> Result<String> {
    let ended = tokio::time::timeout(TIMEOUT, Command::new(program).args(arguments).kill_on_drop(true).output()).await;
    let Output { status, stdout, stderr } =
        ended.with_context(|| format!("{program} did not answer"))?.with_context(|| format!("running {program}"))?;
    ensure!(status.success(), "{program}: {}", String::from_utf8_lossy(&stderr).trim());
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_and_all_units_wait_as_long_as_an_agent_may_need_to_stop() {
        let minutes = STOP_TIMEOUT_ON_HOST.as_secs() / 60;
        let own = unit_file_text(Path::new("/fluvial"), Path::new("/data")).unwrap();
        let member = include_str!("../../deploy/systemd/fluvial-member.service");
        let node = include_str!("../../deploy/systemd/fluvial-node.service");
        for unit in [own.as_str(), member, node] {
            assert!(unit.contains(&format!("\nTimeoutStopSec={minutes}min\n")), "{unit}");
        }
        let down = <crate::commands::up::Down as clap::Args>::augment_args(clap::Command::new("down"));
        let timeout = down.get_arguments().find(|argument| argument.get_id() == "timeout").unwrap();
        assert!(timeout.get_help().unwrap().to_string().contains(&format!("Default: {minutes}m")));
    }

    #[test]
    fn odd_paths_stay_single_words() {
        let text = unit_file_text(Path::new("/my bin/100%/fluvial"), Path::new("/home/$a \"b\"")).unwrap();
        let expected = r#"ExecStart="/my bin/100%%/fluvial" up --purpose command --data-dir "/home/$$a \"b\"""#;
        assert!(text.lines().any(|line| line == expected), "{text}");
    }
}
