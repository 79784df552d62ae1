//! ⑧ Failure detection: when a cluster is Ready, NeedsUpgrade, Suspect or Unreachable.
//!
//! Nothing is ever deleted on suspicion: the states affect only new decisions.

use std::time::Duration;

use fluvial_base::compatibility::PROTOCOL;
use fluvial_kinds::kinds::fleet::cluster::{ClusterState, ClusterStatus};
use jiff::Timestamp;

/// The interval between an agent's heartbeats.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
/// A cluster is Suspect after this long without a heartbeat, which means two missed ones.
pub const SUSPECT_AFTER: Duration = Duration::from_secs(10);
/// A cluster is Unreachable after this long without a heartbeat, which means six missed ones.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// The state of a cluster whose agent is in contact and uses `protocol`, which is `None` while it is not known.
pub fn connected(protocol: Option<u32>) -> ClusterState {
    if protocol.is_none_or(|number| number == PROTOCOL) { ClusterState::Ready } else { ClusterState::NeedsUpgrade }
}

/// The state of a cluster whose last heartbeat was `silence` ago (`None`: never), when the hubs have been observing for
/// `listening`. A Leaving cluster stays Leaving; one that never connected is Pending.
///
/// Only a heartbeat improves the state. Silence counts only for the observed time, because a new leader does not yet
/// know of the heartbeats that other hubs receive.
pub fn state(
    previous: ClusterState,
    protocol: Option<u32>,
    silence: Option<Duration>,
    listening: Duration,
) -> ClusterState {
    let observed_silence = silence.unwrap_or(Duration::MAX).min(listening);
    match (previous, silence) {
        (ClusterState::Leaving, _) => ClusterState::Leaving,
        (_, Some(silence)) if silence < SUSPECT_AFTER => connected(protocol),
        (ClusterState::Pending, _) => ClusterState::Pending,
        _ if observed_silence < SUSPECT_AFTER => previous,
        (previous, _) if observed_silence < UNREACHABLE_AFTER => previous.max(ClusterState::Suspect),
        _ => ClusterState::Unreachable,
    }
}

/// Records a cluster's state. A change between `Ready` and `NeedsUpgrade` does not count as a new contact, so that an
/// upgrade starts no operation that waits for a cluster to return.
pub fn enter(status: &mut ClusterStatus, state: ClusterState, now: Timestamp) {
    if status.state == state {
        return;
    }
    let is_in_contact = |state| matches!(state, ClusterState::Ready | ClusterState::NeedsUpgrade);
    let stays_in_contact = is_in_contact(status.state) && is_in_contact(state);
    status.connected_since = if stays_in_contact { status.connected_since.or(status.state_since) } else { None };
    status.state_since = Some(now);
    status.state = state;
}

#[cfg(test)]
mod tests {
    use super::*;
    use ClusterState::{Leaving, NeedsUpgrade, Pending, Ready, Suspect, Unreachable};

    fn after(seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(seconds))
    }

    // A silent cluster becomes `Suspect`, and then `Unreachable`. When another hub becomes the leader, these times
    // start again. An unreachable cluster's caches, mounts and engines show `Unreachable` with the time of the last
    // contact. Planning goes by their last reports, and watches get no event for this.
    // Promise: clusters/liveness
    #[test]
    fn missed_heartbeats_lead_to_suspect_then_unreachable() {
        for (previous, silence, expected) in [
            (Pending, None, Pending),
            (Pending, after(0), Ready),
            (Pending, after(40), Pending),
            (Ready, after(9), Ready),
            (Ready, after(10), Suspect),
            (Suspect, after(29), Suspect),
            (Suspect, after(30), Unreachable),
            (Ready, after(30), Unreachable),
            (Unreachable, after(1), Ready),
            (Unreachable, after(12), Unreachable),
            (Leaving, after(0), Leaving),
            (Leaving, None, Leaving),
        ] {
            assert_eq!(state(previous, None, silence, Duration::from_secs(3600)), expected, "{previous:?} {silence:?}");
        }
    }

    // A cluster whose agent uses another protocol than the hub is `NeedsUpgrade`, and its condition `Ready` says which
    // side to upgrade.
    #[test]
    fn an_agent_of_another_protocol_needs_an_upgrade_until_it_is_silent_for_long() {
        for (previous, protocol, silence, expected) in [
            (Pending, PROTOCOL - 1, 0, NeedsUpgrade),
            (Ready, PROTOCOL + 1, 0, NeedsUpgrade),
            (Unreachable, 0, 0, NeedsUpgrade),
            (NeedsUpgrade, PROTOCOL - 1, 29, NeedsUpgrade),
            (NeedsUpgrade, PROTOCOL - 1, 30, Unreachable),
            (NeedsUpgrade, PROTOCOL, 0, Ready),
        ] {
            let found = state(previous, Some(protocol), after(silence), Duration::MAX);
            assert_eq!(found, expected, "{previous:?} {protocol} {silence}");
        }
    }

    #[test]
    fn an_upgrade_is_not_a_new_contact() {
        let mut cluster = fluvial_kinds::kinds::fleet::cluster::Cluster::new("", "a", Default::default());
        for (state, second, contact) in [
            (Ready, 1, 1),
            (NeedsUpgrade, 2, 1),
            (Ready, 3, 1),
            (Unreachable, 4, 4),
            (NeedsUpgrade, 5, 5),
            (Ready, 6, 5),
        ] {
            enter(cluster.status.get_or_insert_default(), state, Timestamp::from_second(second).unwrap());
            assert_eq!(cluster.contact_since().unwrap().as_second(), contact, "{state:?} at {second}");
        }
    }

    // Promise: clusters/liveness
    #[test]
    fn new_leader_keeps_states_until_a_heartbeat_or_timeout() {
        for (previous, silence, listening, expected) in [
            (Ready, None, 2, Ready),
            (Ready, after(500), 2, Ready),
            (Suspect, None, 2, Suspect),
            (Unreachable, None, 2, Unreachable),
            (Unreachable, after(500), 29, Unreachable),
            (Ready, None, 10, Suspect),
            (Ready, after(500), 29, Suspect),
            (Ready, None, 30, Unreachable),
            (Unreachable, after(1), 2, Ready),
        ] {
            let found = state(previous, None, silence, Duration::from_secs(listening));
            assert_eq!(found, expected, "{previous:?} {silence:?} {listening}");
        }
    }
}
