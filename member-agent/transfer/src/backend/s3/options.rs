//! The options of an `s3://` location: the headers that they stand for, and endpoints and regions of AWS.

use crate::location::Location;

/// Options that are sent with every new object, and their headers.
const OBJECT_HEADERS: [(&str, &str); 3] = [
    ("server_side_encryption", "x-amz-server-side-encryption"),
    ("server_side_encryption_aws_kms_key_id", "x-amz-server-side-encryption-aws-kms-key-id"),
    ("storage_class", "x-amz-storage-class"),
];

/// The headers of every request that creates an object.
pub(super) fn object_headers(location: &Location) -> Result<Vec<(&'static str, String)>, String> {
    let mut headers = Vec::new();
    for (option, header) in OBJECT_HEADERS {
        let Some(value) = location.option(option) else { continue };
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("option `{option}` must be printable ASCII without spaces"));
        }
        headers.push((header, value.to_owned()));
    }
    Ok(headers)
}

/// The endpoint of a region of AWS.
pub(super) fn aws_endpoint(region: &str) -> String {
    format!("https://s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

/// The region that an endpoint of AWS names.
pub(super) fn aws_region(endpoint: &str) -> Option<&str> {
    let host = endpoint.trim_end_matches('/').trim_end_matches(".cn").strip_suffix(".amazonaws.com")?;
    let mut labels = host.rsplit(['.', '/']).map(|label| label.trim_start_matches("s3-"));
    labels.find(|label| label.matches('-').count() >= 2 && label.ends_with(|last: char| last.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_and_endpoints_of_aws_map_to_each_other() {
        assert_eq!(aws_endpoint("cn-north-1"), "https://s3.cn-north-1.amazonaws.com.cn");
        for region in ["cn-north-1", "eu-west-1", "us-gov-west-1"] {
            assert_eq!(aws_region(&aws_endpoint(region)), Some(region));
        }
        assert_eq!(aws_region("s3-eu-west-1.amazonaws.com/"), Some("eu-west-1"));
        assert_eq!(aws_region("https://s3.amazonaws.com"), None);
        assert_eq!(aws_region("https://s3.eu-west-1.example.org"), None);
    }
}
