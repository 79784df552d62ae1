//! Connects to the Kubernetes cluster that a command is about, with the caller's own permissions.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use kube::api::{Api, DynamicObject, ListParams};
use kube::config::Kubeconfig;
use kube::{Client, Config};

/// The field manager for server-side apply.
pub(super) const MANAGER: &str = "fluvial-install";
const PAGE_SIZE: u32 = 500;

/// The texts with which the user is asked to confirm a change to a cluster. Both are followed by the cluster's address.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub question: &'static str,
    pub refusal: &'static str,
}

/// A client for the cluster in `kubeconfig`, or else for kubectl's current cluster. In the latter case, a `change` must
/// be confirmed first.
pub(super) fn client(kubeconfig: Option<PathBuf>, change: Option<Change>) -> Result<Client> {
    // Ignore a kubeconfig that comes from `FLUVIAL_KUBECONFIG`: it points at a hub, not at a member cluster.
    let is_hub_kubeconfig =
        |path: &PathBuf| std::env::var_os("FLUVIAL_KUBECONFIG").is_some_and(|hub| hub == path.as_os_str());
    let config = match kubeconfig.filter(|path| !is_hub_kubeconfig(path)) {
        Some(path) => {
            let file = fluvial_kube::read_kubeconfig(&path).with_context(|| format!("reading {}", path.display()))?;
            fluvial_kube::config(&file)
        }
        None => {
            let config = Kubeconfig::read().and_then(|file| fluvial_kube::config(&file));
            let config = config.map_err(fluvial_kube::without_excerpt).context("finding the cluster")?;
            change.map_or(Ok(()), |change| confirm(&config, change))?;
            Ok(config)
        }
    };
    fluvial_kube::client(config.context("finding the cluster")?).context("creating a client for the cluster")
}

/// Asks for confirmation before kubectl's current cluster is changed, since that may be any cluster. A script cannot be
/// asked, and must have set `$KUBECONFIG` instead.
fn confirm(config: &Config, Change { question, refusal }: Change) -> Result<()> {
    let server = &config.cluster_url;
    let confirmed = if std::io::stdin().is_terminal() {
        eprint!("{question} {server}, the current cluster of kubectl? [y/N] ");
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).context("reading the answer")?;
        matches!(answer.trim(), "y" | "Y" | "yes")
    } else {
        std::env::var_os("KUBECONFIG").is_some_and(|path| !path.is_empty())
    };
    if !confirmed {
        bail!("{refusal} {server}, the current cluster of kubectl: name the cluster with --kubeconfig FILE");
    }
    Ok(())
}

/// Lists the objects that `keep` accepts, with only their metadata unless `is_whole`. Empty if the cluster lacks the
/// kind.
pub(super) async fn list(
    api: &Api<DynamicObject>,
    is_whole: bool,
    keep: impl Fn(&DynamicObject) -> bool,
) -> kube::Result<Vec<DynamicObject>> {
    let mut accepted_objects = Vec::new();
    let mut params = ListParams::default().limit(PAGE_SIZE);
    loop {
        let page = if is_whole {
            api.list(&params).await.map(|page| (page.items, page.metadata))
        } else {
            let to_object = |metadata| DynamicObject { types: None, metadata, data: serde_json::Value::Null };
            let page = api.list_metadata(&params).await;
            page.map(|page| (page.items.into_iter().map(|item| to_object(item.metadata)).collect(), page.metadata))
        };
        let (items, metadata) = match page {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(accepted_objects),
            page => page?,
        };
        accepted_objects.extend(items.into_iter().filter(&keep));
        params.continue_token = metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(accepted_objects);
        }
    }
}
