//! ③⑧ Features that only buckets have: storage classes, locks, and the old object versions and settings that are never
//! copied.

use fluvial_base::copies::archive::{BucketSettings, CLASS_OF_SOURCE};
use fluvial_base::storage::headers;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec};
use fluvial_kinds::uri::Uri;

use super::wording::Wording;
use crate::protocol::desired::Endpoint;
use crate::protocol::report::PassResult;
use crate::routing::route::Route;

const CLASS: &str = "storage_class";

/// Whether each copied object keeps the storage class that it has at the source: `keepLocks` implies that, unless a
/// class is named.
const fn keeps_classes(spec: &DataMigrateSpec) -> bool {
    spec.copy.keep_locks && spec.storage_class.is_empty()
}

/// Sets the storage class option of a bucket's endpoint. An empty `class` and other kinds of endpoint are left alone.
fn with_class(mut endpoint: Endpoint, class: &str) -> Endpoint {
    if !class.is_empty() && endpoint.uri.is_object_store() {
        endpoint.secrets.remove(CLASS);
        endpoint.options.insert(CLASS.to_owned(), class.to_owned());
    }
    endpoint
}

/// Adds the operation's storage class and headers to the target's options. Used for both new and running passes.
pub(super) fn with_options(spec: &DataMigrateSpec, mut target: Endpoint) -> Endpoint {
    if !spec.headers.is_empty() {
        target.secrets.remove(headers::OPTION);
        target.options.insert(headers::OPTION.to_owned(), spec.headers.join("\n"));
    }
    with_class(target, if keeps_classes(spec) { CLASS_OF_SOURCE } else { &spec.storage_class })
}

/// Returns the sources with the options that the operation needs: the one that keeps storage classes and, if the target
/// is a PersistentVolumeClaim, the listing of all symbolic links.
///
/// Versions leave some links out, but the files in a claim do not become a version.
pub(super) fn sources_with_options(spec: &DataMigrateSpec, sources: &[Endpoint]) -> Vec<Endpoint> {
    let class = if keeps_classes(spec) { CLASS_OF_SOURCE } else { "" };
    let is_for_claim = spec
        .to
        .external_storage
        .as_ref()
        .is_some_and(fluvial_kinds::kinds::operations::datamigrate::ExternalStorage::is_claim);
    let with_links = |source: &Endpoint| Endpoint { keeps_links: source.keeps_links || is_for_claim, ..source.clone() };
    sources.iter().map(|source| with_class(with_links(source), class)).collect()
}

/// Returns an error message if the operation asks for `keepLocks` and the route cannot honour it. One agent must reach
/// both the original source and the target over S3.
pub(super) fn lock_refusal(spec: &DataMigrateSpec, route: &Route, target: &Uri) -> Option<String> {
    if !spec.copy.keep_locks {
        return None;
    }
    let mut ends = route.source.endpoints.iter().map(|source| &source.uri).chain([target]);
    let why = match ends.find(|uri| uri.scheme() != "s3") {
        Some(uri) => format!("{uri} is not in an S3 store"),
        None if route.source.root.is_some() => "a copy would be read in place of the source".to_owned(),
        None => format!("only cluster {} reaches the source", route.relay.as_ref()?.cluster),
    };
    Some(format!("--keep-locks needs an agent that reaches the source and the target over S3, but {why}"))
}

/// Returns a remark for a repeated cutover that asks for `keepLocks`. No locks can be copied then, because the dataset
/// no longer reads the source that has them.
pub(super) fn too_late_for_locks(operation: &DataMigrate, dataset: &Dataset) -> Option<String> {
    let wording = Wording::new(operation, dataset, &dataset.cutover()?.source.mount_point);
    operation.spec.copy.keep_locks.then(|| {
        format!(
            "no locks were set now: if the first cutover lacked --keep-locks, run {}, and then this cutover again",
            wording.undo()
        )
    })
}

/// A sentence for each source of a cutover whose locks the copy lacks.
pub(super) fn lost_locks(spec: &DataMigrateSpec, result: &PassResult) -> Vec<String> {
    let locked =
        result.buckets.iter().filter(|(_, settings)| settings.object_lock == Some(true) && !spec.copy.keep_locks);
    let sentence = |uri| {
        format!("{uri} has Object Lock, and the copy gets no retention dates or legal holds without --keep-locks")
    };
    locked.map(|(uri, _)| sentence(uri)).collect()
}

/// Lists, as phrases for the user, the bucket features that an estimate has found at the sources and that will not be
/// copied.
pub(super) fn stays_behind(spec: &DataMigrateSpec, estimate: &PassResult) -> Vec<String> {
    let of_bucket = |(uri, settings): &(String, BucketSettings)| {
        let object_lock = if spec.copy.keep_locks { Some(false) } else { settings.object_lock };
        settings_left(uri, &BucketSettings { object_lock, ..*settings })
    };
    let has_classes = estimate.traffic.as_ref().is_some_and(|traffic| traffic.has_classes);
    let classes = (has_classes && !spec.copy.keep_locks && spec.storage_class.is_empty())
        .then(|| "the storage classes of the objects, which --keep-locks keeps between S3 stores".to_owned());
    estimate.buckets.iter().flat_map(of_bucket).chain(classes).collect()
}

/// Phrases for what a bucket has that is not copied: old versions, object locks and lifecycle rules, and any of these
/// that the store did not reveal.
fn settings_left(uri: &str, settings: &BucketSettings) -> Vec<String> {
    let BucketSettings { versioning, old_versions, old_version_bytes, more_versions, object_lock, lifecycle_rules } =
        *settings;
    let count_with_noun = |count: u64, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let mut phrases = Vec::new();
    match old_versions {
        Some(count @ 1..) => {
            let bound = if more_versions { "at least " } else { "" };
            phrases.push(format!(
                "{bound}{} ({}) in {uri}",
                count_with_noun(count, "old version"),
                human_bytes(old_version_bytes)
            ));
        }
        _ if versioning == Some(true) => phrases.push(format!("the versioning of {uri}, and any old versions")),
        _ => {}
    }
    if object_lock == Some(true) {
        phrases.push(format!(
            "the object locks of {uri}: copies have no retention or legal hold, except with --keep-locks between S3 \
             stores"
        ));
    }
    if let Some(count @ 1..) = lifecycle_rules {
        phrases.push(format!("{} of {uri}", count_with_noun(count, "lifecycle rule")));
    }
    let unknown_settings = [
        (versioning.is_none() && old_versions.is_none()).then_some("old versions"),
        object_lock.is_none().then_some("object locks"),
        lifecycle_rules.is_none().then_some("lifecycle rules"),
    ];
    let unknown_names = unknown_settings.into_iter().flatten().collect::<Vec<_>>().join(" or ");
    if !unknown_names.is_empty() {
        phrases.push(format!("any {unknown_names} of {uri}, which the store did not show"));
    }
    phrases
}
