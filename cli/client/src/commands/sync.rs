//! `fluvial sync`: makes or updates a copy in place.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::{Arg, Args};
use fluvial_kinds::kinds::datamigrate::{ExternalStorage, Follow};
use fluvial_kinds::kinds::{DataMigrateSpec, MigrateMode};
use http::Method;
use kube::Client;

use super::migrate::{self, CopyArgs};
use super::operation::{ScheduleArgs, StartArgs};
use super::options::Options;
use super::places::{self, Registrar, Resolved};
use crate::args::duration;
use crate::client;
use crate::kinds::in_path;
use crate::location::is_location;
use crate::wait::Unusable;

/// The headings of `sync --help`, with their options. The first has those of everyday use.
const HEADINGS: [(&str, &str); 5] = [
    ("Options", "to dry_run follow wait path cluster keep_owners namespace"),
    ("Keys and servers of a URI", "options secret_options"),
    ("Removing and replacing files", "max_delete allow_empty keep_foreign delete_foreign delete_before take_over"),
    (
        "Speed, cost and verification",
        "server_side parallelism max_cost storage_class restore_archived verify allow_stale",
    ),
    ("The operation", "interval schedule time_zone name priority timeout output"),
];

/// Puts an option of `sync` below its heading.
fn arrange(option: Arg) -> Arg {
    let mut all = HEADINGS.iter().flat_map(|(heading, ids)| ids.split(' ').map(move |id| (*heading, id))).enumerate();
    match all.find(|(_, (_, id))| option.get_id() == id) {
        Some((position, ("Options", _))) => option.display_order(position),
        Some((position, (heading, _))) => option.display_order(position).help_heading(heading),
        None => option,
    }
}

fn source(text: &str) -> Result<String, String> {
    if is_location(text) { Ok(text.to_owned()) } else { migrate::dataset_or_version(text) }
}

#[derive(Debug, Args)]
#[command(mut_args(arrange))]
pub struct Sync {
    /// A folder such as ./photos, a URI such as `s3://raw/photos`, a dataset, or NAME@REF for one of its versions.
    #[arg(value_name = "SOURCE", value_parser = source)]
    dataset: String,
    /// A folder, a URI or a Storage. With a folder or a URI at either end, the command waits, and starts a local fleet if none
    /// is configured. May be repeated: the bytes then cross each priced Link once.
    #[arg(long, value_name = "TARGET", required = true)]
    to: Vec<String>,
    #[command(flatten)]
    options: Options,
    /// The directory in a named Storage; / is the Storage itself. Default: that of the last sync, or the dataset's name.
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// The Kubernetes cluster that has the target `pvc://CLAIM`. Default: the cluster of the Dataset.
    #[arg(long)]
    cluster: Option<String>,
    /// Keep numeric owners, and the times of directories and links. In a folder or a claim, an administrator must allow it.
    #[arg(long)]
    keep_owners: bool,
    /// Keep going until cancelled: after each notification or change in a folder, and at an interval. --wait waits for the first pass.
    #[arg(long, conflicts_with = "schedule")]
    follow: bool,
    /// The pause between the full listings of --follow. Default: from 10s, doubling up to 10m while nothing changes.
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "follow")]
    interval: Option<Duration>,
    /// Overwrite a copy that another fleet has claimed, that was a deleted dataset's source, or that has changed since the
    /// snapshot of a restored hub.
    #[arg(long, conflicts_with = "schedule")]
    take_over: bool,
    /// If the source cannot be listed, read another copy of its last known version instead of failing.
    #[arg(long, conflicts_with = "follow")]
    allow_stale: bool,
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    schedule: ScheduleArgs,
    #[command(flatten)]
    start: StartArgs,
}

/// What a pass may do to a mirror.
#[derive(Debug, Args)]
pub(super) struct MirrorArgs {
    /// Let a source without files empty the copy.
    #[arg(long)]
    allow_empty: bool,
    /// Stop rather than replace or take over a file that Fluvial did not write.
    #[arg(long)]
    keep_foreign: bool,
    /// Remove the files that have left the source before copying, to make room.
    #[arg(long)]
    delete_before: bool,
    /// Remove the files that Fluvial did not write from the copy's tables and marked directories, or from a claim.
    /// --dry-run lists them.
    #[arg(long, conflicts_with = "keep_foreign")]
    delete_foreign: bool,
    /// If source and target are in one store, have it copy the objects that its own checksums can prove. They get no digests.
    #[arg(long)]
    server_side: bool,
}

impl MirrorArgs {
    pub(super) fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self { allow_empty, keep_foreign, delete_before, delete_foreign, server_side } = *self;
        DataMigrateSpec { allow_empty, keep_foreign, delete_before, delete_foreign, server_side, ..spec }
    }
}

pub(super) fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
}

