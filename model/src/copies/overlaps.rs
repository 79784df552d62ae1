//! ③ Checks whether the target of a write overlaps a source, a repository or a copy that the hub knows.
//!
//! The hub refuses a target if its address alone shows an overlap. Places that might be the target under another
//! address go into the assignment's [`Preconditions`], for the agent to check.

use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_base::copies::claim::Fleet;
use fluvial_base::storage::place::{Overlap, Place, StoreKind};
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus, SOURCE_IS_MIRROR, annotations};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use fluvial_kinds::registration;
use jiff::Timestamp;

use crate::endpoint::{Endpoint, copy_endpoint, mount_endpoints};
use crate::protocol::preconditions::{NearbyPlace, Preconditions};
use crate::tenancy::folders;

/// The most locations that one assignment asks its agent to check for an overlap with the target. Any further ones are
/// compared by their addresses only.
pub const MAX_NEARBY_PLACES: usize = 1000;

/// What a folder or bucket prefix is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Source,
    Repository,
    Copy,
}

/// A source, repository or copy, and the place that it occupies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupant {
    pub role: Role,
    /// The namespace of the dataset; empty for a repository.
    pub namespace: String,
    pub name: String,
    /// For a copy: [`DatasetCopy::id`].
    pub copy: String,
    pub endpoint: Endpoint,
    /// The cluster that has the folder; empty if the folder may be in any cluster.
    pub cluster: String,
    /// The folder's location in its file system, if an agent has reported it.
    pub found_at: Option<Place>,
    /// Whether another command in the same namespace may overwrite this location. That is so if the hub knows it only
    /// because a command has synced from or to it, and it keeps no versions.
    pub gives_way: bool,
    /// Whether such a command may upload a single file here. Unlike `gives_way`, that holds after a cutover too.
    pub takes_uploads: bool,
}

/// What a decision about one dataset needs to know about the rest of the fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registry {
    pub fleet: Fleet,
    pub grants: Arc<Grants>,
    /// For each namespace name, the uid of the last deleted namespace that had it.
    pub deleted_namespaces: Arc<BTreeMap<String, String>>,
    /// The backup repositories, and the sources and copies of other datasets that might overlap the targets being
    /// checked.
    pub occupants: Vec<Occupant>,
}

/// The sources of a dataset as occupants. Sources in read-only backends are left out, because no target can overlap
/// them.
pub fn sources(dataset: &Dataset) -> Vec<Occupant> {
    let meta = &dataset.metadata;
    let status = dataset.status.as_ref();
    let named_clusters: Vec<&str> = annotations::source_clusters(meta).collect();
    // A folder that a command has registered is on the machine of that command.
    let only_cluster = match named_clusters[..] {
        [cluster] if is_registered(meta) => Some(cluster),
        _ => None,
    };
    let occupant = |endpoint: Endpoint| {
        let uri = endpoint.uri.to_string();
        let folder = status.iter().flat_map(|status| &status.source_folders).find(|folder| folder.uri == uri);
        // Determine which cluster has the source. It stays `None` if the source may be in any cluster, as a network
        // folder may.
        let (cluster, folder) = match dataset.cutover() {
            Some(_) => (status.and_then(|status| status.source_cluster.as_deref()), None),
            None if folder.is_some_and(|folder| folder.is_network) => (None, folder),
            None if !named_clusters.is_empty() => (only_cluster, folder),
            None => (folder.map(|folder| &*folder.cluster).or(registration::cluster_of(dataset)), folder),
        };
        Occupant {
            role: Role::Source,
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            copy: String::new(),
            cluster: cluster.unwrap_or_default().to_owned(),
            found_at: folder.and_then(|folder| folder.place.clone()),
            gives_way: gives_way(dataset),
            takes_uploads: is_registered(meta),
            endpoint,
        }
    };
    mount_endpoints(dataset).into_iter().filter(|source| !source.uri.is_read_only()).map(occupant).collect()
}

/// Whether a command may overwrite the dataset's sources and copies. It may if the dataset was only registered by
/// another command and has no cutover.
fn gives_way(dataset: &Dataset) -> bool {
    is_registered(&dataset.metadata) && dataset.cutover().is_none()
}

/// A dataset's sources and copies, as occupants that a write must not overlap. A copy whose Storage is not in
/// `storages` is left out.
pub fn of_dataset(dataset: &Dataset, storages: &BTreeMap<String, Storage>) -> Vec<Occupant> {
    let copy = |dataset_copy: &DatasetCopy| {
        let is_plain = dataset_copy.mirror
            && !super::kept::has_lasting_versions(dataset.status.as_ref(), dataset_copy)
            && dataset_copy.rule.is_empty();
        Some(Occupant {
            role: Role::Copy,
            namespace: dataset.metadata.namespace.clone(),
            name: dataset.metadata.name.clone(),
            copy: dataset_copy.id(),
            endpoint: copy_endpoint(dataset_copy, storages.get(&dataset_copy.storage)?)?,
            cluster: dataset_copy.cluster.clone(),
            found_at: None,
            gives_way: gives_way(dataset) && is_plain,
            takes_uploads: is_registered(&dataset.metadata) && (is_plain || dataset.has_source_in(dataset_copy)),
        })
    };
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    sources(dataset).into_iter().chain(homes.filter_map(copy)).collect()
}

