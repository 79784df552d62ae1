//! `fluvial namespace allow`: adds to the AccessGrant that is named after a namespace.
//!
//! A grant allows a namespace to use *places*: clusters, Storages, repositories and folders. It has only one label
//! selector for each kind, so further selectors go into grants named `NAMESPACE.2` and so on. A grant that also applies
//! to other namespaces is never changed.

use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{ArgGroup, Args};
use fluvial_base::helpers::text::printable;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::identity::accessgrant::{AccessGrant, AccessGrantSpec, GrantedFolder, GrantedPath, OPEN};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::selector::LabelSelector;
use fluvial_kinds::sources::lending::ALL;
use http::Method;
use kube::Client;

use crate::client::{self, Failure, JSON};
use crate::{objects, output};

/// How many times a write is retried when someone else has changed the grant at the same time.
const MAX_CONFLICTS: usize = 16;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("places").args(["cluster", "storage", "repository", "folder", "host_network"]).required(true).multiple(true)))]
pub struct Arguments {
    namespace: String,
    /// A cluster that may hold its data and run its jobs: a name, KEY=VALUE for those with a label, or '*'. Can be
    /// repeated.
    #[arg(long)]
    cluster: Vec<String>,
    /// A Storage for its copies, given like a cluster. With NAME:PATH, also that path beyond the namespace's own
    /// prefix.
    #[arg(long)]
    storage: Vec<String>,
    /// A backup repository, given like a cluster.
    #[arg(long)]
    repository: Vec<String>,
    /// A folder to read, write and mount in, and its cluster; '*:PATH' for that path on each granted cluster. Can be
    /// repeated.
    #[arg(long, value_name = "CLUSTER:PATH")]
    folder: Vec<String>,
    /// A cluster, or '*', in which its users' jobs share the host's network and reach its local services. Can be
    /// repeated.
    #[arg(long, value_name = "CLUSTER")]
    host_network: Vec<String>,
    /// Take these places back instead. Work there pauses, caches are emptied, and copies stay.
    #[arg(long)]
    undo: bool,
    /// Take a cluster back even if a cache there has the last copy of a version.
    #[arg(long, requires = "undo")]
    allow_loss: bool,
}

/// The clusters, Storages, repositories and paths that the command has yet to grant, or to take back.
#[derive(Debug, Clone, Default, PartialEq)]
struct Wanted {
    clusters: Choice,
    storages: Choice,
    repositories: Choice,
    folders: Vec<GrantedFolder>,
    storage_paths: Vec<GrantedPath>,
    host_network: Vec<String>,
}

/// Objects of one kind, chosen by name or by label.
#[derive(Debug, Clone, Default, PartialEq)]
struct Choice {
    names: Vec<String>,
    selectors: Vec<LabelSelector>,
}

impl Choice {
    /// Adds an argument, which is either a label selector or a comma-separated list of names.
    fn add(&mut self, text: &str) -> Result<()> {
        if text.contains(['=', '(']) {
            self.selectors.push(LabelSelector::parse(text).map_err(|why| anyhow!(why))?);
        } else {
            move_new(&mut text.split(',').map(str::to_owned).collect(), &mut self.names);
        }
        Ok(())
    }

    /// Adds the cluster or Storage `name`, because a path in it is being granted. The wildcard `*` is skipped: it
    /// refers to the clusters or Storages that are granted already.
    fn add_owner(&mut self, name: &str) {
        if name != ALL {
            move_new(&mut vec![name.to_owned()], &mut self.names);
        }
    }

    /// Removes this choice from a grant's `names` and `selector`, and returns the part that the grant did not have.
    fn remove_from(&self, names: &mut Vec<String>, selector: &mut Option<LabelSelector>) -> Self {
        let mut granted_selectors = Vec::from_iter(selector.take());
        let rest = Self {
            names: remove_all(&self.names, names),
            selectors: remove_all(&self.selectors, &mut granted_selectors),
        };
        *selector = granted_selectors.pop();
        rest
    }

    /// Moves this choice into a grant's `names` and `selector`. A grant has only one selector, so selectors that differ
    /// from it stay in `self`, to go into another grant.
    fn move_to(&mut self, names: &mut Vec<String>, selector: &mut Option<LabelSelector>) {
        move_new(&mut self.names, names);
        if selector.is_none() {
            *selector = self.selectors.first().cloned();
        }
        self.selectors.retain(|wanted| selector.as_ref() != Some(wanted));
    }
}

