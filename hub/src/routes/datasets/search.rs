//! The ranked search for datasets and files, which the command, the web page and the SDK share.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::Extensions;
use fluvial_hub_api::caller;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::answers::search::{Request, Results};
use fluvial_raft::store::Consistency;

use crate::routes::state::RoutesState;

const MAX_TEXT_BYTES: usize = 1024;
/// The most words in a search. Each word costs a pass over the index, and memory for each dataset that matches it.
const MAX_WORDS: usize = 16;

/// `GET search`: searches the datasets and files that the caller may see, and returns the ranked results.
pub(crate) async fn find(
    State(state): State<RoutesState>,
    Query(request): Query<Request>,
    extensions: Extensions,
) -> Result<Json<Results>, ApiError> {
    let words = request.text.split_whitespace().count();
    if !(1..=MAX_WORDS).contains(&words) || request.text.len() > MAX_TEXT_BYTES || request.text.contains('\0') {
        let limits = format!("from 1 to {MAX_WORDS} words, at most {MAX_TEXT_BYTES} bytes and no NUL");
        return Err(ApiError::BadRequest(format!("the text to search for must have {limits}")));
    }
    // A linearizable read makes sure that this replica has applied every acknowledged write.
    state.objects.store.get("/registry", Consistency::Linearizable).await?;
    let (who, rights) = caller(&extensions);
    let user = who.user_info().map_or("", |info| info.user);
    let catalog = state.catalog.for_user(state.allowance.memory.clone());
    Ok(Json(catalog.search(request, user, RowFilter::of(&rights, &who)).await?))
}
