//! `fluvial cutover --source-lost` for all datasets of a cluster or cloud: shows the plan, and then makes a copy the
//! source of each dataset.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::cutover_plan::{LostSource, LostSources};
use fluvial_kinds::decoding::names::{FLUVIAL_GROUP, VERSION};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use futures::StreamExt as _;
use kube::Client;
use serde_json::json;

use crate::client::{self, JSON};
use crate::commands::common::migration;
use crate::commands::common::operation::{self, DAY, StartArgs};
use crate::commands::common::progress::Progress;
use crate::kinds::in_path;
use crate::output;

/// How many cutovers run at a time.
const CONCURRENCY: usize = 16;

/// The place whose datasets have lost their sources.
#[derive(Debug, Args)]
pub(crate) struct Place {
    /// With --source-lost, in place of a dataset: all datasets whose source is in this cluster, or on the server of one
    /// of its Storages. Default: of all namespaces. The other options, such as --max-cost, apply to each dataset.
    #[arg(long, requires = "source_lost", conflicts_with_all = ["dataset", "name", "path", "no_wait"])]
    cluster: Option<String>,
    /// The same for a cloud.
    #[arg(long, requires = "source_lost", conflicts_with_all = ["dataset", "name", "path", "no_wait", "cluster"])]
    cloud: Option<String>,
    /// Carry out the plan for a cluster or cloud without asking.
    #[arg(short, long, requires = "source_lost")]
    yes: bool,
}

/// Asks the hub which datasets have their source in the lost cluster or cloud, and which copy would replace each
/// source.
///
/// Without `namespace`, all namespaces are searched. `to` names the Storage whose copies to choose.
async fn list_lost_sources(
    client: &Client,
    namespace: Option<&str>,
    place: &Place,
    to: Option<&str>,
) -> Result<Vec<LostSource>> {
    let scope = match namespace {
        Some(namespace) => format!("namespaces/{}/", in_path("namespace", namespace)?),
        None => String::new(),
    };
    let path = format!("/apis/{FLUVIAL_GROUP}/{VERSION}/{scope}lostsources");
    let mut lost_sources = Vec::new();
    let mut cursor = None::<String>;
    loop {
        let query = [
            ("cluster", place.cluster.as_deref()),
            ("cloud", place.cloud.as_deref()),
            ("to", to),
            ("after", cursor.as_deref()),
        ];
        let url = client::with_query(&path, query.into_iter().filter_map(|(key, value)| Some((key, value?))));
        let page = client::get(client, &url, JSON)
            .await
            .context("listing the datasets; name one namespace with -n if you may not see all")?;
        let page: LostSources = serde_json::from_value(page).context("reading the hub's plan")?;
        lost_sources.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            return Ok(lost_sources);
        }
    }
}

/// Shows which copies would replace the sources in a lost cluster or cloud and, after confirmation, runs the cutovers.
/// Fails if any dataset is left without a source.
///
/// `spec_of` makes the spec of one cutover, with all of the command's options, from a dataset and a Storage.
pub(crate) async fn run(
    client: &Client,
    place: &Place,
    to: Option<&str>,
    spec_of: &impl Fn(&str, Option<&str>) -> DataMigrateSpec,
    dry_run: bool,
    start: &StartArgs,
) -> Result<()> {
    let lost_sources = list_lost_sources(client, start.namespace.namespace.as_deref(), place, to).await?;
    let place_name = place.cluster.as_ref().map_or_else(
        || format!("cloud {}", place.cloud.clone().unwrap_or_default()),
        |cluster| format!("cluster {cluster}"),
    );
    if lost_sources.is_empty() && start.output == output::Form::Table {
        return output::print(&format!("no dataset has its source in {}", text::plain(&place_name)));
    }
    print_plan(&lost_sources, start.output)?;
    if dry_run {
        return Ok(());
    }
    // A dataset without a readable copy gets no cutover, and so counts as a failure below.
    let planned_cutovers: Vec<_> =
        lost_sources.iter().filter_map(|source| Some((source, source.successor.as_ref()?.storage.as_str()))).collect();
    if !place.yes && !planned_cutovers.is_empty() {
        confirm(planned_cutovers.len()).await?;
    }

    // Run the cutovers, several at a time, and print the outcome of each as it ends.
    let cutovers = planned_cutovers
        .into_iter()
        .map(|(source, storage)| cut_over(client, source, spec_of(&source.dataset, Some(storage)), start));
    let mut outcomes = futures::stream::iter(cutovers).buffer_unordered(CONCURRENCY);
    let mut switched_count = 0;
    let mut not_lost_count = 0;
    while let Some(Finished { dataset: name, outcome }) = outcomes.next().await {
        let message = match outcome {
            Ok(Some(message)) => {
                switched_count += 1;
                message
            }
            Ok(None) => {
                not_lost_count += 1;
                "unchanged, as its source can still be listed".to_owned()
            }
            Err(error) => format!("{error:#}"),
        };
        eprintln!("{name}: {}", text::plain(&message));
    }

    // Sum up. A dataset that neither has a new source nor can still read its old one is a failure.
    let mut summary = format!(
        "{switched_count} of {} datasets of {} have a new source",
        lost_sources.len(),
        text::plain(&place_name)
    );
    if not_lost_count > 0 {
        summary += &format!("; the sources of {not_lost_count} are not lost");
    }
    if switched_count + not_lost_count < lost_sources.len() {
        bail!("{summary}");
    }
    eprintln!("{summary}");
    Ok(())
}

