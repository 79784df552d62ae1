//! Settings for clients of Kubernetes-style APIs, shared by the operator and the command line: kubeconfigs,
//! timeouts and proxies.
//!
//! Callers do their own retries. A timed-out write has an unknown outcome, so all our writes are idempotent.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::client::ClientBuilder;
use kube::config::{Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::timeout::TimeoutLayer;

/// Request timeout, matching the API server's default. Without it the client waits forever, and silently retries a busy
/// server for minutes.
const ANSWER: Duration = Duration::from_secs(60);
/// Read timeout for dead connections. Watches request a shorter duration and then restart.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// A client for the API server of `config`.
///
/// # Errors
/// When `config` has certificates or credentials that cannot be used.
pub fn client(config: Config) -> Result<Client, kube::Error> {
    answered_within(ANSWER, config)
}

/// Reads a kubeconfig.
///
/// # Errors
/// If it cannot be read or parsed. The error does not quote the file.
pub fn read_kubeconfig(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    Kubeconfig::read_from(path).map_err(without_excerpt)
}

/// Reduces a syntax error to its position. The parser quotes the lines around it, which may hold a token or a key.
#[must_use]
pub fn without_excerpt(error: KubeconfigError) -> KubeconfigError {
    let KubeconfigError::Parse(error) = error else { return error };
    let position = error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
    let message = format!("invalid syntax or value{}", position.unwrap_or_default());
    KubeconfigError::Parse(Box::new(serde::de::Error::custom(message)))
}

/// Removes an environment proxy from `config` where `kubectl` would bypass it: for loopback and `NO_PROXY` hosts. The
/// client library matches `NO_PROXY` against the proxy's own name instead.
pub fn choose_proxy(config: &mut Config) {
    let environment =
        |names: [&str; 2]| names.into_iter().find_map(|name| std::env::var(name).ok().filter(|v| !v.is_empty()));
    // An in-cluster config has no proxy, regardless of the environment.
    let Some(proxy) = config.proxy_url.take() else { return };
    let named = environment(["HTTPS_PROXY", "https_proxy"]).and_then(|named| named.parse::<Uri>().ok());
    let exceptions = environment(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    // A proxy set in the kubeconfig applies to every address.
    if named.as_ref() == Some(&proxy) && !uses_proxy(&config.cluster_url, &exceptions) {
        return;
    }
    // A proxy address without a scheme, such as `proxy:3128`, means HTTP.
    let complete = if proxy.scheme().is_none() { format!("http://{proxy}").parse().ok() } else { None };
    config.proxy_url = Some(complete.unwrap_or(proxy));
}

/// Whether an environment proxy applies to `address`, given the `NO_PROXY` list.
fn uses_proxy(address: &Uri, exceptions: &str) -> bool {
    let host = address.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_near = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let matcher = Matcher::builder().all("http://proxy").no(exceptions).build();
    !is_near && matcher.intercept(address).is_some()
}

/// The deadline covers only the start of the response, so watches can last longer.
fn answered_within(deadline: Duration, mut config: Config) -> Result<Client, kube::Error> {
    choose_proxy(&mut config);
    config.read_timeout = Some(IDLE_TIMEOUT);
    Ok(ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(deadline)).build())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn environment_proxy_skips_loopback_and_no_proxy_hosts() {
        for (address, exceptions, expected) in [
            ("https://hub.example:7461", "", true),
            ("https://127.0.0.1:7461", "", false),
            ("https://[::1]:7461", "", false),
            ("https://localhost:7461", "", false),
            ("https://hub.example:7461", "localhost,.example", false),
            ("https://hub.example:7461", "other.example", true),
            ("https://10.1.2.3:7461", "10.0.0.0/8", false),
            ("https://hub.example:7461", "*", false),
        ] {
            assert_eq!(uses_proxy(&address.parse().unwrap(), exceptions), expected, "{address} {exceptions}");
        }
    }

    #[test]
    fn syntax_error_in_a_kubeconfig_names_the_line_and_not_the_token() {
        let error =
            Kubeconfig::from_yaml("users:\n- name: ann\n  user:\n    token: hunter2\n   broken: [\n").unwrap_err();
        assert!(error.to_string().contains("hunter2"), "the library no longer quotes the file: {error}");
        let shown = without_excerpt(error).to_string();
        assert!(shown.contains("at line 5") && !shown.contains("hunter2"), "{shown}");
    }

    #[tokio::test]
    async fn unresponsive_api_server_times_out() {
        // The kernel accepts connections, but nothing reads them.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", silent.local_addr().unwrap());
        let client = answered_within(Duration::from_millis(100), Config::new(address.parse().unwrap())).unwrap();
        let answer = timeout(Duration::from_secs(20), client.apiserver_version()).await;
        let error = answer.expect("it waits").unwrap_err();
        assert!(matches!(error, kube::Error::Service(_)), "{error:?}");
    }
}
