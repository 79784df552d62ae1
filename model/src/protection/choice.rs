//! ③ Chooses the Storages for a rule's copies. A copy stays where it is until its Storage is ruled out, or has been away or failing
//! for long enough and another can take its place.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::context::{Request, State, Unmet};
use super::tasks::is_faulty;
use crate::claims::Hold;
use crate::display::human_bytes;
use crate::grants::{NOT_GRANTED, Need};
use crate::kinds::cluster::ZONE_LABEL;
use crate::kinds::{Site, Storage};
use crate::meta::ConditionStatus;
use crate::readiness::STALLED;
use crate::sites::Sites;
use crate::{route, sites};

/// The longest that a Storage must have been back before it replaces another.
const SETTLE: SignedDuration = SignedDuration::from_mins(10);
/// After this many faults of its Storage, a complete copy is given up.
const MAX_FAULTS: u32 = 5;
/// How many Storages a shortage names.
const NAMED: usize = 5;
const NOT_SELECTED: &str = "the rule does not select it";

/// The Storages of one rule.
pub(super) struct Choice {
    pub(super) storages: Vec<String>,
    /// Why each other is not chosen.
    pub(super) reasons: BTreeMap<String, String>,
    /// What becomes of the chosen ones that are away.
    pub(super) absences: Vec<Unmet>,
}

impl Choice {
    pub(super) fn is_enough(&self, request: &Request) -> bool {
        self.storages.len() >= request.spec.copies as usize
    }

    /// Why there are too few.
    pub(super) fn shortage(&self, request: &Request) -> Option<String> {
        let selected = self.reasons.iter().filter(|(_, why)| *why != NOT_SELECTED);
        // The reason for `*` names the other Storages itself.
        let explain = |(name, why): (&String, &String)| match why.strip_prefix(NOT_GRANTED).filter(|_| name == "*") {
            Some(rest) => rest.trim_start_matches(": ").to_owned(),
            None => format!("{name}: {why}"),
        };
        let mut reasons: Vec<String> = selected.map(explain).collect();
        let more = reasons.len().saturating_sub(NAMED);
        reasons.truncate(NAMED);
        reasons.extend((more > 0).then(|| format!("and {more} more")));
        let why = if !reasons.is_empty() {
            reasons.join("; ")
        } else if self.reasons.is_empty() {
            "create another with `fluvial storage create`".to_owned()
        } else {
            "the rule selects no others".to_owned()
        };
        let (found, wanted) = (self.storages.len(), request.spec.copies);
        (!self.is_enough(request)).then(|| format!("only {found} of {wanted} copies have a Storage ({why})"))
    }
}

/// A Storage that the rule allows.
struct Candidate<'a> {
    storage: &'a Storage,
    /// Its value for `spreadBy`; without that, its name.
    domain: String,
    /// It has a mirror with a version.
    has_copy: bool,
    /// Why it gets no new copy now.
    obstacle: Option<String>,
    /// It has been back from an outage for long enough.
    is_settled: bool,
}

impl Candidate<'_> {
    fn name(&self) -> &String {
        &self.storage.metadata.name
    }
}

