//! Reads a location as it is now: its entries, the bytes of one file, or the buckets of its account.

use fluvial_hub_core::status::ApiError;
use fluvial_kinds::answers::locations::Show;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::sources::lending;
use fluvial_model::locations::access::End;
use fluvial_model::locations::{LocationAnswer, LocationRequest, asked_filter};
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
    let is_recursive = request.list.as_ref().is_some_and(|list| list.recursive);
    let has_patterns = !(request.include.is_empty() && request.exclude.is_empty());
    if has_patterns && !is_recursive {
        return Err(ApiError::BadRequest("only a recursive listing takes `include` and `exclude`".to_owned()));
    }
    let Prepared { mut endpoint, secrets } = Box::pin(as_source(state, cluster, asker, end)).await?;
    if has_patterns {
        endpoint.filter = asked_filter(request);
    }
    endpoint.filter.follow_links = request.follow_links;
    let inspection = Inspection::List { source: endpoint, request: request.list.clone().unwrap_or_default() };
    answer.list = Some(inspect(state, cluster, inspection, secrets).await?);
    Ok(())
}

/// Whether a request asks for the bytes of a file.
pub(super) fn reads_contents(request: &LocationRequest) -> bool {
    request.list.as_ref().is_some_and(|list| list.show == Show::Contents)
}

fn lists_buckets(request: &LocationRequest) -> bool {
    request.list.as_ref().is_some_and(|list| matches!(list.show, Show::Buckets { .. }))
}

/// Whether a request's location is not to be probed: a listing of buckets names no real one, and the first page of a
/// file has probed it already.
pub(super) fn skips_probe(request: &LocationRequest) -> bool {
    lists_buckets(request)
        || (reads_contents(request) && request.list.as_ref().is_some_and(|list| list.after.is_some()))
}

/// Refuses to list buckets with an agent's identity, which a shared fleet lends only for named buckets.
pub(super) fn require_own_keys(request: &LocationRequest, ends: &[End], is_own_fleet: bool) -> Result<(), ApiError> {
    if is_own_fleet || !lists_buckets(request) || !ends.iter().any(|end| lending::asks(&end.uri, &end.options)) {
        return Ok(());
    }
    let message = "on a shared fleet, buckets are listed only with your own keys: see `fluvial storage list`, or add \
                   them, for S3 as --secret-option access_key_id=env:AWS_ACCESS_KEY_ID --secret-option \
                   secret_access_key=env:AWS_SECRET_ACCESS_KEY";
    Err(ApiError::Forbidden { subject: None, message: message.to_owned() })
}
