//! ① Checks a Dataset and its runtime against each other, whichever is written second.
//!
//! This check adds no preconditions. If both objects are created at once and the check misses a mismatch, the Dataset's
//! condition reports the mismatch instead.

use fluvial_hub_core::admission::{AdmissionError, is};
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::decoding::field::{FieldErrors, Path};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_model::engines::{self, Mismatch, RUNTIMES, Runtime};
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use serde_json::Value;

/// Returns a warning for each runtime whose engine cannot mount the Dataset. `old` is the object being replaced.
///
/// # Errors
/// [`AdmissionError::Invalid`] if nothing can serve the pair, unless that was so before this write.
pub fn check_runtimes<'a>(
    objects: &'a Objects,
    info: &'a KindInfo,
    object: &'a Value,
    old: Option<&'a Value>,
) -> BoxFuture<'a, Result<Vec<String>, AdmissionError>> {
    Box::pin(check(objects, info, object, old))
}

/// Checks that a written Dataset and its runtimes, or a written runtime and its Dataset, fit together, and returns the
/// warnings.
///
/// A fatal mismatch is an error, unless the `old` object already had one. A write that keeps the spec, or updates an
/// object that is being deleted, is not checked.
async fn check(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
    old: Option<&Value>,
) -> Result<Vec<String>, AdmissionError> {
    if old.is_some_and(|old| old["spec"] == object["spec"] || old["metadata"]["deletionTimestamp"].is_string()) {
        return Ok(Vec::new());
    }
    let new_mismatches = mismatches(objects, info, object).await?;
    if let Some(fatal_mismatch) = new_mismatches.iter().find(|mismatch| mismatch.is_fatal) {
        let old_mismatches = match old {
            Some(old) => mismatches(objects, info, old).await?,
            None => Vec::new(),
        };
        if !old_mismatches.iter().any(|mismatch| mismatch.is_fatal) {
            let (parent, field) = if is::<Dataset>(info) { ("spec", "mounts") } else { ("metadata", "name") };
            let mut errors = FieldErrors::default();
            errors.push(&Path::root(parent).key(field), fatal_mismatch.message.clone());
            return Err(AdmissionError::Invalid(errors));
        }
    }
    Ok(new_mismatches.into_iter().map(|mismatch| mismatch.message).collect())
}

/// Compares a Dataset with its stored runtimes, or a runtime with its stored Dataset. Objects of other kinds have no
/// mismatches.
async fn mismatches(objects: &Objects, info: &KindInfo, object: &Value) -> Result<Vec<Mismatch>, AdmissionError> {
    if is::<Dataset>(info) {
        let dataset = Dataset::from_value(object)?;
        let runtimes = stored_runtimes(objects, &dataset).await?;
        return Ok(runtimes.iter().filter_map(|runtime| engines::mismatch(&dataset, runtime, &runtimes)).collect());
    }
    let [namespace, name] = ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
    if RUNTIMES.iter().any(|kind| kind.kind == info.kind)
        && let Some(dataset) = objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?
        && dataset.object.metadata.deletion_timestamp.is_none()
    {
        let runtimes = stored_runtimes(objects, &dataset.object).await?;
        return Ok(engines::mismatch(&dataset.object, &runtime_of(info, name, object), &runtimes)
            .into_iter()
            .collect());
    }
    Ok(Vec::new())
}

/// Reads the runtimes, of any kind, that have the dataset's namespace and name.
async fn stored_runtimes(objects: &Objects, dataset: &Dataset) -> Result<Vec<Runtime>, AdmissionError> {
    // If Fluvial supports all of the dataset's mounts, the check can only warn. A stale read is then good enough, and
    // saves a round trip to the leader.
    let is_readable = dataset.spec.unsupported_mount().is_none();
    let consistency = if is_readable { Consistency::Stale } else { Consistency::Linearizable };
    let name = &dataset.metadata.name;
    let mut runtimes = Vec::new();
    for kind in RUNTIMES {
        if let Some(stored) = objects.store.get(&kind.key(&dataset.metadata.namespace, name), consistency).await?
            && let Ok(object) = serde_json::from_slice::<Value>(&stored.value)
        {
            runtimes.push(runtime_of(kind, name, &object));
        }
    }
    Ok(runtimes)
}

fn runtime_of(kind: &KindInfo, name: &str, object: &Value) -> Runtime {
    let cluster = object["metadata"]["labels"][CLUSTER_LABEL].as_str().map(str::to_owned);
    Runtime { cluster, ..Runtime::new(kind.kind, name, &object["spec"]) }
}
