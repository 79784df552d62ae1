//! `fluvial namespace`: namespaces, which separate the datasets and permissions of teams.

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;
use http::Method;
use serde_json::json;

use crate::client::{self, JSON};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a namespace.
    Create {
        name: String,
        #[command(flatten)]
        print: output::CreateOutput,
    },
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, Command::Create { name, print }: Command) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    let created = client::write(&client, Method::POST, "/api/v1/namespaces", Some((JSON, &namespace))).await?;
    print.print_value(&format!("namespace/{name} created"), &format!("namespace/{name}"), || Ok(created))
}
