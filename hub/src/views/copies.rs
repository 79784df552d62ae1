//! Removes a dataset's copies from Storages: marks them here, and the planner has agents delete the files.

use axum::extract::{Path, RawQuery, State};
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse as _, Response};
use fluvial_model::copies::{self, Filter};
use fluvial_model::kinds::{Cluster, ClusterState, Dataset};
use fluvial_model::resource::Resource as _;
use fluvial_model::store::{Txn, TxnOutcome};
use fluvial_raft::Consistency;
use serde_json::json;

use super::{ViewsState, subject};
use crate::api::options::Options;
use crate::audit::{AuditAction, Origin};
use crate::objects::Stored;
use crate::status::ApiError;

/// `DELETE datasets/NAME/copies?storage=&cluster=&dryRun=`. Each copy leaves `status.homes` when its files are gone.
pub(super) async fn remove(
    State(state): State<ViewsState>,
    Path((namespace, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    extensions: Extensions,
) -> Result<Response, ApiError> {
    let options = Options::parse(query.as_deref())?;
    let filter = Filter { storage: options.text("storage"), cluster: options.text("cluster") };
    let refused = |message: String| ApiError::Conflict { subject: subject(&name), message };
    let found = state.objects.get::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
    let Stored { object: mut dataset, revision } = found.ok_or_else(|| ApiError::NotFound(subject(&name)))?;
    let chosen = copies::remove(&mut dataset, filter).map_err(|refusal| refused(refusal.to_string()))?;
    for home in &chosen {
        // Otherwise the files would go whenever the cluster came back, long after anybody expects it.
        let cluster = state.objects.get::<Cluster>("", &home.cluster, Consistency::Stale).await?;
        if !matches!(cluster.map(|stored| stored.object.state()), Some(ClusterState::Ready | ClusterState::Suspect)) {
            return Err(refused(format!(
                "{} cannot be removed while cluster {} is not connected: bring it back, or keep the copies",
                home.uri, home.cluster
            )));
        }
    }
    if !options.dry_run()? && !chosen.is_empty() {
        let act = AuditAction::of_fleet("delete", "datasets/copies", &name);
        let objects = state.objects.recorded(&Origin::of(&extensions), act, 202, &state.issuer.clock);
        let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            let message = format!("dataset {name} was changed at the same time: try again");
            return Err(ApiError::Unavailable { message, retry_after_seconds: 1 });
        }
    }
    let uris: Vec<String> = chosen.into_iter().map(|home| home.uri).collect();
    Ok((StatusCode::ACCEPTED, axum::Json(json!({ "removing": uris }))).into_response())
}
