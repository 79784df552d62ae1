//! ⑤ A dataset's pool: the nodes that cache it together, and which of them owns each range of a file.
//!
//! Files are split into ranges of [`RANGE_BYTES`]; a smaller file is one range. A range's owner is chosen by weighted
//! rendezvous hashing (Thaler and Ravishankar 1998; weights by Schindelhauer and Schomaker 2005: each node scores
//! -w / ln h, where h is the hash of its name and the range, and the highest score wins). This needs no coordination,
//! and a node that joins or leaves moves only the ranges that it gains or loses.
//!
//! A hash does not fill the nodes evenly. So the [`Plan`] of a load gives a range whose owner is full to the node with
//! the next score, where the owner finds it.

use crate::cache::RANGE_BYTES;

/// The hash by which a range is assigned. It is the same in every version of the dataset, with or without digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RangeKey(u64);

impl RangeKey {
    /// The key of the range that contains `offset`.
    pub fn new(uid: &str, path: &str, offset: u64) -> Self {
        Self(hash(&format!("{uid}\0{path}\0{}", offset / RANGE_BYTES)))
    }
}

fn hash(text: &str) -> u64 {
    let mut prefix = [0; 8];
    prefix.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..8]);
    u64::from_le_bytes(prefix)
}

/// The finalizer of `SplitMix64`.
const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// A node of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    name: String,
    seed: u64,
    weight: u64,
    /// What a plan may give the node: 90 % of its capacity, down to which a cache evicts by default.
    room_bytes: u64,
}

impl Member {
    /// A node with this capacity, of which the dataset may use at most `quota_bytes`.
    pub fn new(name: &str, capacity_bytes: u64, quota_bytes: Option<u64>) -> Self {
        let weight = capacity_bytes.min(quota_bytes.unwrap_or(u64::MAX)).max(1);
        Self { name: name.to_owned(), seed: hash(name), weight, room_bytes: capacity_bytes / 10 * 9 }
    }

    /// The node's score for a range. The node with the highest score owns the range.
    #[allow(clippy::cast_precision_loss, reason = "the weight and the hash are used as fractions")]
    pub fn score(&self, range: RangeKey) -> f64 {
        // 52 bits of the hash, plus a half, give a fraction strictly between 0 and 1.
        let fraction = ((mix(range.0 ^ self.seed) >> 12) as f64 + 0.5) / (1u64 << 52) as f64;
        -(self.weight as f64) / fraction.ln()
    }
}

/// The nodes that own a dataset's ranges, as one machine sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// Sorted by name, so that the order of the node list does not matter.
    members: Vec<Member>,
    /// This machine's position among them.
    own: Option<usize>,
    quota_bytes: Option<u64>,
    id: i64,
}

impl Pool {
    /// The pool as the machine `own` sees it. The dataset may take at most `quota_bytes` on each node.
    pub fn new(mut members: Vec<Member>, own: &str, quota_bytes: Option<u64>) -> Self {
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let own = members.iter().position(|member| member.name == own);
        let bits = members.iter().fold(0_u64, |bits, member| {
            [member.seed, member.weight, member.room_bytes].into_iter().fold(bits, |bits, part| mix(bits ^ part))
        });
        Self { members, own, quota_bytes, id: (bits >> 1).cast_signed() | 1 }
    }

    /// A positive number that is the same for the same members.
    pub const fn id(&self) -> i64 {
        self.id
    }

    /// The most bytes that the dataset may take on each node.
    pub fn quota_bytes(&self) -> u64 {
        self.quota_bytes.unwrap_or(u64::MAX)
    }

    /// Whether this machine is a member.
    pub const fn is_member(&self) -> bool {
        self.own.is_some()
    }

    /// Whether another machine is a member.
    pub fn has_others(&self) -> bool {
        self.members.len() > usize::from(self.is_member())
    }

    /// The names of the members other than this machine.
    pub fn others(&self) -> Vec<String> {
        let others = self.members.iter().enumerate().filter(|(at, _)| Some(*at) != self.own);
        others.map(|(_, member)| member.name.clone()).collect()
    }

    /// Starts a plan that gives each member at most `most_bytes`.
    pub fn plan(&self, most_bytes: u64) -> Plan {
        Plan { pool: self.clone(), left: self.members.iter().map(|member| member.room_bytes.min(most_bytes)).collect() }
    }

    /// Whether this machine owns a range.
    pub fn owns(&self, range: RangeKey) -> bool {
        self.is_member() && self.best(range, |_| true) == self.own
    }

    /// The position of the member with the highest score, among those whose position `is_eligible` accepts.
    fn best(&self, range: RangeKey, is_eligible: impl Fn(usize) -> bool) -> Option<usize> {
        let scores =
            (0..self.members.len()).filter(|at| is_eligible(*at)).map(|at| (at, self.members[at].score(range)));
        scores.max_by(|one, other| one.1.total_cmp(&other.1)).map(|(at, _)| at)
    }

