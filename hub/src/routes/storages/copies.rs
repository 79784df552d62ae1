//! Removes a dataset's copies from Storages, or transfers them to another dataset. A removal only marks the copies; the
//! planner then has agents delete the files.

use axum::extract::{Path, RawQuery, State};
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse as _, Response};
use fluvial_model::access::ActionTarget;
use fluvial_model::copies::records::{self, Filter, Refusal, RemovalOptions};
use fluvial_model::grants::Need;
use fluvial_model::kinds::{Cluster, ClusterState, DATA_GROUP, Dataset};
use fluvial_model::resource::Resource as _;
use fluvial_model::store::{Txn, TxnOutcome};
use fluvial_raft::Consistency;
use serde_json::json;

use crate::access::Verb;
use crate::api::request::options::Options;
use crate::api::{allowed, is_administrator};
use crate::audit::{AuditAction, Origin};
use crate::objects::Stored;
use crate::routes::lookup::subject;
use crate::routes::state::RoutesState;
use crate::status::ApiError;

/// `DELETE datasets/NAME/copies?storage=&cluster=&check=&allowLoss=&dryRun=`: marks the chosen copies for removal.
///
/// Each copy leaves `status.homes` when its files are gone. If the removal is refused later, `status.removal.refusal`
/// says why. With `check=true` the removal stops once it is approved, which `status.removal.approvedTime` shows.
pub(crate) async fn remove(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    extensions: Extensions,
) -> Result<Response, ApiError> {
    let options = Options::parse(query.as_deref())?;
    let filter = Filter { storage: options.text("storage"), cluster: options.text("cluster") };
    let refused = |message: String| ApiError::Conflict { subject: subject(&name), message };
    let found = state.objects.get::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
    let Stored { object: mut dataset, revision } = found.ok_or_else(|| ApiError::NotFound(subject(&name)))?;
    let is_set = |name| options.text(name).map(|value| value == "true");
    let how = RemovalOptions { check_only: is_set("check") == Some(true), allow_loss: is_set("allowLoss") };
    let chosen = records::remove(&mut dataset, filter, how, state.issuer.clock.now())
        .map_err(|refusal| refused(refusal.to_string()))?;
    for copy in &chosen {
        // Require a connected cluster. Otherwise the files would be deleted unexpectedly, whenever it reconnects.
        let cluster = state.objects.get::<Cluster>("", &copy.cluster, Consistency::Stale).await?;
        if !matches!(cluster.map(|stored| stored.object.state()), Some(ClusterState::Ready | ClusterState::Suspect)) {
            return Err(refused(format!(
                "{} cannot be removed while cluster {} is not connected: bring it back, or keep the copies",
                copy.uri, copy.cluster
            )));
        }
    }
    if !options.dry_run()? && !chosen.is_empty() {
        let act = AuditAction::of_fleet("delete", "datasets/copies", &name);
        let objects = state.objects.recorded(&Origin::of(&extensions), act, 202, &state.issuer.clock);
        let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            let message = format!("dataset {name} was modified concurrently: try again");
            return Err(ApiError::Unavailable { message, retry_after_seconds: 1 });
        }
    }
    let uris: Vec<String> = chosen.into_iter().map(|copy| copy.uri).collect();
    Ok((StatusCode::ACCEPTED, axum::Json(json!({ "removing": uris }))).into_response())
}

/// `POST datasets/NAME/copies?to=&dryRun=`: transfers a dataset's copies to the dataset `to`. One transaction changes
/// both datasets, so a copy always has exactly one owner.
pub(crate) async fn transfer(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    extensions: Extensions,
) -> Result<Response, ApiError> {
    let options = Options::parse(query.as_deref())?;
    let Some(recipient) = options.text("to").filter(|to| !to.is_empty()) else {
        return Err(ApiError::BadRequest("`to` must name the dataset that receives the copies".to_owned()));
    };
    // The files become readable through the recipient, so the caller must be allowed to read them already.
    for (verb, subresource, name) in [(Verb::Get, "file", name.as_str()), (Verb::Update, "", recipient)] {
        let on = ActionTarget::Resource {
            group: DATA_GROUP,
            resource: "datasets",
            subresource,
            namespace: &namespace,
            name,
        };
        allowed(&extensions, verb, on, None)?;
    }
    let from = state.objects.get::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
    let mut from = from.ok_or_else(|| ApiError::NotFound(subject(&name)))?;
    let to = state.objects.get::<Dataset>(&namespace, recipient, Consistency::Linearizable).await?;
    let mut to = to.ok_or_else(|| ApiError::NotFound(subject(recipient)))?;
    // Unless the caller is an administrator, the namespace must be granted every Storage that holds a copy.
    if !is_administrator(&extensions) {
        let homes = from.object.status.iter().flat_map(|status| &status.homes);
        let needs: Vec<Need> = homes.map(|copy| Need::Storage(copy.storage.clone())).collect();
        let checked = fluvial_hub_core::grants::load(&state.objects).await?.check(&namespace, &needs);
        checked.map_err(|message| ApiError::Forbidden { subject: Some(subject(&name)), message })?;
    }
    records::transfer(&mut from.object, &mut to.object).map_err(|refusal| match refusal {
        // The client should retry, because a dataset's status still names a migration for a moment after the migration
        // has ended.
        Refusal::InUse(_) => ApiError::Unavailable { message: refusal.to_string(), retry_after_seconds: 1 },
        _ => ApiError::Conflict { subject: subject(&name), message: refusal.to_string() },
    })?;
    if !options.dry_run()? {
        let act = AuditAction::of_fleet("transfer", "datasets/copies", &name);
        let objects = state.objects.recorded(&Origin::of(&extensions), act, 200, &state.issuer.clock);
        let mut txn = Txn::replace(from.object.key(), from.revision, objects.encode(&from.object)?);
        let second = Txn::replace(to.object.key(), to.revision, objects.encode(&to.object)?);
        txn.compares.extend(second.compares);
        txn.ops.extend(second.ops);
        txn.ops.push(fluvial_hub_core::usage::record_rename(&from.object.metadata, &to.object.metadata));
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            let message = format!("dataset {name} or {recipient} was modified concurrently: try again");
            return Err(ApiError::Unavailable { message, retry_after_seconds: 1 });
        }
    }
    let uris: Vec<String> = to.object.status.unwrap_or_default().homes.into_iter().map(|copy| copy.uri).collect();
    Ok(axum::Json(json!({ "transferred": uris })).into_response())
}
