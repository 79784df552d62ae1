//! Connections that leave the cluster, to hubs and to other clusters' agents: through `HTTPS_PROXY` unless `NO_PROXY`
//! names the host.
//!
//! The proxy sees a `CONNECT` request and then only ciphertext, so mutual TLS stays end to end. If the proxy fails or
//! is slow, a direct connection is tried too, so that a hub stays reachable even if it is missing from `NO_PROXY`.
//! Connections inside a cluster never use this module.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use fluvial_base::helpers::proxy::Proxies;
use fluvial_runtime::Stream;
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// How long the proxy may take before a direct connection is tried as well.
const HEAD_START: Duration = Duration::from_secs(2);
/// How long the direct connection may take. Behind a firewall it would hang, and hide the proxy's error.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long the proxy may take.
const PROXY_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_ANSWER_BYTES: usize = 16 << 10;

static FROM_ENVIRONMENT: LazyLock<Proxy> = LazyLock::new(|| Proxy(Proxies::read(std::env::var)));

/// Connects to `address` (`HOST:PORT`) outside the cluster.
///
/// # Errors
/// What the proxy and the network report, without the proxy's password.
pub async fn connect(address: &str) -> io::Result<Stream> {
    FROM_ENVIRONMENT.connect(address).await
}

/// Tests whether the proxy can connect to `address`. `None` if no proxy is configured for that address.
pub(crate) async fn probe_proxy(address: &str) -> Option<io::Result<()>> {
    Some(tunnel(&FROM_ENVIRONMENT.route(address)?, address).await.map(drop))
}

struct Proxy(Proxies);

impl Proxy {
    /// The proxy through which `address` is reached, or `None` if it is reached directly.
    fn route(&self, address: &str) -> Option<Intercept> {
        let uri: Uri = format!("https://{address}").parse().ok()?;
        let url = self.0.for_tunnel(uri.host()?, uri.port_u16().unwrap_or(443))?;
        // The proxy has been chosen already. The `Matcher` is used only to split its URL into address and credentials.
        Matcher::builder().https(url).build_lossy().intercept(&uri)
    }

    /// Connects through the proxy if there is one for `address`. If the proxy fails or is slow, a direct connection is
    /// tried too. The error names both failures.
    async fn connect(&self, address: &str) -> io::Result<Stream> {
        let Some(proxy) = self.route(address) else { return fluvial_runtime::connect(address).await };
        let mut proxied = Box::pin(tunnel(&proxy, address));
        let direct = async {
            let connected = tokio::time::timeout(DIRECT_TIMEOUT, fluvial_runtime::connect(address)).await;
            connected.unwrap_or_else(|_| Err(io::Error::other("no answer")))
        };
        // Give the proxy a head start. If it fails or is still pending then, try directly; if that fails too, wait for
        // a pending proxy.
        let (proxy_error, direct_error) = match tokio::time::timeout(HEAD_START, &mut proxied).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(proxy_error)) => match direct.await {
                Ok(stream) => return Ok(stream),
                Err(direct_error) => (proxy_error, direct_error),
            },
            Err(_) => match direct.await {
                Ok(stream) => return Ok(stream),
                Err(direct_error) => match proxied.await {
                    Ok(stream) => return Ok(stream),
                    Err(proxy_error) => (proxy_error, direct_error),
                },
            },
        };
        Err(io::Error::other(format!("{proxy_error}; without the proxy: {direct_error}")))
    }
}

