//! ③ Ties a dataset's folders to the machine and file system on which they were first scanned.
//!
//! The same path on another machine counts as the same folder only if that machine's agent can prove it, or if the user
//! has named that cluster in the annotation `fluvial.io/source-clusters`.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::storage::place::SourceFolder;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, annotations};
use fluvial_kinds::kinds::fleet::cluster::Cluster;

use crate::protocol::preconditions::FolderCheck;

/// The URIs of the folders in the spec.
fn in_spec(dataset: &Dataset) -> Vec<String> {
    let mounts = dataset.spec.readable_mounts().into_iter();
    mounts.filter(|(_, uri)| uri.is_folder()).map(|(_, uri)| uri.to_string()).collect()
}

/// Forgets the folders that are no longer in the spec. Folders that a stored status has scanned but does not list
/// are tied to the cluster that scanned them.
pub(crate) fn reconcile(dataset: &Dataset, status: &mut DatasetStatus) {
    let uris = in_spec(dataset);
    status.source_folders.retain(|folder| uris.contains(&folder.uri));
    let scanning_cluster = match &status.cutover {
        Some(cutover) => cutover.previous_cluster.clone(),
        None => status.source_cluster.clone(),
    };
    let was_scanned_without_record =
        status.observed_generation == dataset.metadata.generation && status.source_folders.is_empty();
    if was_scanned_without_record && let Some(cluster) = scanning_cluster {
        let pinned =
            uris.into_iter().map(|uri| SourceFolder { uri, cluster: cluster.clone(), ..SourceFolder::default() });
        status.source_folders.extend(pinned);
    }
}

/// Records where the agent of `cluster` has just found the dataset's folders.
pub(crate) fn record(dataset: &Dataset, status: &mut DatasetStatus, cluster: &str, found_folders: &[SourceFolder]) {
    if dataset.cutover().is_some() {
        return;
    }
    let record_for = |uri: String| {
        let found_folder = found_folders.iter().find(|folder| folder.uri == uri).cloned().unwrap_or_default();
        // Only a scan checks whether the folder lies inside a copy. So keep the earlier answer until the folder moves.
        let earlier_record =
            status.source_folders.iter().find(|folder| folder.uri == uri && folder.place == found_folder.place);
        let in_copy = match earlier_record {
            Some(earlier_record) if found_folder.in_copy.is_empty() => &earlier_record.in_copy,
            _ => &found_folder.in_copy,
        };
        SourceFolder { uri, cluster: cluster.to_owned(), in_copy: in_copy.clone(), ..found_folder }
    };
    status.source_folders = in_spec(dataset).into_iter().map(record_for).collect();
}

