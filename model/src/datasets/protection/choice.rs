//! ③ Chooses the Storages for a rule's copies. A copy stays in its Storage until the rule excludes that Storage, or
//! until the Storage has been unreachable or failing for long enough and another can take its place.

use std::collections::BTreeMap;
use std::fmt;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::grants::Need;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::ZONE_LABEL;
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::status::readiness::STALLED;
use jiff::{SignedDuration, Timestamp};

use super::context::{Request, State, Unmet};
use super::tasks::{explain_failure, is_faulty};
use crate::copies::archive;
use crate::copies::claims::Hold;
use crate::locations::is_registered;
use crate::routing::route;
use crate::routing::sites::{self, Sites};

/// How long a Storage must have been reachable again before it replaces another. A shorter `replaceAfter` of the rule
/// shortens this time.
const SETTLE: SignedDuration = SignedDuration::from_mins(10);
/// A Storage that already has a copy is replaced after this many consecutive failures that it has caused.
const MAX_FAULTS: u32 = 5;
/// The most Storages that the message about a shortage names.
const NAMED: usize = 5;

/// Why a rule has not chosen a Storage.
pub(super) enum Rejection {
    NotSelected,
    /// The rule selects Storages that the namespace is not granted. They share this one entry, because the namespace
    /// may not see their names. The text is advice for the user.
    OthersNotGranted(String),
    Unfit(String),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSelected => f.write_str("the rule does not select it"),
            Self::OthersNotGranted(advice) => write!(f, "{}: {advice}", Reason::NotGranted),
            Self::Unfit(why) => f.write_str(why),
        }
    }
}

/// The Storages of one rule.
pub(super) struct Choice {
    pub(super) storages: Vec<String>,
    /// Why each of the other Storages was not chosen, by name.
    pub(super) reasons: BTreeMap<String, Rejection>,
    /// For each chosen Storage that is unreachable, a message that says whether and when it will be replaced.
    pub(super) outages: Vec<Unmet>,
}

impl Choice {
    /// Whether as many Storages were chosen as the rule asks for.
    pub(super) fn is_enough(&self, request: &Request) -> bool {
        self.storages.len() >= request.spec.copies as usize
    }

    /// Why fewer Storages were chosen than the rule asks for. `None` if there are enough.
    pub(super) fn shortage(&self, request: &Request) -> Option<String> {
        let explain = |(name, rejection): (&String, &Rejection)| match rejection {
            Rejection::NotSelected => None,
            Rejection::OthersNotGranted(advice) => Some(advice.clone()),
            Rejection::Unfit(why) => Some(format!("{name}: {why}")),
        };
        let mut reasons: Vec<String> = self.reasons.iter().filter_map(explain).collect();
        let omitted_count = reasons.len().saturating_sub(NAMED);
        reasons.truncate(NAMED);
        if omitted_count > 0 {
            reasons.push(format!("and {omitted_count} more"));
        }
        let why = if !reasons.is_empty() {
            reasons.join("; ")
        } else if self.reasons.is_empty() {
            "create another with `fluvial storage create`".to_owned()
        } else {
            "the rule selects no others".to_owned()
        };
        let chosen_count = self.storages.len();
        let wanted_count = request.spec.copies;
        (!self.is_enough(request))
            .then(|| format!("only {chosen_count} of {wanted_count} copies have a Storage ({why})"))
    }
}

/// A Storage that the rule allows.
struct Candidate<'a> {
    storage: &'a Storage,
    /// The Storage's failure domain: its value for `spreadBy`, or its name if the rule has no `spreadBy`.
    domain: String,
    /// Whether the Storage has a mirror of the dataset that holds a version.
    has_copy: bool,
    /// Why the Storage cannot take a new copy now.
    obstacle: Option<String>,
    /// Whether the Storage's last outage, if any, ended long enough ago.
    is_settled: bool,
}

impl Candidate<'_> {
    fn name(&self) -> &String {
        &self.storage.metadata.name
    }
}

