//! ③ The places that the hub knows, and whether one stands in the way of a write: sources, repositories and copies.
//!
//! The hub refuses a target whose names overlap one of them. Those that might be the target under another name go into the
//! assignment's [`Guard`], and the agent looks.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;

use crate::claim::Fleet;
use crate::endpoint::Endpoint;
use crate::grants::Grants;
use crate::guard::{Guard, Neighbour};
use crate::kinds::dataset::{SOURCE_IS_MIRROR, annotations};
use crate::kinds::{Cluster, Dataset, DatasetStatus, Home, Storage};
use crate::meta::{Condition, ConditionStatus, set_condition};
use crate::place::{Overlap, Place, StoreKind};
use crate::{folders, registration, route};

/// The most neighbours that an assignment names. Beyond them, places are told apart by their names alone.
pub const MAX_NEIGHBOURS: usize = 1000;

/// What is at a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Source,
    Repository,
    Copy,
}

/// A place that somebody has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupant {
    pub role: Role,
    /// Of the dataset; a repository has no namespace.
    pub namespace: String,
    pub name: String,
    /// For a copy: [`Home::id`].
    pub copy: String,
    pub endpoint: Endpoint,
    /// The cluster of a folder; empty if any may have it.
    pub cluster: String,
    /// Where a folder is in its file system, if an agent has said so.
    pub found_at: Option<Place>,
}

/// What a decision knows of everybody else.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry {
    pub fleet: Fleet,
    pub grants: Arc<Grants>,
    /// By name, the uid of the last namespace that was deleted.
    pub deleted_namespaces: Arc<BTreeMap<String, String>>,
    /// The repositories, and the places of other datasets that are near the targets at hand.
    pub occupants: Vec<Occupant>,
}

/// The sources of a dataset that something could be written to.
#[must_use]
pub fn sources(dataset: &Dataset) -> Vec<Occupant> {
    let (meta, status) = (&dataset.metadata, dataset.status.as_ref());
    let is_shared = annotations::source_clusters(meta).next().is_some();
    let occupant = |endpoint: Endpoint| {
        let uri = endpoint.uri.to_string();
        let folder = status.iter().flat_map(|status| &status.source_folders).find(|folder| folder.uri == uri);
        let (cluster, folder) = match dataset.cutover() {
            Some(_) => (status.and_then(|status| status.source_cluster.as_deref()), None),
            None if is_shared || folder.is_some_and(|folder| folder.is_network) => (None, folder),
            None => (folder.map(|folder| &*folder.cluster).or(registration::cluster_of(dataset)), folder),
        };
        Occupant {
            role: Role::Source,
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            copy: String::new(),
            cluster: cluster.unwrap_or_default().to_owned(),
            found_at: folder.and_then(|folder| folder.place.clone()),
            endpoint,
        }
    };
    route::mount_endpoints(dataset).into_iter().filter(|source| !source.uri.is_read_only()).map(occupant).collect()
}

