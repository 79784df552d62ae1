//! Previews what a CopyRule would do and what it would cost. Nothing is stored.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_hub_api::{allowed, is_administrator};
use fluvial_hub_core::access::{Verb, dataset_target, object_target};
use fluvial_hub_core::admission;
use fluvial_hub_core::objects::visit_all;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::kinds::data::copyrule::{CopyRule, PlannedCopy, RulePlan};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::meta::TRUSTED;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_kinds::rule_change::RuleChange;
use fluvial_model::datasets::protection::{self, Inputs};
use fluvial_raft::store::Consistency;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::reads::clusters;
use crate::routes::document::Document;
use crate::routes::lookup::by_name;
use crate::routes::state::RoutesState;

/// The maximum number of datasets that a preview plans. Further datasets are only counted.
const MAX_ITEMS: usize = 1000;

#[derive(Deserialize)]
pub(crate) struct PlanQuery {
    /// Whether the body's spec is a [`RuleChange`] to merge into the stored rule, and not a complete spec.
    #[serde(default)]
    merge: bool,
}

/// `POST plan`: validates the CopyRule in the body, and returns the copies that it would make and their cost.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<PlanQuery>,
    extensions: Extensions,
    body: Document,
) -> Result<Json<RulePlan>, ApiError> {
    // The preview names the namespace's datasets, so the caller must be allowed to list them.
    allowed(&extensions, Verb::List, dataset_target(&namespace, "", ""), None)?;

    // Build the rule from the body, merged with the stored rule if the query says so.
    let bad_body =
        |error: &dyn std::error::Error| ApiError::BadRequest(format!("the body must be a CopyRule: {error}"));
    let body: Value = serde_json::from_slice(&body).map_err(|error| bad_body(&error))?;
    let old_rule = state.objects.find::<CopyRule>(&namespace, &name, Consistency::Linearizable).await?;
    let rule_target = object_target(&CopyRule::INFO, &namespace, &name);
    // The warnings would reveal the stored rule, so it is ignored for a caller who may not read it.
    let read_permission = allowed(&extensions, Verb::Get, rule_target, None);
    let old_rule = if read_permission.is_ok() { old_rule } else { None };
    let spec = if query.merge {
        read_permission?;
        let change = RuleChange::deserialize(&body["spec"]).map_err(|error| bad_body(&error))?;
        change
            .apply_to(old_rule.as_ref().map(|old_rule| &old_rule.spec))
            .map_err(|why| ApiError::BadRequest(why.to_owned()))?
    } else {
        CopyRule::from_value(&body).map_err(|error| bad_body(&error))?.spec
    };
    let mut rule = CopyRule::new(&namespace, &name, spec);
    rule.metadata.creation_timestamp = old_rule.as_ref().and_then(|old_rule| old_rule.metadata.creation_timestamp);
    // Mark the rule as the API would when storing it, because an administrator's rule is exempt from grants.
    rule.metadata.annotations.insert(TRUSTED.to_owned(), is_administrator(&extensions).to_string());

    // Validate the rule as admission would, and plan it.
    let object = rule.to_value().map_err(|error| bad_body(&error))?;
    let refused = |error| admission::refused(Subject::new(&CopyRule::INFO, &name), error);
    admission::validate(&Kind::of::<CopyRule>(), &object, None).map_err(refused)?;
    let old_object = old_rule.map(|old_rule| json!({ "spec": old_rule.spec }));
    let warnings = admission::rules::check(&state.objects, &CopyRule::INFO, &object, old_object.as_ref())
        .await
        .map_err(refused)?;
    Ok(Json(RulePlan { warnings, ..Box::pin(plan(&state, &rule, Vec::new(), Vec::new())).await? }))
}

/// The names of the CopyRules that currently protect any of these datasets.
fn rule_names(datasets: &[Dataset]) -> BTreeSet<String> {
    let states = datasets
        .iter()
        .flat_map(|dataset| &dataset.status)
        .flat_map(|status| &status.protection)
        .flat_map(|protection| &protection.rules);
    states.map(|state| state.rule.clone()).filter(|name| !name.is_empty()).collect()
}

