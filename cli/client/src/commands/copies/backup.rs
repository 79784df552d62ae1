//! `fluvial backup`, `fluvial restore`: create and restore dataset snapshots.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use clap::error::ErrorKind;
use fluvial_kinds::answers::locations::RepositoryCommand;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::databackup::{DataBackup, DataBackupSpec};
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, DataRestoreSpec, MemberDirectory};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::resource::Resource;
use kube::Client;

use super::backup_locations::{self, RepositoryAccess};
use crate::commands::common::operation;
use crate::commands::common::places::{self, FilterArgs};
use crate::commands::data::dataset::recover;
use crate::kinds::in_path;
use crate::left_out::Consent;
use crate::location::is_location;
use crate::{client, output};

#[derive(Debug, Args)]
pub struct Backup {
    /// A folder such as ./photos, a URI such as `s3://raw/photos`, or a dataset. NAME@REF is one of its versions.
    #[arg(value_name = "SOURCE", value_parser = super::sync::source)]
    dataset: String,
    /// The repository: a folder, a URI or a BackupRepository. An empty place becomes one. With a folder or a URI at
    /// either end, the command waits, and starts a local fleet if none is configured.
    #[arg(long = "to", visible_alias = "repository")]
    repository: String,
    #[command(flatten)]
    access: RepositoryAccess,
    #[command(flatten)]
    filter: FilterArgs,
    /// Check the repository's structure afterwards.
    #[arg(long)]
    check: bool,
    /// If the source cannot be listed, back up a copy of its last known version instead of failing.
    #[arg(long)]
    allow_stale: bool,
    /// Only show the plan.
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
const BACKUP_OPTIONS: [&str; 14] = [
    "repository",
    "snapshot",
    "from",
    "directory",
    "paths",
    "parallelism",
    "schedule",
    "name",
    "password",
    "profile",
    "endpoint_url",
    "no_sign_request",
    "options",
    "secret_options",
];

#[derive(Debug, Args)]
pub struct Restore {
    /// A file or directory such as ./photos/cat.jpg, which lies in a source or a copy. Or the folder or URI of a
    /// backup repository. Or the dataset to restore a backup into, which is created if it does not exist.
    #[arg(value_name = "PATH|REPOSITORY|DATASET")]
    dataset: String,
    /// The version of a PATH: a time such as yesterday, a number or a tag. Default for a deleted file: its last
    /// version.
    #[arg(long, value_name = "WHEN", conflicts_with_all = BACKUP_OPTIONS)]
    at: Option<String>,
    /// Replace a PATH that exists. By default, the earlier version is put beside it.
    #[arg(long, conflicts_with_all = BACKUP_OPTIONS)]
    force: bool,
    /// Where a backup goes: a new or empty folder or URI, or a Storage. For a PATH, another place.
    #[arg(long, value_name = "TARGET", conflicts_with = "directory")]
    to: Option<String>,
    #[command(flatten)]
    access: RepositoryAccess,
    /// The folder, URI or BackupRepository that has the backup of a DATASET.
    #[arg(long)]
    repository: Option<String>,
    /// A snapshot ID or a prefix of one. Default: the dataset's newest snapshot.
    #[arg(long)]
    snapshot: Option<String>,
    /// Restore the newest snapshot of this dataset. A REPOSITORY needs it if it has the backups of several.
    #[arg(long, value_name = "NAMESPACE/NAME")]
    from: Option<String>,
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
    /// Only show the plan. For a backup, this reads neither its files nor the target.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// The refusal of options that a command on named objects would ignore.
const ONLY_FOR_LOCATIONS: &str =
    "--password, options and filters are for folders and URIs: a dataset, a repository and a Storage have their own";

impl Backup {
    pub(crate) fn has_locations(&self) -> bool {
        is_location(&self.dataset) || is_location(&self.repository)
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.dry_run
    }
}

/// Runs a backup that has a folder or a URI at one end at least.
async fn back_up_location(client: &Client, arguments: &Backup) -> Result<()> {
    let Backup { dataset, repository, access, filter, check, allow_stale, dry_run, schedule, start, .. } = arguments;
    let namespace = in_path("namespace", start.namespace.of(client))?;
    let (sources, targets) = (std::slice::from_ref(dataset), std::slice::from_ref(repository));
    places::refuse_bare_folders(client, namespace, sources, &[]).await?;
    if !is_location(dataset) {
        crate::commands::common::times::explain_time(client, namespace, split_reference(dataset)).await;
    }
    let common = schedule.common(start);
    let spec = DataBackupSpec { check: *check, allow_stale: *allow_stale, common, ..DataBackupSpec::default() };
    let backup = operation::to_create(&DataBackup::new(namespace, start.name.as_deref().unwrap_or_default(), spec))?;
    let mut request = access.request(client, sources, targets, RepositoryCommand::Backup(backup)).await?;
    filter.apply(&mut request);
    request.dry_run = *dry_run;
    backup_locations::run(client, namespace, &request, &DataBackup::INFO, start).await
}

/// Runs `fluvial backup`. A dry run always waits, since its result is the plan.
pub(crate) async fn run(client: &Client, arguments: Backup) -> Result<()> {
    if arguments.has_locations() {
        return Box::pin(back_up_location(client, &arguments)).await;
    }
    ensure!(arguments.access.is_empty() && arguments.filter.is_empty(), ONLY_FOR_LOCATIONS);
    let Backup { dataset, repository, check, allow_stale, dry_run, schedule, start, .. } = arguments;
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
    /// Whether the command names any folder or URI.
    pub(crate) fn has_location(&self) -> bool {
        is_location(&self.dataset) || self.repository.iter().chain(&self.to).any(|text| is_location(text))
    }

    /// Whether the argument, which is a folder or a URI, is a repository and not a path to recover.
    async fn names_repository(&self, kubeconfig: Option<PathBuf>) -> Result<bool> {
        if self.repository.is_some() || self.at.is_some() || self.force {
            return Ok(false);
        }
        if self.access.has_password() {
            return Ok(true);
        }
        if self.to.is_none() && self.directory.is_none() && self.access.is_empty() {
            return Ok(false);
        }
        // A user who may not see repositories can still recover a path.
        let names = backup_locations::names_at(&client::connect(kubeconfig).await?, &self.dataset).await;
        Ok(names.is_ok_and(|names| !names.is_empty()))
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
    if has_backup_name_option
        || has_backup_restore_option
        || !arguments.access.is_empty()
        || start.output != output::Form::Table
    {
        return Err(usage_error(
            "a path takes only --at, --to, --force and --dry-run, and is read with the keys of its sync; \
             a repository's folder or URI needs --password",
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
    // Restoring a backup needs a repository and a destination.
    let (dataset, repository) = if is_location(&arguments.dataset) {
        if !Box::pin(arguments.names_repository(kubeconfig.clone())).await? {
            return restore_path(kubeconfig, &arguments).await;
        }
        (String::new(), arguments.dataset.clone())
    } else if let Some(repository) = &arguments.repository {
        (arguments.dataset.clone(), repository.clone())
    } else {
        let name = &arguments.dataset;
        return Err(usage_error(&format!("for a file, write ./{name}; the backup of a dataset needs --repository")));
    };
    let has_location = arguments.has_location();
    ensure!(has_location || arguments.access.is_empty(), ONLY_FOR_LOCATIONS);
    if arguments.to.is_none() && arguments.directory.is_none() {
        return Err(usage_error("a backup needs --to with a folder, a URI or a Storage, or --directory"));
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
        dataset,
        snapshot: arguments.snapshot.unwrap_or_default(),
        from_dataset: arguments.from.unwrap_or_default(),
        paths: arguments.paths.iter().map(|path| path.trim_start_matches("./").to_owned()).collect(),
        directory,
        parallelism: arguments.parallelism,
        common: CommonSpec { dry_run: arguments.dry_run, ..arguments.schedule.common(&arguments.start) },
        ..DataRestoreSpec::default()
    };
    if has_location {
        let (access, start) = (&arguments.access, &arguments.start);
        let namespace = in_path("namespace", start.namespace.of(&client))?;
        let name = start.name.as_deref().unwrap_or_default();
        let command = RepositoryCommand::Restore(operation::to_create(&DataRestore::new(namespace, name, spec))?);
        let mut request = access.request(&client, &[repository], arguments.to.as_slice(), command).await?;
        request.dry_run = arguments.dry_run;
        return Box::pin(backup_locations::run(&client, namespace, &request, &DataRestore::INFO, start)).await;
    }
    let spec = DataRestoreSpec { repository, storage: arguments.to.unwrap_or_default(), ..spec };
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
