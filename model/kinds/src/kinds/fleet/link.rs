//! ① Link: the bandwidth limit and price of the network path between clusters.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::{NameRule, label_value_problem};
use crate::kinds::fleet::cluster::Cluster;
use crate::kinds::fleet::site::Site;
use crate::kinds::parts::window::Window;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, Scope, common_methods, object};

/// The lowest allowed bandwidth limit. With less, one part of a file (a few MiB) would take minutes, and the transfer
/// would seem stuck.
pub const MIN_BANDWIDTH: u64 = 64 << 10;
/// The largest number of bytes per second that JSON's numbers and SQL's integers both carry exactly.
pub const MAX_BANDWIDTH: u64 = 1 << 53;
/// Maximum windows per Link.
pub const MAX_WINDOWS: usize = 50;

object!(
    /// A one-way network path between clusters. The reverse direction is a separate Link.
    Link,
    LinkSpec,
    LinkStatus
);

/// The Link's endpoints, limits, time windows and price.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LinkSpec {
    /// Where the bytes come from: a cluster's name, `cloud:NAME` or `cloud:NAME/REGION` for every cluster and store
    /// there, or `*` for everywhere.
    pub from: String,
    /// The destination, in the same format as `from`.
    pub to: String,
    /// The total bandwidth limit for all transfers on the Link. No limit if unset.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::kinds::parts::embedded::bytes"
    )]
    #[schemars(with = "Option<crate::kinds::parts::embedded::Quantity>")]
    pub bandwidth_bytes_per_second: Option<u64>,
    /// Maximum concurrent migrations on the Link; others are queued. No limit if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_migrations: Option<u32>,
    /// The time windows in which migrations run; outside them they are paused. Always open if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub windows: Vec<Window>,
    /// The price per GB (10⁹ bytes) transferred.
    #[serde(rename = "egressPricePerGB", skip_serializing_if = "Option::is_none")]
    pub egress_price_per_gb: Option<f64>,
}

/// A Link's capacity at a point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkCapacity {
    /// Open, with this cap in bytes per second; `None` if unlimited.
    Upto(Option<u64>),
    /// Closed until this time, when the next window opens; `None` if none will.
    NothingUntil(Option<Timestamp>),
}

impl LinkSpec {
    /// The Link's capacity at a point in time. The first matching window applies.
    pub fn capacity_at(&self, at: Timestamp) -> LinkCapacity {
        if self.windows.is_empty() {
            return LinkCapacity::Upto(self.bandwidth_bytes_per_second);
        }
        match self.windows.iter().find(|window| window.holds(at)) {
            Some(window) => LinkCapacity::Upto(self.cap_in(window)),
            None => LinkCapacity::NothingUntil(self.windows.iter().filter_map(|window| window.next(at)).min()),
        }
    }

    /// The highest bandwidth cap over all windows, in bytes per second; `None` if the Link is unlimited at some time.
    pub fn highest_cap(&self) -> Option<u64> {
        let caps = self.windows.iter().map(|window| self.cap_in(window));
        // One unlimited window (`None`) makes the result unlimited. Without windows, the Link's own cap applies.
        caps.reduce(|one, other| Some(one?.max(other?))).unwrap_or(self.bandwidth_bytes_per_second)
    }

    /// The bandwidth cap during a window, in bytes per second: the window's own, or else the Link's. `None` if
    /// unlimited.
    fn cap_in(&self, window: &Window) -> Option<u64> {
        window.bandwidth_bytes_per_second.or(self.bandwidth_bytes_per_second)
    }
}

/// A Link has no status; operations report their own transfers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LinkStatus {}

/// One end of a Link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkEnd<'a> {
    /// `*`, which matches every cluster and store.
    Any,
    /// A cloud with an optional region, written as `cloud:NAME` or `cloud:NAME/REGION`.
    Cloud(&'a str, Option<&'a str>),
    /// A cluster's name.
    Cluster(&'a str),
}

impl<'a> LinkEnd<'a> {
    /// Parses the `from` or `to` of a [`LinkSpec`].
    pub fn of(text: &'a str) -> Self {
        match (text, text.strip_prefix("cloud:")) {
            ("*", _) => Self::Any,
            (_, Some(cloud)) => cloud
                .split_once('/')
                .map_or(Self::Cloud(cloud, None), |(cloud, region)| Self::Cloud(cloud, Some(region))),
            (name, None) => Self::Cluster(name),
        }
    }

