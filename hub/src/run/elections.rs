//! Reports changes of the leader: every hub logs them, and the new leader writes an Event.

use fluvial_base::store::{Op, Txn};
use fluvial_hub_core::clock::{SharedClock, begin};
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::decoding::names::{FLUVIAL_GROUP, VERSION};
use fluvial_kinds::kinds::core::{Event, EventSource, ObjectReference};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Store as _;
use jiff::Timestamp;

use super::store::HubStore;
use crate::defaults::DEFAULT_NAMESPACE;

/// The Events of elections reuse this many names, so that a flapping network cannot fill the store.
const EVENTS: u64 = 32;

/// Logs each change of the leader, and writes an Event when this hub is elected. Runs until the store shuts down.
pub(super) async fn report(store: HubStore, objects: Objects, clock: SharedClock) {
    let mut leadership = store.leadership();
    let mut last_election = None;
    loop {
        let (leader, term, is_self) = {
            let current = leadership.borrow_and_update();
            (current.leader, current.term, current.is_self)
        };
        let election = leader.map(|leader| (leader, term));
        // A fleet of one hub elects that hub at every start, which is not worth reporting.
        if election != last_election && store.members().len() > 1 {
            match leader {
                Some(leader) => tracing::info!(leader, term, "a leader was elected"),
                None => tracing::info!(term, "no leader is known: writes wait for an election"),
            }
            if let Some(leader) = leader
                && is_self
            {
                let event = event(leader, term, clock.now());
                let write = async {
                    let ops = vec![Op::Put { key: event.key(), value: objects.encode(&event)? }];
                    objects.txn(Txn { ops, ..Txn::default() }).await
                };
                if let Err(error) = write.await {
                    tracing::debug!(error = &error as &dyn std::error::Error, "the election's event was not stored");
                }
            }
        }
        last_election = election;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// The Event that reports the election of hub `leader`. Its name repeats every `EVENTS` terms.
fn event(leader: u64, term: u64, now: Timestamp) -> Event {
    let mut event = Event {
        api_version: Event::INFO.api_version(),
        kind: Event::INFO.kind.to_owned(),
        involved_object: ObjectReference {
            api_version: format!("{FLUVIAL_GROUP}/{VERSION}"),
            kind: "Hub".to_owned(),
            name: format!("hub-{leader}"),
            ..ObjectReference::default()
        },
        reason: "LeaderElected".to_owned(),
        message: format!("hub-{leader} became the leader in term {term}"),
        event_type: "Normal".to_owned(),
        count: 1,
        first_timestamp: Some(now),
        last_timestamp: Some(now),
        source: EventSource { component: "fluvial-hub".to_owned(), host: String::new() },
        ..Event::default()
    };
    event.metadata.name = format!("election.{}", term % EVENTS);
    DEFAULT_NAMESPACE.clone_into(&mut event.metadata.namespace);
    begin(&mut event.metadata, now);
    event
}
