//! `fluvial member grants`: prints the Roles that let the agent read what a namespace's objects use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::resource::Resource as _;
use fluvial_operator::namespace_roles::{self, DEFAULT_NAMESPACE};
use kube::ResourceExt as _;
use kube::api::Api;

use super::cluster;

#[derive(Debug, Args)]
pub struct Options {
    /// The namespaces that grant the Secrets of their Datasets and DataMigrates.
    #[arg(value_name = "NAMESPACE", required_unless_present = "all")]
    namespaces: Vec<String>,
    /// Every namespace that has a Dataset, DataMigrate or DataProcess.
    #[arg(long, conflicts_with = "namespaces")]
    all: bool,
    /// Also grant this Secret, which nothing uses yet.
    #[arg(long = "secret", value_name = "NAME", conflicts_with = "all", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    secrets: Vec<String>,
    /// Also let the agent read the logs of pods, and run DataProcesses with any Secret or service account there.
    #[arg(long)]
    jobs: bool,
    /// The agent's namespace.
    #[arg(long, value_name = "NAMESPACE", default_value = DEFAULT_NAMESPACE)]
    agent_namespace: String,
}

impl Options {
    /// Finds the Secrets that each namespace's objects use, and prints the RBAC objects that let the agent read them.
    pub(super) async fn print(self, kubeconfig: Option<PathBuf>) -> Result<()> {
        let client = cluster::client(kubeconfig, None)?;
        // The Secrets to grant in each namespace: first those given with --secret, then those that its objects use.
        let explicit_secrets =
            self.namespaces.iter().map(|name| (name.clone(), self.secrets.iter().cloned().collect()));
        let mut secrets: BTreeMap<String, BTreeSet<String>> = explicit_secrets.collect();
        for info in [&Dataset::INFO, &DataMigrate::INFO, &DataProcess::INFO] {
            let kind = fluvial_operator::resource(info);
            let namespace_apis = self.namespaces.iter().map(|name| Api::namespaced_with(client.clone(), name, &kind));
            for api in namespace_apis.chain(self.all.then(|| Api::all_with(client.clone(), &kind))) {
                let is_whole = true;
                let objects = cluster::list(&api, is_whole, |_| true).await;
                for object in objects.with_context(|| format!("listing {}", info.plural))? {
                    let secret_names = secrets.entry(object.namespace().unwrap_or_default()).or_default();
                    // The agent needs no access to the Secrets of a DataProcess, because the kubelet reads them.
                    if info.kind != DataProcess::INFO.kind {
                        secret_names.extend(namespace_roles::secrets_of(&object.data["spec"]));
                    }
                }
            }
        }
        let objects = secrets.iter().flat_map(|(namespace, secret_names)| {
            namespace_roles::objects(namespace, &self.agent_namespace, secret_names, self.jobs)
        });
        let documents = objects.map(|object| serde_yaml_ng::to_string(&object)).collect::<Result<Vec<_>, _>>()?;
        ensure!(
            !documents.is_empty(),
            "there is nothing to grant: no Dataset or DataMigrate there uses a Secret; name one with --secret, or pass --jobs"
        );
        fluvial_client::output::print(&documents.join("---\n"))
    }
}