/// Computes the copies that a valid rule would make, and their cost. `datasets` and `given_storages` are objects that
/// need not be stored yet; they replace stored ones of the same names.
pub(crate) async fn plan(
    state: &RoutesState,
    rule: &CopyRule,
    mut datasets: Vec<Dataset>,
    given_storages: Vec<Storage>,
) -> Result<RulePlan, ApiError> {
    let objects = &state.objects;
    let namespace = &rule.metadata.namespace;
    let selection = &rule.spec.datasets;
    let mut plan = RulePlan { datasets: datasets.len() as u64, spec: rule.spec.clone(), ..RulePlan::default() };
    let given_names: Vec<String> = datasets.iter().map(|dataset| dataset.metadata.name.clone()).collect();
    // Find the stored datasets that the rule selects. A few names are read one by one; otherwise the namespace is
    // listed.
    if selection.selector.is_some() || selection.names.len() > MAX_ITEMS {
        visit_all(&*objects.store, &Dataset::INFO.namespace_prefix(namespace), Consistency::Linearizable, |page| {
            let stored_datasets = page.iter().filter_map(|kv| Some(objects.decode::<Dataset>(kv).ok()?.object));
            for dataset in stored_datasets.filter(|dataset| {
                selection.includes(&dataset.metadata) && !given_names.contains(&dataset.metadata.name)
            }) {
                plan.datasets += 1;
                if datasets.len() < MAX_ITEMS {
                    datasets.push(dataset);
                }
            }
        })
        .await?;
    } else {
        let names: BTreeSet<&String> = selection.names.iter().filter(|name| !given_names.contains(name)).collect();
        for name in names {
            datasets.extend(objects.find::<Dataset>(namespace, name, Consistency::Linearizable).await?);
        }
        plan.datasets = datasets.len() as u64;
    }
    // The rules that already protect these datasets may determine the paths of the copies.
    let mut existing_rules = Vec::new();
    for name in rule_names(&datasets) {
        existing_rules.extend(objects.find::<CopyRule>(namespace, &name, Consistency::Stale).await?);
    }

    // Load the other inputs of the planner's decision.
    let grants = &fluvial_hub_core::grants::load(objects).await?;
    let storages = by_name(objects.all::<Storage>(Consistency::Stale).await?.into_iter().chain(given_storages));
    let links = by_name(objects.all::<Link>(Consistency::Stale).await?);
    let clusters = by_name(clusters(objects, true).await?);
    let now = state.issuer.clock.now();

    // Plan the datasets one by one. Each planned copy takes room in its Storage, which later datasets cannot use.
    let bytes_by_storage = storages.iter().map(|(name, storage)| (name.clone(), storage.allocated_bytes()));
    let bytes_by_storage = RefCell::new(bytes_by_storage.collect::<BTreeMap<String, u64>>());
    let used_bytes = |storage: &str| bytes_by_storage.borrow().get(storage).copied().unwrap_or_default();
    for dataset in &datasets {
        let storages = &storages;
        let clusters = &clusters;
        let steady_since = Some(now);
        let rules: Vec<&CopyRule> =
            existing_rules.iter().filter(|existing| existing.spec.datasets.includes(&dataset.metadata)).collect();
        let inputs = Inputs {
            dataset,
            rules: &rules,
            grants,
            storages,
            clusters,
            operations: &[],
            used_bytes: &used_bytes,
            protected: 0,
            steady_since,
            deletion_time: now,
            now,
        };
        let item = protection::preview(&inputs, rule, &links);
        for copy in item.copies.iter().filter(|copy| !copy.exists) {
            *bytes_by_storage.borrow_mut().entry(copy.storage.clone()).or_default() += copy.bytes;
        }
        plan.unmet += u64::from(item.problem.is_some());
        plan.items.push(item);
    }

    add_up_totals(&mut plan);
    plan.keep_seconds = rule.spec.keep_seconds();
    Ok(plan)
}

/// Sets a plan's bytes and costs to the sums over all its copies. A total cost is unknown if the cost of any copy is.
fn add_up_totals(plan: &mut RulePlan) {
    let copies = || plan.items.iter().flat_map(|item| &item.copies);
    let total =
        |cost_of: fn(&PlannedCopy) -> Option<f64>| copies().try_fold(0.0, |sum, copy| Some(sum + cost_of(copy)?));
    let totals = (copies().map(|copy| copy.bytes).sum(), total(|copy| copy.cost), total(|copy| copy.cost_per_month));
    (plan.bytes, plan.cost, plan.cost_per_month) = totals;
}
