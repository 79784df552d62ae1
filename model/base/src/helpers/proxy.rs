//! Chooses the proxy for a connection from the usual environment variables, in the same way for all of our clients.
//!
//! `NO_PROXY` follows Go's `httpproxy`, and so `kubectl`, except that `.example.com` also matches `example.com`, as in
//! curl. The HTTP libraries' own matchers are not used: they disagree with Go and with each other.

use std::net::{IpAddr, SocketAddr};

/// Whether a request to an identity provider or a collector bypasses the proxy, regardless of `NO_PROXY`. Plain HTTP
/// does, because a proxy could read it. Loopback addresses do, because a proxy cannot reach them.
pub fn is_bypassed(scheme: &str, host: Option<&str>) -> bool {
    scheme != "https" || is_loopback(&normalized(host.unwrap_or_default()))
}

/// A proxy's complete URL. An address without a scheme, such as `proxy:3128`, means HTTP.
pub fn with_scheme(proxy: &str) -> String {
    if proxy.contains("://") { proxy.to_owned() } else { format!("http://{proxy}") }
}

/// The proxy settings of an environment. It has no `Debug`, because a proxy's URL may hold a password.
pub struct Proxies {
    https: Option<String>,
    http: Option<String>,
    all: Option<String>,
    exceptions: Vec<Exception>,
}

impl Proxies {
    /// Reads the settings with a function such as `std::env::var`.
    pub fn read<E>(variable: impl Fn(&'static str) -> Result<String, E>) -> Self {
        let first_value = |names: [&'static str; 2]| {
            let values = names.into_iter().filter_map(|name| variable(name).ok());
            values.map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
        };
        let url = |names| first_value(names).as_deref().map(with_scheme);
        let exceptions = first_value(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        Self {
            https: url(["HTTPS_PROXY", "https_proxy"]),
            http: url(["HTTP_PROXY", "http_proxy"]),
            all: url(["ALL_PROXY", "all_proxy"]),
            exceptions: exceptions.split(',').map(str::trim).filter_map(Exception::parse).collect(),
        }
    }

    /// The URL of the proxy for a connection to a hub, an agent or an API server. Only `HTTPS_PROXY` applies to these.
    pub fn for_tunnel(&self, host: &str, port: u16) -> Option<&str> {
        self.https.as_deref().filter(|_| !self.is_exempt(host, port))
    }

    /// The URL of the proxy for a request to a store or another web service. The scheme's own variable wins over
    /// `ALL_PROXY`. `None` means a direct connection.
    pub fn for_request(&self, scheme: &str, host: &str, port: u16) -> Option<String> {
        let own = if scheme == "https" { &self.https } else { &self.http };
        own.as_ref().or(self.all.as_ref()).filter(|_| !self.is_exempt(host, port)).cloned()
    }

    fn is_exempt(&self, host: &str, port: u16) -> bool {
        let host = normalized(host);
        is_loopback(&host) || self.exceptions.iter().any(|exception| exception.matches(&host, port))
    }
}

/// An entry of `NO_PROXY`.
enum Exception {
    Everything,
    Network { address: IpAddr, prefix: u32 },
    Address { address: IpAddr, port: Option<u16> },
    Domain { name: String, only_subdomains: bool, port: Option<u16> },
}

impl Exception {
    /// Parses one entry of `NO_PROXY`. Returns `None` for an empty or malformed entry, which is ignored because other
    /// programs share the variable.
    fn parse(entry: &str) -> Option<Self> {
        if entry == "*" {
            return Some(Self::Everything);
        }
        if let Some((address, prefix)) = entry.split_once('/') {
            return Some(Self::Network { address: address.parse().ok()?, prefix: prefix.parse().ok()? });
        }
        if let Ok(socket) = entry.parse::<SocketAddr>() {
            return Some(Self::Address { address: socket.ip(), port: Some(socket.port()) });
        }
        if let Ok(address) = normalized(entry).parse() {
            return Some(Self::Address { address, port: None });
        }
        let (host, port) = match entry.split_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (entry, None),
        };
        let name = normalized(host.trim_start_matches("*.").trim_start_matches('.'));
        (!name.is_empty()).then(|| Self::Domain { name, only_subdomains: host.starts_with("*."), port })
    }

    /// Whether this entry exempts a connection from the proxy. `host` must be normalized.
    fn matches(&self, host: &str, host_port: u16) -> bool {
        let host_address = host.parse::<IpAddr>().ok();
        let has_port = |port: Option<u16>| port.is_none_or(|port| port == host_port);
        match self {
            Self::Everything => true,
            // The leading zeros of the XOR are the leading bits that the two addresses share.
            Self::Network { address, prefix } => match (address, host_address) {
                (IpAddr::V4(network), Some(IpAddr::V4(host))) => {
                    (network.to_bits() ^ host.to_bits()).leading_zeros() >= *prefix
                }
                (IpAddr::V6(network), Some(IpAddr::V6(host))) => {
                    (network.to_bits() ^ host.to_bits()).leading_zeros() >= *prefix
                }
                _ => false,
            },
            Self::Address { address, port } => host_address == Some(*address) && has_port(*port),
            Self::Domain { name, only_subdomains, port } => {
                let is_inside = |rest: &str| rest.ends_with('.') || (rest.is_empty() && !only_subdomains);
                host_address.is_none() && has_port(*port) && host.strip_suffix(name.as_str()).is_some_and(is_inside)
            }
        }
    }
}

/// The host in lower case, without the brackets of an IPv6 address.
fn normalized(host: &str) -> String {
    host.trim_matches(['[', ']']).to_ascii_lowercase()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::read(|name| {
            variables.iter().find(|variable| variable.0 == name).map(|variable| variable.1.to_owned()).ok_or(())
        })
    }