/// A dataset's sources and copies.
#[must_use]
pub fn of_dataset(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Occupant> {
    let copy = |home: &Home| {
        Some(Occupant {
            role: Role::Copy,
            namespace: dataset.metadata.namespace.clone(),
            name: dataset.metadata.name.clone(),
            copy: home.id(),
            endpoint: route::home_source(home, storages)?.endpoints.pop()?,
            cluster: home.cluster.clone(),
            found_at: None,
        })
    };
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    sources(dataset).into_iter().chain(homes.filter_map(copy)).collect()
}

impl Occupant {
    /// Whether it belongs to this dataset.
    #[must_use]
    pub fn is_of(&self, namespace: &str, name: &str) -> bool {
        self.role != Role::Repository && (&*self.namespace, &*self.name) == (namespace, name)
    }

    /// Whether it is a source whose own names show that it lies in or around the target. A link that leads there does not count.
    #[must_use]
    pub fn is_source_on(&self, target: Target<'_>, clusters: &BTreeMap<String, Cluster>) -> bool {
        self.role == Role::Source && guard(target, [self], clusters).is_err()
    }

    /// Whose it is, for somebody who works on the dataset `own`. Nothing of another namespace is named.
    fn describe(&self, own: (&str, &str)) -> String {
        let (Self { name, endpoint: Endpoint { uri, .. }, .. }, is_own) = (self, self.is_of(own.0, own.1));
        // Only administrators make what has no namespace.
        let is_visible = self.namespace == own.0 || own.0.is_empty();
        match self.role {
            Role::Repository => format!("the backup repository {name}"),
            Role::Source if is_own => format!("the dataset's source {uri}"),
            Role::Copy if is_own => format!("the dataset's copy at {uri}"),
            Role::Source if is_visible => format!("the source of dataset {name}, {uri}"),
            Role::Copy if is_visible => format!("a copy of dataset {name}"),
            Role::Source => "the source of a dataset in another namespace".to_owned(),
            Role::Copy => "a copy of a dataset in another namespace".to_owned(),
        }
    }

    /// Whether its filter leaves out all of `target`, which then is no part of it.
    fn excludes(&self, place: &Place, target: &Place) -> bool {
        let below = target.path.strip_prefix(&place.path).filter(|_| place.contains_path(target)).unwrap_or_default();
        let filter = &self.endpoint.filter;
        !below.is_empty()
            && !filter.exclude.is_empty()
            && filter.compile().is_ok_and(|matcher| matcher.skips(below.trim_start_matches('/'), true))
    }
}

/// Whether a copy is a mirror that was there before any source that overlaps it, since its first pass would have been refused
/// otherwise. It is kept up to date for the datasets that were made on it.
#[must_use]
pub fn is_established_mirror(home: &Home) -> bool {
    home.mirror && !home.root.is_empty() && !home.absence.as_ref().is_some_and(|absence| absence.is_missing())
}

/// Where the sources of a dataset are, as the cluster that has listed them names them.
#[must_use]
pub fn source_places(dataset: &Dataset, status: &DatasetStatus) -> Vec<Place> {
    let cluster = status.source_cluster.as_deref().unwrap_or_default();
    route::mount_endpoints(dataset).iter().filter_map(|source| source.place(cluster)).collect()
}

/// Sets the condition that tells a dataset whose mirror its source is. `nearby` has the datasets with a copy around one of them.
pub fn note_mirrored_source(dataset: &Dataset, status: &mut DatasetStatus, nearby: &[Dataset], now: Timestamp) {
    let (meta, places) = (&dataset.metadata, source_places(dataset, status));
    let has_source = |home: &Home| {
        is_established_mirror(home) && home.place().is_some_and(|own| places.iter().any(|place| own.contains(place)))
    };
    let mut others = nearby.iter().filter(|other| other.metadata.uid != meta.uid);
    let owner = others.find(|other| other.status.iter().flat_map(|status| &status.homes).any(has_source));
    let Some(Dataset { metadata: owner, .. }) = owner else {
        return status.conditions.retain(|condition| condition.kind != SOURCE_IS_MIRROR);
    };
    let whose = if owner.namespace == meta.namespace {
        format!("dataset {}", owner.name)
    } else {
        "a dataset in another namespace".to_owned()
    };
    let condition = Condition {
        kind: SOURCE_IS_MIRROR.to_owned(),
        status: ConditionStatus::True,
        observed_generation: meta.generation,
        reason: "Mirrored".to_owned(),
        message: format!("its source is a mirror of {whose}, whose syncs replace and remove files there"),
        last_transition_time: now,
    };
    set_condition(&mut status.conditions, condition);
}

/// A place that is about to be changed.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    pub endpoint: &'a Endpoint,
    /// The cluster of a folder.
    pub cluster: &'a str,
    /// Namespace and name of the dataset that it is changed for.
    pub dataset: (&'a str, &'a str),
    /// What to do about an overlap.
    pub advice: &'a str,
}

