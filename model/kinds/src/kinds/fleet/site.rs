//! ① Where a store or an agent is, as far as Links and their prices are concerned.

use std::collections::BTreeMap;
use std::fmt;

use fluvial_base::storage::backends::{self, Provider};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::label_value_problem;
use crate::kinds::fleet::cluster::{CLOUD_LABEL, Cluster, REGION_LABEL};
use crate::uri::Uri;

/// The scheme of each object store, with the cloud that runs the store.
fn providers() -> impl Iterator<Item = (&'static str, Provider)> {
    backends::ALL.iter().filter_map(|backend| Some((backend.scheme, backend.store?.provider)))
}

/// The cluster, cloud and region of a store or an agent. Unknown fields are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Site {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cloud: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
    /// bandwidth limits and time windows, but not to prices.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub assumed: bool,
}

impl Site {
    pub fn of_cluster(name: &str) -> Self {
        Self { cluster: name.to_owned(), ..Self::default() }
    }

    pub fn in_cloud(cloud: &str, region: &str) -> Self {
        Self { cloud: cloud.to_owned(), region: region.to_owned(), ..Self::default() }
    }

    /// The cloud and region that follow from a store's address. `may_be_elsewhere` means that the endpoint is set in a
    /// Secret, so the scheme alone does not identify the cloud.
    pub fn of_address(uri: &Uri, options: &BTreeMap<String, String>, may_be_elsewhere: bool) -> Self {
        // Find the server's host name, from a web URI or else from the option `endpoint`.
        let is_web = matches!(uri.scheme(), "http" | "https");
        let address = if is_web { Some(uri.authority()) } else { options.get("endpoint").map(String::as_str) };
        let host = address.map(|address| {
            let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
            rest.split(['/', ':']).next().unwrap_or_default().to_ascii_lowercase()
        });

        // The host's domain identifies the cloud. Without a host, the scheme does.
        let provider = providers().find(|(scheme, provider)| match &host {
            Some(host) => provider.domains.iter().any(|domain| host.ends_with(domain)),
            None => !may_be_elsewhere && *scheme == uri.scheme(),
        });

        // A region in the host name takes precedence over the option `region`.
        let region_option = options.get("region").map(String::as_str).filter(|region| *region != "auto");
        let region = host.as_deref().and_then(region_in).or(region_option).unwrap_or_default();
        provider.map_or_else(Self::default, |(_, provider)| Self::in_cloud(provider.names[0], region))
    }

    /// Whether the site has a cluster or a cloud, and that is more than an assumption.
    pub fn is_known(&self) -> bool {
        let is_empty = self.cluster.is_empty() && self.cloud.is_empty();
        !self.assumed && !is_empty
    }

    /// Whether the site is in the named cloud. All names of one provider count as the same cloud.
    pub fn is_in(&self, cloud: &str) -> bool {
        let is_called =
            |provider: &Provider, name: &str| provider.names.iter().any(|known| known.eq_ignore_ascii_case(name));
        !cloud.is_empty()
            && (self.cloud == cloud
                || providers().any(|(_, provider)| is_called(&provider, &self.cloud) && is_called(&provider, cloud)))
    }

    /// The site's cloud, under the provider's canonical name.
    pub fn provider(&self) -> &str {
        providers().map(|(_, provider)| provider.names[0]).find(|name| self.is_in(name)).unwrap_or(&self.cloud)
    }

    /// Whether both sites are in the same cloud, and have the same region or both have none.
    pub fn is_beside(&self, other: &Self) -> bool {
        self.is_in(&other.cloud) && self.region == other.region
    }

    /// Whether the two sites name different clouds or different regions. An empty field contradicts nothing.
    fn contradicts(&self, other: &Self) -> bool {
        let clouds_differ = !self.cloud.is_empty() && !other.cloud.is_empty() && !self.is_in(&other.cloud);
        let regions_differ = !self.region.is_empty() && !other.region.is_empty() && self.region != other.region;
        clouds_differ || regions_differ
    }

