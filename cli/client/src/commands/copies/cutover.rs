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

use super::location_sync;
use super::lost_sources::{self, Place};
use super::sync::{self, MirrorArgs, seconds};
use crate::args::duration;
use crate::client::{self, JSON};
use crate::commands::common::migration::{self, CopyArgs};
use crate::commands::common::operation::{self, ScheduleArgs, StartArgs};
use crate::commands::common::places::{self, AccessArgs, FilterArgs};
use crate::commands::common::times;
use crate::kinds::in_path;
use crate::location::is_location;

#[derive(Debug, Args)]
pub struct Cutover {
    /// A folder, a URI or a dataset, as for `sync`. With --source-lost, NAME@REF goes back to that version, such as
    /// photos@yesterday, even if the source answers.
    #[arg(value_name = "SOURCE", required_unless_present_any = ["cluster", "cloud"], value_parser = sync::source)]
    dataset: Option<String>,
    /// The folder, URI or Storage of the copy. With --source-lost the default is the one with the latest version.
    #[arg(long, value_name = "TARGET", required_unless_present_any = ["undo", "source_lost"])]
    to: Option<String>,
    /// The source is gone: verify a copy, and make it the source with the version that it has.
    #[arg(long, conflicts_with_all = ["undo", "read_source", "deadline"])]
    source_lost: bool,
    #[command(flatten)]
    place: Place,
    /// The directory in a named Storage, as for `sync`.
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
    access: AccessArgs,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    start: StartArgs,
}

impl Cutover {
    /// Whether the source or the target is a folder or a URI.
    pub(crate) fn has_locations(&self) -> bool {
        self.dataset.iter().chain(&self.to).any(|text| is_location(text))
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.copy.is_dry_run()
    }

    /// Turns `spec` into a cutover with these options.
    fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self { undo, abandon_changes, source_lost, read_source, allow_left_out, relocate_tables, .. } = *self;
        DataMigrateSpec {
            mode: MigrateMode::Cutover,
            undo,
            abandon_changes,
            source_lost,
            read_source,
            allow_left_out,
            relocate_tables,
            deadline_seconds: self.deadline.map(seconds),
            ..self.mirror.apply(self.copy.apply(spec))
        }
    }
}

/// Runs `fluvial cutover`, which makes a copy the source of its dataset. Works on one dataset, folder or URI, or on all
/// datasets of a lost cluster or cloud.
pub(crate) async fn cutover(kubeconfig: Option<PathBuf>, arguments: Cutover) -> Result<()> {
    let Cutover { dataset, to, source_lost, place, path, no_wait, access, filter, start, .. } = &arguments;
    ensure!(
        dataset.is_some() || !arguments.has_locations(),
        "with --cluster or --cloud, --to takes the name of a Storage; `fluvial storage list` shows the names"
    );
    ensure!(
        arguments.has_locations() || (access.is_empty() && filter.is_empty()),
        "options and filters are for folders and URIs: see `fluvial dataset set-source` and `fluvial storage set`"
    );
    let client = client::connect(kubeconfig).await?;
    let spec_of = |dataset: &str, to: Option<&str>| {
        arguments.apply(migration::spec(dataset, to, path.as_deref(), MigrateMode::Cutover))
    };

    // Without a dataset, `--cluster` or `--cloud` selects all datasets whose sources were there.
    let Some(dataset) = dataset else {
        return lost_sources::run(&client, place, to.as_deref(), &spec_of, arguments.is_dry_run(), start).await;
    };
    let (name, reference) = if is_location(dataset) { (dataset.as_str(), None) } else { split_reference(dataset) };
    let mut version = reference.unwrap_or_default().to_owned();
    // `DATASET@REF` with `--source-lost` goes back to an earlier version, so first print which files would be lost.
    if let Some(reference) = reference
        && *source_lost
    {
        times::explain_time(&client, start.namespace.of(&client), (name, Some(reference))).await;
        match fetch_loss(&client, start.namespace.of(&client), name, reference).await {
            Ok(loss) => {
                loss.lines.iter().for_each(|line| eprintln!("{}", text::plain(line)));
                // Pin the version's number, because a time might select another version when the cutover runs.
                version = loss.version.to_string();
            }
            // Carry on: the operation itself will report an unknown dataset or version.
            Err(error) if error.downcast_ref().is_some_and(client::Failure::is_not_found) => {}
            // Only warn, because the cutover must still work if the user may not list files, or a manifest is gone.
            Err(error) => eprintln!("warning: the files that are lost by going back cannot be listed: {error:#}"),
        }
    }
    let start = &StartArgs { wait: !no_wait, ..start.clone() };
    if arguments.has_locations() {
        return Box::pin(between_locations(&client, &arguments, (name, version), start)).await;
    }
    let spec = DataMigrateSpec { version, ..spec_of(name, to.as_deref()) };
    migration::run(&client, spec, &ScheduleArgs::default(), start).await
}

/// Runs a cutover of which at least one end is a folder or a URI, which the hub resolves.
async fn between_locations(
    client: &Client,
    arguments: &Cutover,
    (source, version): (&str, String),
    start: &StartArgs,
) -> Result<()> {
    let Cutover { to, path, undo, source_lost, access, filter, .. } = arguments;
    let namespace = in_path("namespace", start.namespace.of(client))?;
    let sources = [source.to_owned()];
    places::refuse_bare_folders(client, namespace, &sources, to.as_slice()).await?;
    let is_known = *undo || *source_lost;
    let mut request = if is_known {
        places::request_for_known(client, source, to.as_slice(), access).await?
    } else {
        places::request(client, &sources, to.as_slice(), access).await?
    };
    filter.apply(&mut request);
    path.as_deref().map_or("", migration::storage_path).clone_into(&mut request.path);
    let spec = arguments.apply(DataMigrateSpec { version, ..DataMigrateSpec::default() });
    let mut cutover = migration::new(namespace, spec, &ScheduleArgs::default(), start);
    location_sync::add_umask(&mut cutover);

    // The dry run of a first cutover stores nothing, so its plan comes with the answer.
    request.dry_run = arguments.is_dry_run() && !is_known;
    if request.dry_run || (start.wait && !arguments.is_dry_run()) {
        return Box::pin(location_sync::run(client, request, &cutover, start)).await;
    }
    request.sync = Some(operation::to_create(&*cutover)?);
    let stored = places::send(client, namespace, &request).await?.sync.context("the hub has created no cutover")?;
    operation::trace_creation(&stored);
    Box::pin(migration::report(client, &stored, start)).await
}

/// Asks the hub what a dataset would lose by going back to the version `reference`.
async fn fetch_loss(client: &Client, namespace: &str, name: &str, reference: &str) -> Result<Loss> {
    let url = client::with_query(
        &format!("{}/loss", crate::commands::data::dataset::path(namespace, name)?),
        [("version", reference)],
    );
    serde_json::from_value(client::get(client, &url, JSON).await?).context("reading the hub's answer")
}