impl Occupant {
    /// Whether a command in the same namespace may write here. `is_upload` says that it syncs a single file.
    pub const fn admits(&self, is_upload: bool) -> bool {
        self.gives_way || (is_upload && self.takes_uploads)
    }

    /// Whether this is a source or a copy of the given dataset.
    pub fn is_of(&self, namespace: &str, name: &str) -> bool {
        self.role != Role::Repository && (&*self.namespace, &*self.name) == (namespace, name)
    }

    /// Whether this is a source whose address shows that it lies inside or around the target. An overlap through a link
    /// does not count.
    pub fn is_source_on(&self, target: Target<'_>, clusters: &BTreeMap<String, Cluster>) -> bool {
        self.role == Role::Source && preconditions(target, [self], clusters).is_err()
    }

    /// Describes the occupant in a message for the users of the target's dataset. Names from other namespaces are not
    /// revealed.
    fn describe(&self, target: Target<'_>) -> String {
        let Self { name, endpoint: Endpoint { uri, .. }, .. } = self;
        let (namespace, dataset) = target.dataset;
        let is_own = self.is_of(namespace, dataset);
        // A target without a namespace belongs to an administrator, who may see all names.
        let is_visible = self.namespace == namespace || namespace.is_empty();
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

    /// Whether this source's filter excludes all of `target`, so that the target is not part of the source. `place` is
    /// the source's own location.
    fn excludes(&self, place: &Place, target: &Place) -> bool {
        if !place.contains_path(target) {
            return false;
        }
        let below = target.path.strip_prefix(&place.path).unwrap_or_default();
        let filter = &self.endpoint.filter;
        !below.is_empty()
            && !filter.exclude.is_empty()
            && filter.compile().is_ok_and(|matcher| matcher.skips(below.trim_start_matches('/'), true))
    }
}

/// Whether a copy is a mirror that has completed a pass and is not missing.
///
/// Such a mirror is still synced even if a dataset's source overlaps it. That source must have been created later, to
/// read the mirror, because the first pass would have been refused otherwise.
pub fn is_established_mirror(copy: &DatasetCopy) -> bool {
    copy.mirror && !copy.root.is_empty() && !copy.outage.as_ref().is_some_and(|outage| outage.is_missing())
}

/// The places of a dataset's sources. Folders are placed in the cluster that has scanned them.
pub fn source_places(dataset: &Dataset, status: &DatasetStatus) -> Vec<Place> {
    let cluster = status.source_cluster.as_deref().unwrap_or_default();
    mount_endpoints(dataset).iter().filter_map(|source| source.place(cluster)).collect()
}

/// Sets or clears the condition which warns that a dataset's source lies in another dataset's mirror. `nearby_datasets`
/// lists the datasets with a copy that may contain one of the sources.
pub fn note_mirrored_source(
    dataset: &Dataset,
    status: &mut DatasetStatus,
    nearby_datasets: &[Dataset],
    now: Timestamp,
) {
    let meta = &dataset.metadata;
    let places = source_places(dataset, status);
    let mirrors_over_source = |copy: &DatasetCopy| {
        is_established_mirror(copy)
            && copy.place().is_some_and(|copy_place| places.iter().any(|place| copy_place.contains(place)))
    };
    let mut other_datasets = nearby_datasets.iter().filter(|other| other.metadata.uid != meta.uid);
    let owner =
        other_datasets.find(|other| other.status.iter().flat_map(|status| &status.homes).any(mirrors_over_source));
    let Some(Dataset { metadata: owner, .. }) = owner else {
        return status.conditions.retain(|condition| condition.kind != SOURCE_IS_MIRROR);
    };
    let owner_text = if owner.namespace == meta.namespace {
        format!("dataset {}", owner.name)
    } else {
        "a dataset in another namespace".to_owned()
    };
    let condition = Condition {
        kind: SOURCE_IS_MIRROR.to_owned(),
        status: ConditionStatus::True,
        observed_generation: meta.generation,
        reason: "Mirrored".to_owned(),
        message: format!("its source is a mirror of {owner_text}, whose syncs replace and remove files there"),
        last_transition_time: now,
    };
    set_condition(&mut status.conditions, condition);
}

/// A folder or bucket prefix that is about to be written to or deleted from.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    pub endpoint: &'a Endpoint,
    /// The cluster that has the target, if the target is a folder.
    pub cluster: &'a str,
    /// The namespace and name of the dataset for which the target is changed.
    pub dataset: (&'a str, &'a str),
    /// Advice that is added to the message about an overlap.
    pub advice: &'a str,
}