    #[test]
    fn no_proxy_is_matched_against_the_destination() {
        for (exceptions, exempt, proxied) in [
            ("", "localhost 127.0.0.2 [::1]", "hub.example 10.1.2.3"),
            (",, .,a b,x:y,10.0.0.0/99,http://z, hub.example ,", "hub.example", "other.example x z 10.0.0.0"),
            ("other,*", "hub.example 10.1.2.3", ""),
            ("Corp.example", "corp.example a.b.CORP.example", "notcorp.example corp.example.test"),
            (".corp.example", "corp.example a.corp.example", "notcorp.example"),
            ("*.corp.example", "a.corp.example", "corp.example notcorp.example"),
            ("a.example:7461,b.example:443", "a.example", "b.example"),
            ("10.0.0.0/8,fd00::/8", "10.255.2.3 [fd12::1]", "hub.example 11.0.0.0 [fe00::1]"),
            ("10.0.0.1,10.0.0.2:7461,10.0.0.3:443,0.4", "10.0.0.1 10.0.0.2", "10.0.0.3 10.0.0.4"),
            ("fd00::1,[fd00::2]:7461,[fd00::3]:443", "[fd00:0::1] [fd00::2]", "[fd00::3]"),
        ] {
            let proxies = proxies(&[("HTTPS_PROXY", "10.1.1.1:3128"), ("no_proxy", exceptions)]);
            for (hosts, expected) in [(exempt, None), (proxied, Some("http://10.1.1.1:3128"))] {
                for host in hosts.split_whitespace() {
                    assert_eq!(proxies.for_tunnel(host, 7461), expected, "{host} with {exceptions}");
                    assert_eq!(
                        proxies.for_request("https", host, 7461).as_deref(),
                        expected,
                        "{host} with {exceptions}"
                    );
                }
            }
        }
    }

    #[test]
    fn only_requests_fall_back_to_all_proxy() {
        let proxies = proxies(&[("HTTP_PROXY", ""), ("http_proxy", "http://plain"), ("ALL_PROXY", "https://all")]);
        assert_eq!(proxies.for_request("http", "store.example", 80).as_deref(), Some("http://plain"));
        assert_eq!(proxies.for_request("https", "store.example", 443).as_deref(), Some("https://all"));
        assert_eq!(proxies.for_tunnel("hub.example", 7461), None);
    }
}
