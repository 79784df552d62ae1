//! Publishes and imports ClusterProfiles: lists both sides, and sends the writes that
//! [`fluvial_model::fleet::cluster_profiles`] plans.
//!
//! A fleet has only hundreds of clusters, so a full comparison is cheap, and it needs neither state nor finalizers.
//!
//! Invariant: a failed listing ends the pass, so that its objects are never mistaken for deleted ones.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use fluvial_client::client::{self, Failure, JSON, MERGE_PATCH};
use fluvial_client::objects;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::selector::LabelSelector;
use fluvial_model::fleet::cluster_profiles::{self, Import, Plan, Profile, Write};
use http::Method;
use jiff::Timestamp;
use kube::Client;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
    Preconditions,
};
use serde_json::json;

const GROUP: &str = "multicluster.x-k8s.io";
const KIND: &str = "ClusterProfile";
/// The API versions, the preferred one first. They agree in every field that is used here.
const VERSIONS: [&str; 2] = ["v1alpha2", "v1alpha1"];

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Options {
    /// Publish each Cluster as a ClusterProfile in this namespace.
    #[arg(long, value_name = "NAMESPACE", value_parser = dns_label)]
    publish_profiles: Option<String>,
    /// Create a Cluster for each of other managers' ClusterProfiles in these namespaces, separated by commas.
    #[arg(long, value_name = "NAMESPACE", value_parser = dns_label, value_delimiter = ',')]
    import_profiles: Vec<String>,
    /// Import only the profiles with these labels, such as env=prod.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse, requires = "import_profiles")]
    import_selector: Option<LabelSelector>,
    /// This fleet's name as a cluster manager. Fleets that share a management cluster need different ones.
    #[arg(long, value_name = "NAME", default_value = "fluvial", value_parser = dns_label)]
    manager: String,
}

fn dns_label(text: &str) -> Result<String, String> {
    NameRule::Dns1123Label.problem(text).map_or_else(|| Ok(text.to_owned()), Err)
}

/// Finds the preferred API version of `ClusterProfile` that the management cluster serves.
async fn discover(cluster: &Client) -> Result<ApiResource> {
    for version in VERSIONS {
        match cluster.list_api_group_resources(&format!("{GROUP}/{version}")).await {
            Ok(served) if served.resources.iter().any(|resource| resource.kind == KIND) => {
                return Ok(ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, version, KIND)));
            }
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(error).context("asking the management cluster for its kinds"),
        }
    }
    anyhow::bail!("the management cluster has no {KIND} CRD: install that of sigs.k8s.io/cluster-inventory-api")
}

/// The profiles of one namespace.
struct Inventory<'a> {
    api: Api<DynamicObject>,
    kind: &'a ApiResource,
}

impl Inventory<'_> {
    async fn list(&self) -> Result<Vec<Profile>> {
        let listed = self.api.list(&ListParams::default()).await.context("listing ClusterProfiles")?;
        serde_json::from_value(serde_json::to_value(listed.items)?).context("reading ClusterProfiles")
    }

    /// Sends one planned write of a profile. A conflict is ignored, because the next pass reads the new state.
    async fn write(&self, name: &str, write: Write) -> Result<()> {
        let written = match write {
            Write::Create(mut object) => {
                object["apiVersion"] = json!(self.kind.api_version);
                object["kind"] = json!(KIND);
                let object: DynamicObject = serde_json::from_value(object)?;
                self.api.create(&PostParams::default(), &object).await.map(drop)
            }
            Write::Patch(patch) => self.api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop),
            Write::PatchStatus(patch) => {
                self.api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
            }
            Write::Delete(version) => {
                let unchanged = Preconditions { resource_version: Some(version), uid: None };
                self.api.delete(name, &DeleteParams::default().preconditions(unchanged)).await.map(drop)
            }
        };
        match written {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            written => Ok(written?),
        }
    }
}

