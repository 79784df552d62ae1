//! `fluvial sync` makes or updates a copy in place. `fluvial migrate` makes one in a new directory, which replaces
//! older copies.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::{Arg, Args, ValueEnum};
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrateSpec, ExternalStorage, Follow, MigrateMode};
use fluvial_kinds::uri::Uri;
use kube::Client;

use super::location_sync;
use super::stdin::{DASH, Saved};
use crate::args::duration;
use crate::client;
use crate::commands::common::migration::{self, CopyArgs};
use crate::commands::common::operation::{ScheduleArgs, StartArgs};
use crate::commands::common::places::{self, AccessArgs, FilterArgs};
use crate::commands::common::times;
use crate::kinds::in_path;
use crate::left_out::Consent;
use crate::location::is_location;

/// The headings of `sync --help`, each with the space-separated ids of its options. The first group has the everyday
/// options.
const HEADINGS: [(&str, &str); 6] = [
    (
        "Options",
        "to dry_run no_delete follow exclude include wait path cluster keep_owners create_bucket headers namespace",
    ),
    ("Which files of a folder or URI", "exclude_from include_from follow_links allow_left_out"),
    ("Keys and servers of a URI", "profile endpoint_url no_sign_request options secret_options"),
    ("Removing and replacing files", "keep max_delete allow_empty keep_foreign delete_foreign delete_before take_over"),
    (
        "Speed, cost and verification",
        "bwlimit server_side through parallelism max_cost storage_class keep_locks restore_archived verify allow_stale",
    ),
    ("The operation", "interval schedule time_zone until_reboot name priority timeout output"),
];

/// Gives an option of `sync` its heading and its position in `--help`, as `HEADINGS` lists them.
fn arrange(option: Arg) -> Arg {
    // Number all options in the order of `HEADINGS`. The heading "Options" is clap's default, so it need not be set.
    let mut all = HEADINGS.iter().flat_map(|(heading, ids)| ids.split(' ').map(move |id| (*heading, id))).enumerate();
    match all.find(|(_, (_, id))| option.get_id() == id) {
        Some((position, ("Options", _))) => option.display_order(position),
        Some((position, (heading, _))) => option.display_order(position).help_heading(heading),
        None => option,
    }
}

/// Parses the SOURCE argument: a folder, a URI, or a dataset with an optional version.
pub(super) fn source(text: &str) -> Result<String, String> {
    if is_location(text) { Ok(text.to_owned()) } else { migration::dataset_or_version(text) }
}

/// Parses the value of `--bwlimit`, such as `1.5M`, into bytes per second. Units are powers of 1,024, a bare number
/// means KiB, and `off` returns 0.
fn rate(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_ascii_lowercase();
    let size = match lower.trim_end_matches("/s") {
        "off" => return Ok(0),
        number if number.ends_with(|c: char| c.is_ascii_digit()) => format!("{number}ki"),
        size if size.contains(['k', 'm', 'g', 't']) => format!("{}i", size.trim_end_matches(['i', 'b'])),
        size => size.to_owned(),
    };
    let invalid = "write bytes per second with B, K, M or G, such as 1.5M; for times of day, use a Link";
    fluvial_kinds::display::parse_bytes(&size).ok_or_else(|| invalid.to_owned())
}

/// The arguments of both `sync` and `migrate`.
#[derive(Debug, Args)]
pub(crate) struct SharedArgs {
    /// A folder such as ./photos, a URI such as `s3://raw/photos`, or a dataset. NAME@REF is one of its versions.
    /// A dash stands for standard input.
    #[arg(value_name = "SOURCE", value_parser = source)]
    dataset: String,
    /// A folder, a URI or a Storage. With a folder or a URI at either end, the command waits, and starts a local fleet
    /// if none is configured. May be repeated: the bytes then cross each priced Link once.
    #[arg(long, value_name = "TARGET", required = true)]
    to: Vec<String>,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    pub(crate) schedule: ScheduleArgs,
    #[command(flatten)]
    start: StartArgs,
}

impl SharedArgs {
    /// The spec that copies the dataset into the Storages, if all are given by name.
    fn spec(&self, path: Option<&str>, mode: MigrateMode) -> DataMigrateSpec {
        migration::spec(&self.dataset, self.to.iter().map(String::as_str), path, mode)
    }
}

