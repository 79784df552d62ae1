//! Answers a listing with what it asks to [`Show`]: entries, an object's headers, a file's bytes, or buckets.
//!
//! Invariant: all pages of a file's bytes are of one version.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::{ListPage, ListRequest, Show};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::inspect::ends;
use serde_json::json;

use super::unregistered::Locations;
use crate::reconciler::report::WorkError;
use crate::state::ledger::Secrets;

/// How many bytes of a file a page has. In base64, they are no larger than a page of entries.
const PAGE_BYTES: u64 = 576 << 10;

pub(super) async fn page(
    locations: &Locations,
    source: Endpoint,
    request: ListRequest,
    secrets: Secrets,
) -> Result<ListPage, WorkError> {
    let token = request.after.clone().unwrap_or_default();
    match request.show.clone() {
        Show::Details if source.uri.is_object_store() && token.is_empty() => {
            let mut page = Box::pin(locations.list(source.clone(), request, secrets.clone())).await?;
            if let [item] = &mut page.items[..]
                && let Some((mount, name)) = Box::pin(single_file(locations, &source, secrets)).await?
            {
                let attributes = mount.backend.attributes(&name).await?;
                item["headers"] = json!(attributes.content_headers().into_iter().collect::<BTreeMap<_, _>>());
                item["metadata"] = json!(attributes.metadata);
                item["tags"] = json!(attributes.tags);
                if let Some(unread) = attributes.unread {
                    item["unread"] = json!(unread);
                }
            }
            Ok(page)
        }
        Show::Entries | Show::Details => Box::pin(locations.list(source, request, secrets)).await,
        Show::Contents => Box::pin(contents(locations, &source, &token, secrets)).await,
        Show::Buckets { project } => {
            let mount = locations.open(locations.readable(&source, secrets).await?)?;
            let no_store = || WorkError::permanent(Reason::Invalid, "only an object store has buckets");
            let store = Objects::behind(&*mount.backend).ok_or_else(no_store)?;
            let buckets = Box::pin(store.buckets(&project, &token)).await?;
            let scheme = source.uri.scheme();
            let item = |name: &String| json!({ "type": "bucket", "name": name, "path": format!("{scheme}://{name}") });
            Ok(ListPage { items: buckets.names.iter().map(item).collect(), next: buckets.next, ..ListPage::default() })
        }
    }
}

/// Opens a source that is one file or object, and returns the file's path in it. `None` for a directory.
async fn single_file(
    locations: &Locations,
    source: &Endpoint,
    secrets: Secrets,
) -> Result<Option<(OpenMount, RelativePath)>, WorkError> {
    let location = locations.readable(source, secrets).await?;
    let mount = locations.open(location.clone())?;
    if !Box::pin(ends::is_file(&location, &*mount.backend)).await? {
        return Ok(None);
    }
    let own_name = RelativePath::parse(location.uri.rsplit('/').next().unwrap_or_default()).ok();
    Ok(location.file_name()?.or(own_name).map(|name| (mount, name)))
}

/// Reads one page of a file. `token` is empty for the first page, and then has the offset and the file's version.
async fn contents(
    locations: &Locations,
    source: &Endpoint,
    token: &str,
    secrets: Secrets,
) -> Result<ListPage, WorkError> {
    let refuse = |why: &str| WorkError::permanent(Reason::Invalid, format!("{} {why}", source.uri));
    let (mount, name) = Box::pin(single_file(locations, source, secrets))
        .await?
        .ok_or_else(|| refuse("is not a file: `fluvial ls` lists a directory"))?;
    let found = mount.backend.stat(&name).await?;
    let Entry::File(file) = &found.entry else { return Err(refuse("is a link, not a file")) };
    let changed = || refuse("has changed while it was read");
    let offset = match token.split_once('/') {
        None if token.is_empty() => 0,
        Some((offset, tag)) if tag == found.tag.0 => offset.parse::<u64>().map_err(|_| changed())?,
        _ => return Err(changed()),
    };
    let length = file.size.saturating_sub(offset).min(PAGE_BYTES);
    if length == 0 {
        return Ok(ListPage::default());
    }
    let data = mount.backend.read(&name, Some(&found.tag), offset, length).await?;
    if data.len() as u64 != length {
        return Err(changed());
    }
    let end = offset + length;
    let next = (end < file.size).then(|| format!("{end}/{}", found.tag.0));
    Ok(ListPage { data: BASE64_STANDARD.encode(&data), next, ..ListPage::default() })
}
