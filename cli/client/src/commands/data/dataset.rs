//! `fluvial dataset`: create and inspect datasets.

mod change;
mod common;
mod consequences;
mod copy;
mod erase;
mod file_history;
mod located;
mod mounts;
pub(crate) mod recover;
mod s3;
mod share;
pub(crate) mod tree;
mod versions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec, annotations};
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::meta::{DESCRIPTION, OWNER};
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::json;

use self::common::{RequestedScan, request_scan, wait_for_digests, wait_for_scan, warn_if_only_links};
pub(crate) use self::common::{name_and_version, options_secret, path, scanned, totals, try_scan};
pub(crate) use self::mounts::target_uri;
use crate::args::{Namespace, duration, pair};
use crate::client;
use crate::commands::common::options::{self, Options, SplitOptions};
use crate::commands::common::report;
use crate::commands::objects::delete;
use crate::kinds::in_path;
use crate::{objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a dataset from one or more sources.
    Create(Create),
    /// List a directory of a dataset, a folder or a URI.
    Ls(tree::Ls),
    /// Write a file of a dataset, a folder or a URI to stdout.
    Cat(tree::Cat),
    /// Show what differs between two versions, or between two datasets.
    Diff(tree::Diff),
    #[command(flatten)]
    History(versions::Command),
    /// List the sources again and record a new version if they changed.
    Rescan(Rescan),
    /// List everything that the last scan left out or found unreadable, and what a cutover left out, with the reason.
    Report {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
        #[arg(short, long, value_enum, default_value_t)]
        output: report::Form,
    },
    /// Empty the caches of a dataset's external engines. They restart, and Vineyard loses its objects.
    Free {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
    },
    /// Copy a file or directory out of a dataset, or into a writable one.
    Cp(copy::Arguments),
    /// Print the S3 endpoint and temporary keys with which DuckDB, Polars, Spark or boto3 read a dataset.
    S3(s3::Arguments),
    /// Let users or groups read a dataset and mount it read-only. Without --with or --with-group, show who may.
    Share(share::Arguments),
    /// Revoke what `share` granted.
    Unshare(share::Arguments),
    /// Replace the sources of a dataset, their options, filters or credentials.
    SetSource(change::SetSource),
    /// Remove a dataset's copy from one Storage, once its source or another copy is known to have its versions.
    RemoveCopy {
        name: String,
        /// The Storage that has the copy.
        #[arg(long, value_name = "STORAGE")]
        from: String,
        /// Remove it even if it is the last copy of an earlier version or of archived files.
        #[arg(long)]
        allow_loss: bool,
        #[command(flatten)]
        namespace: Namespace,
        /// How long to wait; the removal continues afterwards.
        #[arg(long, default_value = "10m", value_parser = duration)]
        timeout: Duration,
    },
    /// Give a dataset another name. Its placements, shares and credentials move with it.
    Rename(change::Rename),
    /// Change a dataset's owner, description or model name, or whether its tables are read.
    Annotate(change::Annotate),
}

