//! Agent options for Kubernetes clusters.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::{ArgAction, Args, ValueEnum};
use fluvial_member_agent::machine::platform::kubernetes::{ApiServer, Platform};
use fluvial_operator::chart_settings::ChartSettings;
use fluvial_operator::{Service, engines, webhook};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    #[default]
    Host,
    Kubernetes,
}

/// The options of `member run` for a cluster of Kubernetes.
#[derive(Debug, Args)]
pub struct Options {
    /// The type of cluster; with `kubernetes`, the agent serves the cluster's Datasets to its pods.
    #[arg(long, value_enum, default_value_t)]
    platform: Kind,
    /// The kubeconfig of that cluster. Default: the pod's service account.
    #[arg(long, value_name = "FILE")]
    cluster_kubeconfig: Option<PathBuf>,
    /// Listen address of the admission webhook that schedules pods near their data.
    #[arg(long, value_name = "IP:PORT", value_parser = fluvial_client::args::listen_address)]
    webhook: Option<SocketAddr>,
    /// The address that the API server calls. Default: the --webhook address.
    #[arg(long, value_name = "HOST:PORT", requires = "webhook")]
    webhook_address: Option<String>,
    /// The agent was installed from `fluvial member manifest`: it stores its identity in the cluster, enrolls the
    /// nodes, and uninstalls itself when the cluster is removed.
    #[arg(long)]
    installed: bool,
    /// The sidecar image for pods on nodes without an agent; its entrypoint must be this program.
    #[arg(long, value_name = "IMAGE", requires = "installed")]
    sidecar_image: Option<String>,
    /// The chart's settings for pods. The chart sets the variable, which an earlier image passes over.
    #[arg(long, env = "FLUVIAL_POD_SETTINGS", value_name = "JSON", hide = true)]
    pod_settings: Option<ChartSettings>,
    /// The cache engines that may run as pods: the chart's value `engines`.
    #[arg(long, value_name = "JSON", requires = "installed")]
    engine_pods: Option<engines::Config>,
    /// The priority class of the engines' pods.
    #[arg(long, value_name = "NAME", requires = "engine_pods")]
    engine_priority_class: Option<String>,
    /// The pull secrets of the engines' pods: the chart's value `imagePullSecrets`.
    #[arg(long, value_name = "JSON", requires = "engine_pods", value_parser = json)]
    engine_pull_secrets: Option<serde_json::Value>,
    /// Let Fluid keep serving the cluster's Datasets, and only report them to the hub.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    adopt: bool,
    /// The ConfigMap with Fluid's `pluginsProfile`, which configures data locality.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = namespace_and_name, default_value = "fluid-system/webhook-plugins")]
    webhook_profile: (String, String),
}

fn json(text: &str) -> serde_json::Result<serde_json::Value> {
    serde_json::from_str(text)
}

/// Parses `NAMESPACE/NAME`.
fn namespace_and_name(text: &str) -> Result<(String, String), String> {
    match text.split_once('/') {
        Some((namespace, name)) if !namespace.is_empty() && !name.is_empty() && !name.contains('/') => {
            Ok((namespace.to_owned(), name.to_owned()))
        }
        _ => Err(format!("\"{text}\" is not a ConfigMap reference: write NAMESPACE/NAME")),
    }
}

impl Options {
    /// The Kubernetes platform settings; `None` for a host.
    ///
    /// # Errors
    /// If a Kubernetes-only option is given for a host, or the webhook has no usable address.
    pub(super) fn platform(self) -> Result<Option<Platform>> {
        if self.platform == Kind::Host {
            for (is_given, option) in [
                (self.cluster_kubeconfig.is_some(), "--cluster-kubeconfig"),
                (self.webhook.is_some(), "--webhook"),
                (self.installed, "--installed"),
                (self.adopt, "--adopt"),
            ] {
                if is_given {
                    bail!("{option} requires --platform kubernetes");
                }
            }
            return Ok(None);
        }
        // The API server cannot call a wildcard address such as 0.0.0.0.
        if let (Some(listen), None) = (self.webhook, &self.webhook_address)
            && listen.ip().is_unspecified()
            && !self.installed
        {
            bail!(
                "--webhook {listen} listens on every address of this machine: set --webhook-address to the one to \
                 call"
            );
        }
        let endpoint = self.webhook_address.map(webhook::WebhookEndpoint::Address);
        let profile = self.webhook_profile;
        let webhook = self.webhook.map(|listen| webhook::Config { listen, way: endpoint, profile });
        let api_server = self.cluster_kubeconfig.map_or(ApiServer::InCluster, ApiServer::Kubeconfig);
        // With --adopt, Fluid keeps serving the Datasets. Otherwise this agent serves them.
        let service = if self.adopt { Service::Fluids } else { Service::Ours };
        let installed = self.installed;
        let sidecar_image = self.sidecar_image;
        let chart_settings = self.pod_settings.unwrap_or_default();
        let pods = engines::PodSettings {
            env: chart_settings.env(),
            priority_class: self.engine_priority_class.unwrap_or_default(),
            pull_secrets: self.engine_pull_secrets.and_then(|list| list.as_array().cloned()).unwrap_or_default(),
        };
        let engines = self.engine_pods.map(|config| engines::Config { pods, ..config });
        Ok(Some(Platform { api_server, webhook, installed, sidecar_image, chart_settings, service, engines }))
    }
}
