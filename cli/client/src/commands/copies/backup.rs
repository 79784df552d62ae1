//! `fluvial backup`, `fluvial restore`: create and restore dataset snapshots.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use clap::error::ErrorKind;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::databackup::{DataBackup, DataBackupSpec};
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, DataRestoreSpec, MemberDirectory};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::resource::Resource;
use kube::Client;

use crate::commands::common::{migration, operation};
use crate::commands::data::dataset::recover;
use crate::kinds::in_path;
use crate::left_out::Consent;
use crate::location::is_location;
use crate::{client, output};

#[derive(Debug, Args)]
pub struct Backup {
    /// The dataset, or NAME@REF for one of its versions.
    #[arg(value_parser = migration::dataset_or_version)]
    dataset: String,
    /// The BackupRepository.
    #[arg(long)]
    repository: String,
    /// Check the repository's structure afterwards.
    #[arg(long)]
    check: bool,
    /// If the source cannot be listed, back up a copy of its last known version instead of failing.
    #[arg(long)]
    allow_stale: bool,
    /// Only show which cluster would run the backup, and where it would write.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// The options of `restore` that are only for backups.
const BACKUP_OPTIONS: [&str; 8] =
    ["repository", "snapshot", "from", "directory", "paths", "parallelism", "schedule", "name"];

#[derive(Debug, Args)]
pub struct Restore {
    /// A file or directory such as ./photos/cat.jpg, which lies in a source or a copy. Or the dataset to restore a
    /// backup into, which is created if it does not exist.
    #[arg(value_name = "PATH|DATASET")]
    dataset: String,
    /// The version of a PATH: a time such as yesterday, a number or a tag. Default for a deleted file: its last
    /// version.
    #[arg(long, value_name = "WHEN", conflicts_with_all = BACKUP_OPTIONS)]
    at: Option<String>,
    /// Replace a PATH that exists. By default, the earlier version is put beside it.
    #[arg(long, conflicts_with_all = BACKUP_OPTIONS)]
    force: bool,
    /// The BackupRepository that has the dataset's backup.
    #[arg(long)]
    repository: Option<String>,
    /// A snapshot ID or a prefix of one. Default: the dataset's newest snapshot.
    #[arg(long)]
    snapshot: Option<String>,
    /// Restore the newest snapshot of this other dataset.
    #[arg(long, value_name = "NAMESPACE/NAME")]
    from: Option<String>,
    /// The Storage that receives the restored backup, or another place for a PATH.
    #[arg(long, value_name = "TARGET", conflicts_with = "directory")]
    to: Option<String>,
    /// Restore into this empty or new directory on a member instead; Fluvial does not track it.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// The member that has the directory. Optional if the fleet has only one.
    #[arg(long, requires = "directory")]
    cluster: Option<String>,
    /// A file or directory to restore; everything if none is given.
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// Parallel streams; 16 if not given.
    #[arg(long)]
    parallelism: Option<u32>,
    /// Only show the plan. For a backup, this reads neither the snapshot nor the target.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// Runs `fluvial backup`. A dry run always waits, since its result is the plan.
pub(crate) async fn run(client: &Client, arguments: Backup) -> Result<()> {
    let Backup { dataset, repository, check, allow_stale, dry_run, schedule, start, left_out: _ } = arguments;
    let (dataset, version) = split_reference(&dataset);
    crate::commands::common::times::explain_time(client, start.namespace.of(client), (dataset, version)).await;
    let spec = DataBackupSpec {
        dataset: dataset.to_owned(),
        version: version.unwrap_or_default().to_owned(),
        repository,
        check,
        allow_stale,
        common: CommonSpec { dry_run, ..schedule.common(&start) },
        ..DataBackupSpec::default()
    };
    let start = operation::StartArgs { wait: start.wait || dry_run, ..start };
    let operation = DataBackup::new(start.namespace.of(client), "", spec);
    create(client, operation, dataset, &start).await
}

impl Restore {
    /// Whether the argument is a file or directory to recover, and not the name of a dataset to restore from a backup.
    pub(crate) fn has_location(&self) -> bool {
        is_location(&self.dataset)
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.dry_run
    }
}

fn usage_error(message: &str) -> anyhow::Error {
    clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("{message}\n")).into()
}

/// Restores an earlier version of a file or directory, after refusing the options that apply only to backups.
async fn restore_path(kubeconfig: Option<PathBuf>, arguments: &Restore) -> Result<()> {
    let Restore { repository, snapshot, from, directory, paths, parallelism, dry_run, schedule, start, .. } = arguments;
    let has_backup_name_option = [repository, snapshot, from, &start.name].iter().any(|option| option.is_some());
    let has_backup_restore_option =
        directory.is_some() || !paths.is_empty() || parallelism.is_some() || schedule.is_set();
    if has_backup_name_option || has_backup_restore_option || start.output != output::Form::Table {
        return Err(usage_error(
            "a path takes only --at, --to, --force and --dry-run; to restore a backup, name its dataset",
        ));
    }
    let client = client::connect(kubeconfig).await?;
    let to = arguments.to.as_deref().map(Path::new);
    let request = recover::Request {
        place: &arguments.dataset,
        at: arguments.at.as_deref(),
        to,
        force: arguments.force,
        dry_run: *dry_run,
    };
    Box::pin(recover::run(&client, in_path("namespace", start.namespace.of(&client))?, request)).await
}

/// Runs `fluvial restore`: recovers a path, or creates a `DataRestore` from a backup repository.
pub(crate) async fn restore(kubeconfig: Option<PathBuf>, arguments: Restore) -> Result<()> {
    if arguments.has_location() {
        return restore_path(kubeconfig, &arguments).await;
    }

    // Restoring a backup needs a repository and a destination.
    let Some(repository) = arguments.repository else {
        let name = &arguments.dataset;
        return Err(usage_error(&format!("for a file, write ./{name}; the backup of a dataset needs --repository")));
    };
    if arguments.to.is_none() && arguments.directory.is_none() {
        return Err(usage_error("a backup needs --to STORAGE or --directory"));
    }
    let client = client::connect(kubeconfig).await?;
    // A destination directory is on the given cluster, or on the fleet's only cluster.
    let directory = match arguments.directory {
        Some(directory) => {
            let cluster = match arguments.cluster {
                Some(cluster) => cluster,
                None => crate::commands::fleet::cluster::only(&client).await?,
            };
            let path = std::path::absolute(&directory).context("reading the directory")?;
            let Some(path) = path.to_str() else { bail!("directory {}: it is not UTF-8", directory.display()) };
            Some(MemberDirectory { cluster, path: path.to_owned() })
        }
        None => None,
    };

    // Create the operation. A dry run always waits, since its result is the plan.
    let spec = DataRestoreSpec {
        dataset: arguments.dataset.clone(),
        repository,
        snapshot: arguments.snapshot.unwrap_or_default(),
        from_dataset: arguments.from.unwrap_or_default(),
        paths: arguments.paths.iter().map(|path| path.trim_start_matches("./").to_owned()).collect(),
        storage: arguments.to.unwrap_or_default(),
        directory,
        parallelism: arguments.parallelism,
        common: CommonSpec { dry_run: arguments.dry_run, ..arguments.schedule.common(&arguments.start) },
    };
    let start = operation::StartArgs { wait: arguments.start.wait || arguments.dry_run, ..arguments.start };
    let operation = DataRestore::new(start.namespace.of(&client), "", spec);
    create(&client, operation, &arguments.dataset, &start).await
}

/// Creates the operation `request`, and waits for it if `--wait` is given. Without `--name`, the hub generates a name
/// that starts with the name of `dataset`.
async fn create<R: Resource>(
    client: &Client,
    mut request: R,
    dataset: &str,
    start: &operation::StartArgs,
) -> Result<()> {
    let namespace = in_path("namespace", start.namespace.of(client))?.to_owned();
    match &start.name {
        Some(name) => request.meta_mut().name.clone_from(name),
        None => request.meta_mut().generate_name = format!("{dataset}-"),
    }
    let operation::Made { name, stored: created } = operation::make(client, &request).await?;
    operation::report_created(client, (&R::INFO, &namespace, &name), &created, start).await
}
