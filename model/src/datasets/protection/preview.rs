//! ③ Previews which copies a rule would make of a dataset now, and what they would cost.

use std::collections::BTreeMap;

use fluvial_base::copies::transfer::Payload;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, DatasetPlan, PlannedCopy};
use fluvial_kinds::kinds::data::dataset::history::RestorePoint;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::operations::datamigrate::{MigratePlan, MigrateVerify};

use super::context::{Inputs, Request, State};
use super::{choice, surplus};
use crate::routing::pricing::Prices;
use crate::routing::route::{self};
use crate::routing::sites::Sites;

/// Previews what `rule` would do with a dataset now: the copies that it would make and their cost, the copies that it
/// would remove, and the restore points that would expire.
pub fn preview(inputs: &Inputs<'_>, rule: &CopyRule, links: &BTreeMap<String, Link>) -> DatasetPlan {
    // Choose the Storages as if the rule were already stored, replacing any rule of the same name.
    let other_rules = inputs.rules.iter().copied().filter(|other| other.metadata.name != rule.metadata.name);
    let rules: Vec<&CopyRule> = other_rules.chain([rule]).collect();
    let inputs = &Inputs { rules: &rules, ..*inputs };
    let mut state = State::new(inputs, inputs.dataset.clone());
    let request = Request::of(rule);
    let choice = choice::choose(&mut state, &request);
    let sites = Sites::new(&state.dataset, inputs.storages, inputs.clusters);
    let prices = Prices { sites, links, verify: MigrateVerify::default() };
    let storages = choice.storages.iter().filter_map(|name| inputs.storages.get(name));
    let status = state.status();

    // Find the rule's existing copies that no rule would choose any more.
    let name = &request.name;
    let storages_of_other_rules =
        state.protection.rules.iter().filter(|other| other.rule != *name).flat_map(|state| state.storages.clone());
    let chosen_storages: Vec<String> = storages_of_other_rules.chain(choice.storages.clone()).collect();
    let copies = state.dataset.distinct_copies().into_iter();
    let surplus_copies = copies.filter(|copy| surplus::is_given_up_by(&state, copy, name, &chosen_storages));

    // Recompute when each restore point would expire under the rule's retention time.
    let keep_seconds = request.spec.keep_seconds();
    let points =
        status.versions.iter().filter_map(|version| version.restore_point.filter(|point| point.kept_for.is_rule()));
    let expiries: Vec<_> = points.filter_map(|point| RestorePoint { keep_seconds, ..point }.expiry()).collect();
    DatasetPlan {
        removes: surplus_copies.map(|copy| copy.storage.clone()).collect(),
        restore_points: expiries.len() as u64,
        expiring_restore_points: expiries.iter().filter(|expiry| **expiry <= inputs.now).count() as u64,
        dataset: inputs.dataset.metadata.name.clone(),
        problem: choice.shortage(&request),
        copies: storages.map(|storage| planned(&state, &request, &prices, storage)).collect(),
        reasons: choice.reasons.into_iter().map(|(name, why)| (name, why.to_string())).collect(),
    }
}

/// Estimates a rule's copy in one Storage: the bytes to transfer, the cost of that transfer, and the monthly cost of
/// storing the copy.
#[allow(clippy::cast_precision_loss, reason = "an estimate")]
fn planned(state: &State<'_>, request: &Request, prices: &Prices<'_>, storage: &Storage) -> PlannedCopy {
    let status = state.status();
    let mirror = state.mirror(&storage.metadata.name);
    let transfer_bytes = if mirror.is_some_and(|copy| status.has_current(copy)) { 0 } else { status.total_bytes };
    let transfer_cost = || {
        let sources = route::sources_to_copy(&state.dataset, state.inputs.storages);
        let route = route::choose(&sources, storage, state.inputs.clusters, request.scope(&state.inputs)).ok()?;
        let mut plan = MigratePlan::default();
        let payload = Payload::of_totals(transfer_bytes, status.files);
        prices.fill(&mut plan, &route, storage, &prices.through_agent(&route, payload, payload), status.files);
        plan.cost
    };
    let kept_bytes = state.kept_bytes();
    let named_uri = state.named_path(&storage.metadata.name).map(|named| named.uri);
    PlannedCopy {
        uri: named_uri.or_else(|| Some(mirror?.uri.clone())).unwrap_or_default(),
        storage: storage.metadata.name.clone(),
        cloud: prices.sites.of_target(storage, &storage.spec.cluster).cloud,
        exists: mirror.is_some(),
        bytes: transfer_bytes,
        kept_bytes,
        cost: if transfer_bytes == 0 { Some(0.0) } else { transfer_cost() },
        cost_per_month: storage
            .spec
            .price_per_gb_month
            .map(|price| price * (status.total_bytes + kept_bytes) as f64 / 1e9),
    }
}