#[derive(Debug, Args)]
// A migration takes only names, no folders or URIs.
#[command(
    mut_arg("dataset", |dataset| dataset
        .value_name("DATASET")
        .value_parser(migration::dataset_or_version)
        .help("The dataset, or NAME@REF for one of its versions")),
    mut_arg("to", |to| to
        .value_name("STORAGE")
        .help("The target Storage. May be repeated: the bytes then cross each priced Link once"))
)]
pub struct Migrate {
    #[arg(long, value_enum, default_value_t)]
    mode: Mode,
    #[command(flatten)]
    pub(crate) shared: SharedArgs,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Keep the copies in other Storages.
    #[default]
    Copy,
    /// Remove the copies in other Storages afterwards.
    Move,
}

#[derive(Debug, Args)]
#[command(mut_args(arrange))]
pub struct Sync {
    #[command(flatten)]
    pub(crate) shared: SharedArgs,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only add and replace files, and remove none. This works with keys that cannot delete, and for several sources
    /// into one target.
    #[arg(long, conflicts_with_all = ["delete_before", "delete_foreign", "max_delete"])]
    no_delete: bool,
    /// The most bytes per second, such as 10M. As in rclone and rsync, K, M and G are powers of 1,024, and the default
    /// unit is K.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    bwlimit: Option<u64>,
    /// The directory in a named Storage; / is the Storage itself. Default: that of the last sync, or the dataset's
    /// name.
    #[arg(long, value_name = "DIR")]
    path: Option<String>,
    /// The Kubernetes cluster that has the target `pvc://CLAIM`. Default: the cluster of the Dataset.
    #[arg(long)]
    cluster: Option<String>,
    /// Keep numeric owners, and the times of directories and links. In a folder or a claim, an administrator must allow
    /// it.
    #[arg(long)]
    keep_owners: bool,
    /// Create the bucket of a target URI if it does not exist.
    #[arg(long, conflicts_with = "dry_run")]
    create_bucket: bool,
    /// Keep copying changes until cancelled. It does so after each notification or change in a folder, and at an
    /// interval. --wait waits for the first pass.
    #[arg(long, conflicts_with = "schedule")]
    follow: bool,
    /// The pause between the full listings of --follow. Default: from 10s, doubling up to 10m while nothing changes.
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "follow")]
    interval: Option<Duration>,
    /// Overwrite a copy that another folder or URI was synced to, that another fleet has claimed, that was a deleted
    /// dataset's source, or that has changed since the snapshot of a restored hub.
    #[arg(long, conflicts_with = "schedule")]
    take_over: bool,
    /// If the source cannot be listed, read another copy of its last known version instead of failing.
    #[arg(long, conflicts_with = "follow")]
    allow_stale: bool,
    #[command(flatten)]
    mirror: MirrorArgs,
}

/// What a pass may do to a mirror.
#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    /// Keep the replaced and removed files for this long, for `fluvial restore`. 0 keeps none, and gives up those of
    /// earlier syncs. Default: 7d.
    #[arg(long, value_name = "DURATION")]
    keep: Option<String>,
    /// Let a source without files empty the copy.
    #[arg(long)]
    allow_empty: bool,
    /// Stop rather than replace or take over a file that Fluvial did not write.
    #[arg(long)]
    keep_foreign: bool,
    /// Remove the files that have left the source before copying, to make room.
    #[arg(long)]
    delete_before: bool,
    /// Make an exact mirror, like `rsync --delete`: also remove files that Fluvial did not write, within --max-delete.
    /// Excluded files stay. --dry-run lists the removals.
    #[arg(long, conflicts_with = "keep_foreign")]
    delete_foreign: bool,
    /// If source and target are in one store, have it copy the objects that its own checksums can prove. They get no
    /// digests.
    #[arg(long)]
    server_side: bool,
    /// Have this cluster's agent read the source, and relay it to the target's agent: compressed, and only the changed
    /// chunks.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "server_side")]
    through: Option<String>,
    /// Between S3 stores, keep storage classes, retention dates and legal holds. Locks are set once the copy is
    /// verified.
    #[arg(long, conflicts_with = "through")]
    keep_locks: bool,
}

