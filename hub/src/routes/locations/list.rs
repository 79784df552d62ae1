//! Lists a location as it is now.

use fluvial_hub_core::status::ApiError;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_model::locations::access::End;
use fluvial_model::locations::{LocationAnswer, LocationRequest};
use fluvial_model::protocol::inspection::Inspection;

use super::inspect::inspect;
use super::probe::{Prepared, as_source};
use crate::routes::state::RoutesState;

/// Has the agent of `cluster` list one page of a location, and puts it into `answer`.
pub(super) async fn page(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    end: &End,
    request: &LocationRequest,
    answer: &mut LocationAnswer,
) -> Result<(), ApiError> {
    if !(request.include.is_empty() && request.exclude.is_empty()) {
        return Err(ApiError::BadRequest("a listing takes neither `include` nor `exclude`".to_owned()));
    }
    let Prepared { mut endpoint, secrets } = Box::pin(as_source(state, cluster, asker, end)).await?;
    endpoint.filter.follow_links = request.follow_links;
    let inspection = Inspection::List { source: endpoint, request: request.list.clone().unwrap_or_default() };
    answer.list = Some(inspect(state, cluster, inspection, secrets).await?);
    Ok(())
}
