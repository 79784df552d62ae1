//! The part of `fluvial mount --models` that is no mount: finds each model's dataset, and keeps the plain files and
//! folders that make the mounts a cache of Hugging Face's libraries.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::models::{FOLDER_PREFIX, REFS, Request, SNAPSHOTS, Snapshot, name_of};
use kube::Client;

use crate::objects;

/// The version of a dataset that is to be mounted as a model.
pub(super) struct Model {
    pub(super) name: String,
    pub(super) dataset: String,
    pub(super) version: u64,
    pub(super) snapshot: Snapshot,
}

/// Finds the models that `list` names among the datasets of a namespace.
pub(super) async fn find(client: &Client, namespace: &str, list: &str) -> Result<Vec<Model>> {
    let requests = Request::parse_list(list).map_err(anyhow::Error::msg)?;
    ensure!(!requests.is_empty(), "no model is named: give names such as org/name@v3,org/other");
    let datasets = objects::list::<Dataset>(client, namespace).await?;
    requests.iter().map(|request| choose(request, namespace, &datasets)).collect()
}

fn choose(request: &Request<'_>, namespace: &str, datasets: &[Dataset]) -> Result<Model> {
    let name = request.name;
    let holds_it = |dataset: &&Dataset| name_of(&dataset.metadata, &dataset.spec.mounts).as_deref() == Some(name);
    let mut holders = datasets.iter().filter(holds_it);
    let Some(holder) = holders.next() else {
        bail!("there is no model {name} in namespace \"{namespace}\": {}", request.naming_advice())
    };
    let dataset = &holder.metadata.name;
    if let Some(other) = holders.next() {
        bail!("{}", request.ambiguity(dataset, &other.metadata.name));
    }
    let status = holder.status.clone().unwrap_or_default();
    let version = match request.reference {
        Some(reference) => status.resolve(reference).map_err(|why| why.to_string()),
        None => status.current_version().ok_or_else(|| "has not been scanned yet".to_owned()),
    };
    let version = version.map_err(|why| anyhow!("model {name}: dataset \"{dataset}\" {why}"))?;
    let snapshot = request.snapshot(&version.root, version.commit.as_deref());
    Ok(Model { name: name.to_owned(), dataset: dataset.clone(), version: version.number, snapshot })
}

/// Creates the folders around a snapshot's mount point, so that they belong to the user and not to the agent.
pub(super) fn prepare(cache: &Path, snapshot: &Snapshot) -> Result<()> {
    let refs = cache.join(snapshot.refs_path());
    let downloads = refs.with_file_name("blobs");
    ensure!(
        !downloads.exists(),
        "{} has a download of the same model, whose revisions would be replaced: choose another directory",
        downloads.display()
    );
    for folder in [refs.with_file_name(SNAPSHOTS), refs] {
        fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
    }
    Ok(())
}

/// Points a model's revisions at a snapshot. A program that is starting reads either the old commit or the new one.
pub(super) fn publish(cache: &Path, snapshot: &Snapshot) -> Result<()> {
    let refs = cache.join(snapshot.refs_path());
    let temporary = refs.with_file_name(format!(".ref-{}", std::process::id()));
    for file in snapshot.revisions.iter().map(|revision| refs.join(revision)) {
        let written = fs::write(&temporary, &snapshot.commit).and_then(|()| fs::rename(&temporary, &file));
        written.with_context(|| format!("writing {}", file.display()))?;
    }
    Ok(())
}

/// The entries of a folder; none if it cannot be read.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The folders of all snapshots in a cache, whether or not they are mounted.
pub(super) fn snapshots_in(cache: &Path) -> Vec<PathBuf> {
    let is_model =
        |folder: &PathBuf| folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with(FOLDER_PREFIX));
    entries(cache).filter(is_model).flat_map(|model| entries(&model.join(SNAPSHOTS))).collect()
}

/// Removes the folder of an unmounted snapshot, the revisions that point at it, and the model's folders if they are
/// empty then. A snapshot that is mounted or has files is left alone.
pub(super) fn remove(snapshot: &Path) {
    let (Some(commit), Some(model)) = (snapshot.file_name(), snapshot.ancestors().nth(2)) else { return };
    if fs::remove_dir(snapshot).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
        return;
    }
    // Errors are ignored: the mount is gone, and programs do not find a model by a revision without a snapshot.
    for revision in entries(&model.join(REFS)) {
        if fs::read(&revision).is_ok_and(|contents| contents == commit.as_encoded_bytes()) {
            let _ = fs::remove_file(revision);
        }
    }
    for folder in [model.join(REFS), model.join(SNAPSHOTS), model.to_owned()] {
        let _ = fs::remove_dir(folder);
    }
}
