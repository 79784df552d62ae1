//! `fluvial hook`: webhooks for change notifications from object stores and events from other systems.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clap::{Args, Subcommand};
use fluvial_kinds::kinds::data::sourcehook::{SourceHook, SourceHookSpec};
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::resource::Resource as _;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;

use crate::args::Namespace;
use crate::commands::common::options::{self, OptionsSecret};
use crate::kinds::in_path;
use crate::{client, objects, output};

/// The key of the token in the Secret.
const KEY: &str = "token";
/// The length of a token: 256 bits, which cannot be guessed.
const TOKEN_BYTES: usize = 32;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a webhook for bucket notifications (`url`) and CloudEvents (`events`). Its token is printed only once.
    Create(Create),
}

#[derive(Debug, Args)]
pub struct Create {
    name: String,
    #[command(flatten)]
    namespace: Namespace,
    /// Write the hub's CA certificates to this file, for the sender to trust.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    print: output::CreateOutput,
}

/// Creates a `SourceHook` with a random token, and prints the hook's URLs and the token.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let Command::Create(Create { name, namespace, ca_file, print }) = command;
    let kubeconfig_path = client::kubeconfig(kubeconfig.clone())?;
    let client = client::connect(kubeconfig).await?;
    let namespace = namespace.of(&client);
    in_path("namespace", namespace)?;
    in_path("hook", &name)?;
    let HubEndpoint { server, ca } = hub(&kubeconfig_path)?;

    // Store a random token in a Secret, and create the hook that refers to it.
    let token: SecretString = URL_SAFE_NO_PAD.encode(rand::random::<[u8; TOKEN_BYTES]>()).into();
    let values = BTreeMap::from([(KEY.to_owned(), token.clone())]);
    let secret_name = format!("{name}-hook-token");
    let options_secret = OptionsSecret::new(namespace, secret_name.clone(), format!("sourcehook.{name}"), values);
    let reference = SecretKeySelector { name: secret_name, key: KEY.to_owned(), ..Default::default() };
    let hook = SourceHook::new(namespace, &name, SourceHookSpec { token_secret_ref: reference });
    let hook = hook.to_value().context("writing the hook as JSON")?;
    options::create_with(&client, &objects::path(&SourceHook::INFO, namespace, None), &hook, &options_secret).await?;

    // Hand out what a sender needs: the CA, the URLs and the token.
    if let Some(file) = ca_file {
        std::fs::write(&file, ca).with_context(|| format!("writing {}", file.display()))?;
    }
    let hook_path = objects::path(&SourceHook::INFO, namespace, Some(&name));
    let [notifications_url, events_url] =
        ["notifications", "events"].map(|endpoint| format!("{server}{hook_path}/{endpoint}"));
    let answer = json!({ "url": notifications_url, "events": events_url, "token": token.expose_secret() });
    let line = answer.to_string();
    print.print_value(&line, &format!("sourcehook.fluvial.io/{name}"), || Ok(answer))
}

/// Where a hub listens, and how a client verifies it.
pub(crate) struct HubEndpoint {
    /// The hub's URL, without a trailing slash.
    pub server: String,
    /// The CA certificates, in PEM format.
    pub ca: Vec<u8>,
}

/// Reads the hub's URL and CA certificates from the current context of the kubeconfig at `path`.
pub(crate) fn hub(path: &std::path::Path) -> Result<HubEndpoint> {
    let reading_context = || format!("reading {}", path.display());
    let file = fluvial_kube::read_kubeconfig(path).with_context(reading_context)?;
    let context = file.contexts.iter().find(|context| Some(&context.name) == file.current_context.as_ref());
    let cluster_name = context.and_then(|context| context.context.as_ref()).map(|context| &context.cluster);
    let cluster =
        file.clusters.iter().find(|cluster| Some(&cluster.name) == cluster_name).and_then(|c| c.cluster.as_ref());
    let server = cluster
        .and_then(|cluster| cluster.server.clone())
        .context("it names no server")
        .with_context(reading_context)?;
    let ca = cluster.and_then(|cluster| cluster.certificate_authority_data.as_deref()).unwrap_or_default();
    let ca =
        STANDARD.decode(ca).context("certificate-authority-data is not valid base64").with_context(reading_context)?;
    Ok(HubEndpoint { server: server.trim_end_matches('/').to_owned(), ca })
}