    /// Fills the empty fields from `other`, a less reliable description of the same site. If the two contradict each
    /// other, only a missing cloud is filled in.
    #[must_use]
    pub fn or(self, other: &Self) -> Self {
        let fill = |own: &String, other: &String| if own.is_empty() { other.clone() } else { own.clone() };
        let cloud = fill(&self.cloud, &other.cloud);
        if self.contradicts(other) {
            return Self { cloud, ..self };
        }
        Self { cloud, cluster: fill(&self.cluster, &other.cluster), region: fill(&self.region, &other.region), ..self }
    }

    /// The site with missing fields filled in from its cluster's labels. If the site's own cloud or region contradicts
    /// the labels, the result does not belong to the cluster.
    pub fn labelled(&self, clusters: &BTreeMap<String, Cluster>) -> Self {
        let label = |key| {
            clusters.get(&self.cluster).and_then(|cluster| cluster.metadata.labels.get(key)).map_or("", String::as_str)
        };
        let cluster = Self { cluster: self.cluster.clone(), ..Self::in_cloud(label(CLOUD_LABEL), label(REGION_LABEL)) };
        // Clear the cluster first. `or` restores it only if the labels agree with the site.
        Self { cluster: String::new(), ..self.clone() }.or(&cluster)
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if !self.is_known() => f.write_str("an unknown place"),
            Self { cluster, .. } if !cluster.is_empty() => f.write_str(cluster),
            Self { cloud, region, .. } if region.is_empty() => write!(f, "cloud:{cloud}"),
            Self { cloud, region, .. } => write!(f, "cloud:{cloud}/{region}"),
        }
    }
}

/// The region in a host such as `s3.eu-west-1.amazonaws.com` or `oss-cn-beijing-internal.aliyuncs.com`.
fn region_in(host: &str) -> Option<&str> {
    // Read the labels from the right, skipping the two of the domain, and the `vpce` of a private AWS endpoint.
    let mut labels = host.trim_end_matches(".cn").rsplit('.').skip(2);
    let label = labels.find(|label| *label != "vpce")?;
    let region =
        label.strip_prefix("s3-").or(label.strip_prefix("oss-")).unwrap_or(label).trim_end_matches("-internal");
    // The names of regions begin with two letters and a hyphen, such as `eu-`.
    (region.find('-') == Some(2)).then_some(region)
}

/// Checks the fields `cloud` and `region` of a location.
pub fn validate(cloud: &str, region: &str, at: &Path, errors: &mut FieldErrors) {
    for (field, value) in [("cloud", cloud), ("region", region)] {
        if !value.is_empty()
            && let Some(problem) = label_value_problem(value)
        {
            errors.invalid(&at.key(field), value, problem);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_providers_own_address_proves_its_cloud() {
        for (uri, endpoint, expected) in [
            ("gs://bucket", None, "cloud:gcp"),
            ("s3://bucket", Some("https://s3.dualstack.eu-west-1.amazonaws.com:443/"), "cloud:aws/eu-west-1"),
            ("s3://bucket", Some("s3.cn-north-1.amazonaws.com.cn"), "cloud:aws/cn-north-1"),
            ("s3://bucket", Some("s3-accelerate.amazonaws.com"), "cloud:aws"),
            ("s3://bucket", Some("https://storage.googleapis.com"), "cloud:gcp"),
            ("oss://bucket", Some("oss-cn-beijing-internal.aliyuncs.com"), "cloud:alibaba/cn-beijing"),
            ("https://my-data.s3.amazonaws.com/a", None, "cloud:aws"),
            ("s3://bucket", Some("http://127.0.0.1:9000"), "an unknown place"),
            ("s3://bucket", Some("https://s3.amazonaws.com.example"), "an unknown place"),
        ] {
            let options = endpoint.map(|endpoint| ("endpoint".to_owned(), endpoint.to_owned())).into_iter().collect();
            assert_eq!(Site::of_address(&Uri::parse(uri).unwrap(), &options, false).to_string(), expected);
        }
        assert!(!Site::of_address(&Uri::parse("s3://bucket").unwrap(), &BTreeMap::new(), true).is_known());
    }
}
