//! Asks the other hubs for the room on their disks, because a write that one hub admits is stored by all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::health::{Machine, Room};
use fluvial_raft::Space;
use futures::future::{BoxFuture, join_all};

use crate::peers::{Hub, Peers};

/// The pause between two polls of the other hubs' free space. Between polls, their catalogs are assumed to grow like
/// this hub's.
const INTERVAL: Duration = Duration::from_secs(2);

/// Keeps `space` up to date with the other hubs' free space, and logs when this hub's own becomes low. Runs forever.
pub fn follow(space: Space, peers: Arc<Peers>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut previous_answers = BTreeMap::<u64, Option<Room>>::new();
        let mut was_low = false;
        loop {
            let other_hubs = peers.others();
            let answers = join_all(other_hubs.iter().map(|hub| ask(&peers, hub))).await;
            let answers: BTreeMap<u64, Option<Room>> = other_hubs.iter().map(|hub| hub.id).zip(answers).collect();
            // A hub that misses one round may only be busy, so use its answer from the previous round.
            let mut effective_answers = answers.clone();
            for (id, answer) in effective_answers.iter_mut().filter(|(_, answer)| answer.is_none()) {
                *answer = previous_answers.get(id).copied().flatten();
            }
            space.set_peers(effective_answers);
            previous_answers = answers;

            // Warn once each time that this hub's own space becomes low.
            let finding = space.room().and_then(|room| room.finding(""));
            if !was_low && let Some(finding) = &finding {
                tracing::warn!("this hub is low on space: {}; {}", finding.problem, finding.advice);
            }
            was_low = finding.is_some();
            tokio::time::sleep(INTERVAL).await;
        }
    })
}

/// Asks a hub how much disk space it has left. The result is `None` if the hub is unreachable or not ready.
async fn ask(peers: &Peers, hub: &Hub) -> Option<Room> {
    let state = peers.describe(hub).await.ok().filter(|state| state.is_ready);
    let machine = state.and_then(|state| serde_json::from_slice::<Machine>(&state.machine).ok());
    machine.and_then(|machine| machine.room)
}
