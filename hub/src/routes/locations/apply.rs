//! Stores the datasets, Storages and Secrets of a plan, and hands over its copies.
//!
//! These are several writes. Each leaves valid objects, so a command that fails in between can be repeated.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::{KindInfo, Resource};
use fluvial_model::locations::{self, Handover, Known, OPTIONS_OF, Plan, PlannedSecret};
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::{Api, collection};
use crate::routes::state::RoutesState;

/// How long the transfer of a copy to another dataset waits for the planner, and for other writers of both datasets.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
const HANDOVER_PAUSE: Duration = Duration::from_millis(20);

/// The write of one dataset, Storage or repository.
struct Write<'a> {
    info: KindInfo,
    object: Value,
    is_new: bool,
    secret: Option<&'a PlannedSecret>,
}

impl<'a> Write<'a> {
    /// The write that creates `planned_object`, or patches `stored_object` to match it. `None` if neither the object
    /// nor its Secret changes.
    fn of<R: Resource>(
        planned_object: &R,
        stored_object: Option<&R>,
        plan: &'a Plan,
    ) -> Result<Option<Self>, ApiError> {
        let meta = planned_object.meta();
        let owner = format!("{}.{}", R::INFO.singular.trim_start_matches("backup"), meta.name);
        let secret = plan.resolved.secrets.iter().find(|secret| secret.owner == owner);
        if secret.is_none()
            && stored_object.is_some_and(|stored_object| stored_object.meta().generation == meta.generation)
        {
            return Ok(None);
        }
        let mut object = planned_object.to_value().map_err(ApiError::internal)?;
        if let Some(stored_object) = stored_object {
            object = merge_patch(&stored_object.to_value().map_err(ApiError::internal)?, &object);
        }
        // Send only the fields that a user may set: the name, labels, annotations and spec.
        let annotations = object["metadata"]["annotations"].take();
        let mut metadata = json!({ "namespace": meta.namespace, "name": meta.name, "labels": meta.labels });
        if annotations.is_object() {
            metadata["annotations"] = annotations;
        }
        let object = json!({
            "apiVersion": R::INFO.api_version(), "kind": R::INFO.kind, "metadata": metadata, "spec": object["spec"],
        });
        Ok(Some(Self { info: R::INFO, object, is_new: stored_object.is_none(), secret }))
    }

    /// Creates or patches the object. `query` is appended to the URL.
    async fn send(&self, api: &Api, query: &str) -> Result<Value, ApiError> {
        let [namespace, name] =
            ["namespace", "name"].map(|field| self.object["metadata"][field].as_str().unwrap_or_default());
        let all = collection(&self.info, namespace);
        if self.is_new {
            api.call(Method::POST, &format!("{all}{query}"), Some(&self.object)).await
        } else {
            api.call(Method::PATCH, &format!("{all}/{name}{query}"), Some(&self.object)).await
        }
    }

    /// Writes the object, and creates, replaces or deletes the Secret with its options. That Secret is then owned by
    /// the object.
    async fn store(&self, api: &Api) -> Result<(), ApiError> {
        let Some(secret) = self.secret else { return self.send(api, "").await.map(drop) };

        // Read any Secret of that name. Without values to store, a failed read counts as no Secret.
        let secrets_path = collection(&Secret::INFO, &secret.namespace);
        let path = format!("{secrets_path}/{}", secret.name);
        let stored_secret = match api.call(Method::GET, &path, None).await {
            Err(error) if error.code() == StatusCode::NOT_FOUND || secret.values.0.is_empty() => None,
            response => Some(response?),
        };
        // `None` if there is no such Secret, and otherwise whether its label says that it belongs to this object.
        let is_own_secret =
            stored_secret.as_ref().map(|stored_secret| stored_secret["metadata"]["labels"][OPTIONS_OF] == secret.owner);
        // The object no longer has secret options, so delete its Secret after the write.
        if secret.values.0.is_empty() {
            self.send(api, "").await?;
            if is_own_secret == Some(true) {
                api.call(Method::DELETE, &path, None).await?;
            }
            return Ok(());
        }
        if is_own_secret == Some(false) {
            return Err(ApiError::BadRequest(format!(
                "secret \"{}\" in namespace \"{}\" conflicts with these options: delete or rename it",
                secret.name, secret.namespace
            )));
        }

        // Normally the Secret is written before its object, so that no agent gets an object without its keys. But if
        // the object is new and the Secret already exists, a concurrent command may have chosen the same name. In that
        // case create the object first, so that only the command that succeeds in creating it replaces the Secret.
        let is_contested = self.is_new && stored_secret.is_some();
        let created_owner = if is_contested { Some(self.send(api, "").await?) } else { None };
        let mut new_secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "stringData": secret.values,
            "metadata": { "name": secret.name, "labels": { OPTIONS_OF: secret.owner } },
        });
        if let Some(stored_secret) = stored_secret {
            new_secret["metadata"]["resourceVersion"] = stored_secret["metadata"]["resourceVersion"].clone();
            api.call(Method::PUT, &path, Some(&new_secret)).await?;
        } else {
            api.call(Method::POST, &secrets_path, Some(&new_secret)).await?;
        }
        let owner = match created_owner {
            Some(object) => object,
            None => self.send(api, "").await?,
        };

        // Make the object the Secret's owner. This needs the object's uid, which exists only now.
        let reference = json!({
            "apiVersion": owner["apiVersion"], "kind": owner["kind"],
            "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
        });
        api.call(Method::PATCH, &path, Some(&json!({ "metadata": { "ownerReferences": [reference] } }))).await.map(drop)
    }
}