/// Sends one planned write of a Cluster to the hub. A conflict is ignored, because the next pass reads the new state.
async fn write_cluster(hub: &Client, name: &str, write: Write) -> Result<()> {
    let (method, name, media, body) = match write {
        Write::Create(mut object) => {
            object["apiVersion"] = json!(Cluster::INFO.api_version());
            object["kind"] = json!(Cluster::INFO.kind);
            (Method::POST, None, JSON, object)
        }
        Write::Patch(patch) | Write::PatchStatus(patch) => (Method::PATCH, Some(name), MERGE_PATCH, patch),
        Write::Delete(version) => {
            (Method::DELETE, Some(name), JSON, json!({ "preconditions": { "resourceVersion": version } }))
        }
    };
    match client::write(hub, method, &objects::path(&Cluster::INFO, "", name), Some((media, &body))).await {
        Err(Failure::Refused(status)) if status.code == 409 => Ok(()),
        written => Ok(written.map(drop)?),
    }
}

/// Sends a plan's writes, and returns the plan's problems together with the failed writes. A conflict is not a problem,
/// because the next pass reads the new state.
async fn carry_out(plan: Plan, kind: &str, send: impl AsyncFn(&str, Write) -> Result<()>) -> BTreeSet<String> {
    let Plan { writes, mut problems } = plan;
    for (name, write) in writes {
        if let Write::Create(_) | Write::Delete(_) = write {
            let verb = if matches!(write, Write::Create(_)) { "creating" } else { "deleting" };
            tracing::info!("{verb} {kind} {name}");
        }
        if let Err(error) = send(&name, write).await {
            problems.insert(format!("cannot write {kind} {name}: {error:#}"));
        }
    }
    problems
}

/// Publishes the hub's Clusters as profiles and imports other managers' profiles, once. Returns the problems that it
/// met.
async fn pass(options: &Options, hub: &Path, cluster: &Client) -> Result<BTreeSet<String>> {
    let kind = discover(cluster).await?;
    let hub = client::connect(Some(hub.to_owned())).await?;
    let inventory =
        |namespace: &str| Inventory { api: Api::namespaced_with(cluster.clone(), namespace, &kind), kind: &kind };
    let clusters = objects::list::<Cluster>(&hub, "").await?;
    let mut problems = BTreeSet::new();
    if let Some(namespace) = &options.publish_profiles {
        let inventory = inventory(namespace);
        let now = Timestamp::from_second(Timestamp::now().as_second())?;
        let plan = cluster_profiles::publish(&options.manager, &clusters, &inventory.list().await?, now);
        problems = carry_out(plan, KIND, async |name, write| inventory.write(name, write).await).await;
    }
    let mut profiles = Vec::new();
    for namespace in &options.import_profiles {
        profiles.extend(inventory(namespace).list().await?);
    }
    let namespaces = &options.import_profiles;
    let selector = options.import_selector.as_ref();
    let plan =
        cluster_profiles::import(Import { manager: &options.manager, namespaces, selector }, &clusters, &profiles);
    problems.extend(carry_out(plan, "Cluster", async |name, write| write_cluster(&hub, name, write).await).await);
    Ok(problems)
}

/// Publishes and imports ClusterProfiles every `interval`, and logs each problem when it first appears. Returns
/// immediately if neither is enabled.
pub(super) async fn run(options: &Options, hub: &Path, cluster: &Client, interval: Duration) {
    if options.publish_profiles.is_none() && options.import_profiles.is_empty() {
        return;
    }
    let mut logged = BTreeSet::new();
    loop {
        let problems = pass(options, hub, cluster).await;
        let problems =
            problems.unwrap_or_else(|error| [format!("ClusterProfiles are not up to date: {error:#}")].into());
        for problem in problems.difference(&logged) {
            tracing::warn!("{problem}");
        }
        logged = problems;
        tokio::time::sleep(interval).await;
    }
}