    /// Whether a site matches this end. A cluster's name also matches stores that belong to no cluster, but are in that
    /// cluster's cloud and region.
    pub fn holds(self, site: &Site, clusters: &BTreeMap<String, Cluster>) -> bool {
        match self {
            Self::Any => true,
            Self::Cluster(name) if site.cluster.is_empty() => {
                site.is_beside(&Site::of_cluster(name).labelled(clusters))
            }
            Self::Cluster(name) => name == site.cluster,
            Self::Cloud(cloud, region) => site.is_in(cloud) && region.is_none_or(|region| region == site.region),
        }
    }

    /// Why this end is not valid; `None` if it is valid.
    fn problem(self) -> Option<String> {
        match self {
            Self::Any => None,
            Self::Cloud(_, Some("")) => Some("name the region: cloud:NAME/REGION".to_owned()),
            Self::Cloud("", _) => Some("name the cloud: cloud:NAME".to_owned()),
            Self::Cloud(cloud, region) => {
                label_value_problem(cloud).or_else(|| label_value_problem(region?)).map(|problem| problem.to_string())
            }
            Self::Cluster(name) => NameRule::Dns1123Subdomain.problem(name).map(|problem| {
                format!(
                    "must be the name of a cluster, cloud:NAME, or * for every cluster; as a cluster name: {problem}"
                )
            }),
        }
    }
}

impl Resource for Link {
    const INFO: KindInfo = KindInfo {
        kind: "Link",
        plural: "links",
        singular: "link",
        scope: Scope::Cluster,
        status: false,
        columns: &[
            PrinterColumn { name: "From", kind: "string", pointer: "/spec/from", priority: 0 },
            PrinterColumn { name: "To", kind: "string", pointer: "/spec/to", priority: 0 },
            PrinterColumn { name: "Bandwidth", kind: "integer", pointer: "/spec/bandwidthBytesPerSecond", priority: 0 },
            PrinterColumn { name: "Price", kind: "number", pointer: "/spec/egressPricePerGB", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    /// Checks the Link's two ends, its bandwidth limits and windows, its limit on migrations, and its price.
    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let spec_path = Path::root("spec");
        for (field, text) in [("from", &self.spec.from), ("to", &self.spec.to)] {
            if text.is_empty() {
                errors.required(&spec_path.key(field), "a cluster's name, cloud:NAME, or * for every cluster");
            } else if let Some(problem) = LinkEnd::of(text).problem() {
                errors.invalid(&spec_path.key(field), text, problem);
            }
        }
        if let (LinkEnd::Cluster(from), LinkEnd::Cluster(to)) =
            (LinkEnd::of(&self.spec.from), LinkEnd::of(&self.spec.to))
            && from == to
            && !from.is_empty()
        {
            errors.invalid(
                &spec_path.key("to"),
                to,
                "must name another cluster, not the one in from: bytes moved inside a cluster do not use a link",
            );
        }
        check_bandwidth(&spec_path, self.spec.bandwidth_bytes_per_second, errors);
        for (index, window) in self.spec.windows.iter().enumerate().take(MAX_WINDOWS) {
            let window_path = spec_path.key("windows").index(index);
            window.check(&window_path, errors);
            check_bandwidth(&window_path, window.bandwidth_bytes_per_second, errors);
        }
        errors.check_length(&spec_path.key("windows"), self.spec.windows.len(), MAX_WINDOWS);
        if self.spec.max_migrations == Some(0) {
            errors.invalid(&spec_path.key("maxMigrations"), "0", "must be at least 1; leave it out for no limit");
        }
        if let Some(price) = self.spec.egress_price_per_gb.filter(|price| !price.is_finite() || *price < 0.0) {
            errors.invalid(&spec_path.key("egressPricePerGB"), &price.to_string(), "must be a number of at least 0");
        }
    }
}

/// Reports a bandwidth limit that is set and out of range. `at` is the path of the object that has the field.
fn check_bandwidth(at: &Path, bandwidth: Option<u64>, errors: &mut FieldErrors) {
    let Some(bandwidth) = bandwidth.filter(|cap| !(MIN_BANDWIDTH..=MAX_BANDWIDTH).contains(cap)) else { return };
    let why = format!(
        "must be at least {MIN_BANDWIDTH} (64 KiB per second) and at most {MAX_BANDWIDTH}; leave it out for no cap"
    );
    errors.invalid(&at.key("bandwidthBytesPerSecond"), &bandwidth.to_string(), why);
}
