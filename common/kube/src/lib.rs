//! Settings for clients of Kubernetes-style APIs, shared by the operator and the command line: kubeconfigs,
//! timeouts and proxies.
//!
//! Callers do their own retries. A timed-out write has an unknown outcome, so all our writes are idempotent.

use std::path::Path;
use std::time::Duration;

use fluvial_base::helpers::proxy::{Proxies, with_scheme};
use kube::client::ClientBuilder;
use kube::config::{ExecAuthCluster, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::timeout::TimeoutLayer;

/// How long to wait for a response, which matches the API server's default. Without a limit the client waits forever,
/// and silently retries a busy server for minutes.
const ANSWER: Duration = Duration::from_secs(60);
/// A connection that is silent for this long counts as dead. Watches ask the server to end them sooner, so a quiet
/// watch does not hit this limit.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// A client for the API server of `config`.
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
pub fn without_excerpt(error: KubeconfigError) -> KubeconfigError {
    let KubeconfigError::Parse(error) = error else { return error };
    let position = error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
    let message = format!("invalid syntax or value{}", position.unwrap_or_default());
    KubeconfigError::Parse(Box::new(serde::de::Error::custom(message)))
}

/// The settings of a kubeconfig's current context, with the proxy for its server.
pub fn config(file: &Kubeconfig) -> Result<Config, KubeconfigError> {
    let mut config = current_context(file)?;
    choose_proxy(&mut config)?;
    Ok(config)
}

/// The settings of a kubeconfig's current context, regardless of the environment.
///
/// This replaces the client library's loader, which always reads `NO_PROXY`. That loader fails on an empty entry in the
/// variable, and drops a proxy whose own address is listed there.
///
/// # Errors
/// If the context, its cluster or its server is missing, or a URL or certificate is invalid.
pub fn current_context(file: &Kubeconfig) -> Result<Config, KubeconfigError> {
    let context_name = file.current_context.as_ref().ok_or(KubeconfigError::CurrentContextNotSet)?;
    let context =
        file.contexts.iter().find(|entry| entry.name == *context_name).and_then(|entry| entry.context.as_ref());
    let context = context.ok_or_else(|| KubeconfigError::LoadContext(context_name.clone()))?;
    let cluster =
        file.clusters.iter().find(|entry| entry.name == context.cluster).and_then(|entry| entry.cluster.as_ref());
    let cluster = cluster.ok_or_else(|| KubeconfigError::LoadClusterOfContext(context.cluster.clone()))?;
    let user = file.auth_infos.iter().find(|entry| Some(&entry.name) == context.user.as_ref());
    let server = cluster.server.as_ref().ok_or(KubeconfigError::MissingClusterUrl)?;
    let proxy = cluster.proxy_url.as_deref().filter(|url| !url.is_empty());
    // This conversion loads the CA's certificates, whether they are inline or in a file.
    let cluster_details = ExecAuthCluster::try_from(cluster)?;

    let mut config = Config::new(server.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    if let Some(namespace) = &context.namespace {
        config.default_namespace.clone_from(namespace);
    }
    config.root_cert = cluster_details.certificate_authority_data.as_deref().map(certificates).transpose()?;
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify.unwrap_or_default();
    config.disable_compression = cluster.disable_compression.unwrap_or_default();
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    config.proxy_url = proxy.map(proxy_uri).transpose()?;
    config.auth_info = user.and_then(|user| user.auth_info.clone()).unwrap_or_default();
    // A credential plugin can ask for the details of the cluster.
    if let Some(plugin) = config.auth_info.exec.as_mut().filter(|plugin| plugin.provide_cluster_info) {
        plugin.cluster = Some(cluster_details);
    }
    Ok(config)
}

/// The DER bytes of each certificate in a PEM bundle.
fn certificates(bundle: &[u8]) -> Result<Vec<Vec<u8>>, KubeconfigError> {
    let blocks = pem::parse_many(bundle).map_err(KubeconfigError::ParseCertificates)?;
    Ok(blocks.into_iter().filter(|block| block.tag() == "CERTIFICATE").map(pem::Pem::into_contents).collect())
}

fn proxy_uri(url: &str) -> Result<http::Uri, KubeconfigError> {
    with_scheme(url).parse().map_err(KubeconfigError::ParseProxyUrl)
}

/// Sets the proxy that the environment names for the server of `config`, unless the kubeconfig has named a proxy.
pub fn choose_proxy(config: &mut Config) -> Result<(), KubeconfigError> {
    if config.proxy_url.is_none() {
        let server = &config.cluster_url;
        let proxies = Proxies::read(std::env::var);
        let proxy = proxies.for_tunnel(server.host().unwrap_or_default(), server.port_u16().unwrap_or(443));
        config.proxy_url = proxy.map(proxy_uri).transpose()?;
    }
    Ok(())
}

/// Builds a client whose requests fail unless the response starts within `deadline`. The body may take longer, as that
/// of a watch does.
fn answered_within(deadline: Duration, mut config: Config) -> Result<Client, kube::Error> {
    config.read_timeout = Some(IDLE_TIMEOUT);
    Ok(ClientBuilder::try_from(config)?.with_layer(&TimeoutLayer::new(deadline)).build())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn current_context_has_the_settings_that_the_library_loads() {
        let folder = tempfile::tempdir().unwrap();
        let authority = folder.path().join("ca.pem");
        std::fs::write(&authority, pem::encode(&pem::Pem::new("CERTIFICATE", *b"bytes"))).unwrap();
        let text = format!(
            "current-context: second\n\
             contexts: [{{name: first}}, {{name: second, context: {{cluster: hub, user: ann, namespace: vision}}}}]\n\
             users: [{{name: bob}}, {{name: ann, user: {{exec: {{command: login, provideClusterInfo: true}}}}}}]\n\
             clusters: [{{name: other}}, {{name: hub, cluster: {{server: 'https://hub.example', tls-server-name: inner, \
             insecure-skip-tls-verify: true, disable-compression: true, certificate-authority: '{}'}}}}]",
            authority.display()
        );
        let file = Kubeconfig::from_yaml(&text).unwrap();
        let ours = current_context(&file).unwrap();
        let mut theirs = Config::try_from(file).unwrap();
        // The library takes this from the environment.
        theirs.proxy_url = None;
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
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
