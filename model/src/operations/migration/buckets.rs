//! ③⑧ Features that only buckets have: storage classes, and the old object versions and settings that are never copied.

use crate::archive::BucketSettings;
use crate::display::human_bytes;
use crate::kinds::DataMigrateSpec;
use crate::protocol::desired::Endpoint;

/// Adds the storage class that the operation requests to the target's options. Used for both new and running passes.
pub(super) fn with_options(spec: &DataMigrateSpec, mut target: Endpoint) -> Endpoint {
    if !spec.storage_class.is_empty() && target.uri.is_object_store() {
        target.secrets.remove("storage_class");
        target.options.insert("storage_class".to_owned(), spec.storage_class.clone());
    }
    target
}

/// Describes, for a plan, the old versions and settings of a bucket that will not be copied.
pub(super) fn stays_behind(uri: &str, settings: &BucketSettings) -> Vec<String> {
    let BucketSettings { versioning, old_versions, old_version_bytes, more_versions, object_lock, lifecycle_rules } =
        *settings;
    let counted = |count: u64, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    let mut found = Vec::new();
    match old_versions {
        Some(count @ 1..) => {
            let bound = if more_versions { "at least " } else { "" };
            found.push(format!(
                "{bound}{} ({}) in {uri}",
                counted(count, "old version"),
                human_bytes(old_version_bytes)
            ));
        }
        _ if versioning == Some(true) => found.push(format!("the versioning of {uri}, and any old versions")),
        _ => {}
    }
    if object_lock == Some(true) {
        found.push(format!("the object locks of {uri}: copies have no retention or legal hold"));
    }
    if let Some(count @ 1..) = lifecycle_rules {
        found.push(format!("{} of {uri}", counted(count, "lifecycle rule")));
    }
    let unknown = [
        (versioning.is_none() && old_versions.is_none()).then_some("old versions"),
        object_lock.is_none().then_some("object locks"),
        lifecycle_rules.is_none().then_some("lifecycle rules"),
    ];
    let unknown = unknown.into_iter().flatten().collect::<Vec<_>>().join(" or ");
    if !unknown.is_empty() {
        found.push(format!("any {unknown} of {uri}, which the store did not show"));
    }
    found
}