pub(super) fn choose(state: &mut State<'_>, request: &Request) -> Choice {
    let (mut candidates, mut reasons) = candidates(state, request);
    let wanted = request.spec.copies as usize;
    let earlier = state.protection.rules.iter().find(|known| known.rule == request.name);
    let earlier = earlier.map(|known| known.storages.clone()).unwrap_or_default();
    let mut kept: Vec<Candidate<'_>> = candidates.extract_if(.., |it| earlier.contains(it.name())).collect();
    kept.sort_by_key(|it| (it.storage.outage().is_some(), !it.has_copy));
    let mut chosen: Vec<Candidate<'_>> = Vec::new();
    let fits = |chosen: &[Candidate<'_>], it: &Candidate<'_>| chosen.iter().all(|other| other.domain != it.domain);
    for candidate in kept {
        if chosen.len() < wanted && fits(&chosen, &candidate) {
            chosen.push(candidate)
        } else {
            candidates.push(candidate)
        }
    }
    while chosen.len() < wanted
        && let Some(at) = candidates.iter().position(|it| it.obstacle.is_none() && fits(&chosen, it))
    {
        chosen.push(candidates.remove(at));
    }

    let mut absences = Vec::new();
    for at in 0..chosen.len() {
        let held = chosen.remove(at);
        let deadline = replace_time(state, request, &held);
        let is_due = deadline.is_some_and(|deadline| state.has_passed(deadline));
        let is_fit = |it: &Candidate<'_>| it.obstacle.is_none() && fits(&chosen, it);
        let substitute = candidates.iter().position(|it| is_fit(it) && (it.is_settled || !held.has_copy));
        if let Some(found) = substitute.filter(|_| is_due) {
            chosen.insert(at, std::mem::replace(&mut candidates[found], held));
            continue;
        }
        if let Some(outage) = held.storage.outage() {
            let mut outlook = match deadline {
                None => Unmet::for_now("most Storages are out of the hub's reach, so none is replaced"),
                Some(_) if !candidates.iter().any(is_fit) => Unmet::stalled("no other can take its place"),
                Some(_) if is_due => Unmet::for_now("the others have not been back for long enough to take its place"),
                Some(deadline) => Unmet::for_now(format!("it is replaced at {deadline:.0}")),
            };
            outlook.message.insert_str(0, &format!("Storage {} is unreachable ({}); ", held.name(), outage.message));
            absences.push(outlook);
        }
        chosen.insert(at, held);
    }

    for other in candidates {
        let why = other.obstacle.clone().unwrap_or_else(|| match chosen.iter().find(|it| it.domain == other.domain) {
            Some(rival) => format!("it has the same {} as {}", request.spec.spread_by, rival.name()),
            None => "enough others come first".to_owned(),
        });
        reasons.insert(other.name().clone(), why);
    }
    let mut storages: Vec<String> = chosen.iter().map(|it| it.name().clone()).collect();
    storages.sort();
    Choice { storages, reasons, absences }
}

/// When a chosen Storage is given up, if things stay as they are.
fn replace_time(state: &State<'_>, request: &Request, held: &Candidate<'_>) -> Option<Timestamp> {
    let faults = state.task(held.name()).filter(|task| is_faulty(task)).map_or(0, |task| task.failures);
    match held.storage.outage() {
        Some(_) if !held.has_copy => state.inputs.steady_since,
        Some(outage) => outage.since.max(state.inputs.steady_since?).checked_add(request.spec.replace_after()).ok(),
        None => (faults >= if held.has_copy { MAX_FAULTS } else { 1 }).then_some(Timestamp::MIN),
    }
}

/// The Storages that the rule allows, the best first, and why it does not allow the others.
fn candidates<'a>(state: &mut State<'a>, request: &Request) -> (Vec<Candidate<'a>>, BTreeMap<String, String>) {
    let inputs = state.inputs;
    let sites = Sites::new(&state.dataset, inputs.storages, inputs.clusters);
    let spread_by = request.spec.spread_by.as_str();
    let missing = request.spec.storages.names.iter().filter(|name| !inputs.storages.contains_key(*name));
    let mut reasons: BTreeMap<String, String> =
        missing.map(|name| (name.clone(), "there is no such Storage".into())).collect();
    let mut found = Vec::new();
    let scope = request.scope(&inputs);
    for (name, storage) in inputs.storages {
        let is_named = request.spec.storages.names.contains(name);
        if let Some(why) = scope.copy_refusal(storage, is_named) {
            // The others may be another team's.
            if is_named || state.mirror(name).is_some() || inputs.grants.allows_storage(scope.namespace, name) {
                reasons.insert(name.clone(), why);
            } else if request.spec.storages.includes(&storage.metadata) {
                let advice = || {
                    let any = [Need::Storage("STORAGE".to_owned())];
                    format!("{NOT_GRANTED}: {}", inputs.grants.refusal_of(scope.namespace, "other Storages", &any))
                };
                reasons.entry("*".to_owned()).or_insert_with(advice);
            }
            continue;
        }
        let domain = match spread_by {
            "" => Some(name.clone()),
            _ => domain(state, spread_by, &sites.of_target(storage, &storage.spec.cluster), Some(storage)),
        };
        let unplaced = || format!("nothing says which {spread_by} it is in: label it or its cluster");
        match exclusion(state, request, storage).map_or_else(|| domain.ok_or_else(unplaced), Err) {
            Ok(domain) => {
                let back = storage.status.as_ref().and_then(|status| status.recovered_time);
                let settled = back.and_then(|time| time.checked_add(request.spec.replace_after().min(SETTLE)).ok());
                let is_waited_for = inputs.storages.values().any(|other| other.outage().is_some());
                let is_settled =
                    settled.is_none_or(|time| time <= inputs.now || (is_waited_for && state.has_passed(time)));
                let has_copy = state.mirror(name).is_some_and(|home| !home.root.is_empty());
                found.push(Candidate {
                    storage,
                    domain,
                    has_copy,
                    obstacle: obstacle(state, storage, has_copy),
                    is_settled,
                });
            }
            Err(why) => _ = reasons.insert(name.clone(), why),
        }
    }

    let sources = if spread_by.is_empty() { Vec::new() } else { route::own_sources(&state.dataset, inputs.storages) };
    let endpoints = sources.iter().flat_map(|source| source.endpoints.iter().zip(sites.of_source(source)));
    let mut beside_source: Vec<String> = endpoints
        .filter(|(_, site)| site.is_known())
        .filter_map(|(endpoint, site)| domain(state, spread_by, &site, sites.storage_around(endpoint, &site.cluster)))
        .collect();
    let is_on_their_server = |it: &&Candidate<'_>| {
        let own = sites::endpoint_of(it.storage).filter(|own| !own.server().is_empty());
        let mut all = sources.iter().flat_map(|source| &source.endpoints);
        own.is_some_and(|own| all.any(|source| sites::is_same_server(source, &own)))
    };
    // One server may have the Storages of several clouds, as a gateway does.
    let neighbours: Vec<&Candidate<'_>> = found.iter().filter(is_on_their_server).collect();
    if beside_source.is_empty() && neighbours.iter().all(|it| it.domain == neighbours[0].domain) {
        beside_source.extend(neighbours.first().map(|it| it.domain.clone()));
    }
    let rank = |it: &Candidate<'_>| {
        let (spec, used) = (&it.storage.spec, (inputs.used_bytes)(it.name()));
        // A rule makes use of the copies that exist, and a drain keeps their number.
        let has_any = state.status().homes.iter().any(|home| home.storage == *it.name());
        let reuse = if request.follows() { !it.has_copy } else { has_any };
        // The bits of a price that is not negative are in its order.
        let price = spec.price_per_gb_month.map_or(u64::MAX, |price| price.abs().to_bits());
        let room = spec.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(used));
        (beside_source.contains(&it.domain), reuse, !it.is_settled, price, std::cmp::Reverse(room), used)
    };
    found.sort_by_cached_key(rank);
    (found, reasons)
}

