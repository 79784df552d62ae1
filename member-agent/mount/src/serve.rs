//! The agent's side of the socket: greets a mount process, and serves it from the engine or replaces it.

mod connection;
mod early;
mod failed_reads;
mod failures;
mod messages;
mod replace;
mod slot;

use std::io;
use std::sync::Arc;

use fluvial_base::compatibility;
use fluvial_engine::engine::Engine;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_seqpacket::UnixSeqpacket;

use self::connection::Connection;
pub use self::early::EarlySources;
pub use self::messages::{Hello, hello, request_unmount};
pub use self::slot::{MountContent, Slot, SlotState};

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

#[cfg(test)]
mod tests;
