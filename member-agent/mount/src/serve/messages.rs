//! The messages that the agent exchanges with a mount process of any protocol.

use std::fs::File;
use std::io;

use tokio_seqpacket::UnixSeqpacket;

use crate::wire::{self, FromAgent, FromMount, NumberedVersion, Received};
use crate::write::spec::WriteTargetSpec;

/// A mount process's first message.
#[derive(Debug)]
pub struct Hello {
    /// The id of the mount's assignment.
    pub mount: String,
    pub pid: u32,
    pub(super) serving: bool,
    pub(super) versions: Vec<NumberedVersion>,
    pub(super) protocol: u32,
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

/// Tells a writable mount's process that its write targets have changed.
pub(super) async fn update_write_targets(socket: &UnixSeqpacket, targets: &[WriteTargetSpec]) -> io::Result<()> {
    wire::send(socket, &FromAgent::WriteTargets(targets.len()), None::<&File>).await?;
    send_write_targets(socket, targets).await
}

pub(super) async fn send_write_targets(socket: &UnixSeqpacket, targets: &[WriteTargetSpec]) -> io::Result<()> {
    for target in targets {
        wire::send(socket, &FromAgent::WriteTarget(target.clone()), None::<&File>).await?;
    }
    Ok(())
}
