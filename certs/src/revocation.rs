//! The deny list: certificates that are unexpired but revoked.
//!
//! The hub fills it from the replicated store and checks it at every handshake, call and push. A removed cluster is
//! denied by issue time: all certificates issued to it up to the removal are rejected, so a later cluster of the same
//! name is accepted. Reads are lock-free.
//!
//! Deliberately absent: closing open streams, which the hub's sessions do when the list changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use jiff::Timestamp;

use crate::identity::{Identity, Verified};
use crate::pin::SpkiPin;

/// Why a certificate is refused.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Revoked {
    #[error("certificate {serial} of {identity} was revoked")]
    Serial { serial: String, identity: String },
    #[error("hub {id} belongs to hubs that were replaced by a restore: remove its data directory, and join again")]
    Replaced { id: u64 },
    #[error("certificate {serial} of {identity} was issued by an authority that was replaced: request a new one")]
    Authority { serial: String, identity: String },
    #[error(
        "certificate of {identity} issued at {issued_at} was revoked, along with all certificates issued up to \
         {until}; join again"
    )]
    Identity { identity: String, issued_at: Timestamp, until: Timestamp },
}

/// The entries of the deny list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Denied {
    /// Serial numbers, lower-case hex.
    pub serials: BTreeSet<String>,
    /// For each [`Identity::path`], the time up to which the certificates issued to that identity are denied.
    pub identities: BTreeMap<String, Timestamp>,
    /// All hubs with an id below this number are denied. The time of issue is ignored, because hubs issue their own
    /// certificates and could choose it.
    pub hubs_below: u64,
    /// The CAs that a rotation has replaced. All their certificates are denied, which ends the connections that were
    /// opened before the rotation.
    pub authorities: BTreeSet<SpkiPin>,
}

impl Denied {
    /// Denies the certificates issued to `identity` at or before `until`. If the identity is already denied up to a
    /// later time, that time stays.
    pub fn deny_identity(&mut self, identity: &Identity, until: Timestamp) {
        let entry = self.identities.entry(identity.path()).or_insert(until);
        *entry = until.max(*entry);
    }

    /// Checks that `leaf` is not revoked, whether by its serial number, its CA or its identity.
    ///
    /// # Errors
    /// The reason why the certificate is revoked.
    pub fn check(&self, leaf: &Verified) -> Result<(), Revoked> {
        if self.serials.contains(&leaf.serial) {
            return Err(Revoked::Serial { serial: leaf.serial.clone(), identity: leaf.identity.path() });
        }
        if leaf.authority.is_some_and(|authority| self.authorities.contains(&authority)) {
            return Err(Revoked::Authority { serial: leaf.serial.clone(), identity: leaf.identity.path() });
        }
        if let Identity::Hub { id } = leaf.identity
            && id < self.hubs_below
        {
            return Err(Revoked::Replaced { id });
        }
        // A hub issues its own certificates, so their issue time proves nothing. Hub ids are never reused, so all
        // certificates of a denied hub are rejected.
        let is_hub = matches!(leaf.identity, Identity::Hub { .. });
        // Denying a cluster also denies its nodes and pods.
        let cluster_path = leaf.identity.cluster().map(|cluster| Identity::Cluster { name: cluster.to_owned() }.path());
        for path in std::iter::once(leaf.identity.path()).chain(cluster_path) {
            if let Some(&until) = self.identities.get(&path)
                && (is_hub || leaf.issued_at <= until)
            {
                let identity = leaf.identity.path();
                return Err(Revoked::Identity { identity, issued_at: leaf.issued_at, until });
            }
        }
        Ok(())
    }
}

/// The active deny list, shared by everything that checks it.
#[derive(Debug, Default)]
pub struct DenyList(ArcSwap<Denied>);

impl DenyList {
    /// Creates a deny list with these entries.
    pub fn new(denied: Denied) -> Self {
        Self(ArcSwap::from_pointee(denied))
    }

    /// Replaces all entries, for example with those in the store after a snapshot.
    pub fn replace(&self, denied: Denied) {
        self.0.store(denied.into());
    }

    /// The current entries.
    pub fn current(&self) -> Arc<Denied> {
        self.0.load_full()
    }

