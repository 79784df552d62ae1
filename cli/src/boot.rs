//! Lets the user's systemd start the local fleet after a reboot.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_client::output;
use tokio::process::Command;

use crate::background::in_home;

const UNIT: &str = "fluvial.service";
/// The link that `systemctl enable` makes, relative to the directory of the user's units.
const ENABLED: &str = "default.target.wants/fluvial.service";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The directory of the user's systemd units.
fn unit_directory() -> Result<PathBuf> {
    let stated = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Ok(stated.map_or_else(|| in_home(".config"), Ok)?.join("systemd/user"))
}

/// Prints a note on whether the ongoing work of the local fleet resumes by itself after a reboot.
pub(crate) fn note_reboot() {
    output::aside(if unit_directory().is_ok_and(|units| units.join(ENABLED).exists()) {
        "note: after a reboot, systemd starts the local fleet again, and this goes on"
    } else {
        "note: a reboot stops this until `fluvial up --detach`; to avoid that, run `fluvial up --at-boot`"
    })
}

/// Installs and enables a unit that runs the default fleet, which is in `data_dir`.
pub(crate) async fn enable(data_dir: &Path) -> Result<()> {
    let program = std::env::current_exe().context("finding this program")?;
    let file = unit_directory()?.join(UNIT);
    let writing_context = || format!("writing {}", file.display());
    std::fs::create_dir_all(unit_directory()?).with_context(writing_context)?;
    std::fs::write(&file, unit_file_text(&program, data_dir)?).with_context(writing_context)?;
    let enabled = run_program("systemctl", &["--user", "enable", UNIT]).await;
    if let Err(error) = enabled {
        bail!("{} was written, but could not be enabled: {error:#}", file.display());
    }
    // Lingering lets the user's systemd start at boot, and not only at login.
    let is_lingering = run_program("loginctl", &["--no-ask-password", "enable-linger"]).await.is_ok();
    let is_systemd_running = Path::new("/run/systemd/system").exists();
    let when = if !is_systemd_running {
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
    output::aside(&format!("The local fleet now starts {when}. To undo that: systemctl --user disable fluvial"));
    Ok(())
}

/// The systemd unit that runs the fleet in `data_dir`. It restarts the fleet only on failure, so not after `fluvial
/// down`.
fn unit_file_text(program: &Path, data_dir: &Path) -> Result<String> {
    let [program, data_dir] = [program, data_dir].map(|path| path.to_str().map(quoted));
    let (program, data_dir) = program.zip(data_dir).context("systemd takes only paths in UTF-8")?;
    // Escape `$` only in the data directory: systemd expands variables in arguments, but not in the program's path.
    let data_dir = data_dir.replace('$', "$$");
    Ok(format!(
        "[Unit]\nDescription=Fluvial's local fleet\n\n\
         [Service]\nExecStart={program} up --purpose command --data-dir {data_dir}\nRestart=on-failure\nRestartSec=30\n\n\
         [Install]\nWantedBy=default.target\n"
    ))
}

/// Quotes and escapes one word for a command line in a systemd unit (systemd.syntax(7), "Quoting").
fn quoted(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%"))
}

/// Runs a program with a timeout, and fails with its stderr if it does not succeed.
async fn run_program(program: &str, arguments: &[&str]) -> Result<()> {
    let ended = tokio::time::timeout(TIMEOUT, Command::new(program).args(arguments).kill_on_drop(true).output()).await;
    let Output { status, stderr, .. } =
        ended.with_context(|| format!("{program} did not answer"))?.with_context(|| format!("running {program}"))?;
    if status.success() { Ok(()) } else { bail!("{program}: {}", String::from_utf8_lossy(&stderr).trim()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_paths_stay_single_words() {
        let text = unit_file_text(Path::new("/my bin/100%/fluvial"), Path::new("/home/$a \"b\"")).unwrap();
        let expected = r#"ExecStart="/my bin/100%%/fluvial" up --purpose command --data-dir "/home/$$a \"b\"""#;
        assert!(text.lines().any(|line| line == expected), "{text}");
    }
}
