//! ① Reads a collection page by page, for lists, deletions and the first events of watches.
//!
//! Invariants: all pages show one revision; a page counts against its user's memory until the next one is read.

use fluvial_base::footprint::Footprint;
use fluvial_base::memory::Reservation;
use fluvial_base::store::Revision;
use fluvial_hub_core::objects::PAGE;
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::stored;
use fluvial_hub_core::unreadable::unless_rotated;
use fluvial_kinds::resource::Kind;
use fluvial_raft::store::{Consistency, ListRequest, StoreError};
use serde_json::Value;

use super::silences::silent_clusters_for;
use crate::request::continuation::Continuation;
use crate::request::selection::Selection;
use crate::state::ApiState;

/// A page ends once its objects reach this many stored bytes. Decoded, they take about ten times as much.
const PAGE_BYTES: usize = 256 * 1024;

/// How far a collection has been read.
#[derive(Debug, Default)]
pub(crate) struct Position {
    pub revision: Revision,
    /// The token with which a client continues, if a limit has ended the list early.
    pub next: String,
    pub remaining: Option<u64>,
}

/// The objects of a collection that a selection matches.
pub(crate) struct Pages {
    kind: &'static Kind,
    selection: Selection,
    /// Only the objects whose stored text contains this are decoded.
    required_text: Option<&'static str>,
    /// The next request to the store; `None` at the end.
    request: Option<ListRequest>,
    /// How many more objects are wanted.
    limit: Option<usize>,
    is_continued: bool,
    memory: Reservation,
    pub position: Position,
}

impl Pages {
    /// Prepares to read a collection, starting with the store request `first`. All pages together hold at most `limit`
    /// objects.
    pub fn new(
        state: &ApiState,
        target: &Target,
        selection: Selection,
        first: ListRequest,
        limit: Option<usize>,
    ) -> Self {
        let counts_remaining = limit.is_some() && selection.is_everything();
        Self {
            kind: target.kind,
            selection,
            required_text: None,
            is_continued: first.after.is_some(),
            request: Some(ListRequest { counts_remaining, max_bytes: Some(PAGE_BYTES), ..first }),
            limit,
            memory: state.memory.empty("pages of lists"),
            position: Position::default(),
        }
    }

    /// Skips the objects whose stored JSON lacks `text`, without the cost of decoding them.
    pub fn containing(self, text: Option<&'static str>) -> Self {
        Self { required_text: text, ..self }
    }

    /// The next page, which may be empty, or `None` at the end.
    ///
    /// # Errors
    /// 410 for a compacted revision, 429 or 413 if the page exceeds the user's memory budget, or a store error.
    pub async fn next(&mut self, state: &ApiState) -> Result<Option<Vec<Value>>, ApiError> {
        self.memory.shrink_to(0);
        let Some(mut request) = self.request.take() else { return Ok(None) };
        // Without a selector, read only as many objects as are returned.
        let page_size = if self.selection.is_everything() { self.limit.unwrap_or(PAGE) } else { PAGE };
        request.limit = Some(page_size.min(PAGE));
        let page = state.objects.store.list(request.clone()).await.map_err(|error| self.explain(error))?;
        self.position.revision = page.revision;
        let silent = silent_clusters_for(state, self.kind, &self.selection).await;
        let mut objects = Vec::new();
        for (index, kv) in page.items.iter().enumerate() {
            if self.required_text.is_some_and(|text| str::from_utf8(&kv.value).is_ok_and(|json| !json.contains(text))) {
                continue;
            }
            let object = stored::decode(&state.objects, self.kind, kv, kv.mod_revision)?;
            let object = unless_rotated(&state.objects.vault, object, page.revision)?;
            if self.selection.matches(&object, &silent) {
                self.memory.grow(Footprint::of_value(&object).memory)?;
                objects.push(object);
            }

            // At the client's limit, end the list with a token that continues after this key.
            let has_more = index + 1 < page.items.len() || page.more;
            if has_more && self.limit.is_some_and(|limit| objects.len() >= limit) {
                let continuation = Continuation { revision: page.revision, after: kv.key.clone() };
                self.position.next = continuation.seal(&state.objects.vault, &request.prefix)?;
                self.position.remaining = page.remaining;
                return Ok(Some(objects));
            }
        }

        // Prepare the request for the next page, at the same revision.
        self.limit = self.limit.map(|limit| limit - objects.len());
        self.request = page.more.then(|| ListRequest {
            after: page.items.last().map(|kv| kv.key.clone()),
            revision: Some(page.revision),
            consistency: Consistency::Stale,
            ..request
        });
        Ok(Some(objects))
    }

    /// Reports compaction during a continued list as an expired continue token.
    fn explain(&self, error: StoreError) -> ApiError {
        match error {
            StoreError::Compacted { .. } if self.is_continued => ApiError::Expired {
                message: "the provided continue token is too old: begin the list again without it".into(),
            },
            other => other.into(),
        }
    }
}
