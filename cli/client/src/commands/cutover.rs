//! `fluvial cutover`: makes a copy the source of its dataset.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use fluvial_kinds::kinds::dataset::reference::split_reference;
use fluvial_kinds::kinds::{DataMigrateSpec, MigrateMode};

use super::going_back;
use super::lost_sources::{self, Place};
use super::migrate::{self, CopyArgs};
use super::operation::{ScheduleArgs, StartArgs};
use super::sync::{MirrorArgs, seconds};
use crate::args::duration;
use crate::client;

#[derive(Debug, Args)]
pub struct Cutover {
    /// The dataset. With --source-lost, NAME@REF goes back to that version, such as photos@yesterday, even if the source answers.
    #[arg(value_name = "DATASET[@REF]", required_unless_present_any = ["cluster", "cloud"], value_parser = migrate::dataset_or_version)]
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
    /// Read from the original sources again. Fails if they cannot be listed, are empty, or have lost more files than
    /// --max-delete allows.
    #[arg(long)]
    undo: bool,
    /// Read every file at both ends in the first pass, and compare the objects' metadata and tags. This finds changes that
    /// sizes, times and ETags do not show.
    #[arg(long, conflicts_with = "undo")]
    read_source: bool,
    /// Switch although the source has entries that the dataset cannot hold, such as an object `a` beside `a/b`, or tables that
    /// cannot be relocated. With --source-lost: switch without the files that are lost in the copy.
    #[arg(long, conflicts_with_all = ["undo", "cluster", "cloud"])]
    allow_left_out: bool,
    /// Write new metadata for Iceberg tables, so that they read and write their new place, and name the files to register.
    /// This also works after the cutover.
    #[arg(long, conflicts_with_all = ["undo", "cluster", "cloud"])]
    relocate_tables: bool,
    /// Give up if the source still changes this long after the first pass. Default: 30s.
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

pub(crate) async fn cutover(kubeconfig: Option<PathBuf>, arguments: Cutover) -> Result<()> {
    let Cutover {
        dataset,
        to,
        source_lost,
        place,
        path,
        undo,
        read_source,
        allow_left_out,
        relocate_tables,
        deadline,
        no_wait,
        mirror,
        copy,
        start,
    } = arguments;
    let Some(dataset) = dataset else {
        let (client, dry_run) =
            (client::connect(kubeconfig).await?, copy.apply(DataMigrateSpec::default()).common.dry_run);
        return lost_sources::run(&client, &place, to.as_deref(), dry_run, &start).await;
    };
    let mut spec = copy.apply(migrate::spec(&dataset, to.as_deref(), path.as_deref(), MigrateMode::Cutover));
    if let (name, Some(reference)) = split_reference(&dataset)
        && source_lost
    {
        let client = client::connect(kubeconfig.clone()).await?;
        let number = going_back::show_loss(&client, start.namespace.of(&client), name, reference).await?;
        spec.version = number.map_or(spec.version, |number| number.to_string());
    }
    let spec = DataMigrateSpec {
        undo,
        source_lost,
        read_source,
        allow_left_out,
        relocate_tables,
        deadline_seconds: deadline.map(seconds),
        ..mirror.apply(spec)
    };
    migrate::start(kubeconfig, spec, &ScheduleArgs::default(), &StartArgs { wait: !no_wait, ..start }).await
}