/// Chooses the Storages of one rule, at most one in each failure domain.
pub(super) fn choose(state: &mut State<'_>, request: &Request) -> Choice {
    let (mut candidates, mut reasons) = candidates(state, request);
    let wanted_count = request.spec.copies as usize;
    // The Storages that were chosen before come first, so that copies do not move whenever the ranking changes.
    let earlier_state = state.protection.rules.iter().find(|rule_state| rule_state.rule == request.name);
    let earlier_names = earlier_state.map(|rule_state| rule_state.storages.clone()).unwrap_or_default();
    let mut previously_chosen: Vec<Candidate<'_>> =
        candidates.extract_if(.., |candidate| earlier_names.contains(candidate.name())).collect();
    previously_chosen.sort_by_key(|candidate| (candidate.storage.outage().is_some(), !candidate.has_copy));
    let mut chosen_storages: Vec<Candidate<'_>> = Vec::new();
    let is_domain_free = |chosen_storages: &[Candidate<'_>], candidate: &Candidate<'_>| {
        chosen_storages.iter().all(|other| other.domain != candidate.domain)
    };
    for candidate in previously_chosen {
        if chosen_storages.len() < wanted_count && is_domain_free(&chosen_storages, &candidate) {
            chosen_storages.push(candidate)
        } else {
            candidates.push(candidate)
        }
    }
    // While too few are chosen, add the best candidate that can take a copy now.
    while chosen_storages.len() < wanted_count
        && let Some(index) = candidates
            .iter()
            .position(|candidate| candidate.obstacle.is_none() && is_domain_free(&chosen_storages, candidate))
    {
        chosen_storages.push(candidates.remove(index));
    }

    // Replace the Storages that have been unreachable or failing for too long. Each one is taken out of the list while
    // it is examined, so that its substitute may be in the same failure domain.
    let mut outages = Vec::new();
    for index in 0..chosen_storages.len() {
        let incumbent = chosen_storages.remove(index);
        let deadline = replace_time(state, request, &incumbent);
        let is_due = deadline.is_some_and(|deadline| state.has_passed(deadline));
        let is_fit =
            |candidate: &Candidate<'_>| candidate.obstacle.is_none() && is_domain_free(&chosen_storages, candidate);
        let substitute =
            candidates.iter().position(|candidate| is_fit(candidate) && (candidate.is_settled || !incumbent.has_copy));
        if is_due && let Some(substitute_index) = substitute {
            chosen_storages.insert(index, std::mem::replace(&mut candidates[substitute_index], incumbent));
            continue;
        }
        if let Some(outage) = incumbent.storage.outage() {
            let mut outlook = match deadline {
                None => Unmet::for_now("most Storages are out of the hub's reach, so none is replaced"),
                Some(_) if !candidates.iter().any(is_fit) => Unmet::stalled("no other can take its place"),
                Some(_) if is_due => Unmet::for_now("the others have not been back for long enough to take its place"),
                Some(deadline) => Unmet::for_now(format!("it is replaced at {deadline:.0}")),
            };
            outlook
                .message
                .insert_str(0, &format!("Storage {} is unreachable ({}); ", incumbent.name(), outage.message));
            outages.push(outlook);
        }
        chosen_storages.insert(index, incumbent);
    }

    // Every candidate that is left gets a reason, which the user sees if there are too few Storages.
    for other in candidates {
        let why = other.obstacle.clone().unwrap_or_else(|| {
            match chosen_storages.iter().find(|rival| rival.domain == other.domain) {
                Some(rival) => format!("it has the same {} as {}", request.spec.spread_by, rival.name()),
                None => "enough others come first".to_owned(),
            }
        });
        reasons.insert(other.name().clone(), Rejection::Unfit(why));
    }
    let mut storages: Vec<String> = chosen_storages.iter().map(|candidate| candidate.name().clone()).collect();
    storages.sort();
    Choice { storages, reasons, outages }
}

/// The time from which a chosen Storage may be replaced, if its outage or its failures continue. `None` if no
/// replacement is planned.
///
/// A Storage without a copy is replaceable immediately after an outage or one failure. One with a copy is replaceable
/// after the rule's `replaceAfter` time, or after `MAX_FAULTS` failures. Outages count only while the hub reaches
/// most Storages.
fn replace_time(state: &State<'_>, request: &Request, incumbent: &Candidate<'_>) -> Option<Timestamp> {
    let faults = state.task(incumbent.name()).filter(|task| is_faulty(task)).map_or(0, |task| task.failures);
    match incumbent.storage.outage() {
        Some(_) if !incumbent.has_copy => state.inputs.steady_since,
        Some(outage) => outage.since.max(state.inputs.steady_since?).checked_add(request.spec.replace_after()).ok(),
        None => {
            let limit = if incumbent.has_copy { MAX_FAULTS } else { 1 };
            if faults >= limit { Some(Timestamp::MIN) } else { None }
        }
    }
}

/// The Storages that the rule allows, best first, and the reason for each Storage that it does not allow.
fn candidates<'a>(state: &mut State<'a>, request: &Request) -> (Vec<Candidate<'a>>, BTreeMap<String, Rejection>) {
    let inputs = state.inputs;
    let sites = Sites::new(&state.dataset, inputs.storages, inputs.clusters);
    let spread_by = request.spec.spread_by.as_str();
    let missing_names = request.spec.storages.names.iter().filter(|name| !inputs.storages.contains_key(*name));
    let mut reasons: BTreeMap<String, Rejection> =
        missing_names.map(|name| (name.clone(), Rejection::Unfit("there is no such Storage".into()))).collect();
    let mut allowed_storages = Vec::new();
    let scope = request.scope(&inputs);
    for (name, storage) in inputs.storages {
        let is_named = request.spec.storages.names.contains(name);
        if let Some(why) = scope.copy_refusal(storage, is_named) {
            // The Storage is not granted. Its name is revealed only if the namespace knows of it already, because it
            // may belong to another team.
            if is_named || state.mirror(name).is_some() || inputs.grants.allows_storage(scope.namespace, name) {
                reasons.insert(name.clone(), Rejection::Unfit(why));
            } else if request.spec.storages.includes(&storage.metadata) {
                let advice = || {
                    let storage_need = [Need::Storage("STORAGE".to_owned())];
                    Rejection::OthersNotGranted(inputs.grants.refusal_of(
                        scope.namespace,
                        "other Storages",
                        &storage_need,
                    ))
                };
                reasons.entry("*".to_owned()).or_insert_with(advice);
            }
            continue;
        }
        // A Storage becomes a candidate if the rule does not exclude it and its failure domain is known.
        let domain = match spread_by {
            "" => Some(name.clone()),
            _ => domain(state, spread_by, &sites.of_target(storage, &storage.spec.cluster), Some(storage)),
        };
        let no_domain =
            || Rejection::Unfit(format!("nothing says which {spread_by} it is in: label it or its cluster"));
        match exclusion(state, request, storage).map_or_else(|| domain.ok_or_else(no_domain), Err) {
            Ok(domain) => {
                let recovered_time = storage.status.as_ref().and_then(|status| status.recovered_time);
                let settle_time =
                    recovered_time.and_then(|time| time.checked_add(request.spec.replace_after().min(SETTLE)).ok());
                // `has_passed` schedules another reconcile, which is useful only if some Storage may need a substitute.
                let has_any_outage = inputs.storages.values().any(|other| other.outage().is_some());
                let is_settled =
                    settle_time.is_none_or(|time| time <= inputs.now || (has_any_outage && state.has_passed(time)));
                let has_copy = state.mirror(name).is_some_and(|copy| !copy.root.is_empty());
                allowed_storages.push(Candidate {
                    storage,
                    domain,
                    has_copy,
                    obstacle: obstacle(state, storage, has_copy),
                    is_settled,
                });
            }
            Err(why) => {
                reasons.insert(name.clone(), why);
            }
        }
    }

    // Rank the candidates: outside the sources' failure domains first, then by their existing copies, then those
    // without a recent outage, the cheapest, and the emptiest.
    let domains_of_sources = source_domains(state, spread_by, &sites, &allowed_storages);
    let rank = |candidate: &Candidate<'_>| {
        let spec = &candidate.storage.spec;
        let used_bytes = (inputs.used_bytes)(candidate.name());
        // A rule prefers Storages that already have a copy. A drain avoids them, so that the number of copies stays the
        // same.
        let has_any_copy = state.status().homes.iter().any(|copy| copy.storage == *candidate.name());
        let is_disfavoured = if request.follows() { !candidate.has_copy } else { has_any_copy };
        // Non-negative floats sort in the same order as their bit patterns.
        let price = spec.price_per_gb_month.map_or(u64::MAX, |price| price.abs().to_bits());
        let free_bytes = spec.capacity_bytes.map_or(u64::MAX, |capacity| capacity.saturating_sub(used_bytes));
        (
            domains_of_sources.contains(&candidate.domain),
            is_disfavoured,
            !candidate.is_settled,
            price,
            std::cmp::Reverse(free_bytes),
            used_bytes,
        )
    };
    allowed_storages.sort_by_cached_key(rank);
    (allowed_storages, reasons)
}

