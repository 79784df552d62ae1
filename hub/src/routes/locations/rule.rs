//! Creates or changes the CopyRule of a request, with the path of each copy.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, FOR_RULE};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::rule_change::{RuleChange, outcome};
use fluvial_model::locations::probed::Checks;
use fluvial_model::locations::{LocationAnswer, LocationRequest, Resolved, rule as decide};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::api::{Api, collection, refused};
use super::command::Command;
use super::{preview, probe};
use crate::routes::state::RoutesState;
use crate::routes::storages::rule_plan;

/// How often a write is tried. It conflicts whenever the planner has updated the rule's status meanwhile.
const ATTEMPTS: usize = 8;
/// How long a command that is not a dry run checks its targets before it stores the rule anyway. The limit is short
/// because the namespace's other commands wait meanwhile, and the rule's first syncs repeat the checks.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks the request's CopyRule with a dry run, adds what it would do to `answer`, and checks that its targets are
/// free.
pub(super) async fn plan(
    state: &RoutesState,
    api: &Api,
    namespace: &str,
    request: &LocationRequest,
    resolved: &Resolved,
    answer: &mut LocationAnswer,
) -> Result<(), ApiError> {
    let admitted_rule = write(api, namespace, request, resolved, "?dryRun=All", answer).await?;
    let rule = Box::new(CopyRule::from_value(&admitted_rule).map_err(ApiError::internal)?);
    // The plan names datasets. A caller who may not list them gets no plan, and so cannot ask for a dry run.
    let plan_permission = api.authorize(Verb::List, &Dataset::INFO, namespace, "");
    if !request.dry_run && plan_permission.is_err() {
        return Ok(());
    }
    plan_permission?;
    // Only a dry run takes the time to scan the datasets first.
    let mut datasets = resolved.datasets.clone();
    if request.dry_run {
        for dataset in &mut datasets {
            *dataset = Box::pin(preview::scanned(state, dataset, &resolved.secrets)).await?;
            if let Some(why) = dataset.status.as_ref().and_then(|status| status.source_problem()) {
                answer.warnings.push(format!("the sources of {} cannot be listed: {why}", dataset.metadata.name));
            }
        }
    }
    let storages = resolved.storages.iter().map(|(storage, _)| storage.clone()).collect();
    answer.rule_plan = Some(Box::pin(rule_plan::plan(state, &rule, datasets, storages)).await?);
    // A real command waits only briefly for this check, because the rule's first syncs repeat it.
    let target_check = Box::pin(check_first_syncs(state, request, resolved, &rule));
    if request.dry_run {
        target_check.await
    } else {
        tokio::time::timeout(COMPARISON_TIMEOUT, target_check).await.unwrap_or(Ok(()))
    }
}

/// Has an agent probe the directories in which the rule would keep restore points. If such a directory is unusable,
/// syncs cannot save a file's old contents, and so could never update a changed file in the copy.
pub(super) async fn try_restore_points(
    state: &RoutesState,
    command: &Command,
    resolved: &Resolved,
) -> Result<(), ApiError> {
    let checks = Checks { writes: !command.request.dry_run, deletes: true, creates: false };
    for area in decide::restore_point_areas(&command.targets, resolved) {
        let probed = Box::pin(probe::probe(state, &area.cluster, &command.caller, &area.end, checks)).await?;
        decide::check_area(&area.end.uri, &probed).map_err(refused)?;
    }
    Ok(())
}

/// Stores the rule.
pub(super) async fn apply(
    api: &Api,
    namespace: &str,
    request: &LocationRequest,
    resolved: &Resolved,
    answer: &mut LocationAnswer,
) -> Result<(), ApiError> {
    answer.rule = Some(write(api, namespace, request, resolved, "", answer).await?);
    Ok(())
}

/// Previews the first sync to each of the rule's targets that has no copy yet. Fails if a preview shows that the
/// target's folder or bucket is not free.
async fn check_first_syncs(
    state: &RoutesState,
    request: &LocationRequest,
    resolved: &Resolved,
    rule: &CopyRule,
) -> Result<(), ApiError> {
    for copy in decide::new_copies(resolved) {
        let mut operation = DataMigrate::new(&rule.metadata.namespace, "", copy.sync);
        operation.metadata.inherit_creator(&rule.metadata);
        operation.metadata.annotations.insert(FOR_RULE.to_owned(), rule.metadata.name.clone());
        let mut previewed = LocationAnswer::default();
        Box::pin(preview::sync(state, operation, resolved, &mut previewed)).await?;
        let ended = DataMigrate::from_value(&previewed.sync.unwrap_or_default()).map_err(ApiError::internal)?;
        decide::check_first_sync(request, &copy.uri, &ended.status.unwrap_or_default()).map_err(refused)?;
    }
    Ok(())
}

/// Creates the request's CopyRule, or merges the request into the stored rule, and retries after a conflict. `query` is
/// appended to the URL, as for a dry run. Returns the API's response.
async fn write(
    api: &Api,
    namespace: &str,
    request: &LocationRequest,
    resolved: &Resolved,
    query: &str,
    answer: &mut LocationAnswer,
) -> Result<Value, ApiError> {
    let rule_json = request.rule.as_ref().unwrap_or(&Value::Null);
    let change = RuleChange::deserialize(&rule_json["spec"])
        .map_err(|error| ApiError::BadRequest(format!("rule.spec must have the fields of a CopyRule: {error}")))?;
    let change = decide::complete(change, request, resolved).map_err(refused)?;
    let name = rule_json["metadata"]["name"].as_str().map_or_else(|| change.default_name(), str::to_owned);
    if let Some(problem) = CopyRule::INFO.name_rule.problem(&name) {
        return Err(refused(format!("{name:?} cannot name a rule: {problem}")));
    }
    let rules_path = collection(&CopyRule::INFO, namespace);
    let path = format!("{rules_path}/{name}");
    for _ in 0..ATTEMPTS {
        let stored_rule = match api.call(Method::GET, &path, None).await {
            Err(ApiError::Refused { code: StatusCode::NOT_FOUND, .. }) => None,
            response => Some(response?),
        };
        let old_spec = stored_rule
            .as_ref()
            .map(CopyRule::from_value)
            .transpose()
            .map_err(ApiError::internal)?
            .map(|rule| rule.spec);
        let spec = change.apply_to(old_spec.as_ref()).map_err(refused)?;
        outcome(old_spec.as_ref(), &spec).clone_into(&mut answer.rule_outcome);
        let write_result = if let Some(mut object) = stored_rule {
            object["spec"] = json!(spec);
            api.call(Method::PUT, &format!("{path}{query}"), Some(&object)).await
        } else {
            let object = CopyRule::new(namespace, &name, spec).to_value().map_err(ApiError::internal)?;
            api.call(Method::POST, &format!("{rules_path}{query}"), Some(&object)).await
        };
        if !matches!(write_result, Err(ApiError::Refused { code: StatusCode::CONFLICT, .. })) {
            return write_result;
        }
    }
    Err(ApiError::try_again(format!("rule \"{name}\" keeps changing")))
}