/// Prints which copy would become the source of each dataset.
fn print_plan(lost: &[LostSource], form: output::Form) -> Result<()> {
    let mut rows = Vec::new();
    for item in lost {
        let [storage, version, time] = match &item.successor {
            Some(copy) => [copy.storage.clone(), copy.version.to_string(), format!("{:.0}", copy.time)],
            None => ["no copy can be read".to_owned(), String::new(), String::new()],
        };
        let current = item.last_known.to_string();
        rows.push(vec![item.namespace.clone(), item.dataset.clone(), text::plain(&storage), version, time, current]);
    }
    let headings = ["NAMESPACE", "DATASET", "NEW SOURCE", "VERSION", "OF", "LAST KNOWN"];
    if form == output::Form::Table {
        // The columns 3 and 5 hold version numbers, and are aligned to the right.
        output::print(output::table(&headings, rows, &[3, 5]).trim_end())?;
    } else {
        let keys = ["namespace", "dataset", "storage", "version", "time", "lastKnown"];
        let items: Vec<BTreeMap<_, _>> = rows.into_iter().map(|row| keys.into_iter().zip(row).collect()).collect();
        output::value(&json!({ "items": items }), form)?;
    }
    Ok(())
}

/// Asks the user to confirm `count` cutovers. Fails on any answer but yes, or if stdin is not a terminal.
async fn confirm(count: usize) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!("nothing is changed: to carry out this plan, run the command again with --yes");
    }
    let question = format!("Verify these copies, and make them the sources of {count} datasets? [y/N]");
    match output::ask(&question).await?.as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("cancelled: nothing is changed"),
    }
}

/// How the cutover of one dataset ended.
struct Finished {
    /// The dataset, as `NAMESPACE/NAME`.
    dataset: String,
    /// The operation's last message, or `None` if the dataset's source turned out not to be lost.
    outcome: Result<Option<String>>,
}

/// Runs the cutover of one dataset, and waits for it to end. The outcome is the operation's last message, or `None` if
/// the source turned out not to be lost.
async fn cut_over(client: &Client, source: &LostSource, spec: DataMigrateSpec, start: &StartArgs) -> Finished {
    let mut request = DataMigrate::new(&source.namespace, "", spec);
    request.metadata.generate_name = format!("{}-", source.dataset);
    request.spec.common.priority = start.priority;
    let timeout = start.timeout.unwrap_or(DAY);
    let outcome = async {
        let name = operation::make(client, &request).await?.name;
        let final_status =
            migration::follow(client, &source.namespace, &name, timeout, &mut Progress::silent()).await?.operation;
        match final_status.phase {
            OperationPhase::Complete => Ok(Some(final_status.message)),
            _ if final_status.reason == Reason::SourceNotLost => Ok(None),
            _ => bail!("{name} failed: {}: {}", final_status.reason, final_status.message),
        }
    };
    Finished { dataset: format!("{}/{}", source.namespace, source.dataset), outcome: outcome.await }
}
