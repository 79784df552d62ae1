//! `fluvial dataset set-source|rename|annotate`: changes a dataset's sources or its name, together with its Secret and
//! the objects that refer to it, or what the catalog says about it.
//!
//! Invariant: a rename deletes the old dataset last, so an interrupted one loses nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::{is_system_secret, system_secret_name};
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::{Dataset, annotations, models, table_names};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::meta::{DESCRIPTION, LAST_APPLIED, OWNER, ObjectMeta};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use http::Method;
use kube::Client;
use serde_json::json;

use super::common::{options_secret, path, totals, wait_for_scan};
use super::consequences::{self, Asked};
use super::mounts;
use super::share::Shares;
use crate::args::{Namespace, duration};
use crate::client::{self, JSON};
use crate::commands::common::operation;
use crate::commands::common::options::{self, Options, OptionsSecret};
use crate::commands::objects::delete;
use crate::kinds::in_path;
use crate::{objects, output};

#[derive(Debug, Args)]
pub struct SetSource {
    name: String,
    /// The new sources, as for `dataset create`. Each keeps the patterns of the old source at its path, and its options
    /// if the scheme is the same.
    #[arg(long = "source", visible_alias = "mount", value_name = "URI[=PATH]", required_unless_present_any = ["options", "secret_options", "include", "exclude", "follow_links", "clear_filters", "cloud", "region", "clusters"])]
    mounts: Vec<String>,
    /// A cluster that has the folders, in place of the one that first listed them. May be repeated for a shared file
    /// system.
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    filter: mounts::Filter,
    #[command(flatten)]
    place: mounts::Place,
    /// Remove the earlier --include and --exclude patterns. Otherwise each list stays unless it is given again.
    #[arg(long)]
    clear_filters: bool,
    #[command(flatten)]
    namespace: Namespace,
    /// Wait until the new sources are listed, and print the totals.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

#[derive(Debug, Args)]
pub struct Rename {
    name: String,
    new_name: String,
    #[command(flatten)]
    namespace: Namespace,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
pub struct Annotate {
    name: String,
    /// Whom to ask about it, such as a team or an address. It grants nothing. If empty, the creator is the owner.
    #[arg(long, value_name = "TEXT", group = "changes")]
    owner: Option<String>,
    /// What the dataset holds.
    #[arg(long, value_name = "TEXT", group = "changes")]
    description: Option<String>,
    /// Whether agents read its tables and its README after each scan.
    #[arg(long, value_name = "BOOL", group = "changes")]
    read_contents: Option<bool>,
    /// The name by which `mount --models` and pods find the model that it holds.
    #[arg(long, value_name = "ORG/NAME", group = "changes")]
    model: Option<String>,
    /// Its name in a warehouse, by which OpenLineage events find it, such as postgres://db:5432/shop.public.orders. May
    /// be repeated, and replaces the earlier names.
    #[arg(long = "table-name", value_name = "WAREHOUSE/TABLE", group = "changes")]
    tables: Vec<String>,
    /// The price of keeping a GB in its sources for a month. If empty, that of a Storage that contains them.
    #[arg(long, value_name = "AMOUNT", group = "changes")]
    price_per_gb_month: Option<String>,
    #[command(flatten)]
    namespace: Namespace,
}

/// Runs `fluvial dataset annotate`: sets the dataset's owner, its description, its names as a model or a table, its
/// price, or whether its tables are read. An empty text removes its annotation.
pub(super) async fn annotate(client: &Client, arguments: Annotate) -> Result<()> {
    let Annotate { name, owner, description, read_contents, model, tables, price_per_gb_month, namespace } = arguments;
    let annotation_values = [
        (OWNER, owner),
        (DESCRIPTION, description),
        (models::MODEL, model),
        (table_names::TABLE_NAMES, (!tables.is_empty()).then(|| tables.join(","))),
        (annotations::PRICE_PER_GB_MONTH, price_per_gb_month),
        (annotations::READ_CONTENTS, read_contents.map(|reads| reads.to_string())),
    ];
    let mut changes = BTreeMap::new();
    for (key, value) in annotation_values {
        let Some(text) = value else { continue };
        // An empty text becomes null, which removes the annotation in a merge patch.
        changes.insert(key, if text.is_empty() { None } else { Some(text) });
    }
    let patch = json!({ "metadata": { "annotations": changes } });
    client::patch(client, &path(namespace.of(client), &name)?, &patch).await?;
    output::print(&format!("dataset.data.fluid.io/{name} annotated"))
}

/// The scheme of a source's URI, such as `s3` or `file`. Empty if it has none.
fn scheme(mount: &Mount) -> &str {
    mount.mount_point.split_once("://").map_or("", |(scheme, _)| scheme)
}

/// Runs `fluvial dataset set-source`: changes a dataset's sources, or their options and filters, and warns of the
/// effects on its copies.
pub(super) async fn set_source(client: &Client, arguments: SetSource) -> Result<()> {
    let namespace = in_path("namespace", arguments.namespace.of(client))?;
    let name = &arguments.name;
    let options = arguments.options.sorted()?;
    let dataset = objects::require::<Dataset>(client, namespace, name).await?;
    let old_mounts = &dataset.spec.mounts;

    // Compute the new sources (the `mounts` of the spec).
    let mut mounts = if arguments.mounts.is_empty() { old_mounts.clone() } else { mounts::read(&arguments.mounts)? };
    let new_secret = options_secret(namespace, name, options.secret.clone());
    let is_local = |mount: &Mount| scheme(mount) == "file" || scheme(mount) == "pvc";
    let all_local = mounts.iter().all(is_local);
    for mount in &mut mounts {
        inherit_settings(mount, old_mounts);
        if arguments.clear_filters {
            mount.include.clear();
            mount.exclude.clear();
        }
        arguments.filter.apply(mount);
        arguments.place.apply(mount);
        // If a dataset has both folders and remote stores, the options are meant for the remote stores.
        if all_local || !is_local(mount) {
            mount.options.extend(options.plain.clone());
            mount.encrypt_options.retain(|option| !options.secret.contains_key(&option.name));
            let with_namespace = false;
            mount.encrypt_options.extend(new_secret.references(with_namespace));
        }
    }

    // Build the patch. `scan_request` stays empty unless a scan must be requested explicitly.
    let path = path(namespace, name)?;
    let mut patch = json!({ "spec": { "mounts": mounts } });
    let mut scan_request = String::new();
    let has_secrets = !options.secret.is_empty();
    if has_secrets || !arguments.clusters.is_empty() {
        // New clusters, and new values in the same Secret, do not change the spec and so trigger no scan. Request one
        // explicitly.
        scan_request = jiff::Timestamp::now().to_string();
        patch["metadata"] = json!({ "annotations": { annotations::REQUESTED: scan_request } });
    }
    if !arguments.clusters.is_empty() {
        patch["metadata"]["annotations"][annotations::SOURCE_CLUSTERS] = arguments.clusters.join(",").into();
    }
    if has_secrets {
        // Make a dry run of the patch first, so that a refusal leaves the Secret as it was. Then store the Secret
        // before the real patch, whose scan needs the new keys.
        let dry_run_path = client::with_query(&path, [("dryRun", "All")]);
        let dataset = client::patch(client, &dry_run_path, &patch).await?;
        new_secret.add_to_stored(client, &dataset).await?;
    }

    // Apply the patch, and warn of its side effects.
    client::patch(client, &path, &patch).await?;
    let outcome = if mounts == *old_mounts && scan_request.is_empty() { "unchanged" } else { "configured" };
    output::print(&format!("dataset.data.fluid.io/{name} {outcome}"))?;
    let requested_changes =
        Asked { mounts: !arguments.mounts.is_empty(), secrets: has_secrets, no_filters: arguments.clear_filters };
    for warning in consequences::of(&dataset, &mounts, requested_changes) {
        eprintln!("warning: {}", text::plain(&warning));
    }
    if arguments.wait {
        output::print(&totals(name, &wait_for_scan(client, namespace, name, arguments.timeout, &scan_request).await?))?;
    }
    Ok(())
}

/// Gives `mount` the settings of the source that it replaces at the same path, if there is one.
///
/// If the kind of store changes, the options no longer apply, and only the filters are inherited.
fn inherit_settings(mount: &mut Mount, old_mounts: &[Mount]) {
    let Some(old_mount) = old_mounts.iter().find(|old| old.tree_path() == mount.tree_path()) else { return };
    *mount = if scheme(old_mount) == scheme(mount) {
        Mount { mount_point: mount.mount_point.clone(), ..old_mount.clone() }
    } else {
        Mount { include: old_mount.include.clone(), exclude: old_mount.exclude.clone(), ..mount.clone() }
    };
}

/// Renames a dataset: creates a new one with the same spec and secrets, moves everything over, and deletes the old one.
pub(super) async fn rename(client: &Client, Rename { name, new_name, namespace }: Rename) -> Result<()> {
    let namespace = in_path("namespace", namespace.of(client))?;
    let old_dataset: Dataset = objects::require(client, namespace, &name).await?;
    check_unused(client, &old_dataset).await.with_context(|| format!("dataset \"{name}\" cannot be renamed"))?;
    // The caches of the old name are emptied, so none of them may be a last copy.
    let trial = delete::copies::CopyOptions::default().try_out(client, &path(namespace, &name)?).await;
    trial.with_context(|| format!("dataset \"{name}\" cannot be renamed, which deletes it under its old name"))?;
    let mut new_dataset = Dataset::new(namespace, in_path("dataset", &new_name)?, old_dataset.spec.clone());
    new_dataset.metadata.labels.clone_from(&old_dataset.metadata.labels);
    new_dataset.metadata.annotations.clone_from(&old_dataset.metadata.annotations);
    new_dataset.metadata.annotations.remove(LAST_APPLIED);
    // Record the old owner explicitly. Otherwise the user who renames the dataset would own it, as its new creator.
    new_dataset
        .metadata
        .annotations
        .extend(old_dataset.metadata.owner().map(|owner| (OWNER.to_owned(), owner.to_owned())));
    // Drop any request to compute digests. The old dataset has handled it already, but the new one would take it for a
    // fresh request.
    new_dataset.metadata.annotations.remove(annotations::DIGESTS_REQUESTED);

    // Copy the secret options into a Secret for the new name, and point the spec's references at it.
    let mut keys = old_dataset.spec.mounts.iter().flat_map(|mount| &mount.encrypt_options);
    let has_system_secret =
        keys.any(|option| is_system_secret(&old_dataset.metadata, &option.value_from.secret_key_ref));
    let secret_of = |name: &str, values| {
        if has_system_secret {
            OptionsSecret::new(SYSTEM_NAMESPACE, system_secret_name(namespace, name), format!("dataset.{name}"), values)
        } else {
            options_secret(namespace, name, values)
        }
    };
    let old_secret = secret_of(&name, BTreeMap::new());
    let secret_values = old_secret.stored(client).await?;
    let new_secret = secret_of(&new_name, secret_values.clone());
    let mount_options = new_dataset.spec.mounts.iter_mut().flat_map(|mount| &mut mount.encrypt_options);
    for option in mount_options.chain(&mut new_dataset.spec.shared_encrypt_options) {
        let reference = &mut option.value_from.secret_key_ref;
        if reference.name == old_secret.name() && secret_values.contains_key(&reference.key) {
            new_secret.name().clone_into(&mut reference.name);
        }
    }

    // Create the new dataset, and only then move everything over and delete the old one.
    let object = new_dataset.to_value().context("writing the dataset as JSON")?;
    let created =
        options::create_with(client, &objects::path(&Dataset::INFO, namespace, None), &object, &new_secret).await?;
    let new_dataset = objects::decode::<Dataset>(&created)?;
    move_to_new_dataset(client, &old_dataset, &new_dataset)
        .await
        .with_context(|| format!("\"{new_name}\" was created, but \"{name}\" still exists"))?;
    output::print(&format!("dataset.data.fluid.io/{name} renamed to {new_name}"))
}

/// Fails if the dataset cannot be renamed: it is defined in Kubernetes, is mounted, or is used by an unfinished
/// operation.
async fn check_unused(client: &Client, dataset: &Dataset) -> Result<()> {
    let namespace = &dataset.metadata.namespace;
    let name = dataset.metadata.name.as_str();
    if let Some(cluster) = fluvial_kinds::registration::cluster_of(dataset) {
        bail!("it is defined in the Kubernetes cluster \"{cluster}\"");
    }
    for mount in objects::list::<DatasetMount>(client, namespace).await? {
        ensure!(
            mount.spec.dataset != name,
            "it is mounted: run `fluvial unmount {} -n {namespace}` first",
            mount.metadata.name
        );
    }
    for info in OPERATIONS {
        let list = client::get(client, &objects::path(info, namespace, None), JSON).await?;
        for item in
            list["items"].as_array().into_iter().flatten().filter(|item| item["status"]["finishedTime"].is_null())
        {
            // Check the operation itself and, for a flow, each of its steps.
            let mut steps = item["spec"]["steps"].as_array().into_iter().flatten().chain([item]);
            let uses = steps.any(|step| operation::dataset_of(step) == Some(name));
            ensure!(!uses, "operation {} uses it: wait for it or delete it", item["metadata"]["name"]);
        }
    }
    Ok(())
}

/// Patches a Placement or CopyRule, whose list of datasets is `names`, to name the dataset `new` instead of `old`. Does
/// nothing if the list lacks `old`.
async fn rename_in_list(
    client: &Client,
    info: &KindInfo,
    object: &ObjectMeta,
    mut names: Vec<String>,
    old: &Dataset,
    new: &Dataset,
) -> Result<()> {
    let old_name = &old.metadata.name;
    let new_name = &new.metadata.name;
    if names.contains(old_name) {
        names.retain(|name| name != old_name && name != new_name);
        names.push(new_name.clone());
        let path = objects::path(info, &object.namespace, Some(&object.name));
        let patch = json!({ "spec": { "datasets": { "names": names } } });
        client::patch(client, &path, &patch).await?;
    }
    Ok(())
}

/// Replaces the old name in the CopyRules that list it. Call this after the copies were transferred to the new dataset,
/// or the rules would make new copies.
async fn rename_in_rules(client: &Client, old: &Dataset, new: &Dataset) -> Result<()> {
    for rule in objects::list::<CopyRule>(client, &old.metadata.namespace).await? {
        rename_in_list(client, &CopyRule::INFO, &rule.metadata, rule.spec.datasets.names, old, new).await?;
    }
    Ok(())
}

/// Finishes a rename: moves the shares, placements, copies, history and rules of the dataset `old` to `new`, and
/// deletes `old`.
///
/// If the user may not move the shares, history or rules, there is only a warning. A failure to move copies is an
/// error.
async fn move_to_new_dataset(client: &Client, old: &Dataset, new: &Dataset) -> Result<()> {
    let namespace = &old.metadata.namespace;
    let name = &old.metadata.name;
    match Shares::read(client, old).await {
        Ok(shares) if shares.subjects.is_empty() => {}
        Ok(shares) => {
            let mut new_shares = Shares::read(client, new).await?;
            new_shares.subjects = shares.subjects;
            new_shares.save(client).await?;
        }
        Err(error) if client::is_forbidden(&error) => {
            eprintln!("warning: you may not read its shares, so they are not carried over")
        }
        Err(error) => return Err(error),
    }
    for placement in objects::list::<Placement>(client, namespace).await? {
        rename_in_list(client, &Placement::INFO, &placement.metadata, placement.spec.datasets.names, old, new).await?;
    }
    // Transfer the copies (`homes`) and the history of versions.
    if let Some(status) = old.status.as_ref().filter(|status| !status.homes.is_empty() || !status.versions.is_empty()) {
        let copies_path = format!("{}/copies", path(namespace, name)?);
        let transfer_url = client::with_query(&copies_path, [("to", new.metadata.name.as_str())]);
        match client::write(client, Method::POST, &transfer_url, None).await {
            Err(failure) if failure.code() == Some(403) && status.homes.is_empty() => {
                eprintln!("warning: its history is not carried over: {failure}")
            }
            outcome => _ = outcome.context("transferring its copies and history")?,
        }
    }
    let is_unprotected = old.status.as_ref().is_none_or(|status| status.protection.is_none());
    match rename_in_rules(client, old, new).await {
        // No rule protects the dataset, so it does not matter that the user may not access rules.
        Err(error) if client::is_forbidden(&error) && is_unprotected => {}
        Err(error) => eprintln!("warning: rules that name \"{name}\" no longer protect it: {error:#}"),
        Ok(()) => {}
    }
    // The hub would take the old dataset's caches for last copies, now that the new dataset has its copies.
    delete::remove(client, &client::with_query(&path(namespace, name)?, [("allowLoss", "true")])).await.map(drop)
}
