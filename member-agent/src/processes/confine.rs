//! Hides the agent's cloud identity and own files from a job that is not an administrator's.
//!
//! A job that runs as root can undo this. That is why the hub sends no such job to a cluster that lends its identity.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use fluvial_model::desired::JOB_MOUNTS;
use fluvial_transfer::protected::{self, Protected, real_path};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

/// What is hidden. Programs need `/proc`, which shows the variables of a process only to its own user.
pub(super) fn hidden_paths() -> Vec<PathBuf> {
    let is_hidden = |path: &&PathBuf| !path.starts_with(protected::PROC) && path.to_str().is_some();
    Protected::all().paths().iter().filter(is_hidden).cloned().collect()
}

/// Resolves a part of a mounted dataset. A link there could lead to what is hidden, and show it under another name.
pub(super) fn inside_dataset(part: &Path) -> io::Result<PathBuf> {
    let real = part.canonicalize()?;
    if real.starts_with(real_path(Path::new(JOB_MOUNTS))) {
        return Ok(real);
    }
    Err(io::Error::other("it is a symbolic link that leads out of the dataset"))
}

/// Starts a command to which these paths are empty.
pub(super) fn spawn(command: &mut Command, hidden: &[PathBuf]) -> io::Result<Child> {
    if hidden.is_empty() {
        return command.spawn();
    }
    // A thread can have a mount namespace of its own, so the supervisor keeps its directory.
    let confined = || {
        unshare(CloneFlags::CLONE_NEWNS)?;
        for path in hidden {
            cover(path).map_err(|error| io::Error::other(format!("hide {}: {error}", path.display())))?;
        }
        command.spawn()
    };
    std::thread::scope(|scope| scope.spawn(confined).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn cover(path: &Path) -> nix::Result<()> {
    let none: Option<&str> = None;
    match path.metadata() {
        Ok(found) if found.is_dir() => mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::MS_RDONLY, Some("mode=555")),
        Ok(_) => match mount(Some("/dev/null"), path, none, MsFlags::MS_BIND, none) {
            // It was replaced or removed meanwhile.
            Err(nix::errno::Errno::ENOENT) => Ok(()),
            done => done,
        },
        Err(_) => Ok(()),
    }
}
