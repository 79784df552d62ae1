//! Tells the user about times: how long ago one was, and which version it selects.

use fluvial_base::helpers::text;
use fluvial_kinds::display::ago;
use fluvial_kinds::kinds::data::dataset::{Dataset, reference};
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use kube::Client;

use crate::client::{self, JSON};
use crate::kinds::in_path;
use crate::objects;

/// The query parameter for commands that only list files. With it, a time selects the version that was current then,
/// even if no copy still has that version's files.
pub(crate) const LISTING: (&str, &str) = ("listing", "true");

/// How long ago `time` was, in words.
pub(crate) fn when(time: Timestamp) -> String {
    ago(time, Timestamp::now())
}

/// Tells the user which version a time selects, as in `DATASET@TIME`. `version` is the dataset's name and the text
/// after the `@`.
///
/// Prints nothing if that text is no time or selects no version; the command's own request then reports any error.
pub(crate) async fn explain_time(client: &Client, namespace: &str, version: (&str, Option<&str>)) {
    explain(client, namespace, version, None).await;
}

/// Tells the user which version a time selects, for a command that only lists files. Unlike with [`explain_time`], the
/// version's files need not exist any more.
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
    let is_time = |text: &&str| reference::time(text, Timestamp::now()).is_some();
    let are_names_valid = in_path("namespace", namespace).and_then(|_| in_path("dataset", name)).is_ok();
    let Some(reference) = reference.filter(|text| are_names_valid && is_time(text)) else { return };
    let dataset = objects::path(&Dataset::INFO, namespace, Some(name));
    let url = client::with_query(&format!("{dataset}/versions"), [("version", reference)].into_iter().chain(purpose));
    let answer = Box::pin(client::get(client, &url, JSON)).await.unwrap_or_default();
    if let Some(selection) = answer["selection"].as_str() {
        eprintln!("{name}@{reference}: {}", text::plain(selection));
    }
}
