//! ① Rotation of a key that all hubs share: the fleet's CA key, or the encryption key for Secrets.
//!
//! | phase | old key | new key | advances when |
//! |---|---|---|---|
//! | `Distribute` | used | trusted | every hub has the new key |
//! | `Use` | trusted | used | every hub uses the new key, and nothing needs the old one |
//!
//! Then the old key is removed: [`Step::Finish`]. The old Secrets key is not needed once all Secrets are re-encrypted.
//! The old CA is needed for machine certificates, which all expire by [`Rotation::settles_at`], and for user
//! certificates, which only an administrator can account for, so its removal needs confirmation ([`Finish`]).
//!
//! Invariants: a key is used only when every hub has it, and is trusted until no hub uses it. No record contains a
//! private key.
//!
//! Deliberately absent: generating keys and transferring them between hubs.
//!
//! Agents take no part: waiting for all would let one offline cluster block a rotation, and waiting for a percentage
//! would lock out the rest. Once the old Secrets key is removed, earlier revisions of Secrets cannot be decrypted.

use std::collections::BTreeMap;

use fluvial_kinds::answers::keys::SharedKey;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// How long the old Secrets key is kept after the last re-encryption, to decrypt values that were read earlier.
pub const SECRETS_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);

/// The phase of a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Every hub receives and trusts the new key, while the old key is still used.
    Distribute,
    /// The new key is used, while the old key is still trusted.
    Use,
}

/// When the old CA may be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finish {
    /// After all machine certificates that the old CA issued have expired.
    WhenSettled,
    /// As soon as no hub uses the old CA. Agents that were offline must then join again.
    Now,
}

/// A rotation that is under way, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    pub phase: Phase,
    /// The id of the old key.
    pub former: String,
    /// The id of the new key.
    pub next: String,
    /// For a CA rotation, in PEM: both CA certificates, and the new CA cross-signed by the old one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub certificates: String,
    pub began: Timestamp,
    /// The end of the grace period, after which only users may need the old key; `None` while the key is still in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settles_at: Option<Timestamp>,
    /// The administrator's request to remove the old CA, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finish: Option<Finish>,
}

impl Rotation {
    /// Starts a rotation.
    pub fn begin(former: String, next: String, certificates: String, now: Timestamp) -> Self {
        Self { phase: Phase::Distribute, former, next, certificates, began: now, settles_at: None, finish: None }
    }

    /// The id of the key that is used.
    pub fn in_use(&self) -> &str {
        match self.phase {
            Phase::Distribute => &self.former,
            Phase::Use => &self.next,
        }
    }

    /// The rotation that rolls this one back; `None` if the new key is not in use yet, so that there is nothing to
    /// undo.
    pub fn rollback(&self) -> Option<Self> {
        match self.phase {
            Phase::Distribute => None,
            Phase::Use => Some(Self {
                former: self.next.clone(),
                next: self.former.clone(),
                settles_at: None,
                finish: None,
                ..self.clone()
            }),
        }
    }
}

/// A hub's report on one shared key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubKeyState {
    /// The ids of the keys that the hub has.
    pub held: Vec<String>,
    /// The id of the key in use. For the CA, the issuer of the hub's own certificate.
    pub uses: String,
    /// The lifetime of the machine certificates that the hub issues.
    pub lifetime_seconds: u64,
}

/// The next step of a rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Wait, for these reasons.
    Wait(Vec<String>),
    /// Store the updated rotation.
    Change(Rotation),
    /// Remove the old key.
    Finish,
}

