//! `fluvial namespace`: namespaces, which separate the datasets and permissions of teams.

mod allow;

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;
use serde_json::json;

use crate::client;
use crate::output;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a namespace.
    Create {
        name: String,
        #[command(flatten)]
        print: output::CreateOutput,
    },
    /// Grant a namespace clusters, Storages, repositories and folders, in addition to those that it has.
    Allow(allow::Arguments),
}

/// Runs `fluvial namespace allow` or `fluvial namespace create`.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let (name, print) = match command {
        Command::Create { name, print } => (name, print),
        Command::Allow(arguments) => return Box::pin(allow::run(kubeconfig, arguments)).await,
    };
    let client = client::connect(kubeconfig).await?;
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    let created = client::create(&client, "/api/v1/namespaces", &namespace).await?;
    print.print_value(&format!("namespace/{name} created"), &format!("namespace/{name}"), || Ok(created))
}
