//! `fluvial token`: join tokens for clusters and hubs.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_kinds::kinds::fleet::join_policy::JoinPolicy;
use fluvial_kinds::kinds::fleet::jointoken::JoinToken;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::{Value, json};

use crate::args::{pair, seconds};
use crate::commands::objects::delete;
use crate::commands::objects::get::{self, Form, ObjectFilter};
use crate::kinds::in_path;
use crate::{client, objects, output};

const TOKENS: &str = "/apis/fluvial.io/v1alpha1/tokens";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a join token and print the command that uses it; `-o name` prints the token alone.
    Create {
        /// The cluster that may join.
        #[arg(long, required_unless_present_any = ["hub", "reusable"], conflicts_with_all = ["hub", "reusable"])]
        cluster: Option<String>,
        /// Create a token for a hub.
        #[arg(long, conflicts_with = "reusable")]
        hub: bool,
        /// Its lifetime: seconds, or a number with s, m, h or d. Default: 15m, or 1d if it is reusable.
        #[arg(long, value_parser = seconds)]
        ttl: Option<u64>,
        #[command(flatten)]
        policy: Policy,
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

/// The limits of a reusable token.
#[derive(Debug, Args)]
pub struct Policy {
    /// Create a token with which many clusters register themselves.
    #[arg(long)]
    reusable: bool,
    /// The names that they may take, such as 'edge-*'. Default: any.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', requires = "reusable")]
    names: Vec<String>,
    /// A label that they get.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = pair, requires = "reusable")]
    labels: Vec<(String, String)>,
    /// How many may register. Default: 100.
    #[arg(long, value_name = "N", requires = "reusable")]
    max_clusters: Option<u32>,
    /// The names that need no `fluvial cluster approve`, such as '*'.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', requires = "reusable")]
    approve: Vec<String>,
}

/// Runs `fluvial token create`, `list` or `revoke`. A new token is for one cluster, for one hub, or reusable by many
/// clusters.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Create { cluster, hub, ttl, policy, print } => {
            let Policy { reusable, names, labels, max_clusters, approve } = policy;
            let request = if reusable {
                let names = if names.is_empty() { vec!["*".to_owned()] } else { names };
                let policy = JoinPolicy { names, labels: labels.into_iter().collect(), max_clusters, approve };
                json!({ "policy": policy, "ttlSeconds": ttl })
            } else if hub {
                json!({ "hub": true, "ttlSeconds": ttl })
            } else {
                json!({ "cluster": cluster, "ttlSeconds": ttl })
            };
            let answer = client::create(client, TOKENS, &request).await?;
            let line = answer.get("command").and_then(Value::as_str).context("the hub's response has no command")?;
            let token = answer.get("token").and_then(Value::as_str).context("the hub's response has no token")?;
            print.print_value(line, token, || Ok(answer.clone()))
        }
        Command::List { output } => get::one_kind(client, "jointokens", ObjectFilter::default(), output).await,
        Command::Revoke { name } => {
            let path = objects::path(&JoinToken::INFO, "", Some(in_path("token", &name)?));
            delete::remove(client, &path).await?;
            output::print(&format!("token \"{name}\" is revoked"))
        }
    }
}