    /// Checks that `leaf` is not revoked, whether by its serial number, its CA or its identity.
    ///
    /// # Errors
    /// The reason why the certificate is revoked.
    pub fn check(&self, leaf: &Verified) -> Result<(), Revoked> {
        self.0.load().check(leaf)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + seconds).unwrap()
    }

    fn leaf(name: &str, issued: i64) -> Verified {
        testing::verified(&Identity::Cluster { name: name.into() }, at(issued))
    }

    #[test]
    fn a_removed_cluster_is_denied_and_one_that_joins_later_is_not() {
        let mut list = Denied::default();
        list.deny_identity(&Identity::Cluster { name: "a".into() }, at(100));
        let refused =
            |issued| Revoked::Identity { identity: "cluster/a".into(), issued_at: at(issued), until: at(100) };
        assert_eq!(list.check(&leaf("a", 0)), Err(refused(0)));
        assert_eq!(list.check(&leaf("a", 100)), Err(refused(100)));
        assert_eq!(list.check(&leaf("a", 101)), Ok(()));
        assert_eq!(list.check(&leaf("b", 0)), Ok(()));
    }

    #[test]
    fn a_user_with_the_name_of_a_removed_cluster_is_not_denied() {
        let mut list = Denied::default();
        list.deny_identity(&Identity::Cluster { name: "a".into() }, at(100));
        let user = testing::verified(&Identity::User { name: "a".into(), groups: vec![] }, at(0));
        assert_eq!(list.check(&user), Ok(()));
    }

    #[test]
    fn hubs_that_a_restore_replaced_are_denied_whenever_their_certificates_were_issued() {
        let list = DenyList::new(Denied { hubs_below: 100, ..Denied::default() });
        let hub = |id, issued| testing::verified(&Identity::Hub { id }, at(issued));
        assert_eq!(list.check(&hub(99, 1_000_000)), Err(Revoked::Replaced { id: 99 }));
        assert_eq!(list.check(&hub(100, 0)), Ok(()));
        assert_eq!(list.check(&leaf("a", 0)), Ok(()));
    }

    #[test]
    fn a_removed_hub_stays_denied_after_it_renews_its_own_certificate() {
        let mut list = Denied::default();
        list.deny_identity(&Identity::Hub { id: 2 }, at(100));
        let later = |id| testing::verified(&Identity::Hub { id }, at(3 * 86_400));
        assert!(list.check(&later(2)).is_err());
        assert_eq!(list.check(&later(3)), Ok(()));
    }

    #[test]
    fn certificates_from_a_replaced_ca_are_denied() {
        let old = SpkiPin::of_spki(b"old");
        let new = SpkiPin::of_spki(b"new");
        let list = DenyList::new(Denied { authorities: BTreeSet::from([old]), ..Denied::default() });
        let of = |authority| Verified { authority, ..leaf("a", 0) };
        assert!(matches!(list.check(&of(Some(old))), Err(Revoked::Authority { .. })));
        assert_eq!(list.check(&of(Some(new))), Ok(()));
        assert_eq!(list.check(&of(None)), Ok(()));
    }

    #[test]
    fn an_earlier_removal_never_undoes_a_later_one() {
        let mut list = Denied::default();
        let identity = Identity::Cluster { name: "a".into() };
        list.deny_identity(&identity, at(100));
        list.deny_identity(&identity, at(50));
        assert!(list.check(&leaf("a", 75)).is_err());
    }

    #[test]
    fn one_serial_is_denied_and_the_next_of_the_same_cluster_is_not() {
        let first = leaf("a", 0);
        let second = leaf("a", 0);
        let list = DenyList::new(Denied { serials: BTreeSet::from([first.serial.clone()]), ..Denied::default() });
        let refused = Revoked::Serial { serial: first.serial.clone(), identity: "cluster/a".into() };
        assert_eq!(list.check(&first), Err(refused));
        assert_eq!(list.check(&second), Ok(()));
    }

    #[test]
    fn a_replaced_list_forgets_the_old_one() {
        let first = leaf("a", 0);
        let list = DenyList::new(Denied { serials: BTreeSet::from([first.serial.clone()]), ..Denied::default() });
        list.replace(Denied::default());
        assert_eq!(list.check(&first), Ok(()));
    }
}
