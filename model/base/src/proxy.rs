//! Decides which requests to identity providers and collectors may use the proxy that the environment configures.

use std::net::IpAddr;

/// Whether a request bypasses the proxy, regardless of `NO_PROXY`. Plain HTTP does, because a proxy could read it.
/// Loopback addresses do, because a proxy cannot reach them.
#[must_use]
pub fn is_bypassed(scheme: &str, host: Option<&str>) -> bool {
    let host = host.unwrap_or_default().trim_matches(['[', ']']);
    scheme != "https" || host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