/// The preconditions for writing to a target, without a claim. They list the occupants that may be the target under
/// another address, for the agent to check.
///
/// # Errors
/// The refusal, if the addresses alone show that the target overlaps one of the occupants.
pub fn preconditions<'a>(
    target: Target<'_>,
    occupants: impl IntoIterator<Item = &'a Occupant>,
    clusters: &BTreeMap<String, Cluster>,
) -> Result<Preconditions, String> {
    let mut nearby_places = Vec::new();
    let Some(target_place) = target.endpoint.place(target.cluster) else { return Ok(Preconditions::default()) };
    for occupant in occupants {
        let is_same_machine = folders::share_machine(&occupant.cluster, target.cluster, clusters);
        let Some(place) = occupant.endpoint.place(if is_same_machine { target.cluster } else { &occupant.cluster })
        else {
            continue;
        };
        let owner = || occupant.describe(target);
        // Refuse a certain overlap, and skip an impossible one. Otherwise choose what the agent compares with the
        // target: an endpoint to open, a known location, or both.
        if target_place.kind != place.kind || occupant.excludes(&place, &target_place) {
            continue;
        }
        let (endpoint, known_place) = match (target_place.overlap(&place), target_place.kind) {
            (Overlap::Yes, _) => {
                return Err(format!("{} overlaps {}; {}", target.endpoint.uri, owner(), target.advice));
            }
            // The paths differ, but containers and the clients of one file server can see the same folder at different
            // paths, so the agent checks.
            (Overlap::No, StoreKind::Folder) if occupant.found_at.is_some() => (None, occupant.found_at.clone()),
            (Overlap::No, _) => continue,
            (Overlap::Possible, StoreKind::Folder) => {
                let found_at = if is_same_machine { None } else { occupant.found_at.clone() };
                (Some(Endpoint::new(occupant.endpoint.uri.clone())), found_at)
            }
            (Overlap::Possible, _) => {
                (target_place.is_nested_with(&place).then(|| occupant.endpoint.clone()), Some(place))
            }
        };
        nearby_places.push((occupant.role, NearbyPlace { owner: owner(), endpoint, place: known_place }));
    }
    // Sources sort first and copies last, so copies are the first to be dropped at the limit.
    nearby_places.sort_by_key(|(role, _)| *role);
    let nearby_places: Vec<_> = nearby_places.into_iter().map(|(_, nearby)| nearby).take(MAX_NEARBY_PLACES).collect();
    let advice = if nearby_places.is_empty() { "" } else { target.advice };
    Ok(Preconditions { nearby_places, advice: advice.to_owned(), claim: None })
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::uri::Uri;

    use super::*;

    fn endpoint(text: &str) -> Endpoint {
        let (uri, server) = text.split_once(' ').map_or((text, None), |(uri, server)| (uri, Some(server)));
        let options = server.map(|server| ("endpoint".to_owned(), server.to_owned())).into_iter().collect();
        Endpoint { options, ..Endpoint::new(Uri::parse(uri).unwrap()) }
    }

    fn occupant(role: Role, namespace: &str, text: &str, cluster: &str) -> Occupant {
        let namespace = namespace.into();
        let name = "other".into();
        let copy = String::new();
        let cluster = cluster.into();
        Occupant {
            role,
            namespace,
            name,
            copy,
            endpoint: endpoint(text),
            cluster,
            found_at: None,
            gives_way: false,
            takes_uploads: false,
        }
    }

    fn judge(text: &str, occupant: &Occupant) -> Result<Preconditions, String> {
        let target = Target { endpoint: &endpoint(text), cluster: "a", dataset: ("ns", "own"), advice: "go elsewhere" };
        preconditions(target, [occupant], &BTreeMap::new())
    }

    // A source folder is tied to the cluster and the file system where it was first listed. To accept another file
    // system, run `fluvial dataset rescan`. To allow another cluster, name it with `--cluster`.
    // Promise: ownership/overlap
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
            assert!(judge("s3://lake/sales/inside", &occupant(role, namespace, "s3://lake/sales", "b")).is_err());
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
            let preconditions = judge(target, &occupant(Role::Source, "ns", other, cluster)).unwrap();
            let may_open = preconditions.nearby_places.first().map(|nearby| nearby.endpoint.is_some());
            assert_eq!(may_open, expected, "{target} beside {other} in {cluster:?}");
        }
    }

    // Promise: ownership/overlap
    #[test]
    fn what_a_source_excludes_is_not_part_of_it() {
        let mut source = occupant(Role::Source, "ns", "s3://lake", "a");
        source.endpoint.filter.exclude.push("/copies/".into());
        assert_eq!(judge("s3://lake/copies/own", &source), Ok(Preconditions::default()));
        assert!(judge("s3://lake/raw", &source).is_err() && judge("s3://lake", &source).is_err());
    }
}
