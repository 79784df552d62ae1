//! Keeps requests for data away from the clouds' metadata services. Some hand the machine's credentials to any `GET`,
//! which a user's `http://` source would turn into a file.
//!
//! Other link-local addresses stay open: some clouds have their stores there.

use std::net::{IpAddr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use url::{Host, Url};

const REFUSAL: &str = "it leads to a cloud's metadata service, which cannot be a source or a store";

/// Whether an address is the well-known address of a cloud's metadata service.
fn is_service(address: IpAddr) -> bool {
    #[cfg(test)]
    if stand_in::has_address(address) {
        return true;
    }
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
    // Parse it as an HTTP URL too, because the parser recognizes IPv4 addresses only under schemes that it knows.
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
    /// Returns the addresses that a name has resolved to, or refuses them all if one is a forbidden metadata service.
    fn accept(self, resolved: Vec<SocketAddr>) -> Result<Addrs, &'static str> {
        let is_refused = !self.allows_services && resolved.iter().any(|address| is_service(address.ip()));
        if is_refused { Err(REFUSAL) } else { Ok(Box::new(resolved.into_iter())) }
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = *self;
        Box::pin(async move { Ok(resolver.accept(tokio::net::lookup_host((name.as_str(), 0)).await?.collect())?) })
    }
}

/// Lets a test put a listener of its own in the place of a metadata service, so that even a failing test dials no real
/// one.
#[cfg(test)]
pub(crate) mod stand_in {
    use std::cell::Cell;
    use std::io::ErrorKind;
    use std::net::{IpAddr, TcpListener};

    thread_local! {
        static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
    }

    /// Whether a stand-in is running on this thread and `address` is a loopback address, which then counts as a
    /// service.
    pub(super) fn has_address(address: IpAddr) -> bool {
        IS_RUNNING.get() && address.is_loopback()
    }

    /// A listener that stands in for a metadata service, and never answers. While it exists, loopback addresses count
    /// as those of a metadata service on this thread.
    pub(crate) struct StandIn(TcpListener);

    impl StandIn {
        pub(crate) fn start() -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            IS_RUNNING.set(true);
            Self(listener)
        }

        /// A URL with a host name, which only the resolver can refuse.
        pub(crate) fn url(&self) -> String {
            format!("http://localhost:{}", self.0.local_addr().unwrap().port())
        }

        /// Asserts that a request has failed with the resolver's refusal, and has not connected.
        #[track_caller]
        pub(crate) fn assert_refused(&self, error: &str) {
            assert!(error.contains(super::REFUSAL), "{error}");
            assert_eq!(self.0.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        }
    }

    impl Drop for StandIn {
        fn drop(&mut self) {
            IS_RUNNING.set(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::path::RelativePath;

    use super::stand_in::StandIn;
    use super::*;
    use crate::access::location::Location;

    // An agent's check of a source and its endpoint refuses the address of a cloud's metadata service in any spelling,
    // also among the addresses of a host name.
    #[tokio::test(start_paused = true)]
    async fn the_clients_of_sources_refuse_a_name_that_leads_to_a_service() {
        let service = StandIn::start();
        let web = Location::new(format!("{}/directory/", service.url()));
        let mut bucket = Location::new("s3://bucket");
        bucket.options.insert("endpoint".into(), service.url());
        bucket.options.insert("region".into(), "us-east-1".into());
        bucket.secrets.insert("access_key_id".into(), "tester".into());
        bucket.secrets.insert("secret_access_key".into(), "tester-secret".into());
        let path = RelativePath::parse("file").unwrap();
        for location in [web, bucket] {
            let reader = location.open_reader().unwrap();
            let error = reader.read(&path, None, 0, 1).await.unwrap_err();
            service.assert_refused(&error.to_string());
        }
    }

    // An agent's check of a source and its endpoint refuses the address of a cloud's metadata service in any spelling,
    // also among the addresses of a host name.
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