impl MirrorArgs {
    /// Adds these options to `spec`.
    pub(crate) fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self {
            ref keep,
            allow_empty,
            keep_foreign,
            delete_before,
            delete_foreign,
            server_side,
            ref through,
            keep_locks,
        } = *self;
        let copy = CopyOptions { server_side, keep_locks, ..spec.copy };
        let through = through.clone().unwrap_or_default();
        DataMigrateSpec {
            keep: keep.clone(),
            allow_empty,
            keep_foreign,
            delete_before,
            delete_foreign,
            through,
            copy,
            ..spec
        }
    }
}

/// A duration in whole seconds, rounded up and capped at `u32::MAX`.
pub(crate) fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
}

impl Sync {
    /// Whether the source or a target is a folder or a URI, for which the hub creates a dataset or Storage. A sync to a
    /// PersistentVolumeClaim never counts.
    pub(crate) fn has_locations(&self) -> bool {
        self.claim().is_none() && self.shared.to.iter().chain([&self.shared.dataset]).any(|text| is_location(text))
    }

    /// The first `pvc://` target as an external storage in the cluster of `--cluster`, or `None` if no target is a
    /// PersistentVolumeClaim.
    fn claim(&self) -> Option<ExternalStorage> {
        let uri = self.shared.to.iter().find(|target| target.starts_with("pvc://"))?.clone();
        Some(ExternalStorage { uri, cluster: self.cluster.clone().unwrap_or_default(), ..ExternalStorage::default() })
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.shared.copy.is_dry_run()
    }

    /// Whether the sync repeats, because it follows its source or has a schedule.
    pub(crate) const fn goes_on(&self) -> bool {
        self.follow || self.shared.schedule.is_set()
    }

    /// Adds the options to a spec that has the dataset and the targets.
    fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let follow = self.follow.then(|| Follow { interval_seconds: self.interval.map(seconds) });
        let Self { take_over, allow_stale, keep_owners, no_delete, .. } = *self;
        let bytes_per_second = self.bwlimit.filter(|rate| *rate > 0);
        let spec = self.mirror.apply(self.shared.copy.apply(spec));
        let copy = CopyOptions { keep_owners, ..spec.copy };
        DataMigrateSpec { follow, take_over, allow_stale, no_delete, bytes_per_second, copy, ..spec }
    }
}

/// Runs `fluvial migrate`, which is a sync between named objects in another mode.
pub(crate) async fn migrate(client: &Client, Migrate { mode, shared }: Migrate) -> Result<()> {
    let mode = match mode {
        Mode::Copy => MigrateMode::Copy,
        Mode::Move => MigrateMode::Move,
    };
    migration::run(client, shared.copy.apply(shared.spec(None, mode)), &shared.schedule, &shared.start).await
}

/// Runs `fluvial sync - --to FILE`: saves standard input, and syncs that one file.
async fn sync_stdin(kubeconfig: Option<PathBuf>, mut arguments: Sync) -> Result<()> {
    let MirrorArgs { delete_before, delete_foreign, allow_empty, .. } = &arguments.mirror;
    let is_mirror = *delete_before || *delete_foreign || arguments.goes_on();
    ensure!(
        !is_mirror && !arguments.is_dry_run() && arguments.filter.is_empty(),
        "standard input is one file that is read once: leave out filters, --dry-run, --follow, --schedule, \
         --delete-before and --delete-foreign"
    );
    let client = client::connect(kubeconfig.clone()).await?;
    let namespace = in_path("namespace", arguments.shared.start.namespace.of(&client))?.to_owned();
    let saved = Box::pin(Saved::read(&arguments.shared.to, *allow_empty)).await?;
    arguments.shared.dataset.clone_from(&saved.source);
    arguments.no_delete = true;
    let outcome = Box::pin(sync(kubeconfig, arguments)).await;
    if let Err(error) = Box::pin(saved.forget(&client, &namespace)).await {
        eprintln!("warning: a dataset for standard input stays in `fluvial dataset list`: {error:#}");
    }
    if outcome.is_err() {
        eprintln!("note: {}", saved.keep());
    }
    outcome
}

