//! Recognises a background fleet of a release whose hub takes no folders or URIs, so that a command can restart it.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use fluvial_client::client;
use fluvial_model::kinds::DatasetMount;
use fluvial_model::resource::Resource as _;
use nix::unistd::Pid;
use tokio::process::Command;

use crate::background;

/// Builds the command that restarts an earlier release's fleet with this program. It keeps the old process's options
/// and environment, since syncs with `--follow` may depend on them. Returns `None` if the fleet is not of such a
/// release, or if a restart would disturb mounts or jobs.
///
/// It also returns `None` if the old process or its hub cannot be inspected.
pub(crate) async fn successor(fleet: Pid, data_dir: &Path) -> Option<Command> {
    let mut arguments = read_proc_strings(fleet, "cmdline")?;
    // A final `--background` without a value identifies an earlier release, because later ones give it a value.
    arguments.pop_if(|last| last == "--background")?;
    let mut command = background::this_program().ok()?;
    // Some arguments work only once: port 0 would give another port, and a pipe cannot be read again.
    let is_single_use =
        |word: &OsString| word.to_str().is_some_and(|word| word.ends_with(":0") || word.contains("/fd/"));
    // Without --detach, another command has started the fleet. Otherwise the user has, and their arguments are reused.
    if !arguments.iter().any(|word| word == "--detach" || word == "-d") {
        command.args(["up", "--purpose=command", "--data-dir"]).arg(data_dir);
    } else if arguments.iter().any(is_single_use) {
        return None;
    } else {
        command.args(arguments.iter().skip(1));
    }
    command.current_dir(fs::canonicalize(format!("/proc/{fleet}/cwd")).ok()?).env_clear();
    for entry in read_proc_strings(fleet, "environ")? {
        let mut parts = entry.as_bytes().splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        command.envs(parts.next().zip(parts.next()));
    }

    // A restart would end the mounts, so propose it only if there are none.
    let hub = client::connect(Some(data_dir.join("kubeconfig"))).await.ok()?;
    let info = DatasetMount::INFO;
    let path = format!("/apis/{}/{}/{}?limit=1", info.group, info.version, info.plural);
    let mounts = client::get(&hub, &path, client::JSON).await.ok()?;
    mounts["items"].as_array()?.is_empty().then_some(command)
}

/// Reads the NUL-terminated strings in `/proc/PID/FILE`, such as `cmdline` or `environ`.
pub(crate) fn read_proc_strings(process: Pid, file: &str) -> Option<Vec<OsString>> {
    let bytes = fs::read(format!("/proc/{process}/{file}")).ok()?;
    Some(bytes.strip_suffix(&[0])?.split(|byte| *byte == 0).map(|entry| OsStr::from_bytes(entry).to_owned()).collect())
}
