//! Compares the contents of two locations. Both are only read, so both are opened as sources.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::answers::locations::Comparison;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_model::locations::access::End;
use fluvial_model::locations::{LocationAnswer, LocationRequest, asked_filter};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::protocol::inspection::Inspection;

use super::inspect::inspect;
use super::probe::as_source;
use crate::routes::datasets::report;
use crate::routes::state::RoutesState;

/// Has the agent of `cluster` compare two locations, and puts the result into `answer`.
pub(super) async fn run(
    state: &RoutesState,
    cluster: &str,
    asker: &ObjectMeta,
    [source, target]: [&End; 2],
    request: &LocationRequest,
    answer: &mut LocationAnswer,
) -> Result<(), ApiError> {
    let mut source = Box::pin(as_source(state, cluster, asker, source)).await?;
    let mut target = Box::pin(as_source(state, cluster, asker, target)).await?;
    for filter in [&mut source.endpoint.filter, &mut target.endpoint.filter] {
        *filter = asked_filter(request);
        filter.exclude.push(format!("{DIRECTORY}/"));
    }
    // Both locations may use the same secret ids for different values, so rename the target's before merging them.
    let mut secrets = source.secrets;
    for reference in target.endpoint.secrets.values_mut() {
        let value = target.secrets.remove(&Endpoint::secret_id(reference));
        "target".clone_into(&mut reference.name);
        secrets.extend(value.map(|value| (Endpoint::secret_id(reference), value)));
    }
    let inspection = Inspection::Compare { source: source.endpoint, target: target.endpoint };
    let comparison: Comparison = inspect(state, cluster, inspection, secrets).await?;
    let report_path = report::path_of(state, &asker.namespace, &comparison.report)?;
    answer.comparison = Some(Comparison { report_path, ..comparison });
    Ok(())
}
