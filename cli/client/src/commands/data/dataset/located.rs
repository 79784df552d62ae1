//! What `ls` and `dataset cat` show of a folder or URI besides its entries: buckets, headers and bytes.

use anyhow::{Context as _, Result, anyhow, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::helpers::text;
use fluvial_base::storage::backends::{self, Api};
use fluvial_kinds::answers::locations::{ListRequest, LocationRequest, Show};
use futures::StreamExt as _;
use kube::Client;
use serde_json::Value;

use crate::commands::common::places::{self, AccessArgs};
use crate::output;

/// Stands for the bucket in a request for all buckets, because a URI must have one. No request is sent to it.
const ANY_BUCKET: &str = "any-bucket";
/// How many pages of a file are requested at once.
const PAGES_AHEAD: usize = 8;
/// The variables in which Google's tools and libraries look for the project.
const PROJECT_VARIABLES: [&str; 2] = ["CLOUDSDK_CORE_PROJECT", "GOOGLE_CLOUD_PROJECT"];

/// The scheme of an argument such as `s3://`, which names an object store but no bucket.
pub(super) fn bare_scheme(place: &str) -> Option<&str> {
    place.strip_suffix("://").filter(|scheme| backends::store(scheme).is_some())
}

/// Lists the buckets of the account with which a URI of `scheme` would be read.
pub(super) async fn buckets(client: &Client, namespace: &str, scheme: &str, access: &AccessArgs) -> Result<Vec<Value>> {
    let project = PROJECT_VARIABLES.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()));
    if project.is_none() && backends::store(scheme).is_some_and(|store| matches!(store.api, Api::Gcs)) {
        bail!(
            "GCS lists the buckets of one project: run \
             `CLOUDSDK_CORE_PROJECT=$(gcloud config get project) fluvial ls {scheme}://`"
        );
    }
    let show = Show::Buckets { project: project.unwrap_or_default() };
    let mut request = places::request(client, &[format!("{scheme}://{ANY_BUCKET}")], &[], access).await?;
    request.dry_run = true;
    let mut buckets = Vec::new();
    let mut after = None;
    loop {
        request.list = Some(ListRequest { recursive: false, after, show: show.clone() });
        let answer = places::send(client, namespace, &request).await;
        let answer =
            answer.map_err(|error| anyhow!(format!("{error:#}").replace(&format!("://{ANY_BUCKET}"), "://")))?;
        let page = answer.list.context("the hub's response has no items")?;
        buckets.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(buckets);
        }
    }
}

/// Formats the headers, metadata and tags of a listed object, one on each line. Empty if the entry has none.
pub(super) fn detail_lines(item: &Value) -> String {
    let mut lines = Vec::new();
    for (field, label) in [("headers", ""), ("metadata", "metadata "), ("tags", "tag ")] {
        for (name, value) in item[field].as_object().into_iter().flatten() {
            lines.push(format!("  {label}{}: {}\n", text::plain(name), output::cell(value)));
        }
    }
    lines.extend(item["unread"].as_str().map(|unread| format!("  not shown: {}\n", text::plain(unread))));
    lines.concat()
}

/// Writes the file at a folder or URI to stdout. After its first page, several are requested at once.
pub(super) async fn cat(client: &Client, namespace: &str, place: &str, access: &AccessArgs) -> Result<()> {
    let mut request = places::request(client, &[place.to_owned()], &[], access).await?;
    request.dry_run = true;
    let (data, next) = Box::pin(read_page(client, namespace, request.clone(), None)).await?;
    output::write(&data)?;
    let Some(next) = next else { return Ok(()) };
    let (_, version) = next.split_once('/').context("the hub's response has no version of the file")?;
    let page_bytes = data.len() as u64;
    let read = |number: u64| {
        Box::pin(read_page(client, namespace, request.clone(), Some(format!("{}/{version}", number * page_bytes))))
    };
    let mut pages = futures::stream::iter(1..u64::MAX).map(read).buffered(PAGES_AHEAD);
    while let Some(page) = pages.next().await {
        let (data, next) = page.context("only a part of the file was printed")?;
        output::write(&data)?;
        if next.is_none() {
            break;
        }
    }
    Ok(())
}

/// Returns the bytes of one page of a file, and the token of the next page.
async fn read_page(
    client: &Client,
    namespace: &str,
    mut request: LocationRequest,
    after: Option<String>,
) -> Result<(Vec<u8>, Option<String>)> {
    request.list = Some(ListRequest { recursive: false, after, show: Show::Contents });
    let page = places::send(client, namespace, &request).await?.list.context("the hub's response has no data")?;
    let data = BASE64_STANDARD.decode(&page.data).context("the data in the hub's response is not base64")?;
    Ok((data, page.next))
}
