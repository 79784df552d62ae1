//! Lets a fleet with one hub on the loopback interface run on another port than the one that it was created for.
//!
//! The hub's record keeps its port, to which the hub returns when that is free. Each start writes the current address
//! into the kubeconfig and the members' records.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result};
use fluvial_client::client;
use fluvial_client::commands::fleet::kubeconfig::with_server;
use fluvial_hub::run::RunningHub;
use fluvial_member_agent::state::identity::DataDir;
use tokio::net::TcpListener;

/// Listens on `address` or, if that is taken and `may_move`, on any free port of the same interface.
pub(super) async fn listen(address: SocketAddr, may_move: bool) -> Result<TcpListener> {
    let bound = match TcpListener::bind(address).await {
        Err(error) if may_move && error.kind() == ErrorKind::AddrInUse => TcpListener::bind((address.ip(), 0)).await,
        bound => bound,
    };
    bound.with_context(|| format!("listening on {address}"))
}

/// The `HOST:PORT` at which a hub is reached in this run: its advertised address or, if it has moved to another port,
/// the address on which it listens.
pub(super) fn address(hub: &RunningHub) -> String {
    if hub.address() == hub.record().listen { hub.record().advertise.clone() } else { hub.address().to_string() }
}

/// Makes `url` the server of the kubeconfig in `file`, unless the file names it already.
pub(super) fn repoint_kubeconfig(file: &Path, url: &str) -> Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))?;
    if text.split(['"', '\'', ' ', '\n']).any(|word| word == url) {
        return Ok(());
    }
    client::write_private(file, &with_server(&text, url)?)
}

/// Makes `hub` the only hub in the record of the member in `data_dir`.
pub(super) fn repoint_member(data_dir: &Path, hub: &RunningHub) -> Result<()> {
    let directory = DataDir::open(data_dir)?;
    let hubs = vec![address(hub)];
    if let Some(mut agent) = directory.agent()?.filter(|agent| agent.hubs != hubs) {
        agent.hubs = hubs;
        directory.set_agent(&agent)?;
    }
    Ok(())
}
