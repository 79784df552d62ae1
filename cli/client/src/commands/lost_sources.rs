//! `fluvial cutover --source-lost` for all datasets of a cluster or cloud: shows the plan, and then makes a copy the
//! source of each dataset.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::reason::Reason;
use fluvial_kinds::kinds::{
    Cluster, DataMigrate, DataMigrateSpec, Dataset, MigrateMode, OperationPhase, Site, Storage,
};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use futures::StreamExt as _;
use kube::Client;
use serde_json::json;

use super::migrate;
use super::operation::{self, DAY, StartArgs};
use super::progress::Progress;
use crate::client::{self, JSON};
use crate::{objects, output};

/// How many cutovers run at a time.
const CONCURRENCY: usize = 16;
const PAGE: &str = "500";

/// The place whose datasets have lost their sources.
#[derive(Debug, Args)]
pub(super) struct Place {
    /// With --source-lost, in place of a dataset: all datasets whose source is in this cluster, or on the server of one of its
    /// Storages. Default: of all namespaces.
    #[arg(long, requires = "source_lost", conflicts_with_all = ["dataset", "name", "path", "no_wait"])]
    cluster: Option<String>,
    /// The same for a cloud.
    #[arg(long, requires = "source_lost", conflicts_with_all = ["dataset", "name", "path", "no_wait", "cluster"])]
    cloud: Option<String>,
    /// Carry out the plan for a cluster or cloud without asking.
    #[arg(short, long, requires = "source_lost")]
    yes: bool,
}

impl Place {
    /// Whether a dataset has a source in this cluster or cloud. A folder, or an unreadable source whose cluster is
    /// unknown, counts as being in the cluster that last listed it.
    fn has_source(
        &self,
        dataset: &Dataset,
        clusters: &BTreeMap<String, Cluster>,
        storages: &BTreeMap<String, Storage>,
    ) -> bool {
        let Some(status) = &dataset.status else { return false };
        let is_there = |site: &Site| match (&self.cluster, &self.cloud) {
            (Some(cluster), _) => site.cluster == *cluster,
            (_, cloud) => site.labelled(clusters).is_in(cloud.as_deref().unwrap_or_default()),
        };
        let site_of = |storage: &Storage| {
            let own = Site::of_cluster(&storage.spec.cluster);
            storage.status.as_ref().and_then(|it| it.site.clone()).map_or(own.clone(), |site| site.or(&own))
        };
        let shares_server = |storage: &&Storage| {
            let server = storage.spec.options.get("endpoint");
            server.is_some()
                && dataset.readable_sources().iter().any(|(source, _)| source.options.get("endpoint") == server)
        };
        let mut sites: Vec<Site> = status.source_sites.values().cloned().collect();
        sites.extend(storages.values().filter(shares_server).map(site_of));
        let is_folder = dataset.sources().iter().any(|it| Uri::parse(&it.mount_point).is_ok_and(|uri| uri.is_local()));
        if is_folder || (status.source_problem().is_some() && sites.iter().all(|it| it.cluster.is_empty())) {
            sites.extend(status.source_cluster.as_deref().map(Site::of_cluster));
        }
        sites.iter().any(is_there)
    }
}

/// Lists the datasets that `is_chosen` accepts, in one namespace or in all.
async fn datasets(
    client: &Client,
    namespace: Option<&str>,
    is_chosen: impl Fn(&Dataset) -> bool,
) -> Result<Vec<Dataset>> {
    let info = &Dataset::INFO;
    let all = || format!("/apis/{}/{}/{}", info.group, info.version, info.plural);
    let path = namespace.map_or_else(all, |namespace| objects::path(info, namespace, None));
    let (mut found, mut token) = (Vec::new(), String::new());
    loop {
        let query = [("limit", PAGE), ("continue", token.as_str())];
        let page =
            client::get(client, &client::with_query(&path, query.into_iter().filter(|(_, it)| !it.is_empty())), JSON)
                .await;
        let page = page.context("listing the datasets; name one namespace with -n if you may not see all")?;
        for item in page["items"].as_array().into_iter().flatten() {
            let dataset = objects::decode::<Dataset>(item)?;
            if is_chosen(&dataset) {
                found.push(dataset);
            }
        }
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
        if token.is_empty() {
            return Ok(found);
        }
    }
}

