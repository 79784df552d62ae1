//! `fluvial user`: hub-managed users and their credentials.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::kubeconfig;
use fluvial_kinds::kinds::identity::user::{User, UserSpec};
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::{Value, json};

use crate::args::seconds;
use crate::commands::data::hook::hub;
use crate::commands::objects::get::{self, Form, ObjectFilter};
use crate::kinds::in_path;
use crate::{client, objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a user and print a kubeconfig. Grant access with `dataset share` or a role binding.
    Create {
        name: String,
        /// A group of the user; repeat it for more.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        credential: Credential,
    },
    /// Issue a new kubeconfig for a user.
    Kubeconfig {
        name: String,
        #[command(flatten)]
        credential: Credential,
    },
    /// List the users that were created.
    List {
        #[arg(short, long, value_enum, default_value_t)]
        output: Form,
    },
    /// Revoke all credentials issued to a user so far.
    Revoke { name: String },
}

/// Options for the credential in the kubeconfig.
#[derive(Debug, Args)]
pub struct Credential {
    /// A bearer token in place of a certificate.
    #[arg(long)]
    token: bool,
    /// Its lifetime: seconds, or a number with s, m, h or d.
    #[arg(long, default_value = "90d", value_parser = seconds)]
    ttl: u64,
    /// Write the kubeconfig to this file, which only its owner may read.
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The namespace in which the user works by default. Default: your own.
    #[arg(short, long)]
    namespace: Option<String>,
}

/// Runs a subcommand of `fluvial user`: create, kubeconfig, list or revoke.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let caller_kubeconfig = client::kubeconfig(kubeconfig.clone())?;
    let client = client::connect(kubeconfig).await?;
    match command {
        Command::Create { name, groups, credential } => {
            // Check the name before creating the user, because it later becomes part of a URL path.
            in_path("user", &name)?;
            let user = User::new("", &name, UserSpec { groups }).to_value().context("writing the user")?;
            client::create(&client, &objects::path(&User::INFO, "", None), &user).await?;
            issue_kubeconfig(&client, &caller_kubeconfig, &name, credential).await
        }
        Command::Kubeconfig { name, credential } => {
            issue_kubeconfig(&client, &caller_kubeconfig, &name, credential).await
        }
        Command::List { output } => get::one_kind(&client, "users.fluvial.io", ObjectFilter::default(), output).await,
        Command::Revoke { name } => {
            client::delete(&client, &credentials_path(&name)?).await?;
            output::print(&format!("all credentials issued to user \"{name}\" so far are revoked"))
        }
    }
}

/// The API path of a user's credentials.
fn credentials_path(name: &str) -> Result<String> {
    Ok(format!("{}/credentials", objects::path(&User::INFO, "", Some(in_path("user", name)?))))
}

/// Asks the hub for a token or a certificate for the user `name`, and prints or writes a kubeconfig with it.
///
/// The hubs' addresses are copied from `caller_kubeconfig`. A certificate's key is generated here and never sent to the
/// hub.
async fn issue_kubeconfig(
    client: &Client,
    caller_kubeconfig: &std::path::Path,
    name: &str,
    credential: Credential,
) -> Result<()> {
    let Credential { token, ttl, file, namespace } = credential;
    let namespace = in_path("namespace", namespace.as_deref().unwrap_or_else(|| client.default_namespace()))?;
    let path = credentials_path(name)?;
    let request_credential = async |request: Value| -> Result<Value> {
        let answer = client::post(client, &path, &request).await?;
        serde_json::from_str(&answer).context("reading the hub's response")
    };
    let (user, answer) = if token {
        let answer = request_credential(json!({ "token": true, "ttlSeconds": ttl })).await?;
        (json!({ "token": required_text(&answer, "token")? }), answer)
    } else {
        let key = KeyPair::generate().context("making a key")?;
        let csr = key.csr().context("requesting a certificate")?;
        let answer = request_credential(json!({ "csr": csr, "ttlSeconds": ttl })).await?;
        (kubeconfig::by_certificate(required_text(&answer, "certificate")?, &key), answer)
    };
    // Use the current CAs from the response; the caller's kubeconfig may have an old one.
    let server = hub(caller_kubeconfig)?.server;
    let ca = required_text(&answer, "ca")?.as_bytes();
    let yaml = kubeconfig::render(&server, ca, name, &user, namespace).context("writing the kubeconfig")?;
    let caller_config = fluvial_kube::read_kubeconfig(caller_kubeconfig)
        .with_context(|| format!("reading {}", caller_kubeconfig.display()))?;
    let yaml = client::KnownHubs::of(&caller_config).listed_in(&yaml)?;
    match file {
        Some(file) => {
            client::write_private(&file, &yaml)?;
            eprintln!("wrote the kubeconfig of user \"{name}\" to {}", file.display());
            Ok(())
        }
        None => output::print(yaml.trim_end()),
    }
}

/// A required string field of the hub's response.
fn required_text<'a>(answer: &'a Value, field: &str) -> Result<&'a str> {
    answer.get(field).and_then(Value::as_str).with_context(|| format!("the hub's response has no {field}"))
}
