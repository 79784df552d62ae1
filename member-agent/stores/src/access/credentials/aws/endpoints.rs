//! The public endpoints of AWS, Cloudflare R2, Tencent COS and Huawei OBS, and the regions in their names.

use fluvial_base::storage::backends::{self, Api};

use crate::access::credentials::settings::domain_of;

/// Returns the URI scheme and the domain of each S3-compatible vendor whose hosts are named `SCHEME.REGION` followed by
/// its domain.
fn vendors() -> impl Iterator<Item = (&'static str, &'static str)> {
    backends::ALL.iter().filter_map(|backend| match backend.store?.api {
        Api::S3 { vendor_domain } => Some((backend.scheme, vendor_domain?)),
        Api::Oss | Api::Gcs | Api::AzureBlob => None,
    })
}

/// The domain of the S3-compatible vendor that has this URI scheme, if there is one.
pub(super) fn vendor_domain(scheme: &str) -> Option<&'static str> {
    vendors().find(|(known, _)| *known == scheme).map(|(_, domain)| domain)
}

/// The region with which requests to Cloudflare R2 are signed.
pub(crate) const R2_REGION: &str = "auto";

/// AWS's partitions, each as the prefix of its regions, its domain, and the domain of its dual-stack endpoints. The
/// first matching prefix applies. The source is `partitions.json` of AWS's SDKs.
const PARTITIONS: [(&str, &str, &str); 7] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "api.aws.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "api.aws.scloud"),
    ("eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov"),
    COMMERCIAL,
];
const COMMERCIAL: (&str, &str, &str) = ("", "amazonaws.com", "api.aws");

/// Which of a region's endpoints is used: the settings `use_fips_endpoint` and `use_dualstack_endpoint`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Variant {
    pub(super) is_fips: bool,
    pub(super) is_dual_stack: bool,
}

impl Variant {
    /// The variant of an endpoint, if it is a public one of Amazon S3 for this region.
    pub(crate) fn of_s3(endpoint: &str, region: &str) -> Option<Self> {
        let variant =
            Self { is_fips: endpoint.contains("//s3-fips."), is_dual_stack: endpoint.contains(".dualstack.") };
        (endpoint == of_aws("s3", region, variant) || endpoint == "https://s3.amazonaws.com").then_some(variant)
    }
}

/// The endpoint of a service in a region of AWS.
pub(crate) fn of_aws(service: &str, region: &str, variant: Variant) -> String {
    let partition = PARTITIONS.into_iter().find(|(start, ..)| region.starts_with(start));
    let (_, domain, dual_stack_domain) = partition.unwrap_or(COMMERCIAL);
    // In GovCloud, the ordinary endpoints of the token services are their FIPS endpoints.
    let is_fips_anyway = service != "s3" && region.starts_with("us-gov-") && !variant.is_dual_stack;
    let fips = if variant.is_fips && !is_fips_anyway { "-fips" } else { "" };
    match variant.is_dual_stack {
        true if service == "s3" => format!("https://s3{fips}.dualstack.{region}.{domain}"),
        true => format!("https://{service}{fips}.{region}.{dual_stack_domain}"),
        false => format!("https://{service}{fips}.{region}.{domain}"),
    }
}

/// Whether the endpoint's host is in the domain of one of AWS's partitions.
pub(crate) fn is_aws(endpoint: &str) -> bool {
    let host = domain_of(endpoint);
    PARTITIONS.iter().any(|(_, domain, _)| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')))
}

/// Whether the endpoint is Cloudflare R2's, and the region is not `us-east-1`. R2 refuses AWS's other regions, so the
/// caller replaces such a region with R2's own.
pub(super) fn is_r2_without(endpoint: &str, region: &str) -> bool {
    domain_of(endpoint).ends_with(".r2.cloudflarestorage.com") && region != "us-east-1"
}

/// Whether the bucket must be in the host name. COS and OBS require that, and so do AWS's FIPS endpoints, most of which
/// do not resolve without it. At a FIPS endpoint, a bucket whose name has a dot is exempt, because the certificate
/// would not cover the resulting host name.
pub(crate) fn needs_virtual_host(endpoint: &str, bucket: &str) -> bool {
    let is_fips = is_aws(endpoint) && domain_of(endpoint).starts_with("s3-fips.");
    vendor_region(endpoint).is_some() || (is_fips && !bucket.contains('.'))
}

/// The region, if this is a public endpoint of COS or OBS. These vendors require the bucket in the host name.
fn vendor_region(endpoint: &str) -> Option<String> {
    let host = domain_of(endpoint);
    let region = |(scheme, domain)| host.strip_prefix(scheme)?.strip_prefix('.')?.strip_suffix(domain);
    vendors().find_map(region).map(str::to_owned)
}

/// The region that an endpoint names.
pub(super) fn region_of(endpoint: &str) -> Option<String> {
    if !is_aws(endpoint) {
        return vendor_region(endpoint);
    }
    // A region is a label such as `eu-west-1`: it has at least two hyphens and ends in a digit.
    let is_region =
        |label: &&str| label.matches('-').count() >= 2 && label.ends_with(|last: char| last.is_ascii_digit());
    domain_of(endpoint).rsplit('.').map(|label| label.trim_start_matches("s3-")).find(is_region).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_and_endpoints_map_to_each_other() {
        assert_eq!(of_aws("s3", "cn-north-1", Variant::default()), "https://s3.cn-north-1.amazonaws.com.cn");
        for region in ["cn-north-1", "eu-west-1", "us-gov-west-1", "eusc-de-east-1"] {
            assert_eq!(region_of(&of_aws("s3", region, Variant::default())).unwrap(), region);
        }
        assert_eq!(region_of("https://s3-eu-west-1.amazonaws.com/").unwrap(), "eu-west-1");
        assert_eq!(region_of("https://cos.ap-beijing.myqcloud.com").unwrap(), "ap-beijing");
        assert_eq!(region_of("https://s3.amazonaws.com"), None);
        assert_eq!(region_of("https://s3.eu-west-1.example.org"), None);
    }

    /// The expected hosts are those that botocore's endpoint rules give.
    #[test]
    fn token_services_have_fips_and_dual_stack_endpoints() {
        for (service, region, is_fips, is_dual_stack, expected) in [
            ("sts", "us-east-2", true, false, "sts-fips.us-east-2.amazonaws.com"),
            ("sts", "us-east-2", true, true, "sts-fips.us-east-2.api.aws"),
            ("sts", "us-gov-west-1", true, false, "sts.us-gov-west-1.amazonaws.com"),
            ("sts", "cn-north-1", false, true, "sts.cn-north-1.api.amazonwebservices.com.cn"),
            ("portal.sso", "eusc-de-east-1", false, false, "portal.sso.eusc-de-east-1.amazonaws.eu"),
            ("oidc", "us-east-2", false, true, "oidc.us-east-2.api.aws"),
        ] {
            assert_eq!(of_aws(service, region, Variant { is_fips, is_dual_stack }), format!("https://{expected}"));
        }
    }
}
