//! ③ A limit on the bytes of a namespace.

use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::identity::quota::{Quota, QuotaSpec};

/// A limit, and the name of the Quota that sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit<'a> {
    pub quota: &'a str,
    pub bytes: u64,
}

impl<'a> Limit<'a> {
    /// The lowest value of one field among the Quotas of a namespace.
    pub fn lowest(quotas: impl Iterator<Item = &'a Quota>, field: fn(&QuotaSpec) -> Option<u64>) -> Option<Self> {
        let limits = quotas.filter_map(|other| Some(Self { quota: &other.metadata.name, bytes: field(&other.spec)? }));
        limits.min_by_key(|limit| limit.bytes)
    }

    pub(super) fn describe(self, field: &str) -> String {
        format!("quota \"{}\" limits the namespace's {field} to {}", self.quota, human_bytes(self.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_of_several_quotas_applies() {
        let quotas = [("unset", None), ("wide", Some(9)), ("narrow", Some(5)), ("wider", Some(20))]
            .map(|(name, storage_bytes)| Quota::new("ns", name, QuotaSpec { storage_bytes, ..QuotaSpec::default() }));
        let lowest = Limit::lowest(quotas.iter(), |spec| spec.storage_bytes);
        assert_eq!(lowest, Some(Limit { quota: "narrow", bytes: 5 }));
    }
}