#[derive(Debug, Args)]
pub struct Rescan {
    name: String,
    #[command(flatten)]
    namespace: Namespace,
    /// Also read the files that have no digest, so that duplicates can be found without a copy.
    #[arg(long)]
    digests: bool,
    /// Do not wait for the scan.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// The default; accepted because other commands need it.
    #[arg(long, hide = true)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

#[derive(Debug, Args)]
pub struct Create {
    name: String,
    #[arg(long = "source", visible_alias = "mount", value_name = "URI[=PATH]", required = true, help = mounts::help())]
    mounts: Vec<String>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    filter: mounts::Filter,
    #[command(flatten)]
    place: mounts::Place,
    /// A cluster that has these folders. May be repeated for a shared file system. Default: the first that finds them.
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// How it may be mounted. Default: ReadOnlyMany.
    #[arg(long = "access-mode", value_name = "MODE", value_parser = ["ReadOnlyMany", "ReadWriteOnce", "ReadWriteMany"])]
    access_modes: Vec<String>,
    /// What the dataset holds, for `fluvial search` and SQL.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Whom to ask about it. Default: you.
    #[arg(long, value_name = "TEXT")]
    owner: Option<String>,
    /// Whether agents read its tables and its README after each scan. Default: true.
    #[arg(long, value_name = "BOOL")]
    read_contents: Option<bool>,
    /// A label of the dataset.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// Rescan the sources at this interval, such as 10m.
    #[arg(long, value_name = "DURATION")]
    rescan_every: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
    /// Wait until the sources are listed, and print the totals. If they cannot be read, no dataset is left behind.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    print: output::CreateOutput,
}

/// Runs a subcommand of `fluvial dataset`.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Create(arguments) => run_create(kubeconfig, arguments).await,
        Command::History(command) => Box::pin(versions::run(&client::connect(kubeconfig).await?, &command)).await,
        Command::Ls(arguments) => tree::ls(&client::connect(kubeconfig).await?, arguments).await,
        Command::Cat(arguments) => tree::cat(&client::connect(kubeconfig).await?, arguments).await,
        Command::Diff(arguments) => tree::diff(&client::connect(kubeconfig).await?, arguments).await,
        Command::Free { name, namespace } => free(&client::connect(kubeconfig).await?, &namespace, &name).await,
        Command::Cp(arguments) => copy::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::S3(arguments) => s3::run(&client::connect(kubeconfig).await?, arguments).await,
        Command::Share(arguments) => share::share(&client::connect(kubeconfig).await?, arguments).await,
        Command::Unshare(arguments) => share::unshare(&client::connect(kubeconfig).await?, arguments).await,
        Command::SetSource(arguments) => change::set_source(&client::connect(kubeconfig).await?, arguments).await,
        Command::Rename(arguments) => change::rename(&client::connect(kubeconfig).await?, arguments).await,
        Command::Annotate(arguments) => change::annotate(&client::connect(kubeconfig).await?, arguments).await,
        Command::Report { name, namespace, output } => {
            let client = client::connect(kubeconfig).await?;
            report::print(&client, &[path(namespace.of(&client), &name)?.into()], output).await
        }
        Command::RemoveCopy { name, from, allow_loss, namespace, timeout } => {
            let client = client::connect(kubeconfig).await?;
            let namespace = in_path("namespace", namespace.of(&client))?;
            Box::pin(delete::copies::remove_from(&client, namespace, &name, &from, allow_loss, timeout)).await
        }
        Command::Rescan(arguments) => rescan(&client::connect(kubeconfig).await?, arguments).await,
    }
}

/// Runs `fluvial dataset create`. With `--wait`, waits for the first scan, and deletes the dataset again if its sources
/// cannot be read.
async fn run_create(kubeconfig: Option<PathBuf>, arguments: Create) -> Result<()> {
    let mut mounts = mounts::read(&arguments.mounts)?;
    mounts.iter_mut().for_each(|mount| arguments.filter.apply(mount));
    mounts.iter_mut().for_each(|mount| arguments.place.apply(mount));
    let annotations = [
        (DESCRIPTION, arguments.description),
        (OWNER, arguments.owner),
        (annotations::READ_CONTENTS, arguments.read_contents.map(|reads| reads.to_string())),
    ];
    let request = CreateParams {
        name: arguments.name,
        mounts,
        annotations: annotations.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect(),
        labels: arguments.labels.into_iter().collect(),
        rescan_every: arguments.rescan_every,
        clusters: arguments.clusters,
        access_modes: arguments.access_modes,
        options: arguments.options.sorted()?,
    };

    // Create the dataset. If the name is taken, the error says how to change or delete the existing one.
    let client = client::connect(kubeconfig).await?;
    let namespace = arguments.namespace.of(&client);
    let name_arguments = format!("{} -n {namespace}", request.name);
    let advice = format!(
        "change it with `fluvial dataset set-source {name_arguments} --source URI`, or run `fluvial dataset delete \
                 {name_arguments}` first"
    );
    let creation = create(&client, namespace, request).await;
    let dataset = creation.map_err(|error| client::advise_if_exists(error, &advice))?;
    let name = &dataset.metadata.name;
    let created_message = format!("dataset.data.fluid.io/{name} created");
    if !arguments.wait {
        return arguments.print.print(&created_message, &dataset);
    }

    // Wait for the first scan, and print its totals.
    let any_scan_request = "";
    let scan_result = wait_for_scan(&client, namespace, name, arguments.timeout, any_scan_request).await;
    let advice = "correct the command and run it again, or create it anyway without --wait";
    let scanned_status = Box::pin(delete::undo_if_unusable(&client, &dataset, scan_result, advice)).await?;
    if !arguments.print.is_object() {
        output::print(&created_message)?;
    }
    let dataset = Dataset { status: Some(scanned_status.clone()), ..dataset.clone() };
    warn_if_only_links(&dataset, &scanned_status);
    arguments.print.print(&totals(name, &scanned_status), &dataset)
}