/// The value that `spreadBy` has for a place.
fn domain(state: &State<'_>, spread_by: &str, site: &Site, storage: Option<&Storage>) -> Option<String> {
    let cluster = storage.map_or(&site.cluster, |storage| &storage.spec.cluster);
    let label = |key: &str| {
        let own = storage.and_then(|storage| storage.metadata.labels.get(key));
        own.or_else(|| state.inputs.clusters.get(cluster)?.metadata.labels.get(key)).cloned()
    };
    // For prices, a folder is where its agent is. It may be on a volume that fails with another cloud.
    let site = storage.and_then(sites::of_storage).unwrap_or_default().or(site);
    let known = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    match spread_by {
        "cloud" => known(&site.cloud).map(|_| site.provider().to_owned()).or_else(|| label(spread_by)),
        "region" => known(&site.region).map(|it| format!("{}/{it}", site.provider())).or_else(|| label(spread_by)),
        "zone" => label(ZONE_LABEL).or_else(|| label(spread_by)),
        "cluster" => known(cluster),
        key => label(key),
    }
}

/// Why a Storage cannot have one of the rule's copies, even if it has had one.
fn exclusion(state: &State<'_>, request: &Request, storage: &Storage) -> Option<String> {
    let name = &storage.metadata.name;
    let mut homes = state.status().homes.iter().filter(|home| home.storage == *name);
    let why = match state.mirror(name) {
        _ if !request.spec.storages.includes(&storage.metadata) => NOT_SELECTED,
        _ if storage.spec.draining => "it is being drained",
        _ if homes.any(|home| state.dataset.has_source_in(home)) => "its copy is the dataset's source",
        Some(home) if home.keeping.fills_storage => "its copy takes up all of it, so it can keep no tagged version",
        Some(home) if let Some(Hold::Conflict(why)) = Hold::of(home) => return Some(why),
        _ => return None,
    };
    Some(why.to_owned())
}

/// Why a Storage gets no new copy now.
fn obstacle(state: &State<'_>, storage: &Storage, has_copy: bool) -> Option<String> {
    let name = &storage.metadata.name;
    let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
    let room = storage.spec.capacity_bytes.map(|capacity| capacity.saturating_sub((state.inputs.used_bytes)(name)));
    let needed = state.status().total_bytes.saturating_add(state.kept_bytes());
    if let Some(outage) = storage.outage() {
        Some(format!("it is unreachable ({})", outage.message))
    } else if !state.inputs.clusters.get(&storage.spec.cluster).is_some_and(route::is_available) {
        Some(format!("its cluster {} is not connected", storage.spec.cluster))
    } else if let Some(failed) = conditions.find(|it| it.kind == STALLED && it.status == ConditionStatus::True) {
        Some(format!("it cannot be written ({})", failed.message))
    } else if let Some(task) = state.task(name).filter(|task| is_faulty(task)) {
        Some(format!("{}: {}", task.reason, task.message))
    } else {
        room.filter(|room| !has_copy && *room < needed).map(|_| format!("it has no room for {}", human_bytes(needed)))
    }
}