/// The failure domains of the dataset's sources. A copy in one of them could be lost together with the sources.
fn source_domains(state: &State<'_>, spread_by: &str, sites: &Sites<'_>, candidates: &[Candidate<'_>]) -> Vec<String> {
    let sources =
        if spread_by.is_empty() { Vec::new() } else { route::own_sources(&state.dataset, state.inputs.storages) };
    let endpoints = sources.iter().flat_map(|source| source.endpoints.iter().zip(sites.of_source(source)));
    let mut domains: Vec<String> = endpoints
        .filter(|(_, site)| site.is_known())
        .filter_map(|(endpoint, site)| domain(state, spread_by, &site, sites.storage_around(endpoint, &site.cluster)))
        .collect();
    let is_on_source_server = |candidate: &&Candidate<'_>| {
        let storage_endpoint = sites::endpoint_of(candidate.storage).filter(|endpoint| !endpoint.server().is_empty());
        let mut source_endpoints = sources.iter().flat_map(|source| &source.endpoints);
        storage_endpoint.is_some_and(|endpoint| source_endpoints.any(|source| sites::is_same_server(source, &endpoint)))
    };
    // A Storage on the source's server counts as being in the source's domain, unless that server has Storages of
    // several domains, as a gateway does.
    let neighbours: Vec<&Candidate<'_>> = candidates.iter().filter(is_on_source_server).collect();
    if domains.is_empty() && neighbours.iter().all(|candidate| candidate.domain == neighbours[0].domain) {
        domains.extend(neighbours.first().map(|candidate| candidate.domain.clone()));
    }
    domains
}

