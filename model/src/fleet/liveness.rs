//! ⑧ Failure detection: when a cluster is Ready, Suspect or Unreachable.
//!
//! Nothing is ever deleted on suspicion: the states affect only new decisions.

use std::time::Duration;

use crate::kinds::ClusterState;

/// The interval between an agent's heartbeats.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
/// A cluster is Suspect after this long without a heartbeat, which means two missed ones.
pub const SUSPECT_AFTER: Duration = Duration::from_secs(10);
/// A cluster is Unreachable after this long without a heartbeat, which means six missed ones.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// The state of a cluster whose last heartbeat was `silence` ago (`None`: never), when the hubs have been observing for
/// `listening`. A Leaving cluster stays Leaving; one that never connected is Pending.
///
/// Only a heartbeat improves the state. Silence counts only for the observed time, because a new leader does not yet
/// know of the heartbeats that other hubs receive.
pub fn state(previous: ClusterState, silence: Option<Duration>, listening: Duration) -> ClusterState {
    let observed_silence = silence.unwrap_or(Duration::MAX).min(listening);
    match (previous, silence) {
        (ClusterState::Leaving, _) => ClusterState::Leaving,
        (_, Some(silence)) if silence < SUSPECT_AFTER => ClusterState::Ready,
        (ClusterState::Pending, _) => ClusterState::Pending,
        _ if observed_silence < SUSPECT_AFTER => previous,
        (previous, _) if observed_silence < UNREACHABLE_AFTER => previous.max(ClusterState::Suspect),
        _ => ClusterState::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ClusterState::{Leaving, Pending, Ready, Suspect, Unreachable};

    fn after(seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(seconds))
    }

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
            assert_eq!(state(previous, silence, Duration::from_secs(3600)), expected, "{previous:?} {silence:?}");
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
            let found = state(previous, silence, Duration::from_secs(listening));
            assert_eq!(found, expected, "{previous:?} {silence:?} {listening}");
        }
    }
}
