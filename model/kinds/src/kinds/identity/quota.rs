//! ① Quota: how many objects of which kinds a namespace may have, how many bytes, and what its migrations may cost.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::resource::{AGE, Kind, KindInfo, PrinterColumn, Resource, Scope, Writers, common_methods, object};

object!(
    /// Limits the objects, bytes, migration costs and priorities of a namespace.
    Quota,
    QuotaSpec,
    QuotaStatus
);

/// The limits.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct QuotaSpec {
    /// Maximum objects per kind, by plural name: `datasets`, `datamigrates`, `secrets`. Existing objects over the limit
    /// are kept. Kinds that are not listed are unlimited.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub objects: BTreeMap<String, u64>,
    /// The total cost limit for migrations started in one month (UTC), based on Link prices.
    pub monthly_cost: Option<f64>,
    /// The maximum size of all copies and kept versions in Storages, as a number or a quantity such as `10Ti`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::kinds::parts::embedded::bytes")]
    #[schemars(with = "Option<crate::kinds::parts::embedded::Quantity>")]
    pub storage_bytes: Option<u64>,
    /// The maximum size of all caches, as a number or a quantity. A dataset counts once for each cluster.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::kinds::parts::embedded::bytes")]
    #[schemars(with = "Option<crate::kinds::parts::embedded::Quantity>")]
    pub cache_bytes: Option<u64>,
    /// The highest `priority` that an operation may have.
    pub max_priority: Option<i32>,
}

/// The current usage.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct QuotaStatus {
    /// The object counts, refreshed on each creation and periodically.
    pub objects: BTreeMap<String, u64>,
    /// The month that `cost` covers, such as `2026-12`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub month: String,
    /// The planned cost of the migrations started in that month.
    pub cost: f64,
    /// The bytes in Storages, if they are limited.
    pub storage_bytes: Option<u64>,
    /// The bytes reserved for caches, if they are limited.
    pub cache_bytes: Option<u64>,
}

/// Finds the kind with this plural name, if a Quota can limit it. That requires a namespaced kind that users write.
pub fn counted<'a>(kinds: &'a [Kind], plural: &str) -> Option<&'a KindInfo> {
    let found = kinds.iter().map(|kind| &kind.info).find(|info| info.plural == plural);
    found.filter(|info| info.scope == Scope::Namespaced && info.writers == Writers::Users)
}

impl Quota {
    /// Reports each key of `spec.objects` that does not name a kind which a Quota can limit.
    pub(crate) fn validate_kinds(&self, kinds: &[Kind], errors: &mut FieldErrors) {
        let objects_path = Path::root("spec").key("objects");
        for plural in self.spec.objects.keys().filter(|plural| counted(kinds, plural).is_none()) {
            let limitable_plurals =
                kinds.iter().map(|kind| kind.info.plural).filter(|plural| counted(kinds, plural).is_some());
            let problem = format!("must be one of {}", limitable_plurals.collect::<Vec<_>>().join(", "));
            errors.invalid(&objects_path, plural, problem);
        }
    }
}

impl Resource for Quota {
    const INFO: KindInfo = KindInfo {
        kind: "Quota",
        plural: "quotas",
        singular: "quota",
        columns: &[
            PrinterColumn { name: "Most", kind: "string", pointer: "/spec/objects", priority: 0 },
            PrinterColumn { name: "Used", kind: "string", pointer: "/status/objects", priority: 0 },
            PrinterColumn { name: "Monthly-Cost", kind: "number", pointer: "/spec/monthlyCost", priority: 0 },
            PrinterColumn { name: "Spent", kind: "number", pointer: "/status/cost", priority: 0 },
            PrinterColumn { name: "Month", kind: "string", pointer: "/status/month", priority: 0 },
            PrinterColumn { name: "Storage", kind: "integer", pointer: "/spec/storageBytes", priority: 0 },
            PrinterColumn { name: "Stored", kind: "integer", pointer: "/status/storageBytes", priority: 0 },
            PrinterColumn { name: "Cache", kind: "integer", pointer: "/spec/cacheBytes", priority: 0 },
            PrinterColumn { name: "Reserved", kind: "integer", pointer: "/status/cacheBytes", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let at = Path::root("spec").key("objects");
        if self.spec == QuotaSpec::default() {
            errors.required(
                &at,
                "the maximum number of objects of at least one kind, such as datasets: 100; or monthlyCost, storageBytes, \
                 cacheBytes or maxPriority",
            );
        }
        if self.spec.max_priority.is_some_and(i32::is_negative) {
            errors.push(&Path::root("spec").key("maxPriority"), "must not be below 0, the default priority");
        }
        if self.spec.monthly_cost.is_some_and(|max| !max.is_finite() || max < 0.0) {
            errors.push(&Path::root("spec").key("monthlyCost"), "must not be negative");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoding::names::FLUVIAL_GROUP;
    use crate::kinds::{KINDS, find};

    #[test]
    fn a_quota_counts_what_users_make_in_namespaces() {
        let plurals: Vec<&str> = KINDS.iter().map(|kind| kind.info.plural).collect();
        let mut unique = plurals.clone();
        unique.sort_unstable();
        unique.dedup();
        assert_eq!(unique.len(), plurals.len(), "a plural name means one kind");
        let objects = ["datasets", "secrets", "clusters", "cachelocations", "things"].map(|name| (name.to_owned(), 1));
        let quota = Quota::new("a", "q", QuotaSpec { objects: objects.into(), ..QuotaSpec::default() });
        let kind = find(FLUVIAL_GROUP, "quotas").unwrap();
        let errors = (kind.validate)(&quota.to_value().unwrap(), None).unwrap();
        assert_eq!(errors.0.len(), 3, "{errors:?}");
        assert!(errors.0[0].message.contains("datasets"), "{errors:?}");
    }
}
