//! Explains a wait that is caused by a dataset's scan.

use fluvial_kinds::kinds::data::dataset::{Dataset, scanned};
use fluvial_kinds::meta::ConditionStatus;
use kube::Client;

use crate::objects;

/// Returns why a dataset's sources have not been scanned, which mounts and operations wait for. `None` if no problem is
/// reported or the dataset cannot be read.
pub(crate) async fn scan_problem(client: &Client, namespace: &str, dataset: &str) -> Option<String> {
    let status = objects::get::<Dataset>(client, namespace, dataset).await.ok()??.status?;
    let scanned = status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION)?;
    // If the native cache stands in for a missing engine, say so too: that is often why the sources cannot be read.
    let fallback =
        status.conditions.iter().find(|condition| condition.reason == fluvial_kinds::kinds::data::dataset::FALLBACK);
    let fallback = fallback.map(|condition| format!("; {}", condition.message)).unwrap_or_default();
    (scanned.status == ConditionStatus::False).then(|| format!("{}{fallback}", scanned.message))
}
