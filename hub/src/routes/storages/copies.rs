//! Removes a dataset's copies from Storages, or transfers them to another dataset. A removal only marks the copies; the
//! planner then has agents delete the files.

use axum::extract::{Path, RawQuery, State};
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse as _, Response};
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::request::options::Options;
use fluvial_hub_api::{allowed, is_administrator};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::Stored;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::grants::Need;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::status::loss::{self, Change};
use fluvial_model::copies::records::{self, Filter, Refusal, RemovalOptions};
use fluvial_raft::store::Consistency;
use serde_json::json;

use crate::routes::lookup::subject;
use crate::routes::state::RoutesState;

/// `DELETE datasets/NAME/copies?storage=&cluster=&check=&allowLoss=&dryRun=`: marks the chosen copies for removal.
///
/// The answer has their URIs as `removing`, and as `lost` the last copies that are known to go with them, or null.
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
    let conflict = |message: String| ApiError::Conflict { subject: subject(&name), message };
    let Stored { object: mut dataset, revision } =
        state.objects.require::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
    let removal_options = RemovalOptions { check_only: options.flag("check")?, allow_loss: options.flag("allowLoss")? };
    let old_status = dataset.status.clone().unwrap_or_default();
    let chosen_copies =
        records::remove(&mut dataset, filter, removal_options, state.issuer.clock.now()).map_err(|refusal| {
            match refusal {
                Refusal::Loses(_) => ApiError::LastCopy { message: refusal.to_string() },
                _ => conflict(refusal.to_string()),
            }
        })?;
    for copy in &chosen_copies {
        // Require a connected cluster. Otherwise the files would be deleted unexpectedly, whenever it reconnects.
        let cluster = state.objects.get::<Cluster>("", &copy.cluster, Consistency::Stale).await?;
        if let Some(advice) = cluster.as_ref().and_then(|stored| stored.object.upgrade_advice()) {
            return Err(conflict(format!("{} cannot be removed yet, because {advice}", copy.uri)));
        }
        let cluster_state = cluster.map(|stored| stored.object.state());
        if !matches!(cluster_state, Some(ClusterState::Ready | ClusterState::Suspect)) {
            return Err(conflict(format!(
                "{} cannot be removed while cluster {} is not connected: bring it back, or keep the copies",
                copy.uri, copy.cluster
            )));
        }
    }
    if !options.dry_run()? && !chosen_copies.is_empty() {
        let action = AuditAction::of_fleet("delete", "datasets/copies", &name);
        let objects = state.objects.recorded(&Origin::of(&extensions), action, 202, &state.issuer.clock);
        let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            return Err(ApiError::try_again(format!("dataset {name} was modified concurrently: try again")));
        }
    }
    let lost = loss::of(&dataset, &old_status, Change::RemoveCopies(&chosen_copies)).lost;
    let lost = (!lost.is_empty()).then(|| lost.to_string());
    let uris: Vec<String> = chosen_copies.into_iter().map(|copy| copy.uri).collect();
    Ok((StatusCode::ACCEPTED, axum::Json(json!({ "removing": uris, "lost": lost }))).into_response())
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
    let Some(recipient) = options.text("to").filter(|text| !text.is_empty()) else {
        return Err(ApiError::BadRequest("`to` must name the dataset that receives the copies".to_owned()));
    };
    // The files become readable through the recipient, so the caller must be allowed to read them already.
    for (verb, subresource, name) in [(Verb::Get, "file", name.as_str()), (Verb::Update, "", recipient)] {
        allowed(&extensions, verb, dataset_target(&namespace, name, subresource), None)?;
    }
    let mut old_owner = state.objects.require::<Dataset>(&namespace, &name, Consistency::Linearizable).await?;
    let mut new_owner = state.objects.require::<Dataset>(&namespace, recipient, Consistency::Linearizable).await?;
    // Unless the caller is an administrator, the namespace must be granted every Storage that holds a copy.
    if !is_administrator(&extensions) {
        let copies = old_owner.object.status.iter().flat_map(|status| &status.homes);
        let needs: Vec<Need> = copies.map(|copy| Need::Storage(copy.storage.clone())).collect();
        let grant_check = fluvial_hub_core::grants::load(&state.objects).await?.check(&namespace, &needs);
        grant_check.map_err(|message| ApiError::Forbidden { subject: Some(subject(&name)), message })?;
    }
    records::transfer(&mut old_owner.object, &mut new_owner.object).map_err(|refusal| match refusal {
        // The client should retry, because a dataset's status still names a migration for a moment after the migration
        // has ended.
        Refusal::InUse(_) => ApiError::try_again(refusal.to_string()),
        _ => ApiError::Conflict { subject: subject(&name), message: refusal.to_string() },
    })?;
    if !options.dry_run()? {
        let action = AuditAction::of_fleet("transfer", "datasets/copies", &name);
        let objects = state.objects.recorded(&Origin::of(&extensions), action, 200, &state.issuer.clock);
        let mut txn = Txn::replace(old_owner.object.key(), old_owner.revision, objects.encode(&old_owner.object)?);
        let new_owner_txn =
            Txn::replace(new_owner.object.key(), new_owner.revision, objects.encode(&new_owner.object)?);
        txn.compares.extend(new_owner_txn.compares);
        txn.ops.extend(new_owner_txn.ops);
        txn.ops.push(fluvial_hub_core::usage::record_rename(&old_owner.object.metadata, &new_owner.object.metadata));
        if let TxnOutcome::Conflict { .. } = objects.store.txn(txn).await? {
            return Err(ApiError::try_again(format!(
                "dataset {name} or {recipient} was modified concurrently: try again"
            )));
        }
    }
    let uris: Vec<String> =
        new_owner.object.status.unwrap_or_default().homes.into_iter().map(|copy| copy.uri).collect();
    Ok(axum::Json(json!({ "transferred": uris })).into_response())
}
