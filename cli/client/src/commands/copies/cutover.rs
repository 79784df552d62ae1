//! `fluvial cutover`: makes a copy the source of its dataset.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::cutover_plan::Loss;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrateSpec, MigrateMode};
use kube::Client;

use super::lost_sources::{self, Place};
use super::sync::{MirrorArgs, seconds};
use crate::args::duration;
use crate::client::{self, JSON};
use crate::commands::common::migration::{self, CopyArgs};
use crate::commands::common::operation::{ScheduleArgs, StartArgs};
use crate::commands::common::times;
use crate::location::is_location;

#[derive(Debug, Args)]
pub struct Cutover {
    /// The dataset. With --source-lost, NAME@REF goes back to that version, such as photos@yesterday, even if the
    /// source answers.
    #[arg(value_name = "DATASET[@REF]", required_unless_present_any = ["cluster", "cloud"], value_parser = migration::dataset_or_version)]
    dataset: Option<String>,
    /// The Storage of the copy. With --source-lost the default is the one with the latest version.
    #[arg(long, value_name = "STORAGE", required_unless_present_any = ["undo", "source_lost"])]
    to: Option<String>,
    /// The source is gone: verify a copy, and make it the source with the version that it has.
    #[arg(long, conflicts_with_all = ["undo", "read_source", "deadline"])]
    source_lost: bool,
    #[command(flatten)]
    place: Place,
    /// The directory in the Storage, as for `sync`.
    #[arg(long, value_name = "DIR", requires = "to")]
    path: Option<String>,
    /// Read from the original sources again. Fails if they cannot be listed, are empty, have lost more files than
    /// --max-delete allows, or lack changes that were made since the cutover.
    #[arg(long)]
    undo: bool,
    /// With --undo: go back without the changes that were made since the cutover. They stay in the copy.
    #[arg(long, requires = "undo")]
    abandon_changes: bool,
    /// Read every file at both ends in the first pass, and compare the objects' metadata and tags. This finds changes
    /// that sizes, times and ETags do not show.
    #[arg(long, conflicts_with = "undo")]
    read_source: bool,
    /// Switch although the source has entries that the dataset cannot hold, such as an object `a` beside `a/b`, or
    /// tables or object locks that need the old source. With --source-lost: switch without the files that are lost in
    /// the copy.
    #[arg(long, conflicts_with_all = ["undo", "cluster", "cloud"])]
    allow_left_out: bool,
    /// Write new metadata for Iceberg tables, so that they read and write their new place, and name the files to
    /// register. This also works after the cutover.
    #[arg(long, conflicts_with_all = ["undo", "cluster", "cloud"])]
    relocate_tables: bool,
    /// Give up if the source still changes this long after the first pass. Default: 30s, or three listings of a large
    /// source.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    deadline: Option<Duration>,
    /// Return at once. By default it waits.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    start: StartArgs,
}

/// Runs `fluvial cutover`, which makes a copy the source of its dataset. Works on one dataset, or on all datasets of a
/// lost cluster or cloud.
pub(crate) async fn cutover(kubeconfig: Option<PathBuf>, arguments: Cutover) -> Result<()> {
    let Cutover {
        dataset,
        to,
        source_lost,
        place,
        path,
        undo,
        abandon_changes,
        read_source,
        allow_left_out,
        relocate_tables,
        deadline,
        no_wait,
        mirror,
        copy,
        start,
    } = arguments;
    ensure!(
        !to.as_deref().is_some_and(is_location),
        "--to takes the name of the Storage that has the copy, not its place; `fluvial storage list` shows the names"
    );
    let client = client::connect(kubeconfig).await?;
    let spec_of = |dataset: &str, to: Option<&str>| DataMigrateSpec {
        undo,
        abandon_changes,
        source_lost,
        read_source,
        allow_left_out,
        relocate_tables,
        deadline_seconds: deadline.map(seconds),
        ..mirror.apply(copy.apply(migration::spec(dataset, to, path.as_deref(), MigrateMode::Cutover)))
    };

    // Without a dataset, `--cluster` or `--cloud` selects all datasets whose sources were there.
    let Some(dataset) = dataset else {
        return lost_sources::run(&client, &place, to.as_deref(), &spec_of, copy.is_dry_run(), &start).await;
    };
    let mut spec = spec_of(&dataset, to.as_deref());
    // `DATASET@REF` with `--source-lost` goes back to an earlier version, so first print which files would be lost.
    if let (name, Some(reference)) = split_reference(&dataset)
        && source_lost
    {
        times::explain_time(&client, start.namespace.of(&client), (name, Some(reference))).await;
        match fetch_loss(&client, start.namespace.of(&client), name, reference).await {
            Ok(loss) => {
                loss.lines.iter().for_each(|line| eprintln!("{}", text::plain(line)));
                // Pin the version's number, because a time might select another version when the cutover runs.
                spec.version = loss.version.to_string();
            }
            // Carry on: the operation itself will report an unknown dataset or version.
            Err(error) if error.downcast_ref().is_some_and(client::Failure::is_not_found) => {}
            // Only warn, because the cutover must still work if the user may not list files, or a manifest is gone.
            Err(error) => eprintln!("warning: the files that are lost by going back cannot be listed: {error:#}"),
        }
    }
    migration::run(&client, spec, &ScheduleArgs::default(), &StartArgs { wait: !no_wait, ..start }).await
}

/// Asks the hub what a dataset would lose by going back to the version `reference`.
async fn fetch_loss(client: &Client, namespace: &str, name: &str, reference: &str) -> Result<Loss> {
    let url = client::with_query(
        &format!("{}/loss", crate::commands::data::dataset::path(namespace, name)?),
        [("version", reference)],
    );
    serde_json::from_value(client::get(client, &url, JSON).await?).context("reading the hub's answer")
}
