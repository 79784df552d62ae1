//! Lists the buckets of an account.

use http::Method;
use serde_json::Value;

use super::Objects;
use crate::access::credentials::Cloud;
use crate::error::TransferError;
use crate::xml;

const PAGE: &str = "1000";

/// One page of the names of an account's buckets.
#[derive(Debug)]
pub struct BucketPage {
    pub names: Vec<String>,
    /// The token of the next page, if there is one.
    pub next: Option<String>,
}

impl Objects {
    /// Lists the buckets of the account, without a request to this location's bucket. `token` is empty for the first
    /// page. Only GCS uses `project`.
    pub async fn buckets(&self, project: &str, token: &str) -> Result<BucketPage, TransferError> {
        let endpoint = &self.client.route.account.endpoint;
        let request = self.client.request("list the buckets of", Method::GET, "").at(format!("{endpoint}/"));
        let (request, [root, entry, next]) = match self.dialect.cloud {
            Cloud::Aws => (
                request.query("max-buckets", PAGE).query("continuation-token", token),
                ["ListAllMyBucketsResult", "Bucket", "ContinuationToken"],
            ),
            Cloud::Alibaba => (
                request.query("max-keys", PAGE).query("marker", token),
                ["ListAllMyBucketsResult", "Bucket", "NextMarker"],
            ),
            Cloud::Azure => (
                request.flag("comp=list").query("maxresults", PAGE).query("marker", token),
                ["EnumerationResults", "Container", "NextMarker"],
            ),
            Cloud::Google => {
                let request = request.at(format!("{endpoint}/storage/v1/b")).query("project", project);
                let request = request.query("maxResults", PAGE).query("pageToken", token);
                let page: Value = request.json().await?;
                let names = page["items"].as_array().into_iter().flatten().filter_map(|item| item["name"].as_str());
                let next = next_token(page["nextPageToken"].as_str(), token);
                return Ok(BucketPage { names: names.map(str::to_owned).collect(), next });
            }
        };
        let reply = request.send().await?;
        let text = reply.text();
        if xml::root(text.trim_start_matches('\u{feff}')).as_deref() != Some(root) {
            return Err(request.malformed("XML that is no list of buckets"));
        }
        let names = xml::elements(&text, entry).filter_map(|bucket| xml::element(bucket, "Name"));
        let names = names.map(std::borrow::Cow::into_owned).collect();
        let next = next_token(xml::element(&text, next).as_deref(), token);
        Ok(BucketPage { names, next })
    }
}

/// The token to continue with. A store that repeats the `current` one has no further page.
fn next_token(given: Option<&str>, current: &str) -> Option<String> {
    given.filter(|next| !next.is_empty() && *next != current).map(str::to_owned)
}