/// Removes the `unwanted` items from `from`, and returns the ones that were not in it.
fn remove_all<T: PartialEq + Clone>(unwanted: &[T], from: &mut Vec<T>) -> Vec<T> {
    let rest = unwanted.iter().filter(|item| !from.contains(item)).cloned().collect();
    from.retain(|item| !unwanted.contains(item));
    rest
}

/// Empties `from` into `to`, skipping the items that `to` already has.
fn move_new<T: PartialEq>(from: &mut Vec<T>, to: &mut Vec<T>) {
    for item in from.drain(..) {
        if !to.contains(&item) {
            to.push(item);
        }
    }
}

impl Wanted {
    /// Collects the clusters, Storages, repositories and paths that the arguments name. A folder also adds its cluster,
    /// and a Storage path adds its Storage.
    fn parse(arguments: &Arguments) -> Result<Self> {
        let mut wanted = Self { host_network: arguments.host_network.clone(), ..Self::default() };
        arguments.cluster.iter().try_for_each(|text| wanted.clusters.add(text))?;
        arguments.repository.iter().try_for_each(|text| wanted.repositories.add(text))?;
        for text in &arguments.storage {
            if let Some((storage, path)) = text.split_once(':') {
                wanted.storages.add_owner(storage);
                wanted.storage_paths.push(GrantedPath { storage: storage.to_owned(), path: path.to_owned() });
            } else {
                wanted.storages.add(text)?;
            }
        }
        for text in &arguments.folder {
            let parts = text.split_once(':').filter(|(cluster, path)| path.starts_with('/') && !cluster.contains('='));
            let (cluster, path) = parts.with_context(|| {
                format!(
                    "--folder {}: write a cluster's name or *, and an absolute path: CLUSTER:/PATH",
                    printable(text)
                )
            })?;
            wanted.clusters.add_owner(cluster);
            wanted.folders.push(GrantedFolder { cluster: cluster.to_owned(), path: path.to_owned() });
        }
        Ok(wanted)
    }

    /// Collects what `--undo` takes back. Unlike [`Self::parse`], it leaves out the clusters and Storages that appear
    /// only as part of a folder or path.
    fn named_by(arguments: &Arguments) -> Result<Self> {
        let mut wanted = Self::parse(arguments)?;
        let is_named =
            |texts: &[String], name: &String| texts.iter().any(|text| text.split(',').any(|word| word == name));
        wanted.clusters.names.retain(|name| is_named(&arguments.cluster, name));
        wanted.storages.names.retain(|name| is_named(&arguments.storage, name));
        Ok(wanted)
    }

    /// Removes these clusters, Storages, repositories and paths from a grant. Returns those that the grant did not
    /// have.
    fn remove_from(&self, spec: &mut AccessGrantSpec) -> Self {
        Self {
            clusters: self.clusters.remove_from(&mut spec.clusters, &mut spec.cluster_selector),
            storages: self.storages.remove_from(&mut spec.storages, &mut spec.storage_selector),
            repositories: self.repositories.remove_from(&mut spec.repositories, &mut spec.repository_selector),
            folders: remove_all(&self.folders, &mut spec.folders),
            storage_paths: remove_all(&self.storage_paths, &mut spec.storage_paths),
            host_network: remove_all(&self.host_network, &mut spec.host_network),
        }
    }

    /// Adds these clusters, Storages, repositories and paths to a grant. Returns the selectors that did not fit,
    /// because the grant already has a different one.
    fn add_to(mut self, spec: &mut AccessGrantSpec) -> Self {
        self.clusters.move_to(&mut spec.clusters, &mut spec.cluster_selector);
        self.storages.move_to(&mut spec.storages, &mut spec.storage_selector);
        self.repositories.move_to(&mut spec.repositories, &mut spec.repository_selector);
        move_new(&mut self.folders, &mut spec.folders);
        move_new(&mut self.storage_paths, &mut spec.storage_paths);
        move_new(&mut self.host_network, &mut spec.host_network);
        self
    }
}

