//! ③ Computes the allowance of a pass or a restore: how many bytes it may have in a Storage.
//!
//! Only the agent learns the size of a copy, when it lists the source. If the size exceeds the allowance, the agent
//! writes nothing and reports the size. The hub answers with a larger allowance or with a refusal.

use fluvial_kinds::display::human_bytes;

use super::limit::Limit;
use crate::protocol::desired::Allowance;

/// The extra bytes that a pass is allowed beyond the size of its source, so that small growth needs no new allowance.
///
/// A large source gets an eighth of its size instead, and a nearly full quota grants less.
const HEADROOM: u64 = 64 << 20;

/// The bytes that a namespace uses in Storages.
#[derive(Debug, Clone, Copy)]
pub struct Usage<'a> {
    pub limit: Limit<'a>,
    /// The bytes of the namespace's copies and kept versions.
    pub stored: u64,
    /// The bytes that are reserved for the namespace's other operations.
    pub reserved: u64,
}

/// A copy that is to be written.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request {
    /// The copy's present size, which is included in [`Usage::stored`].
    pub before: u64,
    pub after: u64,
    /// Whether the agent has reported the size `after`. Otherwise it comes from the catalog and may be outdated, so the
    /// request is never refused.
    pub is_listed: bool,
    /// Whether the files that the pass replaces stay in the Storage for kept versions.
    pub keeps_versions: bool,
}

/// Computes how many bytes a copy may have in its Storage under the namespace's quota.
///
/// A request that fits only if other operations leave their reservations unused is neither granted nor refused, so its
/// agent waits.
pub fn allow(usage: &Usage<'_>, request: Request) -> Allowance {
    let Request { before: bytes_before, after: bytes_after, is_listed, keeps_versions } = request;
    // If a namespace is over its quota and the replaced files stay for kept versions, the excess is deducted from the
    // copy's allowance. Otherwise the namespace could grow for ever by tagging and rewriting its files.
    let excess_bytes = if keeps_versions { usage.stored.saturating_sub(usage.limit.bytes) } else { 0 };
    let credited_bytes = bytes_before.saturating_sub(excess_bytes);
    let growth = bytes_after.saturating_sub(credited_bytes);
    let free_bytes = usage.limit.bytes.saturating_sub(usage.stored);
    if let Some(spare_bytes) = free_bytes.saturating_sub(usage.reserved).checked_sub(growth) {
        // The request fits. Add headroom for growth, but at most an eighth of the quota that would be left.
        let reserved_bytes = growth + (bytes_after / 8).max(HEADROOM).min(spare_bytes / 8);
        return Allowance {
            bytes: credited_bytes.saturating_add(reserved_bytes),
            reserved: reserved_bytes,
            refusal: None,
        };
    }
    let refusal = (is_listed && growth > free_bytes).then(|| {
        let limit = usage.limit.describe("storageBytes");
        let stored_size = human_bytes(usage.stored);
        format!(
            "{limit}, and {stored_size} are in use: remove copies or tags (`fluvial dataset remove-copy`, \
             `fluvial dataset untag`), or have the quota raised"
        )
    });
    Allowance { bytes: credited_bytes, reserved: 0, refusal }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(stored: u64, reserved: u64) -> Usage<'static> {
        Usage { limit: Limit { quota: "q", bytes: 100 }, stored, reserved }
    }

    fn listed(before: u64, after: u64) -> Request {
        Request { before, after, is_listed: true, keeps_versions: false }
    }

    // A running copy reserves the space by which it will grow. Another copy that would fit only without this
    // reservation waits until the first ends.
    #[test]
    fn a_second_copy_waits_for_the_first_and_is_judged_by_its_result() {
        let first = allow(&usage(0, 0), listed(0, 60));
        assert_eq!(first, Allowance { bytes: 65, reserved: 65, refusal: None });
        for size in [40, 41] {
            assert_eq!(allow(&usage(0, first.reserved), listed(0, size)), Allowance::default());
        }
        assert_eq!(allow(&usage(60, 0), listed(0, 40)).bytes, 40);
        let refusal = allow(&usage(60, 0), listed(0, 41)).refusal.unwrap();
        assert!(refusal.contains("\"q\" limits the namespace's storageBytes to 100 B, and 60 B"), "{refusal}");
        assert_eq!(allow(&usage(60, 0), Request { is_listed: false, ..listed(0, 41) }), Allowance::default());
    }

    // Promise: limits/checked-first
    #[test]
    fn a_mirror_needs_room_only_to_grow() {
        assert_eq!(allow(&usage(90, 0), listed(80, 90)), Allowance { bytes: 90, reserved: 10, refusal: None });
        assert_eq!(allow(&usage(150, 0), listed(80, 80)), Allowance { bytes: 80, reserved: 0, refusal: None });
        assert!(allow(&usage(150, 0), listed(80, 81)).refusal.is_some());
        assert!(allow(&usage(150, 0), Request { keeps_versions: true, ..listed(80, 80) }).refusal.is_some());
    }
}