/// The URIs of the dataset's copies in folders on the machine of `cluster`. A symbolic link in one of the dataset's
/// source folders could lead into them.
pub(crate) fn copies_nearby(dataset: &Dataset, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> Vec<String> {
    if known(dataset).is_empty() {
        return Vec::new();
    }
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    let nearby =
        homes.filter(|copy| copy.uri.starts_with("file://") && share_machine(&copy.cluster, cluster, clusters));
    nearby.map(|copy| copy.uri.clone()).collect()
}

/// The records of where the dataset's source folders were last found, limited to the folders that the spec still has.
/// Empty after a cutover, when those folders are no longer read.
fn known(dataset: &Dataset) -> Vec<&SourceFolder> {
    if dataset.cutover().is_some() {
        return Vec::new();
    }
    let Some(status) = &dataset.status else { return Vec::new() };
    let uris = if status.source_folders.is_empty() { Vec::new() } else { in_spec(dataset) };
    status.source_folders.iter().filter(|folder| uris.contains(&folder.uri)).collect()
}

/// Whether two clusters' agents see the same folders.
pub fn share_machine(one: &str, other: &str, clusters: &BTreeMap<String, Cluster>) -> bool {
    let machine = |name: &str| clusters.get(name).and_then(Cluster::machine);
    one == other || machine(one).is_some_and(|id| machine(other) == Some(id))
}

/// Whether a cluster is likely to see the dataset's folders: it is on their machine, the dataset names it, or they are
/// on a network file system. The same holds if nothing is known about the folders.
pub(crate) fn may_see(dataset: &Dataset, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> bool {
    annotations::source_clusters(&dataset.metadata).any(|name| name == cluster)
        || known(dataset).iter().all(|folder| folder.is_network || share_machine(&folder.cluster, cluster, clusters))
}

/// The clusters that may scan the dataset's folders, the most likely first. `None` if the folders are not tied to a
/// cluster yet. If the folders lie in Storages, only `storage_clusters` may replace the cluster that has scanned them.
pub(crate) fn clusters(
    dataset: &Dataset,
    clusters: &BTreeMap<String, Cluster>,
    storage_clusters: &BTreeSet<String>,
) -> Option<Vec<String>> {
    let recorded_folders = known(dataset);
    let named_clusters = Vec::from_iter(annotations::source_clusters(&dataset.metadata));
    let last_scanner = recorded_folders.first().map(|folder| folder.cluster.as_str());
    // If the user has named clusters, only those may scan. The one that has scanned before comes first.
    if !named_clusters.is_empty() && dataset.cutover().is_none() && !in_spec(dataset).is_empty() {
        return Some(
            last_scanner
                .filter(|last_scanner| named_clusters.contains(last_scanner))
                .into_iter()
                .chain(named_clusters)
                .map(str::to_owned)
                .collect(),
        );
    }
    // Otherwise the cluster that has scanned before is followed by those that can see the same folders.
    let last_scanner = last_scanner?;
    let is_network = recorded_folders.iter().all(|folder| folder.is_network);
    let other_clusters = clusters.keys().filter(|name| is_network || share_machine(last_scanner, name, clusters));
    let other_clusters = other_clusters.filter(|name| storage_clusters.is_empty() || storage_clusters.contains(*name));
    Some(std::iter::once(last_scanner.to_owned()).chain(other_clusters.cloned()).collect())
}

/// What the agent of `cluster` must check before it lists the dataset's sources.
pub(crate) fn check(dataset: &Dataset, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> FolderCheck {
    let recorded_folders = known(dataset);
    let is_elsewhere =
        recorded_folders.first().is_some_and(|folder| !share_machine(&folder.cluster, cluster, clusters));
    // The user has named this cluster as one that sees the folders, so it need not prove that.
    if is_elsewhere && annotations::source_clusters(&dataset.metadata).any(|name| name == cluster) {
        return FolderCheck::default();
    }
    let located_folders = recorded_folders.into_iter().filter(|folder| folder.place.is_some()).cloned().collect();
    FolderCheck { known: located_folders, is_elsewhere, ..FolderCheck::default() }
}

/// Whether the folders must first be scanned again on their own machine, because the agent of `cluster` could not
/// otherwise prove that it has the same folders.
pub(crate) fn needs_scan(dataset: &Dataset, cluster: &str, clusters: &BTreeMap<String, Cluster>) -> bool {
    let is_outdated = |folder: &&SourceFolder| {
        !folder.is_network && clusters.get(&folder.cluster).and_then(Cluster::machine) != Some(&folder.machine)
    };
    check(dataset, cluster, clusters).is_elsewhere && known(dataset).iter().any(is_outdated)
}

/// What an agent finds at the path of a recorded folder.
#[derive(Debug, Clone, Copy)]
pub struct Found<'a> {
    pub folder: &'a SourceFolder,
    /// The folder's path with all symbolic links resolved.
    pub real_path: &'a str,
    pub has_entries: bool,
}

/// Why the folder that an agent has found is not the folder that was recorded. `None` if it is accepted.
pub fn mismatch(check: &FolderCheck, recorded_folder: &SourceFolder, finding: Found<'_>) -> Option<String> {
    let SourceFolder { uri, cluster, mount_point, file_system, .. } = recorded_folder;
    let current_folder = finding.folder;
    if current_folder.place.is_none() || current_folder.place == recorded_folder.place {
        return None;
    }
    if check.is_elsewhere {
        return Some(format!(
            "{uri} is a folder of cluster {cluster}, and nothing shows that this machine has the same one; if it does, name \
             both clusters with `fluvial dataset set-source --cluster`"
        ));
    }
    // The path has fallen back to a parent file system, which means that its own was unmounted.
    let was_unmounted = fluvial_base::storage::place::is_within(finding.real_path, mount_point)
        && current_folder.mount_point.len() < mount_point.len();
    let server_of = |folder: &SourceFolder| match &folder.place {
        Some(place) if folder.is_network => Some(place.server.clone()),
        _ => None,
    };
    // Another file system or server is mounted at the same mount point.
    let is_replaced = current_folder.mount_point == *mount_point
        && (current_folder.file_system != *file_system || server_of(current_folder) != server_of(recorded_folder));
    ((was_unmounted || is_replaced) && !(check.accepts_move && finding.has_entries)).then(|| {
        format!(
            "{uri} was on the {file_system} file system at {mount_point}, which is not mounted there now; mount it, or if the \
             files have moved, run `fluvial dataset rescan`"
        )
    })
}

#[cfg(test)]
mod tests {
    use fluvial_base::storage::place::Place;

    use super::*;

    fn folder(mount_point: &str, file_system: &str, server: &str) -> SourceFolder {
        SourceFolder {
            uri: "file:///mnt/disk/set".into(),
            mount_point: mount_point.into(),
            file_system: file_system.into(),
            place: Place::new("file:///set", server),
            is_network: file_system == "nfs4",
            ..SourceFolder::default()
        }
    }

    #[test]
    fn folder_is_the_same_only_on_its_file_system() {
        let disk = folder("/mnt/disk", "ext4", "boot1 8:1");
        let share = folder("/mnt/disk", "nfs4", "filer");
        let root = folder("/", "ext4", "boot1 8:0");
        let here = FolderCheck::default();
        let rescan = FolderCheck { accepts_move: true, ..FolderCheck::default() };
        let elsewhere = FolderCheck { is_elsewhere: true, accepts_move: true, ..FolderCheck::default() };
        let path = "/mnt/disk/set";
        for (what, check, known, now, real_path, has_entries, is_accepted) in [
            ("a reboot", &here, &disk, &folder("/mnt/disk", "ext4", "boot2 8:17"), path, true, true),
            ("unmounted", &here, &disk, &root, path, true, false),
            ("unmounted, and rescanned", &rescan, &disk, &root, path, false, false),
            ("moved, and rescanned", &rescan, &disk, &root, path, true, true),
            ("a link to its new place", &here, &disk, &root, "/data/set", true, true),
            ("given a disk of its own", &here, &root, &disk, path, true, true),
            ("another server's share", &here, &share, &folder("/mnt/disk", "nfs4", "other"), path, true, false),
            ("another machine's disk", &elsewhere, &disk, &folder("/mnt/disk", "ext4", "boot2 8:1"), path, true, false),
            ("the share on another machine", &elsewhere, &share, &folder("/mnt", "nfs4", "filer"), path, true, true),
        ] {
            let why = mismatch(check, known, Found { folder: now, real_path, has_entries });
            assert_eq!(why.is_none(), is_accepted, "{what}: {why:?}");
        }
    }
}
