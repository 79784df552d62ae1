//! Names what was made from a dataset, for a dry run of its deletion.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, Request, State};
use axum::http::{Extensions, Method};
use axum::middleware::Next;
use axum::response::Response;
use fluvial_base::helpers::text;
use fluvial_hub_api::{TriedDeletion, allowed, caller, verbs};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::history::Lineage;

use super::lineage;
use super::versions::VersionQuery;
use crate::routes::allowance::Allowance;
use crate::routes::state::RoutesState;

/// The most datasets, and the most gaps, that the warnings name. Clients limit the size of headers.
const MAX_NAMED: usize = 10;

/// The middleware that warns of the datasets that jobs have made from a dataset, directly or not. A failure is a
/// warning too, because the right to delete a dataset does not include its lineage.
pub(crate) async fn warn(State(state): State<Arc<RoutesState>>, request: Request, next: Next) -> Response {
    let extensions = (request.method() == Method::DELETE).then(|| request.extensions().clone());
    let mut response = next.run(request).await;
    let tried = response.extensions_mut().remove::<TriedDeletion>();
    let Some((extensions, dataset)) = extensions.zip(tried) else { return response };
    let name = dataset.name.clone();
    let texts = match Box::pin(lineage_of(&state, extensions, dataset)).await {
        Ok(lineage) => warnings(&name, &lineage),
        Err(error) => vec![format!("what was made from dataset {name} is not known: {error}")],
    };
    verbs::write::warn(&mut response, &texts);
    response
}

async fn lineage_of(state: &RoutesState, extensions: Extensions, dataset: TriedDeletion) -> Result<Lineage, ApiError> {
    let TriedDeletion { namespace, name } = dataset;
    allowed(&extensions, Verb::Get, dataset_target(&namespace, &name, ""), None)?;
    let (who, _) = caller(&extensions);
    let memory = state.metrics.memory.account(who.user_info().map_or("", |info| info.user));
    let state = RoutesState { allowance: Arc::new(Allowance::new(memory)), ..state.clone() };
    let Json(lineage) =
        lineage::show(State(state), Path((namespace, name)), Query(VersionQuery::default()), extensions).await?;
    Ok(lineage)
}

fn warnings(name: &str, lineage: &Lineage) -> Vec<String> {
    let outputs = lineage.downstream.iter().flat_map(|run| &run.outputs).filter(|id| !id.deleted);
    let mut made: BTreeSet<String> =
        outputs.map(|id| format!("{}/{}", id.namespace, id.dataset).trim_start_matches('/').to_owned()).collect();
    made.remove(name);
    let mut names: Vec<String> = made.iter().take(MAX_NAMED).cloned().collect();
    if made.len() > MAX_NAMED {
        names.push(format!("and {} more", made.len() - MAX_NAMED));
    }
    let summary =
        (!names.is_empty()).then(|| format!("made from dataset {name}: {}; its lineage shows how", names.join(", ")));
    let gaps = lineage.warnings.iter().take(MAX_NAMED);
    summary.into_iter().chain(gaps.map(|gap| format!("its lineage is incomplete: {}", text::plain(gap)))).collect()
}