/// Opens a tunnel to `address` through the proxy, with an HTTP `CONNECT` request.
async fn tunnel(proxy: &Intercept, address: &str) -> io::Result<Stream> {
    let url = proxy.uri();
    let proxy_address = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(80));
    let handshake = async {
        if url.scheme_str() != Some("http") {
            return Err(io::Error::other("its URL must begin with http://"));
        }
        let mut request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n").into_bytes();
        if let Some(credentials) = proxy.basic_auth() {
            request.extend([b"Proxy-Authorization: ", credentials.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        let mut stream = fluvial_runtime::connect(&proxy_address).await?;
        stream.write_all(&request).await?;
        // Read one byte at a time, because whatever follows the proxy's answer belongs to the TLS handshake.
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\n") && !answer.ends_with(b"\n\n") && answer.len() < MAX_ANSWER_BYTES {
            answer.push(
                stream.read_u8().await.map_err(|_| io::Error::other("it closed the connection without an answer"))?,
            );
        }
        check_answer(&String::from_utf8_lossy(&answer)).map(|()| stream).map_err(io::Error::other)
    };
    let outcome = tokio::time::timeout(PROXY_TIMEOUT, handshake).await;
    let outcome = outcome.unwrap_or_else(|_| Err(io::Error::other(format!("no answer within {PROXY_TIMEOUT:?}"))));
    outcome.map_err(|error| io::Error::other(format!("the proxy {proxy_address} (HTTPS_PROXY): {error}")))
}

/// Checks that the proxy's response to `CONNECT` has a 2xx status. Otherwise the error says what to change, if that is
/// known.
fn check_answer(answer: &str) -> Result<(), String> {
    let mut words = answer.split_whitespace();
    let status =
        words.next().filter(|version| version.starts_with("HTTP/")).and_then(|_| words.next()?.parse::<u16>().ok());
    match status {
        Some(200..300) => Ok(()),
        Some(status @ (401 | 407)) => {
            Err(format!("it answered {status}: give its user and password, as in http://USER:PASSWORD@HOST:PORT"))
        }
        Some(status @ (403 | 405)) => Err(format!("it answered {status}: it must allow CONNECT to this host and port")),
        Some(status) => Err(format!("it answered {status}")),
        None => Err("its answer is not HTTP".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn configured(url: &str, exceptions: &str) -> Proxy {
        Proxy(Proxies::read(|name| match name {
            "HTTPS_PROXY" => Ok(url.to_owned()),
            "NO_PROXY" => Ok(exceptions.to_owned()),
            _ => Err(()),
        }))
    }

    #[test]
    fn proxy_is_used_except_for_this_machine_and_no_proxy() {
        for (url, exceptions, address, expected) in [
            ("http://proxy:3128", "", "hub.example:7461", Some("proxy")),
            ("proxy:3128", "other.example", "hub.example:7461", Some("proxy")),
            ("http://proxy:3128", "localhost, .example", "hub.example:7461", None),
            ("http://proxy:3128", "10.0.0.0/8", "10.1.2.3:7461", None),
            ("http://proxy:3128", "*", "hub.example:7461", None),
            ("http://proxy:3128", "", "[::1]:7461", None),
            ("", "", "hub.example:7461", None),
        ] {
            let route = configured(url, exceptions).route(address);
            assert_eq!(route.as_ref().and_then(|proxy| proxy.uri().host()), expected, "{url} {exceptions} {address}");
        }
    }

    #[tokio::test]
    async fn tunnel_sends_the_password_and_keeps_it_out_of_errors() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://ann:se%40cret@{}", listener.local_addr().unwrap());
        let proxy = configured(&url, "").route("hub.example:7461").unwrap();
        let answer = async |text: &str| {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(text.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };

        let (stream, request) =
            tokio::join!(tunnel(&proxy, "hub.example:7461"), answer("HTTP/1.0 200 OK\r\nVia: p\r\n\r\nT"));
        assert!(request.starts_with("CONNECT hub.example:7461 HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("Proxy-Authorization: Basic YW5uOnNlQGNyZXQ=\r\n"), "{request}");
        assert_eq!(stream.unwrap().read_u8().await.unwrap(), b'T');

        for (text, expected) in [
            ("HTTP/1.1 407 Who\r\n\r\n", "give its user and password"),
            ("HTTP/1.1 403 No\r\n\r\n", "allow CONNECT"),
            ("SSH-2.0\r\n\r\n", "not HTTP"),
            ("", "without an answer"),
        ] {
            let (refused, _) = tokio::join!(tunnel(&proxy, "hub.example:7461"), answer(text));
            let error = refused.err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("cret"), "{error}");
        }
    }
}
