//! ① Storage: a location that holds durable copies of datasets.

use std::collections::BTreeMap;

use fluvial_base::storage::backends::{self, Backend};
use fluvial_base::storage::headers;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::fleet::site::{self, Site};
use crate::kinds::parts::duration::{duration, validate_duration};
use crate::kinds::parts::outage::Outage;
use crate::kinds::parts::source::{EncryptOption, server, validate_options, validate_uri};
use crate::meta::Condition;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};
use crate::uri::Uri;

/// The condition of a Storage that is being drained. It is true once no copy is left.
pub const DRAINED: &str = "Drained";

object!(
    /// A location that can hold copies of datasets.
    Storage,
    StorageSpec,
    StorageStatus
);

/// The storage's location and credentials.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// The location; a migration copies the dataset `NS/NAME` to `URI/NS/NAME/VERSION`.
    #[schemars(extend("x-kubernetes-validations" = crate::decoding::schema::immutable()))]
    pub uri: String,
    /// The cluster that the storage belongs to. For `file://`, no other cluster can reach it, and it cannot be changed.
    pub cluster: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub encrypt_options: Vec<EncryptOption>,
    /// The cloud that the Storage is in, for Links and their prices. By default it is taken from the address, or from
    /// the Storage's cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cloud: String,
    /// The Storage's region in that cloud.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The price of 1,000 requests that read or describe an object.
    pub price_per_thousand_reads: Option<f64>,
    /// The price of 1,000 requests that write, copy or list.
    pub price_per_thousand_writes: Option<f64>,
    /// The price of restoring a GB of archived objects.
    pub price_per_gb_restored: Option<f64>,
    /// The price of 1,000 requests that restore an archived object.
    pub price_per_thousand_restores: Option<f64>,
    /// Price of keeping a GB for a month.
    pub price_per_gb_month: Option<f64>,
    /// The maximum total size of the copies in this storage, as a number or a quantity such as `10Ti`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::kinds::parts::embedded::bytes"
    )]
    #[schemars(with = "Option<crate::kinds::parts::embedded::Quantity>")]
    pub capacity_bytes: Option<u64>,
    /// Drain the Storage: it takes no new copies, and its copies are moved to other Storages together with their kept
    /// versions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// The pause between two checks that the Storage answers and still has its copies. Without it, the Storage is
    /// checked only while a rule, a follower or a reader depends on it: every `10s`, or `5s` for a folder.
    pub check_every: Option<String>,
}

impl StorageSpec {
    pub fn check_every(&self) -> Option<std::time::Duration> {
        duration(self.check_every.as_ref()).map(|pause| pause.unsigned_abs())
    }
}

/// The observed state of the storage.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageStatus {
    pub observed_generation: i64,
    /// The total size of the copies in the Storage.
    pub used_bytes: u64,
    /// The part of `usedBytes` in the copies of deleted datasets.
    pub orphaned_bytes: u64,
    pub homes: u64,
    /// The Storage's cloud and region, if its spec or its address gives them. Otherwise those of its cluster apply.
    pub site: Option<Site>,
    /// Why no agent can read the Storage at present.
    pub outage: Option<Outage>,
    /// When the Storage's last outage ended.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub recovered_time: Option<Timestamp>,
    pub conditions: Vec<Condition>,
}

impl Storage {
    /// The bytes that count against the capacity. The copies of deleted datasets (orphans) do not count, because a new
    /// copy may replace them.
    pub fn allocated_bytes(&self) -> u64 {
        self.status.as_ref().map_or(0, |status| status.used_bytes.saturating_sub(status.orphaned_bytes))
    }

    /// Returns `UID/GENERATION`. While the Storage is drained, a dataset's status records this to show which spec it
    /// reflects.
    pub fn observed(&self) -> String {
        format!("{}/{}", self.metadata.uid, self.metadata.generation)
    }

    /// Whether only the Storage's own cluster can reach it.
    pub fn is_local(&self) -> bool {
        Uri::parse(&self.spec.uri).is_ok_and(|uri| uri.is_local())
    }

    pub fn outage(&self) -> Option<&Outage> {
        self.status.as_ref()?.outage.as_ref()
    }

    /// The condition that says why the last check could not write to the Storage, if it could not.
    pub fn refusal(&self) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.kind == "Stalled")
    }

    /// The server of the Storage's bucket; empty if the hub cannot tell.
    pub fn server(&self) -> String {
        server(&self.spec.uri, &self.spec.options, &self.spec.encrypt_options)
    }
}

impl Resource for Storage {
    const INFO: KindInfo = KindInfo {
        kind: "Storage",
        plural: "storages",
        singular: "storage",
        short_names: &["st"],
        scope: Scope::Cluster,
        columns: &[
            PrinterColumn { name: "Cluster", kind: "string", pointer: "/spec/cluster", priority: 0 },
            PrinterColumn { name: "Uri", kind: "string", pointer: "/spec/uri", priority: 0 },
            PrinterColumn { name: "Copies", kind: "integer", pointer: "/status/homes", priority: 0 },
            PrinterColumn { name: "Used", kind: "integer", pointer: "/status/usedBytes", priority: 0 },
            AGE,
            PrinterColumn { name: "Outage", kind: "string", pointer: "/status/outage/message", priority: 1 },
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the Storage's location, cluster, options and prices, and that an update keeps its location.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        validate_uri(&self.spec.uri, &spec_path.key("uri"), errors);
        if let Some(uri) = Uri::parse(&self.spec.uri).ok().filter(Uri::is_read_only) {
            let why = format!(
                "{} is read-only: a Storage needs one of {}",
                uri.scheme(),
                backends::schemes(Backend::is_writable)
            );
            errors.invalid(&spec_path.key("uri"), &self.spec.uri, why);
        }
        validate_options(&self.spec.options, &self.spec.encrypt_options, &spec_path, errors);
        if let Some(Err(why)) = self.spec.options.get(headers::OPTION).map(|text| headers::parse(text.lines())) {
            errors.push(&spec_path.key("options").key(headers::OPTION), why);
        }
        if self.spec.cluster.is_empty() {
            errors.required(&spec_path.key("cluster"), "the cluster that the location belongs to");
        } else if let Some(problem) = NameRule::Dns1123Subdomain.problem(&self.spec.cluster) {
            errors.invalid(&spec_path.key("cluster"), &self.spec.cluster, problem);
        }
        validate_duration(self.spec.check_every.as_ref(), &spec_path.key("checkEvery"), errors);
        site::validate(&self.spec.cloud, &self.spec.region, &spec_path, errors);
        for (field, price) in [
            ("pricePerGbMonth", self.spec.price_per_gb_month),
            ("pricePerThousandReads", self.spec.price_per_thousand_reads),
            ("pricePerThousandWrites", self.spec.price_per_thousand_writes),
            ("pricePerGbRestored", self.spec.price_per_gb_restored),
            ("pricePerThousandRestores", self.spec.price_per_thousand_restores),
        ] {
            if price.is_some_and(|price| !price.is_finite() || price < 0.0) {
                errors.push(&spec_path.key(field), "must be a number of at least 0");
            }
        }

        // The URI is immutable. So is the cluster of a location that only that cluster can reach.
        if let Some(old) = old {
            for (field, has_changed) in [
                ("uri", old.spec.uri != self.spec.uri),
                ("cluster", old.spec.cluster != self.spec.cluster && old.is_local()),
            ] {
                if has_changed {
                    errors.immutable(&spec_path.key(field));
                }
            }
        }
    }
}