/// Decides a rotation's next step. `hubs` has every hub of the fleet with its key report; `resealed` is whether all
/// Secrets are encrypted with the new key.
pub fn step(
    key: SharedKey,
    rotation: &Rotation,
    hubs: &BTreeMap<u64, Option<HubKeyState>>,
    resealed: bool,
    now: Timestamp,
) -> Step {
    // Returns `message` for each hub that has not reported, or whose report fails the test `is_done`.
    let hubs_behind = |message: &str, is_done: &dyn Fn(&HubKeyState) -> bool| {
        let lagging_hubs = hubs.iter().filter(|(_, state)| !state.as_ref().is_some_and(is_done));
        lagging_hubs.map(|(id, _)| format!("hub {id} {message}")).collect::<Vec<_>>()
    };
    match rotation.phase {
        Phase::Distribute => {
            let wait_reasons =
                hubs_behind("does not have the next key yet", &|state| state.held.contains(&rotation.next));
            if wait_reasons.is_empty() {
                Step::Change(Rotation { phase: Phase::Use, ..rotation.clone() })
            } else {
                Step::Wait(wait_reasons)
            }
        }
        Phase::Use => {
            let wait_reasons = hubs_behind("does not use the next key yet", &|state| state.uses == rotation.next);
            if !wait_reasons.is_empty() {
                return Step::Wait(wait_reasons);
            }
            handle_grace_period(key, rotation, hubs, resealed, now)
        }
    }
}

