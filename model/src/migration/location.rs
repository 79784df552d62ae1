//! ③ Where in a Storage a copy goes, and what it must not overlap.

use super::context::State;
use crate::kinds::{DataMigrate, Dataset, Home, HomeState, Storage};
use crate::uri::Uri;
use crate::{kept, route};

/// The location that an operation writes to. A new copy in a Storage gets a name of its own, so that a partial one is never
/// mistaken for a home, unless it continues an incomplete one. An external location is used as given.
///
/// # Errors
/// Why there is none.
pub fn target_uri(operation: &DataMigrate, dataset: &Dataset, target: &Storage) -> Result<Uri, String> {
    let join = |path: &str| {
        let joined =
            Uri::parse(&target.spec.uri).and_then(|base| if path.is_empty() { Ok(base) } else { base.join(path) });
        joined.map_err(|error| format!("{} cannot hold this dataset: {error}", target.spec.uri))
    };
    let Some(to) = &operation.spec.to.storage else { return join("") };
    let is_new_copy = operation.spec.mode.makes_new_copy();
    let is_continued = |home: &&Home| match (is_new_copy, home.mirror) {
        (true, false) => home.state == HomeState::Incomplete,
        (false, true) => home.state != HomeState::Removing,
        _ => false,
    };
    let homes = dataset.status.iter().flat_map(|status| &status.homes).filter(|home| home.is_in(target));
    let uris: Vec<&str> = homes.filter(is_continued).map(|home| home.uri.as_str()).collect();
    let (namespace, name) = (&dataset.metadata.namespace, &dataset.metadata.name);
    match uris[..] {
        _ if !to.path.is_empty() => join(to.path.trim_matches('/')),
        [uri] => Uri::parse(uri).map_err(|error| error.to_string()),
        _ if is_new_copy => {
            let own: String = operation.metadata.uid.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
            join(&format!("{namespace}/{name}/{own}"))
        }
        [] if namespace == "default" => join(name),
        [] => join(&format!("{namespace}.{name}")),
        _ => Err(format!(
            "the dataset has several mirrors in Storage {}: {}; choose one with --path",
            to.name,
            uris.join(", ")
        )),
    }
}

/// Why `uri` must not be written: another copy lies inside or around it, or it is a mirror and a source does.
pub(super) fn overlap(state: &State<'_>, dataset: &Dataset, storage: &Storage, uri: &Uri) -> Option<String> {
    let target = route::storage_endpoint(storage, uri.clone());
    let machine = |name: &str| state.inputs.clusters.get(name).and_then(|cluster| cluster.machine());
    let overlaps = |other: &Uri, server: &str, cluster: &str| {
        let is_same_machine = cluster == storage.spec.cluster
            || machine(cluster).is_some_and(|it| machine(&storage.spec.cluster) == Some(it));
        let is_same_store = if uri.is_local() {
            is_same_machine
        } else {
            server.trim_end_matches('/') == target.server().trim_end_matches('/')
        };
        is_same_store && (uri.contains(other) || other.contains(uri))
    };
    let overlaps_home = |in_storage: &str, at: &str| {
        state.inputs.storages.get(in_storage).zip(Uri::parse(at).ok()).is_some_and(|(other, at)| {
            overlaps(&at, route::storage_endpoint(other, at.clone()).server(), &other.spec.cluster)
        })
    };
    let is_mirror = !state.inputs.operation.spec.mode.makes_new_copy();
    let is_itself = |home: &Home| home.uri == uri.to_string() && home.is_in(storage) && home.mirror == is_mirror;
    let source_cluster = state.known.source_cluster.as_deref().unwrap_or_default();
    let what = if uri.path().split('/').any(|name| name == kept::DIRECTORY) {
        "the files that are kept for earlier versions".to_owned()
    } else if let Some(source) = route::mount_endpoints(dataset)
        .iter()
        .find(|source| is_mirror && overlaps(&source.uri, source.server(), source_cluster))
    {
        format!("the dataset's source {}", source.uri)
    } else if let Some(home) =
        state.known.homes.iter().find(|home| !is_itself(home) && overlaps_home(&home.storage, &home.uri))
    {
        format!("the dataset's copy at {}", home.uri)
    } else {
        let (name, ..) = state.inputs.neighbours.iter().find(|(_, storage, at)| overlaps_home(storage, at))?;
        match name.strip_prefix(&format!("{}/", dataset.metadata.namespace)) {
            Some(name) => format!("a copy of dataset {name}"),
            None => "a copy of a dataset in another namespace".to_owned(),
        }
    };
    Some(format!("{uri} overlaps {what}; choose another {}", if is_mirror { "--path" } else { "Storage" }))
}