impl Sync {
    /// Whether the source or any target is a folder or a URI that is registered for the sync.
    pub(crate) fn has_locations(&self) -> bool {
        self.claim().is_none() && self.to.iter().chain([&self.dataset]).any(|text| is_location(text))
    }

    /// The first target that is a PersistentVolumeClaim.
    fn claim(&self) -> Option<ExternalStorage> {
        let uri = self.to.iter().find(|target| target.starts_with("pvc://"))?.clone();
        Some(ExternalStorage { uri, cluster: self.cluster.clone().unwrap_or_default(), ..ExternalStorage::default() })
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.copy.is_dry_run()
    }

    /// Adds the options to a spec that has the dataset and the targets.
    fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let follow = self.follow.then(|| Follow { interval_seconds: self.interval.map(seconds) });
        let Self { take_over, allow_stale, keep_owners, .. } = *self;
        DataMigrateSpec { follow, take_over, allow_stale, keep_owners, ..self.mirror.apply(self.copy.apply(spec)) }
    }
}

pub(crate) async fn sync(kubeconfig: Option<PathBuf>, arguments: Sync) -> Result<()> {
    let Sync { dataset, to, path, options, schedule, start, .. } = &arguments;
    let client = match client::connect(kubeconfig).await {
        Err(error) if !arguments.has_locations() && Path::new(dataset).is_dir() => {
            bail!("{error:#}; to copy the folder {dataset}, write ./{dataset}, which also starts a fleet")
        }
        client => client?,
    };
    let namespace = in_path("namespace", start.namespace.of(&client))?;
    places::refuse_bare_folders(&client, namespace, std::slice::from_ref(dataset), to).await?;
    if let Some(claim) = arguments.claim() {
        ensure!(
            to.len() == 1 && path.is_none() && options.is_empty(),
            "{} must be the only target, without --path or options: write a directory as pvc://CLAIM/DIR",
            claim.uri
        );
        ensure!(
            !is_location(dataset),
            "a claim is synced from a dataset: create one for the source, and give its name"
        );
        let mut spec = migrate::spec_with_paths(dataset, Vec::new(), MigrateMode::Sync);
        spec.to.external_storage = Some(claim);
        let created = migrate::create(&client, arguments.apply(spec), schedule, start).await?;
        return migrate::report(&client, &created, &StartArgs { wait: !schedule.is_set(), ..start.clone() }).await;
    }
    ensure!(arguments.cluster.is_none(), "--cluster is for a target pvc://CLAIM: a Storage has its own cluster");
    if !arguments.has_locations() {
        ensure!(options.is_empty(), "options are for URIs: see `fluvial dataset set-source` and `fluvial storage set`");
        let spec = migrate::spec(dataset, to.iter().map(String::as_str), path.as_deref(), MigrateMode::Sync);
        let created = migrate::create(&client, arguments.apply(spec), schedule, start).await?;
        return migrate::report(&client, &created, start).await;
    }
    ensure!(
        path.is_none() || !to.iter().any(|target| is_location(target)),
        "--path is for a Storage that is given by name: add the directory to the folder or URI after --to"
    );
    let mut registrar = Registrar::new(&client, namespace, options.sorted()?, arguments.is_dry_run()).await?;
    let created = async {
        let Resolved { datasets, mut storages } = registrar.resolve(std::slice::from_ref(dataset), to, true).await?;
        if let Some(path) = path {
            storages.iter_mut().for_each(|storage| migrate::storage_path(path).clone_into(&mut storage.path));
        }
        let spec = migrate::spec_with_paths(&datasets.concat(), storages, MigrateMode::Sync);
        migrate::create(&client, arguments.apply(spec), schedule, start).await
    };
    let created = Box::pin(created).await;
    let start = StartArgs { wait: !schedule.is_set(), ..start.clone() };
    Box::pin(finish_registered(&client, registrar, created, &start, arguments.is_dry_run())).await
}

/// Waits for a sync between locations and prints its result. After a dry run or a failure, removes the datasets and
/// Storages that were registered for it and have no copy.
async fn finish_registered(
    client: &Client,
    registrar: Registrar<'_>,
    created: Result<migrate::Created>,
    start: &StartArgs,
    is_dry_run: bool,
) -> Result<()> {
    let (outcome, is_over) = match created {
        Err(error) => (Err(error), true),
        Ok(created) => match registrar.while_readable(migrate::report(client, &created, start)).await {
            Ok(()) => (Ok(()), is_dry_run),
            Err(error) if error.is::<Unusable>() => {
                let deleted = client::write(client, Method::DELETE, &created.path, None).await;
                (Err(error), deleted.is_ok())
            }
            // After Ctrl-C or a timeout, the sync goes on.
            Err(error) => {
                let found = client::get(client, &created.path, client::JSON).await;
                (Err(error), is_dry_run || found.is_ok_and(|it| it["status"]["phase"] == "Failed"))
            }
        },
    };
    if is_over {
        Box::pin(registrar.remove_unused()).await;
    }
    outcome
}
