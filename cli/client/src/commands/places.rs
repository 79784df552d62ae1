//! Lets `sync` and `protect` take folders and URIs: finds or registers the Datasets and Storages that these stand for.
//!
//! Invariants: an object that a user has created is never changed; a dry run removes the objects that it registered,
//! and so does a command that fails before it has made a copy.

mod access;
mod source;
mod target;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use fluvial_kinds::kinds::dataset::reference::split_reference;
use fluvial_kinds::kinds::{Cluster, Dataset, Home, Storage, StorageRef};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{KindInfo, Resource};
use fluvial_kinds::uri::Uri;
use http::Method;
use kube::Client;
use serde_json::{Value, json};

pub use self::access::variables;
use super::options::{OptionsSecret, SplitOptions};
use super::{dataset, delete, operation, query};
use crate::client::{self, Failure, MERGE_PATCH};
use crate::location::{self, is_location};
use crate::objects;
use crate::wait::Unusable;

/// The label of the objects that were registered automatically. Later commands update their keys from the user's
/// environment.
const REGISTERED: &str = "fluvial.io/registered";
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Finds and registers the objects for one command.
pub(super) struct Registrar<'a> {
    client: &'a Client,
    namespace: &'a str,
    /// The options on the command line.
    given: SplitOptions,
    is_dry_run: bool,
    clusters: Vec<Cluster>,
    machine: String,
    /// Whether `fluvial up` runs the fleet on this machine, and the user is its administrator.
    is_own_fleet: bool,
    /// What this command has created, in order.
    registered: Vec<(KindInfo, ObjectMeta)>,
}

/// The datasets and Storages that the arguments of a command stand for.
pub(super) struct Resolved {
    pub datasets: Vec<String>,
    /// The target Storages. The path is empty for a Storage that was given by name.
    pub storages: Vec<StorageRef>,
}

/// How a target location is interpreted.
#[derive(Clone, Copy)]
enum Role<'a> {
    /// The location is the exact place of this dataset's copy.
    CopyOf(&'a Dataset),
    /// The location is a Storage, which holds the copies of several datasets.
    Storage,
}

fn is_name_taken(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::Refused(status)) if status.reason == "AlreadyExists")
}

/// The dataset's synced copies at a location.
fn mirrors_at<'a>(dataset: &'a Dataset, uri: &'a Uri) -> impl Iterator<Item = &'a Home> {
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    homes.filter(|home| home.mirror && location::path_within(&home.uri, uri).is_some_and(|path| path.is_empty()))
}

/// Fails if an argument names no dataset or Storage but does name a local folder, and suggests writing `./NAME`.
pub(super) async fn refuse_bare_folders(
    client: &Client,
    namespace: &str,
    datasets: &[String],
    storages: &[String],
) -> Result<()> {
    async fn check<R: Resource>(client: &Client, namespace: &str, names: &[String]) -> Result<()> {
        for name in names.iter().filter(|name| !is_location(name) && Path::new(name).is_dir()) {
            let is_missing = R::INFO.name_rule.problem(name).is_some()
                || matches!(objects::get::<R>(client, namespace, name).await, Ok(None));
            ensure!(
                !is_missing,
                "there is no {} \"{name}\": for the folder of that name, write ./{name}",
                R::INFO.singular
            );
        }
        Ok(())
    }
    check::<Dataset>(client, namespace, datasets).await?;
    check::<Storage>(client, "", storages).await
}

impl<'a> Registrar<'a> {
    pub(super) async fn new(
        client: &'a Client,
        namespace: &'a str,
        given: SplitOptions,
        is_dry_run: bool,
    ) -> Result<Self> {
        let (clusters, machine) = (objects::list_visible::<Cluster>(client).await?, fluvial_mount::machine::id());
        let is_own_fleet = clusters.iter().any(|it| it.has_local_identity() && it.machine() == Some(&machine));
        Ok(Self { client, namespace, given, is_dry_run, clusters, machine, is_own_fleet, registered: Vec::new() })
    }

    /// Resolves locations to datasets and Storages, and registers the missing ones. With a single dataset, each target
    /// is the exact place of its copy. Otherwise each target is a Storage.
    pub(super) async fn resolve(
        &mut self,
        sources: &[String],
        targets: &[String],
        is_single: bool,
    ) -> Result<Resolved> {
        let parse = |text: &String| is_location(text).then(|| location::parse(text)).transpose();
        let uris: Vec<Option<Uri>> = targets.iter().map(parse).collect::<Result<_>>()?;
        let (mut datasets, mut only) = (Vec::new(), None);
        for source in sources {
            let dataset = if is_location(source) {
                let dataset = self.dataset_at(source, &Vec::from_iter(uris.iter().flatten().cloned())).await?;
                datasets.push(dataset.metadata.name.clone());
                dataset
            } else {
                datasets.push(source.clone());
                objects::require::<Dataset>(self.client, self.namespace, split_reference(source).0).await?
            };
            only = is_single.then_some(dataset);
        }
        let named = targets.iter().filter(|text| !is_location(text));
        let mut storages: Vec<StorageRef> =
            named.map(|name| StorageRef { name: name.clone(), path: String::new() }).collect();
        for (position, uri) in uris.iter().enumerate() {
            let is_repeated = uris[..position].contains(uri);
            if !is_repeated && let Some(uri) = uri {
                let storage =
                    self.storage_at(uri, only.as_ref().map_or(Role::Storage, Role::CopyOf), &storages).await?;
                storages.push(storage);
            }
        }
        Ok(Resolved { datasets, storages })
    }

