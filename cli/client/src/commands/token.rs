//! `fluvial token`: single-use join tokens for clusters and hubs.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use fluvial_api::kinds::JoinToken;
use fluvial_api::resource::Resource as _;
use serde_json::{Value, json};

use super::delete;
use super::get::{self, Form, ObjectFilter};
use crate::args::seconds;
use crate::kinds::in_path;
use crate::{client, objects, output};

const TOKENS: &str = "/apis/fluvial.io/v1alpha1/tokens";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a join token and print the command that uses it; `-o name` prints the token alone.
    Create {
        /// The cluster that may join.
        #[arg(long, required_unless_present = "hub", conflicts_with = "hub")]
        cluster: Option<String>,
        /// Create a token for a hub.
        #[arg(long)]
        hub: bool,
        /// Its lifetime: seconds, or a number with s, m, h or d.
        #[arg(long, default_value = "15m", value_parser = seconds)]
        ttl: u64,
        #[command(flatten)]
        print: output::CreateOutput,
    },
    /// List join tokens; their secret values are not stored.
    List {
        #[arg(short, long, value_enum, default_value_t)]
        output: Form,
    },
    /// Revoke a token by the name that `list` shows.
    Revoke { name: String },
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    match command {
        Command::Create { cluster, hub, ttl, print } => {
            let request = if hub {
                json!({ "hub": true, "ttlSeconds": ttl })
            } else {
                json!({ "cluster": cluster, "ttlSeconds": ttl })
            };
            let answer = client::post(&client, TOKENS, &request).await?;
            let answer: Value = serde_json::from_str(&answer).context("reading the hub's response")?;
            let line = answer.get("command").and_then(Value::as_str).context("the hub's response has no command")?;
            let token = answer.get("token").and_then(Value::as_str).context("the hub's response has no token")?;
            print.print_value(line, token, || Ok(answer.clone()))
        }
        Command::List { output } => get::one_kind(&client, "jointokens", ObjectFilter::default(), output).await,
        Command::Revoke { name } => {
            let path = objects::path(&JoinToken::INFO, "", Some(in_path("token", &name)?));
            delete::remove(&client, &path).await?;
            output::print(&format!("token \"{name}\" is revoked"))
        }
    }
}