/// The failure domain of a site or Storage: its value for the rule's `spreadBy`.
fn domain(state: &State<'_>, spread_by: &str, site: &Site, storage: Option<&Storage>) -> Option<String> {
    let cluster = storage.map_or(&site.cluster, |storage| &storage.spec.cluster);
    let label = |key: &str| {
        let storage_label = storage.and_then(|storage| storage.metadata.labels.get(key));
        storage_label.or_else(|| state.inputs.clusters.get(cluster)?.metadata.labels.get(key)).cloned()
    };
    // A Storage's own site takes precedence over its agent's. A folder may be on a volume of another cloud than its
    // agent, and then fails together with that cloud.
    let site = storage.and_then(sites::of_storage).unwrap_or_default().or(site);
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    match spread_by {
        "cloud" if !site.cloud.is_empty() => Some(site.provider().to_owned()),
        "region" => {
            non_empty(&site.region).map(|region| format!("{}/{region}", site.provider())).or_else(|| label(spread_by))
        }
        "zone" => label(ZONE_LABEL).or_else(|| label(spread_by)),
        "cluster" => non_empty(cluster),
        key => label(key),
    }
}

/// Why a Storage may not hold one of the rule's copies, even if it holds one now. `None` if it may.
fn exclusion(state: &State<'_>, request: &Request, storage: &Storage) -> Option<Rejection> {
    let name = &storage.metadata.name;
    if let Some(path) = request.spec.storages.paths.get(name)
        && let Some(other) = state.named_path(name).filter(|named| named.path != path.trim_matches('/'))
    {
        let why = format!("rules share one copy in it, which rule {} keeps at {}", other.rule, other.uri);
        return Some(Rejection::Unfit(why));
    }
    if !request.spec.storages.includes(&storage.metadata) {
        return Some(Rejection::NotSelected);
    }
    let unfit = |why: &str| Some(Rejection::Unfit(why.to_owned()));
    if storage.spec.draining {
        return unfit("it is being drained");
    }
    if is_reserved(state, request, storage) {
        return unfit("it was registered for one folder or URI, so only a rule that names it with --to uses it");
    }

    // Check the copies that the dataset already has in the Storage.
    let mut copies = state.status().homes.iter().filter(|copy| copy.storage == *name);
    if copies.any(|copy| state.dataset.has_source_in(copy)) {
        return unfit("its copy is the dataset's source");
    }
    if let Some(former_source) = state.mirrors(name).find(|copy| copy.keeping.is_former_source) {
        return Some(Rejection::Unfit(format!(
            "its copy was the source, and may have changes that no version has: save them, and then overwrite it with \
             `fluvial sync {} {} --wait`",
            state.dataset.metadata.name,
            state.options_for(name, state.path_of(former_source))
        )));
    }
    match state.mirror(name) {
        Some(copy) if copy.keeping.fills_storage => {
            unfit("its copy takes up all of it, which leaves no place for a rule's records")
        }
        Some(copy) if let Some(why) = archive::refusal(&state.dataset, copy) => Some(Rejection::Unfit(why)),
        Some(copy) if let Some(Hold::Conflict(why)) = Hold::of(copy) => Some(Rejection::Unfit(why)),
        None if state.named_path(name).is_none() => {
            // A Storage without a mirror is allowed. Any mirror here was restored to a version, so rules skip it.
            let restored = state.mirrors(name).next()?;
            Some(Rejection::Unfit(format!(
                "its copy was synced to a named version, and stays at it until you run `fluvial sync {} {} --wait`",
                state.dataset.metadata.name,
                state.options_for(name, state.path_of(restored))
            )))
        }
        _ => None,
    }
}

