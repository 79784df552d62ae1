//! The state for connections that a hub splices together: which hub to dial, and which relays accept them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_proto::v1::{SpliceRequest, SpliceTicket};
use tokio::sync::mpsc;

/// How many requests for connections through a hub (splice tickets) can be queued for one relay. It exceeds the number
/// of connections that a reader opens.
const MAX_QUEUED_TICKETS: usize = 64;

#[derive(Debug, Default)]
struct State {
    hub: Option<String>,
    /// The ticket channels of the relays, by reading cluster and operation. Several assignments may share connections;
    /// the oldest of them gets the tickets.
    relays: HashMap<(String, String), Vec<mpsc::Sender<SpliceTicket>>>,
}

/// Routes a hub's requests for spliced connections (tickets) from the agent's session to the relays that this agent
/// serves. Clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Splices(Arc<Mutex<State>>);

impl Splices {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.locked()
    }

    /// The address of the hub that has last accepted a session.
    pub(super) fn hub(&self) -> Option<String> {
        self.state().hub.clone()
    }

    pub(crate) fn set_hub(&self, address: &str) {
        self.state().hub = Some(address.to_owned());
    }

    /// Subscribes to the tickets with which a hub asks this agent to open a connection for the cluster `reader` and
    /// this operation. The subscription ends when the receiver is dropped.
    pub(crate) fn tickets(&self, reader: &str, operation: &str) -> mpsc::Receiver<SpliceTicket> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_TICKETS);
        let mut state = self.state();
        state.relays.retain(|_, senders| {
            senders.retain(|sender| !sender.is_closed());
            !senders.is_empty()
        });
        state.relays.entry((reader.to_owned(), operation.to_owned())).or_default().push(sender);
        receiver
    }

    /// Passes a hub's ticket for a spliced connection to the relay that has subscribed to its cluster and operation.
    /// Returns false if the request has no ticket, or no relay accepts it.
    pub(crate) fn deliver(&self, SpliceRequest { cluster, operation, ticket }: SpliceRequest) -> bool {
        let state = self.state();
        let mut senders = state.relays.get(&(cluster, operation)).into_iter().flatten();
        ticket.is_some_and(|ticket| senders.any(|sender| sender.try_send(ticket).is_ok()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // A relay compresses data, and sends only changed chunks. The table `operations` shows the result in `wire_bytes`
    // and `saved_bytes`, but planned costs and budgets count whole files.
    // Promise: migrations/relay
    #[test]
    fn a_ticket_is_taken_only_for_the_assigned_reader_and_operation() {
        let splices = Splices::default();
        let ticket = SpliceTicket { hub: 1, number: 7 };
        let deliver = |cluster: &str, operation: &str| {
            splices.deliver(SpliceRequest {
                cluster: cluster.into(),
                operation: operation.into(),
                ticket: Some(ticket),
            })
        };
        let mut tickets = splices.tickets("b", "op");
        assert_eq!([deliver("c", "op"), deliver("b", "other"), deliver("b", "op")], [false, false, true]);
        assert_eq!(tickets.try_recv(), Ok(ticket));
        drop(tickets);
        assert!(!deliver("b", "op"), "the relay has ended");
    }
}