/// The merge patch that turns `old` into `new`: all of `new`, with a null for each field that it lacks.
fn merge_patch(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(fields)) = (old, new) else { return new.clone() };
    let mut patch = fields.clone();
    patch.extend(old.iter().map(|(key, value)| (key.clone(), merge_patch(value, &new[key]))));
    Value::Object(patch)
}

/// The writes that a plan needs: its new or changed repository and Storages, and then its new or changed datasets.
fn writes<'a>(known: &Known, plan: &'a Plan) -> Result<Vec<Write<'a>>, ApiError> {
    let mut writes = Vec::new();
    if let Some(repository) = &plan.resolved.repository {
        writes.extend(Write::of(repository, known.repositories.get(&repository.metadata.name), plan)?);
    }
    for (storage, _) in &plan.resolved.storages {
        writes.extend(Write::of(storage, known.storages.get(&storage.metadata.name), plan)?);
    }
    for dataset in &plan.resolved.datasets {
        writes.extend(Write::of(dataset, known.datasets.get(&dataset.metadata.name), plan)?);
    }
    Ok(writes)
}

/// Checks that the caller may carry out all of a plan, and that its objects would be admitted.
pub(super) async fn check(api: &Api, namespace: &str, known: &Known, plan: &Plan) -> Result<(), ApiError> {
    for write in writes(known, plan)? {
        write.send(api, "?dryRun=All").await?;
    }
    // Moving a copy between datasets needs the rights to delete its old dataset and to update its new one.
    for (handover, dataset) in plan.handovers.iter().zip(plan.resolved.datasets.iter().cycle()) {
        api.authorize(Verb::Delete, &Dataset::INFO, namespace, &handover.from)?;
        api.authorize(Verb::Update, &Dataset::INFO, namespace, &dataset.metadata.name)?;
    }
    Ok(())
}

/// Writes a plan's Storages, datasets and Secrets. Then moves the existing copies that the plan reuses to its first
/// dataset, retrying until `HANDOVER_TIMEOUT`.
pub(super) async fn store(state: &RoutesState, api: &Api, known: &Known, plan: &Plan) -> Result<(), ApiError> {
    for write in writes(known, plan)? {
        write.store(api).await?;
    }
    let Some(dataset) = plan.resolved.datasets.first() else { return Ok(()) };
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    for handover in &plan.handovers {
        while !Box::pin(try_handover(state, api, dataset, handover)).await? {
            if Instant::now() >= deadline {
                let message = format!("dataset {} is busy with the copy {}: try again", handover.from, handover.copy);
                return Err(ApiError::NotNow { message });
            }
            tokio::time::sleep(HANDOVER_PAUSE).await;
        }
    }
    Ok(())
}

/// One attempt to move the record of a copy to the dataset `recipient`, in a single transaction. Returns false if it
/// must be tried again.
async fn try_handover(
    state: &RoutesState,
    api: &Api,
    recipient: &Dataset,
    handover: &Handover,
) -> Result<bool, ApiError> {
    let action = AuditAction::of_fleet("transfer", "datasets/copies", &handover.from);
    let objects = state.objects.recorded(&Origin::of(&api.extensions), action, 200, &state.issuer.clock);
    let meta = &recipient.metadata;
    // Wait until the planner has seen the Storage, because it would drop the record of a copy in an unknown Storage.
    let is_seen = |storage: &Storage| storage.status.as_ref().is_some_and(|status| status.observed_generation > 0);
    let storage = objects.get::<Storage>("", &handover.storage, Consistency::Linearizable).await?;
    let Some(storage) = storage.filter(|stored| is_seen(&stored.object)) else { return Ok(false) };
    let old_owner = objects.get::<Dataset>(&meta.namespace, &handover.from, Consistency::Stale).await?;
    let new_owner = objects.get::<Dataset>(&meta.namespace, &meta.name, Consistency::Stale).await?;
    let Some((old_owner, mut new_owner)) = old_owner.zip(new_owner) else { return Ok(false) };
    // If the copy stays in the same dataset, there is only one object to change.
    let mut old_owner = (handover.from != meta.name).then_some(old_owner);
    if !locations::hand_over(
        handover,
        old_owner.as_mut().map(|old_owner| &mut old_owner.object),
        &mut new_owner.object,
        &storage.object,
    ) {
        return Ok(false);
    }
    let mut txn = Txn::replace(new_owner.object.key(), new_owner.revision, objects.encode(&new_owner.object)?);
    if let Some(old_owner) = old_owner {
        let old_owner_txn =
            Txn::replace(old_owner.object.key(), old_owner.revision, objects.encode(&old_owner.object)?);
        txn.compares.extend(old_owner_txn.compares);
        txn.ops.extend(old_owner_txn.ops);
    }
    Ok(matches!(objects.txn(txn).await?, TxnOutcome::Committed { .. }))
}