/// The guard for a target, without a claim.
///
/// # Errors
/// The refusal, if its names alone show that it overlaps one of the occupants.
pub fn guard<'a>(
    target: Target<'_>,
    occupants: impl IntoIterator<Item = &'a Occupant>,
    clusters: &BTreeMap<String, Cluster>,
) -> Result<Guard, String> {
    let mut neighbours = Vec::new();
    let Some(own) = target.endpoint.place(target.cluster) else { return Ok(Guard::default()) };
    for occupant in occupants {
        let is_here = folders::share_machine(&occupant.cluster, target.cluster, clusters);
        let Some(place) = occupant.endpoint.place(if is_here { target.cluster } else { &occupant.cluster }) else {
            continue;
        };
        let owner = || occupant.describe(target.dataset);
        let (endpoint, place) = match (own.overlap(&place), own.kind) {
            _ if own.kind != place.kind || occupant.excludes(&place, &own) => continue,
            (Overlap::Yes, _) => {
                return Err(format!("{} overlaps {}; {}", target.endpoint.uri, owner(), target.advice));
            }
            // Containers and clients of one file server see one folder at different paths.
            (Overlap::No, StoreKind::Folder) if occupant.found_at.is_some() => (None, occupant.found_at.clone()),
            (Overlap::No, _) => continue,
            (Overlap::Possible, StoreKind::Folder) => {
                (Some(Endpoint::new(occupant.endpoint.uri.clone())), occupant.found_at.clone().filter(|_| !is_here))
            }
            (Overlap::Possible, _) => (own.is_nested_with(&place).then(|| occupant.endpoint.clone()), Some(place)),
        };
        neighbours.push((occupant.role, Neighbour { owner: owner(), endpoint, place }));
    }
    neighbours.sort_by_key(|(role, _)| *role);
    let neighbours: Vec<_> = neighbours.into_iter().map(|(_, neighbour)| neighbour).take(MAX_NEIGHBOURS).collect();
    let advice = if neighbours.is_empty() { "" } else { target.advice };
    Ok(Guard { neighbours, advice: advice.to_owned(), claim: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uri::Uri;

    fn endpoint(text: &str) -> Endpoint {
        let (uri, server) = text.split_once(' ').map_or((text, None), |(uri, server)| (uri, Some(server)));
        let options = server.map(|server| ("endpoint".to_owned(), server.to_owned())).into_iter().collect();
        Endpoint { options, ..Endpoint::new(Uri::parse(uri).unwrap()) }
    }

    fn occupant(role: Role, namespace: &str, text: &str, cluster: &str) -> Occupant {
        let (namespace, name, copy, cluster) = (namespace.into(), "other".into(), String::new(), cluster.into());
        Occupant { role, namespace, name, copy, endpoint: endpoint(text), cluster, found_at: None }
    }

    fn judge(text: &str, occupant: &Occupant) -> Result<Guard, String> {
        let target = Target { endpoint: &endpoint(text), cluster: "a", dataset: ("ns", "own"), advice: "go elsewhere" };
        guard(target, [occupant], &BTreeMap::new())
    }

    #[test]
    fn refusal_names_the_owner_but_nothing_of_another_namespace() {
        for (role, namespace, whose) in [
            (Role::Source, "ns", "the source of dataset other, s3://lake/sales"),
            (Role::Source, "team", "the source of a dataset in another namespace"),
            (Role::Copy, "ns", "a copy of dataset other"),
            (Role::Copy, "team", "a copy of a dataset in another namespace"),
            (Role::Repository, "", "the backup repository other"),
        ] {
            let refusal = judge("s3://lake", &occupant(role, namespace, "s3://lake/sales", "b"));
            assert_eq!(refusal, Err(format!("s3://lake overlaps {whose}; go elsewhere")));
        }
    }

    #[test]
    fn agent_is_told_what_only_it_can_tell_apart() {
        for (target, other, cluster, expected) in [
            ("file:///disk/mirror", "file:///old", "a", Some(true)),
            ("file:///disk/mirror", "file:///disk/mirror", "b", None),
            ("file:///disk/mirror", "file:///disk/mirror", "", Some(true)),
            ("s3://bin/data http://new", "s3://bin/data http://old", "b", Some(true)),
            ("s3://bin/data http://new", "s3://bin/more http://old", "b", None),
            ("sftp://host/srv/data", "sftp://host/~/data", "b", Some(false)),
            ("s3://bin/data", "file:///bin/data", "a", None),
        ] {
            let guard = judge(target, &occupant(Role::Source, "ns", other, cluster)).unwrap();
            let may_open = guard.neighbours.first().map(|neighbour| neighbour.endpoint.is_some());
            assert_eq!(may_open, expected, "{target} beside {other} in {cluster:?}");
        }
    }

    #[test]
    fn what_a_source_excludes_is_not_part_of_it() {
        let mut source = occupant(Role::Source, "ns", "s3://lake", "a");
        source.endpoint.filter.exclude.push("/copies/".into());
        assert_eq!(judge("s3://lake/copies/own", &source), Ok(Guard::default()));
        assert!(judge("s3://lake/raw", &source).is_err() && judge("s3://lake", &source).is_err());
    }
}
