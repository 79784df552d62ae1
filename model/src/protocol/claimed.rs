//! ④ How the hub unassigns a cached version from a cluster without removing it while a pod uses it.
//!
//! The agent reports every version that pods could be using, and the hub keeps those assigned. It marks the ones that
//! nothing else asks for as released. Only then does the agent look for their pods, and it stops reporting a version
//! once they have ended. No pod can therefore start between a report and the end of the assignment.
//!
//! The agent also reports the versions that pods keep because they started with them. The hub pins such a version if it
//! is still the current one.

use fluvial_base::cache::ClaimedVersions;

use super::desired::{CacheWork, PinnedVersion};

impl CacheWork {
    /// Returns the cached versions that the agent reports as still needed by PersistentVolumeClaims. A version is left
    /// out only if the hub has released it and it is in `unused`, so no pod uses it.
    pub fn claimed(&self, unused: &ClaimedVersions) -> ClaimedVersions {
        let is_claimed = |version: &&PinnedVersion| {
            let is_free = version.released && unused.pinned.contains(&version.number);
            !version.references.is_empty() && !is_free
        };
        // The current version is not reported for a cluster's own Dataset, because that claim exists for as long as its
        // owner wants, whatever the hub assigns.
        let has_claim = !self.own && !self.only_pinned;
        let is_free = self.released && unused.current;
        ClaimedVersions {
            current: has_claim && !is_free,
            pinned: self.versions.iter().filter(is_claimed).map(|version| version.number).collect(),
        }
    }

    /// The released versions that pods may still be using.
    pub fn released_claims(&self) -> ClaimedVersions {
        let released = self.versions.iter().filter(|version| version.released && !version.references.is_empty());
        ClaimedVersions { current: self.released, pinned: released.map(|version| version.number).collect() }
    }

    /// Whether the hub has released every version of this cache, so that they stay only for the pods that still use
    /// them.
    pub fn is_all_released(&self) -> bool {
        (self.released || self.only_pinned) && self.versions.iter().all(|version| version.released)
    }
}
