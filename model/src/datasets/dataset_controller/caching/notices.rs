//! ③⑧ Decides which version gets the claim of a tag that has moved, and explains to a cluster why a claim does not show
//! what its name suggests.
//!
//! A Placement keeps the version that its tag named when it was created. Several Placements of one tag can therefore
//! ask for different versions in a cluster, which has only one claim for the tag.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::fleet::cachelocation::ClaimProblem;

use super::desired_caches::DesiredCache;
use super::pins::Pins;
use super::writes::Refusal;
use crate::copies::kept;
use crate::protocol::desired::Notice;

/// Why a cache holds something that nothing asks for.
const RELEASED: &str = "no Placement asks for it any more: it stays until the pods that use it have ended";

/// The number of the version that has this tag.
fn tagged(status: &DatasetStatus, tag: &str) -> Option<u64> {
    status.versions.iter().find(|version| version.tags.iter().any(|own| own == tag)).map(|version| version.number)
}

/// Assigns the PersistentVolumeClaim named after a tag to one version, since several may ask for it after the tag has
/// moved.
///
/// The version that has the tag now wins, or else the newest. Returns a problem for each version that has lost the
/// claim, naming its Placements.
pub(crate) fn settle_tags(status: &DatasetStatus, cache: &mut DesiredCache<'_>) -> Vec<ClaimProblem> {
    let mut versions_by_reference: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
    for (number, version) in &cache.versions {
        for reference in &version.references {
            versions_by_reference.entry(reference.clone()).or_default().insert(*number);
        }
    }
    let mut problems = Vec::new();
    for (tag, numbers) in versions_by_reference {
        let tagged_number = tagged(status, &tag).filter(|number| numbers.contains(number));
        let Some(served_number) = tagged_number.or_else(|| numbers.last().copied()) else { continue };
        for (number, version) in cache.versions.iter_mut().filter(|(number, _)| **number != served_number) {
            if !version.references.remove(&tag) {
                continue;
            }
            let placements = version.placements.iter().filter(|placement| placement.spec.version == tag);
            problems.push(ClaimProblem {
                version: tag.clone(),
                placements: placements.map(|placement| placement.metadata.name.clone()).collect(),
                reason: Reason::TagMoved,
                message: format!(
                    "the tag {tag} has moved, and its claim is for version {served_number}, which another Placement \
                     has brought; this Placement keeps version {number}: delete it, or change its version to {number}"
                ),
                stalled: true,
            });
        }
    }
    problems
}

/// The messages that explain the state of a cluster's PersistentVolumeClaims to its users. The key is the version
/// reference, such as a tag, for which the claim was made.
pub(crate) fn collect(
    status: &DatasetStatus,
    pins: &Pins<'_>,
    cluster: &str,
    cache: &DesiredCache<'_>,
) -> BTreeMap<String, Notice> {
    let mut notices = BTreeMap::new();
    // Explain each Placement whose version cannot be served.
    for (placement, _, pin) in pins.placements.iter().filter(|(_, placed_in, _)| *placed_in == cluster) {
        let (reason, why) = match pin {
            Ok(_) => continue,
            Err(Refusal::NoVersion(reason, why)) => (reason.clone(), why),
            Err(Refusal::Waits(why) | Refusal::Fails(why)) => (Reason::NotPlaced, why),
        };
        let message = format!("the Placement \"{}\" cannot bring it: {why}", placement.metadata.name);
        notices.insert(placement.spec.version.clone(), Notice { reason, message });
    }
    // A reference that is served needs no notice, unless it is a tag that has moved to another version.
    for (number, version) in &cache.versions {
        for reference in &version.references {
            notices.remove(reference);
            if let Some(tagged_number) = tagged(status, reference).filter(|other| other != number) {
                let message = format!(
                    "pods get version {number}, although the tag {reference} has moved to version {tagged_number}: a \
                     Placement keeps the version that it began with, so create a new one for the tag"
                );
                notices.insert(reference.clone(), Notice { reason: Reason::TagMoved, message });
            }
        }
    }
    // If nothing asks for the cache any more, say under the empty key why it still exists.
    if cache.is_released || (!cache.follows && cache.versions.values().all(|version| version.is_released)) {
        let last_copies = cache.versions.values().filter(|version| version.is_last_copy);
        let last_copies: Vec<String> = last_copies.map(|version| version.pin.root.clone()).collect();
        let message = if last_copies.is_empty() {
            RELEASED.to_owned()
        } else {
            format!(
                "no Placement asks for it any more, but the cache keeps the last copy of {}: it stays until it is synced to \
                 a Storage, loses its tags, or the dataset is deleted",
                kept::describe(status, &last_copies)
            )
        };
        notices.insert(String::new(), Notice { reason: Reason::NotPlaced, message });
    }
    notices
}