/// Whether a rule must leave a Storage alone because it is *registered*: the hub created it for a folder or URI in a
/// command.
///
/// Nobody has offered such a Storage for other data, and it may be a public bucket. It is allowed only if the rule asks
/// for it, or if the dataset's rules already use it.
fn is_reserved(state: &State<'_>, request: &Request, storage: &Storage) -> bool {
    let name = &storage.metadata.name;
    let is_used = state.protection.rules.iter().any(|known| known.storages.contains(name))
        || state.mirror(name).is_some_and(|copy| !copy.rule.is_empty());
    let is_asked_for =
        request.spec.storages.asks_for(&storage.metadata) && request.scope(&state.inputs).may_use_registered(name);
    is_registered(&storage.metadata) && !is_asked_for && !is_used
}

/// Why a Storage cannot take a new copy now.
fn obstacle(state: &State<'_>, storage: &Storage, has_copy: bool) -> Option<String> {
    let name = &storage.metadata.name;
    let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
    let free_bytes =
        storage.spec.capacity_bytes.map(|capacity| capacity.saturating_sub((state.inputs.used_bytes)(name)));
    let needed_bytes = state.status().total_bytes.saturating_add(state.kept_bytes());
    let cluster = state.inputs.clusters.get(&storage.spec.cluster);
    if let Some(outage) = storage.outage() {
        Some(format!("it is unreachable ({})", outage.message))
    } else if !has_copy
        && let Some(advice) = cluster.and_then(fluvial_kinds::kinds::fleet::cluster::Cluster::upgrade_advice)
    {
        Some(advice)
    } else if !cluster.is_some_and(route::is_connected) {
        Some(format!("its cluster {} is not connected", storage.spec.cluster))
    } else if let Some(stalled_condition) =
        conditions.find(|condition| condition.kind == STALLED && condition.status == ConditionStatus::True)
    {
        Some(format!("it cannot be written ({})", stalled_condition.message))
    } else if let Some(task) = state.task(name).filter(|task| is_faulty(task)) {
        Some(explain_failure(state, task))
    } else if !has_copy && free_bytes.is_some_and(|free_bytes| free_bytes < needed_bytes) {
        Some(format!("it has no room for {}", human_bytes(needed_bytes)))
    } else {
        None
    }
}