/// Decides the next step once every hub uses the new key: start the grace period, wait for its end or for an
/// administrator, or remove the old key.
fn handle_grace_period(
    key: SharedKey,
    rotation: &Rotation,
    hubs: &BTreeMap<u64, Option<HubKeyState>>,
    resealed: bool,
    now: Timestamp,
) -> Step {
    let grace_period = match key {
        SharedKey::Secrets if !resealed => {
            return Step::Wait(vec!["not every Secret is encrypted with the next key yet".into()]);
        }
        SharedKey::Secrets => SECRETS_GRACE_PERIOD,
        SharedKey::Authority => {
            let longest_lifetime_seconds =
                hubs.values().flatten().map(|state| state.lifetime_seconds).max().unwrap_or_default();
            SignedDuration::from_secs(i64::try_from(longest_lifetime_seconds).unwrap_or(i64::MAX))
        }
    };
    let Some(settles_at) = rotation.settles_at else {
        let settles_at = Some(now.checked_add(grace_period).unwrap_or(Timestamp::MAX));
        return Step::Change(Rotation { settles_at, ..rotation.clone() });
    };

    // Only the removal of the old CA needs an administrator's confirmation.
    let finish = match key {
        SharedKey::Secrets => Some(Finish::WhenSettled),
        SharedKey::Authority => rotation.finish,
    };
    match finish {
        Some(Finish::Now) => Step::Finish,
        Some(Finish::WhenSettled) if settles_at <= now => Step::Finish,
        Some(Finish::WhenSettled) => Step::Wait(vec![match key {
            SharedKey::Secrets => format!("data encrypted with the former key may be read until {settles_at}"),
            SharedKey::Authority => format!("agents may have certificates of the former authority until {settles_at}"),
        }]),
        None => Step::Wait(vec![
            "an administrator has not confirmed yet that no user needs the former authority any more".into(),
        ]),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + seconds).unwrap()
    }

    fn started_rotation() -> Rotation {
        Rotation::begin("a".into(), "b".into(), String::new(), at(0))
    }

    fn holding(held: &[&str], uses: &str) -> Option<HubKeyState> {
        let held = held.iter().map(|id| (*id).to_owned()).collect();
        Some(HubKeyState { held, uses: uses.into(), lifetime_seconds: 60 })
    }

    #[test]
    fn the_next_key_is_used_only_when_every_hub_has_it() {
        let rotation = started_rotation();
        let wait = |hubs: &BTreeMap<_, _>| step(SharedKey::Authority, &rotation, hubs, false, at(1));
        let one = BTreeMap::from([(1, holding(&["a", "b"], "a")), (2, holding(&["a"], "a")), (3, None)]);
        let reasons = ["hub 2 does not have the next key yet", "hub 3 does not have the next key yet"];
        assert_eq!(wait(&one), Step::Wait(reasons.map(str::to_owned).to_vec()));
        let all = BTreeMap::from([(1, holding(&["a", "b"], "a")), (2, holding(&["b"], "a"))]);
        assert_eq!(wait(&all), Step::Change(Rotation { phase: Phase::Use, ..started_rotation() }));
    }

    #[test]
    fn old_ca_is_removed_when_no_machine_or_user_needs_it() {
        let using = Rotation { phase: Phase::Use, ..started_rotation() };
        let next =
            |rotation: &Rotation, hubs: &BTreeMap<_, _>, now| step(SharedKey::Authority, rotation, hubs, false, now);
        let late = BTreeMap::from([(1, holding(&["a", "b"], "b")), (2, holding(&["a", "b"], "a"))]);
        assert_eq!(next(&using, &late, at(1)), Step::Wait(vec!["hub 2 does not use the next key yet".into()]));
        let hubs = BTreeMap::from([(1, holding(&["a", "b"], "b")), (2, holding(&["a", "b"], "b"))]);
        let settling = Rotation { settles_at: Some(at(61)), ..using };
        assert_eq!(
            next(&Rotation { settles_at: None, ..settling.clone() }, &hubs, at(1)),
            Step::Change(settling.clone())
        );
        assert!(matches!(next(&settling, &hubs, at(1000)), Step::Wait(_)), "users may need it");
        let asked = Rotation { finish: Some(Finish::WhenSettled), ..settling.clone() };
        assert!(matches!(next(&asked, &hubs, at(60)), Step::Wait(_)), "machines may need it");
        assert_eq!(next(&asked, &hubs, at(61)), Step::Finish);
        let now = Rotation { finish: Some(Finish::Now), ..settling };
        assert_eq!(next(&now, &hubs, at(2)), Step::Finish);
        assert!(matches!(next(&now, &late, at(2)), Step::Wait(_)), "a hub needs it");
    }

    #[test]
    fn old_secrets_key_is_removed_automatically_after_reencryption() {
        let using = Rotation { phase: Phase::Use, ..started_rotation() };
        let hubs = BTreeMap::from([(1, holding(&["a", "b"], "b"))]);
        let next = |rotation: &Rotation, resealed, now| step(SharedKey::Secrets, rotation, &hubs, resealed, now);
        assert!(matches!(next(&using, false, at(1)), Step::Wait(_)));
        let settling = Rotation { settles_at: Some(at(31)), ..using.clone() };
        assert_eq!(next(&using, true, at(1)), Step::Change(settling.clone()));
        assert!(matches!(next(&settling, true, at(30)), Step::Wait(_)));
        assert!(matches!(next(&settling, false, at(31)), Step::Wait(_)));
        assert_eq!(next(&settling, true, at(31)), Step::Finish);
    }

    #[test]
    fn rollback_is_empty_before_use_and_swaps_the_keys_after() {
        assert_eq!(started_rotation().rollback(), None);
        let using =
            Rotation { phase: Phase::Use, settles_at: Some(at(9)), finish: Some(Finish::Now), ..started_rotation() };
        let back = using.rollback().unwrap();
        assert_eq!((back.in_use(), back.former.as_str()), ("a", "b"));
        assert_eq!((back.settles_at, back.finish), (None, None));
    }

    proptest! {
        /// Hubs see the rotation late, crash and restart in any order. Any key that one hub uses must be held by all.
        #[test]
        fn no_hub_ever_uses_a_key_that_another_one_does_not_have(turns in prop::collection::vec((0usize..4, any::<bool>()), 1..200)) {
            let mut stored = Some(started_rotation());
            let mut hubs: Vec<(Vec<String>, String, Option<HubKeyState>)> = vec![(vec!["a".into()], "a".into(), None); 3];
            for (turn, (who, resealed)) in turns.into_iter().enumerate() {
                let now = at(i64::try_from(turn).unwrap() * 10);
                let Some(rotation) = stored.clone() else { break };
                if let Some((held, uses, reported)) = hubs.get_mut(who) {
                    if !held.contains(&rotation.next) {
                        held.push(rotation.next.clone());
                    }
                    rotation.in_use().clone_into(uses);
                    *reported = Some(HubKeyState { held: held.clone(), uses: uses.clone(), lifetime_seconds: 60 });
                } else {
                    let reported = (1..).zip(&hubs).map(|(id, (.., reported))| (id, reported.clone())).collect();
                    match step(SharedKey::Secrets, &rotation, &reported, resealed, now) {
                        Step::Wait(_) => {}
                        Step::Change(changed) => stored = Some(changed),
                        Step::Finish => {
                            prop_assert!(hubs.iter().all(|(_, uses, _)| *uses == rotation.next));
                            stored = None;
                        }
                    }
                }
                for (_, uses, _) in &hubs {
                    prop_assert!(hubs.iter().all(|(held, ..)| held.contains(uses)));
                }
            }
        }
    }
}
