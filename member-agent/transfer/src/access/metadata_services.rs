//! Keeps requests for data away from the clouds' metadata services. Some hand the machine's credentials to any `GET`, which a
//! user's `http://` source would turn into a file.
//!
//! Other link-local addresses stay open: some clouds have their stores there.

use std::net::{IpAddr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use url::{Host, Url};

const REFUSAL: &str = "it leads to a cloud's metadata service, which cannot be a source or a store";

fn is_service(address: IpAddr) -> bool {
    match address.to_canonical() {
        // These are the addresses of most clouds, of ECS tasks and EKS pods, of Tencent and of Alibaba.
        IpAddr::V4(address) => matches!(
            address.octets(),
            [169, 254, 169, 254] | [169, 254, 170, 2 | 23] | [169, 254, 0, 23] | [100, 100, 100, 200]
        ),
        // These are the IPv6 prefixes of AWS and Google.
        IpAddr::V6(address) => matches!(address.segments(), [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..]),
    }
}

/// Refuses a URI, with any scheme or none, whose host is the address of a metadata service. Host names are checked by
/// the [`Resolver`].
pub(crate) fn check(uri: &str) -> Result<(), &'static str> {
    let rest = uri.split_once("://").map_or(uri, |(_, rest)| rest);
    let is_refused = |text: &str| match Url::parse(text).as_ref().map(Url::host) {
        Ok(Some(Host::Ipv4(address))) => is_service(address.into()),
        Ok(Some(Host::Ipv6(address))) => is_service(address.into()),
        _ => false,
    };
    if is_refused(uri) || is_refused(&format!("http://{rest}")) { Err(REFUSAL) } else { Ok(()) }
}

/// Follows up to `most` redirects, but none to the address of a metadata service.
pub(crate) fn redirects(most: usize) -> Policy {
    Policy::custom(move |attempt| match check(attempt.url().as_str()) {
        Ok(()) => Policy::limited(most).redirect(attempt),
        Err(why) => attempt.error(why),
    })
}

/// The system's DNS resolver, which refuses metadata services. It checks the very addresses that are then dialled, so a
/// name cannot change between the check and the connection.
#[derive(Clone, Copy)]
pub(crate) struct Resolver {
    /// Allows metadata services. Set only for obtaining the agent's own credentials.
    pub(crate) allows_services: bool,
}

impl Resolver {
    fn accept(self, found: Vec<SocketAddr>) -> Result<Addrs, &'static str> {
        let is_refused = !self.allows_services && found.iter().any(|address| is_service(address.ip()));
        if is_refused { Err(REFUSAL) } else { Ok(Box::new(found.into_iter())) }
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = *self;
        Box::pin(async move { Ok(resolver.accept(tokio::net::lookup_host((name.as_str(), 0)).await?.collect())?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: security/metadata-services
    /// Only text is judged here: nothing is resolved or dialled.
    #[test]
    fn addresses_are_recognised_in_every_spelling() {
        for uri in
            ["http://169.254.169.254/x", "webhdfs://2852039166:80", "100.100.100.200", "https://[::ffff:a9fe:a9fe]"]
        {
            check(uri).expect_err(uri);
        }
        for host in ["0xa9fea9fe", "0251.0376.0251.0376", "169.254.170.2", "169.254.170.23", "169.254.0.23"] {
            check(host).expect_err(host);
        }
        check("http://[fd20:ce::254]").unwrap_err();
        for uri in ["s3://bucket/169.254.169.254", "http://169.254.0.47", "127.0.0.1:9000", "file:///data"] {
            check(uri).expect(uri);
        }
        for allows_services in [false, true] {
            let found = ["127.0.0.1:0", "[fd00:ec2::254]:0"].map(|text| text.parse().unwrap());
            assert_eq!(Resolver { allows_services }.accept(found.into()).is_ok(), allows_services);
        }
    }
}
