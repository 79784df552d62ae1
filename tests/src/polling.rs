//! Reads objects over HTTPS, for tests that poll. Starting `kubectl` for each poll costs more CPU than the servers use.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::Scope;
use http::{Method, StatusCode};
use serde_json::Value;

use crate::connection::{CALL_LIMIT, Call, Connection, Protocol, Reply, read_kubeconfig, user_tls};

/// The path of a kind's objects, in the namespace `default` if it has namespaces.
fn collection(kind: &str) -> Option<String> {
    let (version, plural, scope) = match kind {
        "pod" => ("v1".to_owned(), "pods", Scope::Namespaced),
        "pvc" | "persistentvolumeclaim" => ("v1".to_owned(), "persistentvolumeclaims", Scope::Namespaced),
        "node" => ("v1".to_owned(), "nodes", Scope::Cluster),
        // In a member cluster, `quota` does not mean the hub's kind, so leave it to kubectl to resolve the name.
        "quota" => return None,
        _ => {
            let info = &KINDS.iter().find(|known| known.info.singular == kind)?.info;
            (info.api_version(), info.plural, info.scope)
        }
    };
    let root = if version == "v1" { "api" } else { "apis" };
    let namespace = if scope == Scope::Namespaced { "/namespaces/default" } else { "" };
    Some(format!("/{root}/{version}{namespace}/{plural}"))
}

/// Sends a GET to `server`, or else to the kubeconfig's server.
fn request(kubeconfig: &Path, server: Option<&str>, path: String, deadline: Duration) -> Result<Reply> {
    let config = read_kubeconfig(kubeconfig)?;
    let server = server.or(config["clusters"][0]["cluster"]["server"].as_str()).context("no server")?;
    let tls = user_tls(&config)?;
    let exchange = async {
        let mut connection = Connection::open(server.trim_start_matches("https://"), &tls, Protocol::Http1).await?;
        connection.call(Call { method: Method::GET, path, content_type: "application/json", body: Bytes::new() }).await
    };
    let run = || -> Result<Reply> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { tokio::time::timeout(deadline, exchange).await })?
    };
    // The caller may be an async test, and runtimes cannot be nested.
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The body of a successful response to a GET, like `kubectl get --raw` without its retries.
///
/// # Errors
/// The response's status and body, or why there was no response within `deadline`.
pub(crate) fn read(kubeconfig: &Path, server: Option<&str>, path: &str, deadline: Duration) -> Result<String, String> {
    let reply = request(kubeconfig, server, path.to_owned(), deadline).map_err(|error| format!("{error:#}"))?;
    let body = String::from_utf8_lossy(&reply.body).into_owned();
    if reply.status == StatusCode::OK { Ok(body) } else { Err(format!("{}: {body}", reply.status)) }
}

/// The object, or `None` if the server says that it does not exist.
///
/// # Errors
/// For any other answer, an unknown kind, or a kubeconfig without a client certificate.
pub(crate) fn get(kubeconfig: &Path, kind: &str, name: &str) -> Result<Option<Value>> {
    let path = format!("{}/{name}", collection(kind).context("unknown kind")?);
    let reply = request(kubeconfig, None, path, CALL_LIMIT)?;
    if reply.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    ensure!(reply.status == StatusCode::OK, "status {}", reply.status);
    let mut object: Value = serde_json::from_slice(&reply.body)?;
    // Remove the managed fields, as kubectl does.
    object["metadata"].as_object_mut().context("no metadata")?.remove("managedFields");
    Ok(Some(object))
}