    /// Runs `work`, but fails as soon as the source of a dataset that was just registered turns out to be unreadable.
    pub(super) async fn while_readable<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let unreadable = async {
            for (_, meta) in self.registered.iter().filter(|(info, _)| info.kind == Dataset::INFO.kind) {
                match Box::pin(dataset::scanned(self.client, self.namespace, &meta.name, operation::DAY, "")).await {
                    Err(error) if error.is::<Unusable>() => return error,
                    _ => {}
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            outcome = Box::pin(work) => outcome,
            error = unreadable => Err(error),
            _ = tokio::signal::ctrl_c(), if self.is_dry_run => Err(anyhow::anyhow!("interrupted")),
        }
    }

    /// Waits for the first scans of the datasets that were just registered.
    pub(super) async fn wait_for_scans(&self) -> Result<()> {
        for (_, meta) in self.registered.iter().filter(|(info, _)| info.kind == Dataset::INFO.kind) {
            Box::pin(dataset::scanned(self.client, self.namespace, &meta.name, operation::DAY, "")).await?;
        }
        Ok(())
    }

    /// Removes the objects that this command registered, newest first. Stops at the first one that has a copy.
    pub(super) async fn remove_unused(mut self) {
        while let Some((info, meta)) = self.registered.last() {
            let (kind, name) = (info.singular, meta.name.clone());
            match self.is_used(info, &name).await {
                Ok(true) => return,
                Ok(false) => match self.unregister_last().await {
                    Ok(()) if self.is_dry_run => {}
                    Ok(()) => eprintln!("removed {kind} {name} again"),
                    Err(error) => eprintln!("warning: {kind} {name} stays registered: {error:#}"),
                },
                Err(error) => return eprintln!("warning: {kind} {name} stays registered: {error:#}"),
            }
        }
    }

    async fn is_used(&self, info: &KindInfo, name: &str) -> Result<bool> {
        let column = if info.kind == Storage::INFO.kind { "storage" } else { "dataset" };
        let namespace = self.namespace;
        let sql = format!("select 1 from homes where namespace = '{namespace}' and {column} = '{name}' limit 1");
        let copies = query::ask(self.client, &sql, query::Form::Json, "linearizable").await?;
        Ok(!serde_json::from_slice::<Vec<Value>>(&copies)?.is_empty())
    }

    async fn unregister_last(&mut self) -> Result<()> {
        let Some((info, meta)) = self.registered.pop() else { return Ok(()) };
        let path = objects::path(&info, &meta.namespace, Some(&meta.name));
        let body = json!({ "preconditions": { "uid": meta.uid } }).to_string().into_bytes();
        let call = client::Call {
            method: Method::DELETE,
            path: &path,
            content: Some((client::JSON, body)),
            accept: client::JSON,
        };
        client::bytes(self.client, call).await?;
        delete::gone(self.client, &path, &json!({ "metadata": { "uid": meta.uid } }), REMOVAL_TIMEOUT).await
    }

    fn announce(&self, what: &str) {
        eprintln!("{} {what}", if self.is_dry_run { "would register" } else { "registered" });
    }

    /// The names of the clusters whose agents see the folders of this machine.
    fn local_clusters(&self) -> impl Iterator<Item = &String> {
        self.clusters.iter().filter(|it| it.machine() == Some(&self.machine)).map(|it| &it.metadata.name)
    }

    fn options(&self, uri: &Uri) -> Result<SplitOptions> {
        ensure!(
            !uri.is_folder() || self.local_clusters().next().is_some(),
            "no agent that you may use runs on this machine, so none can open {}. For a folder on another machine, use \
             `fluvial dataset create` or `fluvial storage create` with --cluster",
            uri.path()
        );
        Ok(access::options(uri, &self.given, self.is_own_fleet, |name| std::env::var(name).ok()))
    }

    /// Updates the keys of an object that an earlier command registered, if this command has different keys. `spec` is
    /// the patch that makes the object refer to them.
    async fn renew_keys<R: Resource>(&self, object: &R, secret: &OptionsSecret, spec: Value) -> Result<()> {
        let meta = object.meta();
        if self.is_dry_run || !meta.labels.contains_key(REGISTERED) || !secret.is_news(self.client).await? {
            return Ok(());
        }
        secret.store(self.client).await?;
        let (path, patch) = (objects::path(&R::INFO, &meta.namespace, Some(&meta.name)), json!({ "spec": spec }));
        let owner = client::write(self.client, Method::PATCH, &path, Some((MERGE_PATCH, &patch))).await?;
        secret.set_owner(self.client, &owner).await?;
        eprintln!("gave {} {} the new keys", R::INFO.singular, meta.name);
        Ok(())
    }
}
