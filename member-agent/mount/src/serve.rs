//! The agent's side of the socket: greets a mount process, and serves it from the engine or replaces it.

mod connection;
mod failed_reads;
mod failures;
mod replace;
mod slot;

use std::fs::File;
use std::io;
use std::sync::Arc;

use fluvial_base::compatibility;
use fluvial_engine::engine::Engine;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_seqpacket::UnixSeqpacket;

use self::connection::Connection;
pub use self::slot::{MountContent, Slot, SlotState};
use crate::wire::{self, FromAgent, FromMount, NumberedVersion, Received};
use crate::write::spec::WriteTargetSpec;

/// A mount process's first message.
#[derive(Debug)]
pub struct Hello {
    /// The id of the mount's assignment.
    pub mount: String,
    pub pid: u32,
    serving: bool,
    versions: Vec<NumberedVersion>,
    protocol: u32,
}

/// Reads a connection's initial hello.
///
/// # Errors
/// If the first message is missing or not a hello.
pub async fn hello(socket: &UnixSeqpacket) -> io::Result<Hello> {
    match wire::receive(socket).await? {
        Some(Received { message: FromMount::Hello { mount, pid, serving, versions, protocol }, .. }) => {
            Ok(Hello { mount, pid, serving, versions, protocol })
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Tells an unassigned mount process to unmount.
///
/// # Errors
/// If it has disconnected.
pub async fn request_unmount(socket: &UnixSeqpacket) -> io::Result<()> {
    wire::send(socket, &FromAgent::Unmount, None::<&File>).await
}

/// Serves a connection whose hello was read, until it breaks or the mount ends. A process with another protocol number
/// is replaced instead.
pub fn serve(
    slot: Arc<Slot>,
    engine: Arc<dyn Engine>,
    socket: UnixSeqpacket,
    hello: Hello,
) -> BoxFuture<'static, io::Result<()>> {
    async move {
        let served = match compatibility::mismatch("the agent", "the mount process", hello.protocol) {
            None => Connection::new(slot.clone(), engine, socket).run(&hello).await,
            Some(_) if hello.serving => replace::run(&slot, &socket, &hello).await,
            // The agent has just started this process, so its program file has changed.
            Some(mismatch) => {
                let problem = format!("{mismatch}; the agent's program file has been replaced, so restart the agent");
                slot.state.send_modify(|state| state.ended = Some(problem));
                Ok(())
            }
        };
        slot.detach(hello.pid);
        served
    }
    .boxed()
}

/// Tells a writable mount's process that its write targets have changed.
async fn update_write_targets(socket: &UnixSeqpacket, targets: &[WriteTargetSpec]) -> io::Result<()> {
    wire::send(socket, &FromAgent::WriteTargets(targets.len()), None::<&File>).await?;
    send_write_targets(socket, targets).await
}

async fn send_write_targets(socket: &UnixSeqpacket, targets: &[WriteTargetSpec]) -> io::Result<()> {
    for target in targets {
        wire::send(socket, &FromAgent::WriteTarget(target.clone()), None::<&File>).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
