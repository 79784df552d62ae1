//! Tells the user which version a time selects.

use fluvial_kinds::kinds::Dataset;
use fluvial_kinds::kinds::dataset::reference;
use fluvial_kinds::resource::Resource as _;
use kube::Client;

use crate::client::{self, JSON};
use crate::kinds::in_path;
use crate::{objects, output};

/// The query parameter with which a time selects the version that was current then, even if no copy has its files.
pub(crate) const LISTING: (&str, &str) = ("listing", "true");

/// If a reference is a time, tells the user which version it selects. If it selects none, the command's own request
/// reports that.
pub(crate) async fn explain_time(client: &Client, namespace: &str, version: (&str, Option<&str>)) {
    explain(client, namespace, version, None).await;
}

/// Like [`explain_time`], for a command that reads no file.
pub(crate) async fn explain_listed_time(client: &Client, namespace: &str, version: (&str, Option<&str>)) {
    explain(client, namespace, version, Some(LISTING)).await;
}

/// If `reference` is a time, asks the hub which version it selects and prints the answer to stderr. `purpose` is an
/// extra query parameter. Errors are ignored.
async fn explain(
    client: &Client,
    namespace: &str,
    (name, reference): (&str, Option<&str>),
    purpose: Option<(&str, &str)>,
) {
    let is_time = |text: &&str| reference::time(text, jiff::Timestamp::now()).is_some();
    let has_names = in_path("namespace", namespace).and_then(|_| in_path("dataset", name)).is_ok();
    let Some(reference) = reference.filter(|text| has_names && is_time(text)) else { return };
    let dataset = objects::path(&Dataset::INFO, namespace, Some(name));
    let url = client::with_query(&format!("{dataset}/versions"), [("version", reference)].into_iter().chain(purpose));
    let answer = Box::pin(client::get(client, &url, JSON)).await.unwrap_or_default();
    if let Some(selection) = answer["selection"].as_str() {
        eprintln!("{name}@{reference}: {}", output::plain(selection));
    }
}