    /// The name of a range's owner, among the members that `is_usable` accepts.
    pub fn owner(&self, range: RangeKey, is_usable: impl Fn(&str) -> bool) -> Option<&str> {
        self.best(range, |at| is_usable(&self.members[at].name)).map(|at| self.members[at].name.as_str())
    }
}

/// Who keeps a range under a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keeper {
    ThisNode,
    Another,
    /// No member has room for it.
    Nobody,
}

/// Divides ranges among a pool's members. All members come to the same result if they assign the same ranges in the
/// same order.
#[derive(Debug, Clone)]
pub struct Plan {
    pool: Pool,
    /// The room that each member has left.
    left: Vec<u64>,
}

impl Plan {
    /// The room that the members have left together.
    pub fn room_bytes(&self) -> u64 {
        self.left.iter().copied().fold(0, u64::saturating_add)
    }

    /// Gives a range of `bytes` to the member with the highest score among those that have room for it.
    pub fn assign(&mut self, range: RangeKey, bytes: u64) -> Keeper {
        let Some(keeper) = self.pool.best(range, |at| self.left[at] >= bytes) else { return Keeper::Nobody };
        self.left[keeper] -= bytes;
        if self.pool.own == Some(keeper) { Keeper::ThisNode } else { Keeper::Another }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::cache::split_by_owner;

    /// A pool of the nodes `n0`, `n1` and so on.
    fn pool(capacities: &[u64]) -> Pool {
        let member = |(number, bytes): (usize, &u64)| Member::new(&format!("n{number}"), *bytes, None);
        Pool::new(capacities.iter().enumerate().map(member).collect(), "n0", None)
    }

    /// The first two ranges of each of this many files.
    fn ranges(files: u64) -> impl Iterator<Item = RangeKey> {
        (0..files).flat_map(|file| [0, RANGE_BYTES].map(|offset| RangeKey::new("uid", &file.to_string(), offset)))
    }

    #[test]
    fn a_range_has_one_owner_and_a_file_several() {
        let nodes = pool(&[1, 1, 1]);
        let at = |offset| nodes.owner(RangeKey::new("uid", "file", offset), |_| true).unwrap().to_owned();
        assert_eq!(at(0), at(RANGE_BYTES - 1));
        assert!((0..32).any(|range| at(range * RANGE_BYTES) != at(0)));
        assert_eq!(pool(&[]).owner(RangeKey::new("uid", "file", 0), |_| true), None);
        let pieces: Vec<_> = split_by_owner(9..2 * RANGE_BYTES + 1).map(|piece| piece.end - piece.start).collect();
        assert_eq!(pieces, [RANGE_BYTES - 9, RANGE_BYTES, 1]);
        assert_eq!(split_by_owner(9..9).count(), 0);
    }

    #[test]
    fn the_members_plans_agree_and_fill_the_pool() {
        let members: Vec<_> = ["a", "b", "c"].into_iter().map(|name| Member::new(name, 100, None)).collect();
        let mut plans = ["a", "b", "c"].map(|own| Pool::new(members.clone(), own, None).plan(u64::MAX));
        for (number, range) in ranges(14).enumerate() {
            let keepers = plans.each_mut().map(|plan| plan.assign(range, 10));
            let count = |keeper: Keeper| keepers.iter().filter(|found| **found == keeper).count();
            assert_eq!((count(Keeper::ThisNode), count(Keeper::Nobody)), if number < 27 { (1, 0) } else { (0, 3) });
        }
        assert_eq!(plans[0].room_bytes(), 0);
    }

    proptest! {
        #[test]
        fn joining_or_leaving_node_moves_only_its_own_ranges(capacities in prop::collection::vec(1u64..9999, 2..8)) {
            let (with, without) = (pool(&capacities), pool(&capacities[..capacities.len() - 1]));
            let gone = format!("n{}", capacities.len() - 1);
            for range in ranges(200) {
                let owner = with.owner(range, |_| true);
                prop_assert!(owner == Some(gone.as_str()) || owner == without.owner(range, |_| true));
                prop_assert_eq!(with.owner(range, |name| name != gone), without.owner(range, |_| true));
            }
        }

        #[test]
        fn ownership_is_proportional_to_capacity(capacities in prop::collection::vec(1u64..10, 2..6)) {
            let nodes = pool(&capacities);
            let owners: Vec<_> = ranges(1000).map(|range| nodes.best(range, |_| true)).collect();
            let all: u64 = capacities.iter().sum();
            for (at, part) in capacities.iter().enumerate() {
                let fair = 2000.0 * *part as f64 / all as f64;
                let found = owners.iter().filter(|owner| **owner == Some(at)).count() as f64;
                // Six standard deviations of a binomial draw.
                prop_assert!((found - fair).abs() < 6.0 * fair.sqrt() + 1.0, "n{at}: {found}, fair {fair}");
            }
        }
    }
}
