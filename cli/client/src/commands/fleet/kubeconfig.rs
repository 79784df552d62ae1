//! `fluvial kubeconfig` and `fluvial kubectl`: the hub's kubeconfig, and kubectl run with it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::client::{self, KnownHubs};
use crate::output;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Copy it to this file, which only its owner may read, instead of printing it. It holds a private key.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Point the kubeconfig at another hub of the same fleet, for example after its own hub died.
    #[arg(long, value_name = "https://HOST:PORT")]
    set_server: Option<String>,
}

#[derive(Debug, Args)]
pub struct Kubectl {
    /// The arguments for kubectl.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process with kubectl, which sees the hub's kubeconfig and no other.
pub(crate) async fn kubectl(kubeconfig: Option<PathBuf>, Kubectl { arguments }: Kubectl) -> Result<()> {
    let path = client::kubeconfig(kubeconfig)?;
    let hubs = client::connect_with_hubs(Some(path.clone()), None).await?.hubs;
    // kubectl cannot fail over, so pass it the hub that answered if that is not the kubeconfig's server.
    let server_flag =
        Some(hubs.current()).filter(|url| *url != hubs.known().server).map(|url| format!("--server={url}"));
    // `exec` returns only if it fails.
    let error = std::process::Command::new("kubectl").env("KUBECONFIG", path).args(server_flag).args(arguments).exec();
    Err(error).context("starting kubectl, which must be on the PATH")
}

/// Returns the text of a kubeconfig with `server` as the server of its current context.
///
/// # Errors
/// If the text is no kubeconfig with a current context.
pub fn with_server(text: &str, server: &str) -> Result<String> {
    let mut config: Value = serde_yaml_ng::from_str(text).context("reading the kubeconfig")?;
    let current = config["contexts"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|context| context["name"] == config["current-context"]);
    let name = current.context("the kubeconfig has no current context")?["context"]["cluster"].clone();
    let cluster = config["clusters"].as_array_mut().into_iter().flatten().find(|cluster| cluster["name"] == name);
    *cluster.and_then(|cluster| cluster.pointer_mut("/cluster/server")).context("the kubeconfig names no server")? =
        json!(server);
    output::yaml(&config)
}

/// Prints or copies the kubeconfig with the known hubs added. With `--set-server`, checks that hub and points the
/// kubeconfig at it.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let path = client::kubeconfig(kubeconfig)?;
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    if let Some(server) = arguments.set_server {
        ensure!(server.starts_with("https://"), "--set-server {server}: expected https://HOST:PORT");
        client::connect_to(Some(path.clone()), Some(&server)).await?;
        // The default kubeconfig may be a symbolic link. Write to its target, so that the link stays.
        let target = arguments.output.unwrap_or_else(|| path.canonicalize().unwrap_or(path));
        client::write_private(&target, &with_server(&text, &server)?)?;
        return output::print(&format!("{} now points at {server}", target.display()));
    }
    let known_hubs = fluvial_kube::read_kubeconfig(&path).map(|file| KnownHubs::of(&file)).unwrap_or_default();
    let text = known_hubs.listed_in(&text)?;
    match arguments.output {
        Some(copy) => client::write_private(&copy, &text),
        None => output::print(&text),
    }
}