/// Runs `fluvial namespace allow`: adds clusters, Storages, repositories and folders to the grants that apply to this
/// namespace alone. With `--undo`, removes them instead.
pub(super) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let mut wanted_places = Wanted::parse(&arguments)?;
    let namespace = &arguments.namespace;
    if let Some(problem) = NameRule::Dns1123Label.problem(namespace) {
        return Err(anyhow!("namespace \"{}\": {problem}", printable(namespace)));
    }
    let client = client::connect(kubeconfig).await?;
    let empty_spec = AccessGrantSpec { namespaces: vec![namespace.clone()], ..AccessGrantSpec::default() };
    if arguments.undo {
        return take_back(&client, &empty_spec, &Wanted::named_by(&arguments)?, arguments.allow_loss).await;
    }

    // Fill the grants `NAMESPACE`, `NAMESPACE.2` and so on, until nothing is left. A grant holds only one selector of
    // each kind, so several may be needed.
    let mut grant_number = 1;
    let mut conflicts = 0;
    while wanted_places != Wanted::default() {
        let name = if grant_number == 1 { namespace.clone() } else { format!("{namespace}.{grant_number}") };
        let stored_grant = objects::get::<AccessGrant>(&client, "", &name).await?;
        let mut grant = stored_grant.clone().unwrap_or_else(|| AccessGrant::new("", &name, empty_spec.clone()));
        let is_for_this_namespace_alone =
            grant.spec.namespaces == empty_spec.namespaces && grant.spec.namespace_selector.is_none();
        if name != OPEN && is_for_this_namespace_alone {
            let remaining_places = wanted_places.clone().add_to(&mut grant.spec);
            match store(&client, &grant, stored_grant.as_ref(), arguments.allow_loss).await {
                // Someone else has changed the grant meanwhile, so read it again and retry.
                Err(error)
                    if conflicts < MAX_CONFLICTS && error.downcast_ref().and_then(Failure::code) == Some(409) =>
                {
                    conflicts += 1;
                    continue;
                }
                outcome => output::print(&format!("accessgrant.fluvial.io/{name} {}", outcome?))?,
            }
            wanted_places = remaining_places;
        }
        grant_number += 1;
    }
    Ok(())
}

/// Removes the `unwanted` clusters, Storages, repositories and paths from the grants that apply to this namespace
/// alone.
///
/// Fails without any change if one of them is not in those grants exactly as it was typed. `empty_spec` is an empty
/// grant for the namespace.
async fn take_back(client: &Client, empty_spec: &AccessGrantSpec, unwanted: &Wanted, allow_loss: bool) -> Result<()> {
    let grants = objects::list::<AccessGrant>(client, "").await?;
    let is_for_this_namespace_alone = |grant: &&AccessGrant| {
        grant.spec.namespaces == empty_spec.namespaces && grant.spec.namespace_selector.is_none()
    };

    // Compute the new grants first, and track which of the unwanted entries are in none of them.
    let mut changed_grants = Vec::new();
    let mut not_granted = unwanted.clone();
    for stored_grant in grants.iter().filter(is_for_this_namespace_alone) {
        let mut grant = stored_grant.clone();
        not_granted = not_granted.remove_from(&mut stored_grant.spec.clone());
        unwanted.remove_from(&mut grant.spec);
        if grant.spec != stored_grant.spec {
            changed_grants.push((grant, stored_grant));
        }
    }
    ensure!(
        not_granted == Wanted::default(),
        "the namespace's own grants do not have all of these places, so none is taken back: see `fluvial get accessgrants`"
    );
    for (grant, stored_grant) in changed_grants {
        let outcome = store(client, &grant, Some(stored_grant), allow_loss).await?;
        output::print(&format!("accessgrant.fluvial.io/{} {outcome}", grant.metadata.name))?;
    }

    // Grants that are shared with other namespaces are not changed, but may still give access, so warn of them.
    let is_shared = |grant: &&AccessGrant| {
        !is_for_this_namespace_alone(grant)
            && grant.spec.namespaces.iter().any(|name| name == ALL || empty_spec.namespaces.contains(name))
    };
    for grant in grants.iter().filter(is_shared) {
        eprintln!("warning: the AccessGrant {} is for this namespace too, and is unchanged", grant.metadata.name);
    }
    Ok(())
}

/// Creates or updates a grant, and returns `created`, `configured` or `unchanged`.
async fn store(
    client: &Client,
    grant: &AccessGrant,
    stored: Option<&AccessGrant>,
    allow_loss: bool,
) -> Result<&'static str> {
    let (method, name, outcome) = match stored {
        Some(stored) if stored.spec == grant.spec => return Ok("unchanged"),
        Some(_) => (Method::PUT, Some(grant.metadata.name.as_str()), "configured"),
        None => (Method::POST, None, "created"),
    };
    let body = grant.to_value().context("writing the grant as JSON")?;
    let url =
        client::with_query(&objects::path(&AccessGrant::INFO, "", name), allow_loss.then_some(("allowLoss", "true")));
    client::write(client, method, &url, Some((JSON, &body))).await?;
    Ok(outcome)
}