/// Runs `fluvial sync` in one of its three forms: to a volume claim, between named objects, or with folders and URIs.
pub(crate) async fn sync(kubeconfig: Option<PathBuf>, arguments: Sync) -> Result<()> {
    if arguments.shared.dataset == DASH {
        return Box::pin(sync_stdin(kubeconfig, arguments)).await;
    }
    ensure!(
        !arguments.shared.to.iter().any(|target| target == DASH),
        "a sync does not write to standard output: run `fluvial dataset cat {}`",
        fluvial_kinds::uri::redacted(&arguments.shared.dataset)
    );
    let Sync { shared, path, access, filter, .. } = &arguments;
    let SharedArgs { dataset, to, schedule, start, .. } = shared;
    let client = match client::connect(kubeconfig).await {
        Err(error) if !arguments.has_locations() && Path::new(dataset).is_dir() => {
            bail!("{error:#}; to copy the folder {dataset}, write ./{dataset}, which also starts a fleet")
        }
        client => client?,
    };
    let namespace = in_path("namespace", start.namespace.of(&client))?;
    places::refuse_bare_folders(&client, namespace, std::slice::from_ref(dataset), to).await?;

    let is_bucket = |target: &String| Uri::parse(target).is_ok_and(|uri| uri.is_object_store());
    ensure!(
        !arguments.create_bucket || to.iter().any(is_bucket),
        "--create-bucket needs a bucket's URI as the target, such as --to s3://BUCKET/PREFIX"
    );

    // The first form: a dataset to a PersistentVolumeClaim.
    if let Some(claim) = arguments.claim() {
        ensure!(
            to.len() == 1 && path.is_none(),
            "{} must be the only target, without --path: write a directory as pvc://CLAIM/DIR",
            claim.uri
        );
        ensure!(
            access.is_empty() && filter.is_empty(),
            "a sync to a claim takes no options, filters or --follow-links: they belong to the mount of the dataset {dataset}"
        );
        ensure!(
            !is_location(dataset),
            "a claim is synced from a dataset: create one for the source, and give its name"
        );
        let mut spec = migration::spec(dataset, None, None, MigrateMode::Sync);
        spec.to.external_storage = Some(claim);
        let start = StartArgs { wait: !schedule.is_set(), ..start.clone() };
        return migration::run(&client, arguments.apply(spec), schedule, &start).await;
    }

    // The second form: a dataset to Storages, all given by name.
    ensure!(arguments.cluster.is_none(), "--cluster is for a target pvc://CLAIM: a Storage has its own cluster");
    if !arguments.has_locations() {
        ensure!(
            access.is_empty() && filter.is_empty(),
            "options and filters are for folders and URIs: see `fluvial dataset set-source` and `fluvial storage set`"
        );
        let spec = shared.spec(path.as_deref(), MigrateMode::Sync);
        return migration::run(&client, arguments.apply(spec), schedule, start).await;
    }

    // The third form: at least one end is a folder or a URI, which the hub resolves.
    if !is_location(dataset) {
        times::explain_time(&client, namespace, split_reference(dataset)).await;
    }
    let mut request = places::request(&client, std::slice::from_ref(dataset), to, access).await?;
    filter.apply(&mut request);
    request.path = path.as_deref().map(migration::storage_path).unwrap_or_default().to_owned();
    request.dry_run = arguments.is_dry_run();
    request.create_bucket = arguments.create_bucket;
    let spec = arguments.apply(DataMigrateSpec { mode: MigrateMode::Sync, ..DataMigrateSpec::default() });
    let mut operation = migration::new(namespace, spec, schedule, start);
    location_sync::add_umask(&mut operation);
    Box::pin(location_sync::run(&client, request, &operation, start)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn migrate_refuses_a_folder_and_the_options_of_a_mirror() {
        let accepts = |command: clap::Command, line: &str| command.try_get_matches_from(line.split(' ')).is_ok();
        for (line, is_for_both) in [
            ("fluvial photos@v1 --to a --to b --max-delete 3 --wait", true),
            ("fluvial ./photos --to a", false),
            ("fluvial photos --to a --keep 1d", false),
            ("fluvial photos --to a --follow", false),
        ] {
            assert!(accepts(Sync::augment_args(clap::Command::new("sync")), line), "{line}");
            assert_eq!(accepts(Migrate::augment_args(clap::Command::new("migrate")), line), is_for_both, "{line}");
        }
    }

    #[test]
    fn rates_are_read_as_in_rclone() {
        for (text, bytes) in
            [("100", 102_400), ("512k", 524_288), ("1.5M", 1_572_864), ("1MB/s", 1 << 20), ("9B", 9), ("off", 0)]
        {
            assert_eq!(rate(text), Ok(bytes), "{text}");
        }
        for text in ["", "-1", "fast", "10Mbit", "08:00,512k", "1M:2M"] {
            assert!(rate(text).is_err(), "{text}");
        }
    }
}