/// Runs `fluvial dataset rescan`: requests a scan and, unless `--no-wait` is given, waits for it and says whether it
/// found a new version.
async fn rescan(client: &Client, arguments: Rescan) -> Result<()> {
    let Rescan { name, namespace, digests, no_wait, timeout, .. } = arguments;
    let namespace = namespace.of(client);
    let RequestedScan { request, before } = request_scan(client, namespace, &name, digests).await?;
    if no_wait {
        return output::print(&format!("dataset.data.fluid.io/{name} is listed again"));
    }
    let old_status = before.status.unwrap_or_default();
    let new_status = wait_for_scan(client, namespace, &name, timeout, &request).await?;
    let root = new_status.root.as_deref().unwrap_or_default();
    let change_note = match new_status.version {
        number if new_status.rollback.is_some() => format!("; it stays rolled back to version {number}"),
        _ if old_status.root == new_status.root => "; nothing changed".to_owned(),
        number if old_status.version_numbered(number).is_some() => format!("; version {number} again"),
        number => format!("; a new version: {number}, root {root:.12}"),
    };
    output::print(&format!("{}{change_note}", totals(&name, &new_status)))?;
    if digests { Box::pin(wait_for_digests(client, namespace, &name, timeout, &request)).await } else { Ok(()) }
}

/// Requests that the dataset's external engines restart with empty caches. Fails if it has none.
async fn free(client: &Client, namespace: &Namespace, name: &str) -> Result<()> {
    let namespace = namespace.of(client);
    let patch =
        json!({ "metadata": { "annotations": { annotations::FREE_REQUESTED: jiff::Timestamp::now().to_string() } } });
    let dataset = client::patch(client, &path(namespace, name)?, &patch).await?;
    if dataset["status"]["engines"].is_null() {
        bail!(
            "no external engine serves dataset \"{name}\"; the native cache is freed when nothing places or mounts it"
        );
    }
    output::print(&format!("dataset.data.fluid.io/{name}: its engines restart with empty caches"))
}

/// The parameters of a new dataset.
#[derive(Debug, Default)]
pub(crate) struct CreateParams {
    pub name: String,
    /// The sources and their paths in the dataset.
    pub mounts: Vec<Mount>,
    pub annotations: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// The interval for periodic scans.
    pub rescan_every: Option<String>,
    /// The clusters that can read the dataset's local folders.
    pub clusters: Vec<String>,
    /// The access modes for mounts.
    pub access_modes: Vec<String>,
    /// The backend options. They apply to every remote source, or to all sources if all are local folders.
    pub options: SplitOptions,
}

/// Creates a dataset and the Secret for its secret options.
///
/// # Errors
/// If the hub rejects the request, in which case neither is created.
pub(crate) async fn create(client: &Client, namespace: &str, request: CreateParams) -> Result<Dataset> {
    let CreateParams { name, mut mounts, annotations, labels, rescan_every, clusters, access_modes, options } = request;
    let secret = options_secret(namespace, &name, options.secret);
    // If the dataset has both folders and remote stores, the options are meant only for the remote stores.
    let is_local = |mount: &Mount| ["file://", "pvc://"].iter().any(|scheme| mount.mount_point.starts_with(scheme));
    let all_local = mounts.iter().all(is_local);
    for mount in mounts.iter_mut().filter(|mount| all_local || !is_local(mount)) {
        mount.options.clone_from(&options.plain);
        let with_namespace = false;
        mount.encrypt_options = secret.references(with_namespace);
    }
    let mut dataset = Dataset::new(namespace, &name, DatasetSpec { mounts, access_modes, ..DatasetSpec::default() });
    dataset.metadata.labels = labels;
    dataset.metadata.annotations = annotations;
    dataset.metadata.annotations.extend(rescan_every.map(|every| (annotations::EVERY.to_owned(), every)));
    if !clusters.is_empty() {
        dataset.metadata.annotations.insert(annotations::SOURCE_CLUSTERS.to_owned(), clusters.join(","));
    }
    let object = dataset.to_value().context("writing the dataset as JSON")?;
    in_path("namespace", namespace)?;
    let path = objects::path(&Dataset::INFO, namespace, None);
    let created = options::create_with(client, &path, &object, &secret).await?;
    objects::decode::<Dataset>(&created)
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetStatus;

    use super::*;

    #[test]
    fn totals_are_one_line() {
        let status = DatasetStatus {
            files: 2,
            directories: 1,
            total_bytes: 3 << 20,
            source_cluster: Some("a".to_owned()),
            ..DatasetStatus::default()
        };
        assert_eq!(totals("d", &status), "d: 2 files, 1 directory, 3.0 MiB (3,145,728 bytes), listed by a");
    }
}
