//! `fluvial schedule`: where jobs should run.
//!
//! It calls a decision, so it is here and not in `cli/client`, which does not depend on `model`.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use fluvial_base::helpers::text;
use fluvial_client::args::Namespace;
use fluvial_client::kinds::in_path;
use fluvial_client::{client, objects, output};
use fluvial_kinds::display;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::ClusterChoice;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::selector::LabelSelector;
use fluvial_model::routing::ranking::{self, Candidate, Inputs};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Rank the clusters for a job that reads a dataset, with reasons.
    Explain(Explain),
}

#[derive(Debug, Args)]
pub struct Explain {
    dataset: String,
    /// Only clusters with these labels, such as gpu=yes.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse)]
    cluster_selector: Option<LabelSelector>,
    /// A cluster taint to tolerate.
    #[arg(long = "tolerate", value_name = "TAINT")]
    tolerations: Vec<String>,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

/// Ranks the clusters for a job that reads the dataset, and prints the ranking with its reasons.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let Command::Explain(arguments) = command;
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", arguments.namespace.of(&client))?;
    let name = in_path("dataset", &arguments.dataset)?;
    let Some(dataset) = objects::get::<Dataset>(&client, namespace, name).await? else {
        bail!("there is no dataset \"{name}\" in namespace \"{namespace}\"");
    };
    if dataset.status.as_ref().is_none_or(|status| status.root.is_none()) {
        bail!("dataset \"{name}\" has not been scanned yet: its size is unknown");
    }
    let choice = ClusterChoice {
        selector: arguments.cluster_selector,
        tolerations: arguments.tolerations,
        ..ClusterChoice::default()
    };
    let mut caches = objects::list::<CacheLocation>(&client, namespace).await?;
    caches.retain(|cache| cache.spec.dataset == name);
    let ranked_clusters = ranking::rank(&Inputs {
        dataset: &dataset,
        version: None,
        grants: &Grants::default(),
        choice: &choice,
        clusters: &objects::by_name(&client).await?,
        storages: &objects::by_name(&client).await?,
        links: &objects::by_name(&client).await?,
        caches: &caches,
    });
    if arguments.output != output::Form::Table {
        return output::value(
            &serde_json::to_value(&ranked_clusters).context("writing the clusters")?,
            arguments.output,
        );
    }
    let headings = ["CLUSTER", "FITS", "CACHED", "MISSING", "SECONDS", "COST", "ROOM", "WHY"];
    let right_aligned_columns = [2, 3, 4, 5, 6];
    output::print(&output::table(&headings, ranked_clusters.iter().map(line).collect(), &right_aligned_columns))
}

/// A candidate cluster's row in the table.
fn line(candidate: &Candidate) -> Vec<String> {
    let figure = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.2}"));
    vec![
        candidate.cluster.clone(),
        if candidate.fits { "yes" } else { "no" }.to_owned(),
        display::human_bytes(candidate.cached_bytes),
        display::human_bytes(candidate.missing_bytes),
        figure(candidate.seconds),
        figure(candidate.cost),
        display::human_bytes(candidate.room_bytes),
        text::plain(&candidate.reasons.join("; ")),
    ]
}
