//! An index of the sources and copies of all datasets by place (a folder, a bucket prefix or an SFTP path). It finds
//! those that may overlap a target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fluvial_base::storage::place::{Place, StoreKind};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::uri::Uri;
use fluvial_model::copies::overlaps::{self, MAX_NEARBY_PLACES, Occupant, Role};
use fluvial_model::protocol::desired::Endpoint;

use super::names::DatasetName;

/// A place's [`scope`], followed by its path with a final slash. The places below a given place are thus adjacent in
/// the index.
type Key = Arc<str>;

/// What an agent needs in order to stat a directory, besides the directory's key. Places in buckets have no such entry.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Directory {
    uri: Uri,
    found_at: Option<Place>,
}

/// The index keys of one dataset's sources and copies.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Entries(Box<[(Key, Role)]>);

#[derive(Debug, Default)]
pub(crate) struct Places(BTreeMap<(Key, DatasetName, Role), Option<Box<Directory>>>);

/// Returns the first part of a location's index key. Locations share it if they could be the same under different
/// names: buckets with one name, folders of one cluster, or any SFTP paths.
fn scope(place: &Place) -> String {
    match place.kind {
        StoreKind::Folder => format!("folder {} ", place.server),
        StoreKind::Bucket => format!("bucket {} ", place.bucket),
        StoreKind::Sftp => "sftp ".to_owned(),
    }
}

impl Places {
    /// Replaces a dataset's `old` index entries with those of its current sources and copies. Returns the new entries,
    /// which the caller passes as `old` next time.
    pub(super) fn put(&mut self, name: &DatasetName, old: &Entries, dataset: &Dataset) -> Entries {
        self.remove(name, old);
        let sources = overlaps::sources(dataset).into_iter().filter_map(|source| {
            Some((source.endpoint.place(&source.cluster)?, Role::Source, source.endpoint.uri, source.found_at))
        });
        let homes = dataset.status.iter().flat_map(|status| &status.homes);
        let copies = homes.filter_map(|copy| Some((copy.place()?, Role::Copy, Uri::parse(&copy.uri).ok()?, None)));
        let entries = sources.chain(copies).map(|(place, role, uri, found_at)| {
            let key: Key = format!("{}{}/", scope(&place), place.path).into();
            let directory = (place.kind != StoreKind::Bucket).then(|| Box::new(Directory { uri, found_at }));
            self.0.insert((key.clone(), name.clone(), role), directory);
            (key, role)
        });
        Entries(entries.collect())
    }

    pub(super) fn remove(&mut self, name: &DatasetName, entries: &Entries) {
        for (key, role) in &entries.0 {
            self.0.remove(&(key.clone(), name.clone(), *role));
        }
    }

    /// The entries of the index in order, starting at the first whose key is not less than `key`.
    fn entries_from(
        &self,
        key: &str,
    ) -> impl Iterator<Item = (&(Key, DatasetName, Role), &Option<Box<Directory>>)> + use<'_> {
        self.0.range((Key::from(key), DatasetName::from(""), Role::Source)..)
    }

    /// The datasets with a source or copy whose path lies above, at or below `place`. Paths are compared as text, and
    /// only the first [`MAX_NEARBY_PLACES`] entries at each level, and below `place`, are considered.
    pub(crate) fn nested_with(&self, place: &Place) -> BTreeSet<&DatasetName> {
        let scope = scope(place);
        let path = format!("{}/", place.path);
        let inside = format!("{scope}{path}");
        let ancestor_keys = path.match_indices('/').map(|(end, _)| &inside[..=scope.len() + end]);
        let above = ancestor_keys.flat_map(|key| {
            self.entries_from(key).take_while(move |((entry_key, ..), _)| **entry_key == *key).take(MAX_NEARBY_PLACES)
        });
        let below = self
            .entries_from(&inside)
            .take_while(|((entry_key, ..), _)| entry_key.starts_with(&inside))
            .take(MAX_NEARBY_PLACES);
        above.chain(below).map(|((_, name, _), _)| name).collect()
    }

    /// The datasets with a copy whose path, compared as text, lies above or at `place`.
    pub(crate) fn copies_around(&self, place: &Place) -> BTreeSet<&DatasetName> {
        let scope = scope(place);
        let path = format!("{}/", place.path);
        let ancestor_keys = path.match_indices('/').map(|(end, _)| format!("{scope}{}", &path[..=end]));
        let entries = ancestor_keys.flat_map(|key| {
            self.entries_from(&key).take_while(move |((entry_key, ..), _)| **entry_key == *key).take(MAX_NEARBY_PLACES)
        });
        entries.filter(|((.., role), _)| *role == Role::Copy).map(|((_, name, _), _)| name).collect()
    }

    /// Lists the sources and copies that could be an alias of the directory `place`: the folders of the same cluster,
    /// or all SFTP paths. Their endpoints lack options and filters, which are not indexed.
    pub(crate) fn directories_beside(&self, place: &Place) -> impl Iterator<Item = Occupant> + use<'_> {
        let scope = scope(place);
        let cluster = if place.kind == StoreKind::Folder { place.server.clone() } else { String::new() };
        // Buckets have no directories, so their entries need not be visited.
        let limit = if place.kind == StoreKind::Bucket { 0 } else { 2 * MAX_NEARBY_PLACES };
        let in_scope =
            self.entries_from(&scope).take_while(move |((entry_key, ..), _)| entry_key.starts_with(&scope)).take(limit);
        in_scope.filter_map(move |((_, name, role), directory)| {
            let Directory { uri, found_at } = directory.as_deref()?.clone();
            Some(Occupant {
                role: *role,
                namespace: name.namespace().to_owned(),
                name: name.name().to_owned(),
                copy: String::new(),
                endpoint: Endpoint::new(uri),
                cluster: cluster.clone(),
                found_at,
                gives_way: false,
                takes_uploads: false,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::parts::source::Mount;

    use super::*;

    #[test]
    fn datasets_are_found_above_and_below_a_place_until_they_leave() {
        let mut places = Places::default();
        let mut entries = Vec::new();
        for (name, uri) in [
            ("top", "s3://bin"),
            ("a", "s3://bin/a"),
            ("ab", "s3://bin/a/b"),
            ("a2", "s3://bin/a2"),
            ("f", "file:///a"),
        ] {
            let mounts = vec![Mount { mount_point: uri.into(), path: "/".into(), ..Mount::default() }];
            let dataset = Dataset::new("ns", name, DatasetSpec { mounts, ..DatasetSpec::default() });
            let name = DatasetName::new("ns", name);
            entries.push((places.put(&name, &Entries::default(), &dataset), name));
        }
        let nested = |places: &Places, uri: &str| {
            Vec::from_iter(
                places.nested_with(&Place::new(uri, "").unwrap()).into_iter().map(|dataset| dataset.name().to_owned()),
            )
        };
        assert_eq!(nested(&places, "s3://bin/a"), ["a", "ab", "top"]);
        assert_eq!(nested(&places, "s3://can"), [""; 0]);
        assert_eq!(places.directories_beside(&Place::new("file:///other", "").unwrap()).count(), 1);
        entries.iter().for_each(|(entries, name)| places.remove(name, entries));
        assert!(places.0.is_empty());
    }
}
