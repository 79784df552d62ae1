//! Previews what a CopyRule would do and what it would cost. Nothing is stored.

use std::cell::RefCell;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Extensions;
use fluvial_model::access::ActionTarget;
use fluvial_model::datasets::protection::{self, Inputs};
use fluvial_model::kinds::copyrule::{PlannedCopy, RulePlan};
use fluvial_model::kinds::{CopyRule, DATA_GROUP, Dataset, Link, Storage};
use fluvial_model::meta::TRUSTED;
use fluvial_model::resource::{Kind, Resource};
use fluvial_raft::Consistency;
use serde_json::Value;

use super::state::ViewsState;
use crate::access::Verb;
use crate::admission;
use crate::api::{allowed, is_administrator};
use crate::objects::visit_all;
use crate::reads::clusters;
use crate::status::{ApiError, Subject};

/// The maximum number of datasets that a preview plans. Further datasets are only counted.
const MAX_ITEMS: usize = 1000;

fn by_name<R: Resource>(objects: impl IntoIterator<Item = R>) -> BTreeMap<String, R> {
    objects.into_iter().map(|object| (object.meta().name.clone(), object)).collect()
}

/// `POST plan`, with the rule as the body.
pub(super) async fn create(
    State(state): State<ViewsState>,
    Path((namespace, name)): Path<(String, String)>,
    extensions: Extensions,
    body: axum::body::Bytes,
) -> Result<Json<RulePlan>, ApiError> {
    let datasets = ActionTarget::Resource {
        group: DATA_GROUP,
        resource: "datasets",
        subresource: "",
        namespace: &namespace,
        name: "",
    };
    allowed(&extensions, Verb::List, datasets, None)?;
    let unreadable =
        |error: &dyn std::error::Error| ApiError::BadRequest(format!("the body must be a CopyRule: {error}"));
    let body: Value = serde_json::from_slice(&body).map_err(|error| unreadable(&error))?;
    let spec = CopyRule::from_value(&body).map_err(|error| unreadable(&error))?.spec;
    let mut rule = CopyRule::new(&namespace, &name, spec);
    rule.metadata.annotations.insert(TRUSTED.to_owned(), is_administrator(&extensions).to_string());
    admission::validate(&Kind::of::<CopyRule>(), &rule.to_value().map_err(|error| unreadable(&error))?, None)
        .map_err(|error| admission::refused(Subject::new(&CopyRule::INFO, &name), error))?;

    let (objects, mut selected, mut plan) = (&state.objects, Vec::new(), RulePlan::default());
    visit_all(&*objects.store, &Dataset::INFO.namespace_prefix(&namespace), Consistency::Linearizable, |page| {
        let all = page.iter().filter_map(|kv| Some(objects.decode::<Dataset>(kv).ok()?.object));
        for dataset in all.filter(|dataset| rule.spec.datasets.includes(&dataset.metadata)) {
            plan.datasets += 1;
            if selected.len() < MAX_ITEMS {
                selected.push(dataset);
            }
        }
    })
    .await?;
    let grants = &fluvial_hub_core::grants::load(objects).await?;
    let storages = by_name(objects.list::<Storage>(Consistency::Stale).await?.into_iter().map(|it| it.object));
    let links = by_name(objects.list::<Link>(Consistency::Stale).await?.into_iter().map(|it| it.object));
    let (clusters, now) = (by_name(clusters(objects, true).await?), state.issuer.clock.now());

    let used =
        storages.iter().map(|(name, it)| (name.clone(), it.status.as_ref().map_or(0, |status| status.used_bytes)));
    let used = RefCell::new(used.collect::<BTreeMap<String, u64>>());
    let used_bytes = |storage: &str| used.borrow().get(storage).copied().unwrap_or_default();
    for dataset in &selected {
        let (storages, clusters, steady_since) = (&storages, &clusters, Some(now));
        let inputs = Inputs {
            dataset,
            rules: &[],
            grants,
            storages,
            clusters,
            operations: &[],
            used_bytes: &used_bytes,
            protected: 0,
            steady_since,
            now,
        };
        let item = protection::preview(&inputs, &rule, &links);
        for copy in item.copies.iter().filter(|copy| !copy.exists) {
            *used.borrow_mut().entry(copy.storage.clone()).or_default() += copy.bytes;
        }
        plan.unmet += u64::from(item.problem.is_some());
        plan.items.push(item);
    }
    let copies = || plan.items.iter().flat_map(|item| &item.copies);
    let total = |of: fn(&PlannedCopy) -> Option<f64>| copies().try_fold(0.0, |sum, copy| Some(sum + of(copy)?));
    let totals = (copies().map(|copy| copy.bytes).sum(), total(|copy| copy.cost), total(|copy| copy.cost_per_month));
    (plan.bytes, plan.cost, plan.cost_per_month) = totals;
    plan.keep_seconds = rule.spec.keep_seconds();
    Ok(Json(plan))
}
