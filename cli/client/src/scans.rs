//! Explains a wait that is caused by a dataset's scan.

use fluvial_kinds::kinds::data::dataset::Dataset;
use kube::Client;

use crate::objects;

/// Returns why a dataset's sources have not been scanned, which mounts and operations wait for. `None` if no problem is
/// reported or the dataset cannot be read.
pub(crate) async fn scan_problem(client: &Client, namespace: &str, dataset: &str) -> Option<String> {
    objects::get::<Dataset>(client, namespace, dataset).await.ok()??.status?.scan_problem()
}
