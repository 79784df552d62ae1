//! The public endpoints of AWS, Tencent COS and Huawei OBS, and the regions in their names.

use fluvial_base::backends::{self, Api};

use crate::access::credentials::settings::domain_of;

/// The scheme and the domain of each vendor whose endpoints are `SCHEME.REGION` in a domain of its own.
fn vendors() -> impl Iterator<Item = (&'static str, &'static str)> {
    backends::ALL.iter().filter_map(|backend| match backend.store?.api {
        Api::S3 { vendor_domain } => Some((backend.scheme, vendor_domain?)),
        Api::Oss | Api::Gcs | Api::AzureBlob => None,
    })
}

pub(super) fn vendor_domain(scheme: &str) -> Option<&'static str> {
    vendors().find(|(known, _)| *known == scheme).map(|(_, domain)| domain)
}

/// The endpoint of a service in a region of AWS.
pub(crate) fn of_aws(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

pub(super) fn is_aws(endpoint: &str) -> bool {
    domain_of(endpoint).trim_end_matches(".cn").ends_with(".amazonaws.com")
}

/// The region, if this is a public endpoint of COS or OBS. These vendors require the bucket in the host name.
pub(crate) fn vendor_region(endpoint: &str) -> Option<String> {
    let host = domain_of(endpoint);
    let region = |(scheme, domain)| host.strip_prefix(scheme)?.strip_prefix('.')?.strip_suffix(domain);
    vendors().find_map(region).map(str::to_owned)
}

/// The region that an endpoint names.
pub(super) fn region_of(endpoint: &str) -> Option<String> {
    if !is_aws(endpoint) {
        return vendor_region(endpoint);
    }
    let is_region =
        |label: &&str| label.matches('-').count() >= 2 && label.ends_with(|last: char| last.is_ascii_digit());
    domain_of(endpoint).rsplit('.').map(|label| label.trim_start_matches("s3-")).find(is_region).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_and_endpoints_map_to_each_other() {
        assert_eq!(of_aws("s3", "cn-north-1"), "https://s3.cn-north-1.amazonaws.com.cn");
        for region in ["cn-north-1", "eu-west-1", "us-gov-west-1"] {
            assert_eq!(region_of(&of_aws("s3", region)).unwrap(), region);
        }
        assert_eq!(region_of("https://s3-eu-west-1.amazonaws.com/").unwrap(), "eu-west-1");
        assert_eq!(region_of("https://cos.ap-beijing.myqcloud.com").unwrap(), "ap-beijing");
        assert_eq!(region_of("https://s3.amazonaws.com"), None);
        assert_eq!(region_of("https://s3.eu-west-1.example.org"), None);
    }
}
