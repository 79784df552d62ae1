//! The hidden commands that agents start as child processes.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use fluvial_member_agent::machine::{mounts, processes};

/// The process that serves one mount, for the agent of this data directory.
#[derive(Debug, Args)]
pub struct ServeMount {
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long)]
    mount: String,
}

/// Runs the process that serves one mount. It reaches its agent through the socket in the agent's data directory.
pub async fn serve_mount(arguments: ServeMount) -> Result<()> {
    let (_directory, socket) = mounts::socket_in(&arguments.data_dir).context("opening the agent's data directory")?;
    Ok(fluvial_mount::process::run(socket, arguments.mount).await?)
}

/// The supervisor of a DataProcess on a host.
#[derive(Debug, Args)]
pub struct Supervise {
    #[arg(long)]
    folder: PathBuf,
}

pub fn supervise(arguments: &Supervise) -> Result<()> {
    processes::supervise(&arguments.folder).with_context(|| format!("looking after {}", arguments.folder.display()))
}
