//! Decides whether a hub's Secret encryption key is the fleet's, in a fleet that has not recorded the key's id yet.
//!
//! Invariant: an id is recorded only if a majority of the hubs has that key, or if there is no such majority and the
//! key decrypts every Secret.

/// How many of the stored Secrets a key can and cannot decrypt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecretCounts {
    pub readable: usize,
    pub unreadable: usize,
}

/// How many of the other hubs have the same Secret encryption key as this hub, have a different one, or did not answer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerAnswers {
    pub same: usize,
    pub different: usize,
    /// The voters that did not answer.
    pub silent: usize,
}

/// What a hub does after it has compared its Secret encryption key with the fleet's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The key is the fleet's: record its id.
    Record,
    /// The key is probably the fleet's: serve, and check again.
    Serve,
    /// Serve nothing until more hubs have answered.
    Wait,
    /// The key is not the fleet's: stop.
    Refuse,
}

/// Decides whether a hub's key is the fleet's, from the other hubs' answers and the Secrets that it decrypts.
/// `admitted_hubs` counts the fleet's hubs, including those that do not run.
pub fn judge(admitted_hubs: usize, peers: PeerAnswers, secrets: SecretCounts) -> Verdict {
    let hubs_with_key = 1 + peers.same;
    let answering_hubs = hubs_with_key + peers.different;
    let fleet_size = admitted_hubs.max(answering_hubs + peers.silent);
    let decrypts_none = secrets.readable == 0 && secrets.unreadable > 0;
    if peers.same > 0 && hubs_with_key > fleet_size / 2 {
        return Verdict::Record;
    }
    if peers.different > fleet_size / 2 {
        return Verdict::Refuse;
    }
    // This hub is alone, or all hubs have answered without a majority either way. The stored Secrets then decide.
    if answering_hubs == fleet_size {
        return match secrets.unreadable {
            0 => Verdict::Record,
            _ if decrypts_none => Verdict::Refuse,
            _ => Verdict::Serve,
        };
    }
    // Some hubs have not answered, so nothing is recorded. The hub serves if the evidence favours its key.
    let decrypts_all = secrets.readable > 0 && secrets.unreadable == 0;
    let is_undisputed = peers.different == 0 && hubs_with_key > peers.silent && !decrypts_none;
    if decrypts_all || is_undisputed { Verdict::Serve } else { Verdict::Wait }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Record, Refuse, Serve, Wait};
    use super::*;

    #[test]
    fn the_other_hubs_decide_before_the_secrets_do() {
        for (case, hubs, [same, different, silent], [readable, unreadable], expected) in [
            ("a new fleet", 0, [0, 0, 0], [0, 0], Record),
            ("the only hub is damaged", 1, [0, 0, 0], [0, 2], Refuse),
            ("the only hub has used two keys", 1, [0, 0, 0], [1, 1], Serve),
            ("one of two is damaged", 2, [0, 1, 0], [0, 1], Refuse),
            ("the other of the two", 2, [0, 1, 0], [1, 0], Record),
            ("a damaged hub wrote the only Secret", 3, [0, 2, 0], [1, 0], Refuse),
            ("a sound hub beside it", 3, [1, 1, 0], [0, 1], Record),
            ("the third hub is down", 3, [0, 1, 1], [0, 0], Wait),
            ("the third hub is down, and the Secrets open", 3, [0, 1, 1], [2, 0], Serve),
            ("no hub answers", 3, [0, 0, 2], [0, 0], Wait),
            ("the others have joined, but never run", 3, [0, 0, 0], [0, 0], Serve),
        ] {
            let verdict = judge(hubs, PeerAnswers { same, different, silent }, SecretCounts { readable, unreadable });
            assert_eq!(verdict, expected, "{case}");
        }
    }
}
