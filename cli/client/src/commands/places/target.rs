//! Finds or registers the Storage that a location lies in.
//!
//! A new Storage is placed at the parent directory of the target, if that can be written. If the copy filled the whole
//! Storage, there would be no room beside it for its claim and its earlier versions.

use std::os::unix::fs::MetadataExt as _;

use anyhow::{Context as _, Result, bail};
use fluvial_kinds::kinds::{ClusterState, Storage, StorageRef, StorageSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use serde_json::json;

use super::{REGISTERED, Registrar, Role, access, is_name_taken};
use crate::commands::options::SplitOptions;
use crate::commands::{fleet_keys, storage};
use crate::{client, location, objects};

fn reference(storage: &str, path: &str) -> StorageRef {
    StorageRef { name: storage.to_owned(), path: if path.is_empty() { "/" } else { path }.to_owned() }
}

/// Whether a folder is on another file system than the one above it.
fn is_mount_point(folder: &Uri, parent: &Uri) -> bool {
    let device = |uri: &Uri| std::fs::metadata(uri.path()).map(|found| found.dev());
    folder.is_folder() && device(folder).is_ok_and(|own| device(parent).is_ok_and(|above| above != own))
}

impl Registrar<'_> {
    /// Finds or registers the Storage for a target, and returns it with the target's path in it. A command makes only
    /// one copy in each Storage, so the Storages in `taken` are not chosen.
    pub(super) async fn storage_at(&mut self, uri: &Uri, role: Role<'_>, taken: &[StorageRef]) -> Result<StorageRef> {
        let options = self.options(uri)?;
        let storages = objects::list_visible::<Storage>(self.client).await?;
        let is_free = |storage: &&Storage| {
            storage.metadata.deletion_timestamp.is_none() && taken.iter().all(|it| it.name != storage.metadata.name)
        };
        let around = storages.iter().filter(is_free).filter(|storage| self.is_same_store(storage, uri, &options));
        let around = around.filter_map(|storage| Some((storage, location::path_within(&storage.spec.uri, uri)?)));
        let best = match role {
            Role::Storage => around.min_by_key(|(_, path)| path.len()).filter(|(_, path)| path.is_empty()),
            Role::CopyOf(dataset) => around.min_by_key(|(storage, path)| {
                let has_copy = super::mirrors_at(dataset, uri).any(|home| home.storage == storage.metadata.name);
                (!has_copy, path.is_empty(), path.len())
            }),
        };
        if let Some((storage, path)) = best {
            if !storage.spec.encrypt_options.is_empty() && !options.secret.is_empty() {
                let namespace = fleet_keys::namespace(self.client).await?;
                let secret = storage::secret_of(namespace, &storage.metadata.name, options.secret);
                self.renew_keys(storage, &secret, json!({ "encryptOptions": secret.references(true) })).await?;
            }
            return Ok(reference(&storage.metadata.name, &path));
        }
        match self.register_storage(uri, role, &options).await {
            Err(error) if client::is_forbidden(&error) => {
                let own: Vec<String> =
                    storages.iter().map(|it| format!("{} ({})", it.metadata.name, it.spec.uri)).collect();
                let own = if own.is_empty() {
                    "you have none".to_owned()
                } else {
                    format!("choose one of {}", own.join(", "))
                };
                bail!(
                    "{uri} lies in no Storage that you may use: {own}. An administrator adds one with `fluvial storage \
                     create NAME --uri {uri}` and `fluvial namespace allow {} --storage NAME`",
                    self.namespace
                )
            }
            registered => registered,
        }
    }

    fn is_same_store(&self, storage: &Storage, uri: &Uri, options: &SplitOptions) -> bool {
        if uri.is_folder() {
            return self.local_clusters().any(|cluster| *cluster == storage.spec.cluster);
        }
        // On a shared fleet, users need not know the endpoints of their Storages, so any server matches if none is
        // given.
        let is_unspecified = !self.is_own_fleet && !options.plain.contains_key("endpoint");
        is_unspecified
            || access::is_same_server(uri, &options.plain, &storage.spec.options, &storage.spec.encrypt_options)
    }

    async fn register_storage(&mut self, uri: &Uri, role: Role<'_>, options: &SplitOptions) -> Result<StorageRef> {
        let parent = location::parent(uri).filter(|(parent, _)| {
            // A dry run writes nothing, so it cannot test whether the keys of a bucket also allow writing to the
            // parent.
            matches!(role, Role::CopyOf(_)) && !is_mount_point(uri, parent) && (uri.is_folder() || !self.is_dry_run)
        });
        let mut problem = String::new();
        for (root, path) in parent.into_iter().chain([(uri.clone(), String::new())]) {
            let storage = self.create_storage(&root, options).await?;
            let name = storage.metadata.name.clone();
            self.registered.push((Storage::INFO, storage.metadata));
            // If no agent could check the Storage, go on: the sync then reports what it waits for.
            let found =
                if self.is_dry_run { None } else { storage::check(self.client, &name).await.unwrap_or_default() };
            let Some(found) = found else {
                let versions = match role {
                    Role::CopyOf(_) if path.is_empty() => "; a copy that fills its Storage keeps no earlier versions",
                    _ => "; earlier versions are kept there in .fluvial-versions",
                };
                self.announce(&format!("Storage {name} at {root}{versions}"));
                return Ok(reference(&name, &path));
            };
            problem = found;
            self.unregister_last().await?;
        }
        bail!("{uri} cannot be written: {problem}")
    }

    async fn create_storage(&self, root: &Uri, options: &SplitOptions) -> Result<Storage> {
        let ready = self.clusters.iter().filter(|cluster| cluster.state() == ClusterState::Ready);
        let cluster = self.local_clusters().chain(ready.map(|cluster| &cluster.metadata.name)).next();
        let cluster = cluster.context("no cluster is Ready to write the copy: see `fluvial cluster list`")?;
        for name in location::names(root) {
            let spec = StorageSpec { uri: root.to_string(), cluster: cluster.clone(), ..StorageSpec::default() };
            let mut storage = Storage::new("", &name, spec);
            storage.metadata.labels.insert(REGISTERED.to_owned(), "true".to_owned());
            match storage::create_object(self.client, storage, options.clone()).await {
                Err(error) if is_name_taken(&error) => {}
                created => return created,
            }
        }
        bail!("every name for {root} is taken: choose one with `fluvial storage create NAME --uri {root}`")
    }
}