pub(super) async fn run(
    client: &Client,
    place: &Place,
    to: Option<&str>,
    dry_run: bool,
    start: &StartArgs,
) -> Result<()> {
    let (clusters, storages) = (objects::by_name::<Cluster>(client).await?, objects::by_name::<Storage>(client).await?);
    let lost =
        datasets(client, start.namespace.namespace.as_deref(), |it| place.has_source(it, &clusters, &storages)).await?;
    let named = place
        .cluster
        .as_ref()
        .map_or_else(|| format!("cloud {}", place.cloud.clone().unwrap_or_default()), |it| format!("cluster {it}"));
    if lost.is_empty() && start.output == output::Form::Table {
        return output::print(&format!("no dataset has its source in {}", output::plain(&named)));
    }
    let (mut rows, mut planned) = (Vec::new(), Vec::new());
    for dataset in &lost {
        let successor = dataset.successors().into_iter().find(|(home, _)| to.is_none_or(|to| to == home.storage));
        let [storage, version, time] = match successor {
            Some((home, version)) => [home.storage.clone(), version.number.to_string(), format!("{:.0}", version.time)],
            None => ["no copy can be read".to_owned(), String::new(), String::new()],
        };
        let current = dataset.status.as_ref().map_or(0, |status| status.version).to_string();
        rows.push(vec![
            dataset.metadata.namespace.clone(),
            dataset.metadata.name.clone(),
            output::plain(&storage),
            version,
            time,
            current,
        ]);
        planned.extend(successor.map(|(home, _)| (dataset, home.storage.as_str())));
    }
    let headings = ["NAMESPACE", "DATASET", "NEW SOURCE", "VERSION", "OF", "LAST KNOWN"].map(str::to_owned);
    if start.output == output::Form::Table {
        output::print(output::table(&headings, rows, &[3, 5]).trim_end())?;
    } else {
        let keys = ["namespace", "dataset", "storage", "version", "time", "lastKnown"];
        let items: Vec<BTreeMap<_, _>> = rows.into_iter().map(|row| keys.into_iter().zip(row).collect()).collect();
        output::value(&json!({ "items": items }), start.output)?;
    }
    if dry_run {
        return Ok(());
    }
    if !place.yes && !planned.is_empty() {
        confirm(planned.len()).await?;
    }
    let timeout = start.timeout.unwrap_or(DAY);
    let cutovers: Vec<_> =
        planned.iter().map(|(dataset, storage)| cut_over(client, dataset, storage, timeout)).collect();
    let (mut outcomes, mut done, mut readable) = (futures::stream::iter(cutovers).buffer_unordered(CONCURRENCY), 0, 0);
    while let Some(Finished { dataset: name, outcome }) = outcomes.next().await {
        let message = match outcome {
            Ok(Some(message)) => {
                done += 1;
                message
            }
            Ok(None) => {
                readable += 1;
                "unchanged, as its source can still be listed".to_owned()
            }
            Err(error) => format!("{error:#}"),
        };
        eprintln!("{name}: {}", output::plain(&message));
    }
    let mut summary = format!("{done} of {} datasets of {} have a new source", lost.len(), output::plain(&named));
    if readable > 0 {
        summary += &format!("; the sources of {readable} are not lost");
    }
    if done + readable < lost.len() {
        bail!("{summary}");
    }
    eprintln!("{summary}");
    Ok(())
}

async fn confirm(count: usize) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!("nothing is changed: to carry out this plan, run the command again with --yes");
    }
    eprint!("Verify these copies, and make them the sources of {count} datasets? [y/N] ");
    let line = fluvial_runtime::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    match line.transpose().context("reading the answer")?.unwrap_or_default().trim() {
        "y" | "yes" => Ok(()),
        _ => bail!("cancelled: nothing is changed"),
    }
}

/// How the cutover of one dataset ended.
struct Finished {
    /// `NAMESPACE/NAME`.
    dataset: String,
    /// The operation's last message, or `None` if the dataset's source turned out not to be lost.
    outcome: Result<Option<String>>,
}

/// Makes the dataset's copy in `storage` its source, and waits for the cutover to end.
async fn cut_over(client: &Client, dataset: &Dataset, storage: &str, timeout: Duration) -> Finished {
    let meta = &dataset.metadata;
    let spec =
        DataMigrateSpec { source_lost: true, ..migrate::spec(&meta.name, Some(storage), None, MigrateMode::Cutover) };
    let mut request = DataMigrate::new(&meta.namespace, "", spec);
    request.metadata.generate_name = format!("{}-", meta.name);
    let outcome = async {
        let name = operation::make(client, &request).await?.name;
        let ended = migrate::follow(client, &meta.namespace, &name, timeout, &mut Progress::silent()).await?.operation;
        match ended.phase {
            OperationPhase::Complete => Ok(Some(ended.message)),
            _ if ended.reason == Reason::SourceNotLost => Ok(None),
            _ => bail!("{name} failed: {}: {}", ended.reason, ended.message),
        }
    };
    Finished { dataset: format!("{}/{}", meta.namespace, meta.name), outcome: outcome.await }
}
