//! ③ Estimates the cost of a route from its legs and its requests, and says what a user must declare where a price is
//! missing.

use std::collections::BTreeMap;

use fluvial_base::copies::transfer::{Payload, Traffic};
use fluvial_base::storage::backends;
use fluvial_kinds::display::{amount, human_bytes};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::operations::datamigrate::{
    ArchivedObjects, Leg, LegKind, MigratePlan, MigrateVerify, Requests,
};

use crate::protocol::desired::Endpoint;
use crate::routing::bandwidth;
use crate::routing::route::Route;
use crate::routing::sites::{self, Sites};

/// The number of objects in one page of a bucket listing.
const PAGE: u64 = 1000;

/// The price of one GB on a route. Rates sort from the most preferred to the least.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(crate) struct Rate {
    pub(crate) is_unknown: bool,
    /// The sum of the prices that are known.
    pub(crate) per_gb: f64,
    /// Whether any leg moves data between sites that are not known to be next to each other.
    pub(crate) travels: bool,
}

/// The price list for one operation.
pub(crate) struct Prices<'a> {
    pub(crate) sites: Sites<'a>,
    pub(crate) links: &'a BTreeMap<String, Link>,
    pub(crate) verify: MigrateVerify,
}

impl Prices<'_> {
    fn leg(&self, kind: LegKind, from: &Site, to: &Site, bytes: u64) -> Leg {
        bandwidth::leg(self.links, self.sites.clusters, kind, from, to, bytes)
    }

    /// Whether the rate `new` saves money compared with `old`, which makes its route worth a detour or a wait. A free
    /// route also beats an unknown price if any Link charges for traffic.
    pub(crate) fn saves(&self, old: Rate, new: Rate) -> bool {
        let has_prices = || self.links.values().any(|link| link.spec.egress_price_per_gb > Some(0.0));
        !new.is_unknown && (new.per_gb < old.per_gb || (old.is_unknown && new.per_gb == 0.0 && has_prices()))
    }

    /// The price of one GB that goes from one site to another, if it is known.
    pub(crate) fn per_gb(&self, from: &Site, to: &Site) -> Option<f64> {
        self.leg(LegKind::Read, from, to, 0).price_per_gb
    }

    /// Whether a Link has a price for the bytes that go from one site to another.
    pub(crate) fn charges_between(&self, from: &Site, to: &Site) -> bool {
        self.per_gb(from, to) > Some(0.0)
    }

    /// Whether the agent of `reader` pays for the bytes or the requests when it reads `endpoint`. `owner` is the
    /// cluster that has the endpoint on its disks or scans it.
    pub(crate) fn charges_for_reading(&self, endpoint: &Endpoint, owner: &str, reader: &str) -> bool {
        self.charges_between(&self.sites.of(endpoint, owner), &self.sites.of_agent(reader))
            || self.requests(endpoint, 1, 0).and_then(|requests| requests.cost) > Some(0.0)
    }

    /// What one GB costs on a route, if the agent reads it and writes it to the target.
    pub(crate) fn rate(&self, route: &Route, target: &Storage) -> Rate {
        let byte = Payload { bytes: 1, requests: 0 };
        let legs = self.legs(route, target, &self.through_agent(route, byte, byte));
        Rate {
            is_unknown: legs.iter().any(|leg| leg.cost.is_none()),
            per_gb: legs.iter().filter(|leg| leg.bytes > 0).filter_map(|leg| leg.price_per_gb).sum(),
            travels: legs.iter().any(|leg| !bandwidth::is_one_place(self.sites.clusters, &leg.from, &leg.to)),
        }
    }

    /// Estimates the traffic of a pass whose data all goes through the agent, from the totals `read` and `written`. All
    /// reads are attributed to the most expensive source.
    pub(crate) fn through_agent(&self, route: &Route, read: Payload, written: Payload) -> Traffic {
        let reader = self.reader(route);
        let sources = self.sites.of_source(&route.source);
        let price =
            |index: &usize| self.leg(LegKind::Read, &sources[*index], &reader, 0).price_per_gb.unwrap_or_default();
        let dearest = (0..sources.len()).max_by(|a, b| price(a).total_cmp(&price(b)));
        let read =
            (0..sources.len()).map(|index| if Some(index) == dearest { read } else { Payload::default() }).collect();
        Traffic { read, written, ..Traffic::default() }
    }

    /// The site of the agent that reads the sources: the relay's if there is one, and otherwise the executor's.
    fn reader(&self, route: &Route) -> Site {
        self.sites.of_agent(route.relay.as_ref().map_or(&route.executor, |relay| &relay.cluster))
    }

    /// The data that is read back from the target. With checksum verification this excludes the written files, because
    /// object stores confirm checksums and a folder is compared while it is written.
    fn read_back(&self, target: &Storage, traffic: &Traffic) -> Payload {
        if self.verify == MigrateVerify::Checksum
            && sites::endpoint_of(target)
                .is_some_and(|endpoint| endpoint.uri.is_object_store() || endpoint.uri.is_folder())
        {
            traffic.compared
        } else {
            traffic.compared + traffic.written + traffic.copied + traffic.reused
        }
    }

    /// The priced legs of a pass: any server-side copy, the reads from each source site, any relay, the write, and any
    /// read-back from the target.
    pub(crate) fn legs(&self, route: &Route, target: &Storage, traffic: &Traffic) -> Vec<Leg> {
        let reader_site = self.reader(route);
        let agent_site = self.sites.of_agent(&route.executor);
        let source_sites = self.sites.of_source(&route.source);
        let target_site = self.sites.of_target(target, &route.executor);
        let mut legs = Vec::new();
        if traffic.copied.bytes > 0
            && let Some(source) = source_sites.first()
        {
            legs.push(self.leg(LegKind::ServerSide, source, &target_site, traffic.copied.bytes));
        }
        // The bytes that are read at one site, or at all sites for `None`.
        let bytes_read_at = |site: Option<&Site>| {
            let matching_reads = source_sites
                .iter()
                .zip(&traffic.read)
                .filter(|(source_site, _)| site.is_none_or(|site| site == *source_site));
            matching_reads.fold(Payload::default(), |sum, (_, read)| sum + *read).bytes
        };
        // Empty legs stay in the plan, since the source may change before the pass lists it.
        if !source_sites.is_empty() && (legs.is_empty() || bytes_read_at(None) > 0) {
            let distinct_sites =
                source_sites.iter().enumerate().filter(|(index, site)| !source_sites[..*index].contains(site));
            legs.extend(
                distinct_sites.map(|(_, site)| self.leg(LegKind::Read, site, &reader_site, bytes_read_at(Some(site)))),
            );
            if route.relay.is_some() {
                legs.push(self.leg(LegKind::Relay, &reader_site, &agent_site, bytes_read_at(None)));
            }
            legs.push(self.leg(LegKind::Write, &agent_site, &target_site, traffic.written.bytes));
        }
        let read_back_bytes = self.read_back(target, traffic).bytes;
        if read_back_bytes > 0 {
            legs.push(self.leg(LegKind::ReadBack, &target_site, &agent_site, read_back_bytes));
        }
        legs
    }

    /// The Storage whose request prices apply to `endpoint`: the Storage that contains it, or else one with prices on
    /// the same server.
    fn price_list(&self, endpoint: &Endpoint) -> Option<&Storage> {
        let has_prices = |storage: &&Storage| {
            storage.spec.price_per_thousand_reads.or(storage.spec.price_per_thousand_writes).is_some()
        };
        let is_on_same_server = |storage: &&Storage| {
            sites::endpoint_of(storage).is_some_and(|stored| sites::is_same_server(&stored, endpoint))
        };
        self.sites
            .storage_around(endpoint, "")
            .or_else(|| self.sites.storages.values().filter(has_prices).find(is_on_same_server))
    }

    /// The numbers of requests to an object store, with their cost if a Storage has prices for them. `None` for other
    /// kinds of store.
    #[allow(clippy::cast_precision_loss, reason = "an estimate")]
    fn requests(&self, endpoint: &Endpoint, reads: u64, writes: u64) -> Option<Requests> {
        let cost = self.price_list(endpoint).and_then(|Storage { spec, .. }| {
            let parts = [(reads, spec.price_per_thousand_reads), (writes, spec.price_per_thousand_writes)];
            parts.into_iter().filter_map(|(count, price)| Some(count as f64 * price? / 1e3)).reduce(|a, b| a + b)
        });
        endpoint.uri.is_object_store().then(|| Requests { uri: endpoint.uri.to_string(), reads, writes, cost })
    }

    /// The requests for listing `files` files `count` times, if they are in an object store. A page of a listing is
    /// priced as a write.
    pub(crate) fn listings(&self, endpoint: &Endpoint, files: u64, count: u64) -> Option<Requests> {
        self.requests(endpoint, 0, (files / PAGE + 1).saturating_mul(count))
    }

    /// Returns a note for the user if `endpoint` is in an object store whose requests lack a price. Unlike a leg
    /// without a price, such requests do not make the total cost unknown.
    fn uncharged(&self, endpoint: &Endpoint) -> Option<String> {
        let prices = self.price_list(endpoint).map(|storage| &storage.spec);
        let is_priced =
            prices.is_some_and(|spec| spec.price_per_thousand_reads.and(spec.price_per_thousand_writes).is_some());
        (endpoint.uri.is_object_store() && !is_priced).then(|| {
            format!(
                "requests to {} that have no price count as 0: give a Storage on its server pricePerThousandReads and \
                 pricePerThousandWrites",
                endpoint.uri
            )
        })
    }

    /// The Storages whose prices may apply to a source, the nearest first.
    fn storages_at<'s>(&'s self, source: &'s Endpoint) -> impl Iterator<Item = &'s Storage> {
        let is_on_same_server = |storage: &&Storage| {
            sites::endpoint_of(storage).is_some_and(|stored| sites::is_same_server(&stored, source))
        };
        self.sites.storage_around(source, "").into_iter().chain(self.sites.storages.values().filter(is_on_same_server))
    }

    /// Adds the fees for reading cold storage classes to a plan that [`Self::fill`] has filled. If a fee has no price,
    /// the plan's cost becomes unknown.
    #[allow(clippy::cast_precision_loss, reason = "an estimate")]
    pub(crate) fn add_retrieval(&self, plan: &mut MigratePlan, route: &Route, traffic: &Traffic) {
        for (source, &bytes) in route.source.endpoints.iter().zip(&traffic.retrieved).filter(|(_, bytes)| **bytes > 0) {
            let what =
                format!("up to {} of {} are in a storage class with a retrieval fee", human_bytes(bytes), source.uri);
            let cost = self
                .storages_at(source)
                .find_map(|storage| storage.spec.price_per_gb_restored)
                .map(|price| price * bytes as f64 / 1e9);
            plan.cost = plan.cost.zip(cost).map(|(sum, cost)| sum + cost);
            match cost {
                Some(cost) => plan.reasons.push(format!("{what}, which adds {}", amount(cost))),
                None => plan.unpriced.push(format!("{what}: give a Storage on its server pricePerGbRestored")),
            }
        }
    }

    /// Adds the counts of archived objects to a plan that [`Self::fill`] has filled. If `restores` is set, the price of
    /// restoring them is added to the plan's cost.
    #[allow(clippy::cast_precision_loss, reason = "an estimate")]
    pub(crate) fn add_archived(&self, plan: &mut MigratePlan, route: &Route, traffic: &Traffic, restores: bool) {
        for (source, objects) in
            route.source.endpoints.iter().zip(&traffic.archived).filter(|(_, archived)| archived.requests > 0)
        {
            // Restoring is priced per GB and per thousand objects, by the nearest Storage that has either price.
            let cost = self.storages_at(source).find_map(|Storage { spec, .. }| {
                let units_and_prices = [
                    (objects.bytes as f64 / 1e9, spec.price_per_gb_restored),
                    (objects.requests as f64 / 1e3, spec.price_per_thousand_restores),
                ];
                units_and_prices.into_iter().filter_map(|(units, price)| Some(units * price?)).reduce(|a, b| a + b)
            });
            let source_totals = ArchivedObjects { files: objects.requests, bytes: objects.bytes, cost };
            plan.archived = Some(plan.archived.map_or(source_totals, |earlier_totals| earlier_totals + source_totals));
            if restores {
                plan.cost = plan.cost.zip(cost).map(|(sum, cost)| sum + cost);
            }
            // Warn of side effects and of missing prices.
            if restores && backends::store(source.uri.scheme()).is_some_and(|store| store.restores_in_place) {
                plan.reasons.push(format!(
                    "restoring moves the objects of {} out of the archive: a fee for early deletion may apply, and a lifecycle \
                     rule that has archived them does so again unless you pause it",
                    source.uri
                ));
            }
            if cost.is_none() {
                let notes = if restores { &mut plan.unpriced } else { &mut plan.reasons };
                notes.push(format!(
                    "restoring from {} has no price: give a Storage on its server pricePerGbRestored and \
                     pricePerThousandRestores",
                    source.uri
                ));
            }
        }
    }

    /// Fills in the legs, requests, time and cost of a pass over a dataset of `files` files.
    pub(crate) fn fill(&self, plan: &mut MigratePlan, route: &Route, target: &Storage, traffic: &Traffic, files: u64) {
        plan.legs = self.legs(route, target, traffic);

        // Count the requests to each object store.
        let sources = &route.source.endpoints;
        let target_endpoint = sites::endpoint_of(target);
        let listing = Payload { bytes: 0, requests: files / PAGE + 1 };
        // A server-side copy reads the object's metadata at both ends. The target is listed before and after the pass.
        let source_requests = sources.iter().enumerate().filter_map(|(index, source)| {
            let reads = traffic.read.get(index).copied().unwrap_or_default() + traffic.copied;
            self.requests(source, reads.requests, listing.requests.div_ceil(sources.len() as u64))
        });
        // Reusing a file of the target counts as two reads and one write there.
        let reads = self.read_back(target, traffic) + traffic.copied + traffic.reused + traffic.reused;
        let writes = traffic.written + traffic.copied + traffic.reused + listing + listing;
        plan.requests = source_requests
            .chain(
                target_endpoint.iter().filter_map(|endpoint| self.requests(endpoint, reads.requests, writes.requests)),
            )
            .collect();

        // Sum the costs. If a leg has no price, the total is unknown and the plan says what the user must declare.
        let located_sources = sources.iter().zip(self.sites.of_source(&route.source));
        let located_endpoints: Vec<_> = located_sources
            .chain(target_endpoint.iter().map(|endpoint| (endpoint, self.sites.of_target(target, &route.executor))))
            .collect();
        let unplaced_endpoint =
            located_endpoints.iter().find(|(_, site)| !site.is_known()).map(|(endpoint, _)| *endpoint);
        let cloud_endpoints = located_endpoints.iter().filter(|(_, site)| !site.cloud.is_empty());
        let uncharged_notes = cloud_endpoints.filter_map(|(endpoint, _)| self.uncharged(endpoint));
        plan.unpriced
            .extend(plan.legs.iter().filter(|leg| leg.cost.is_none()).map(|leg| remedy(leg, unplaced_endpoint)));
        plan.unpriced.dedup();
        let costs = plan.legs.iter().map(|leg| leg.cost).chain(plan.requests.iter().map(|requests| requests.cost));
        plan.cost = plan.unpriced.is_empty().then(|| costs.flatten().fold(0.0, |sum, cost| sum + cost));
        if plan.cost.is_some() {
            plan.reasons.extend(uncharged_notes);
        }

        // Estimate the duration from the Links' caps.
        let forecast = bandwidth::forecast(self.links, self.sites.clusters, &plan.legs);
        plan.seconds = forecast.seconds;
        plan.reasons.extend(forecast.reasons);
    }
}

/// Advice on what to declare so that a leg gets a price. `unplaced_endpoint` is one whose cloud and region are unknown,
/// if there is one.
fn remedy(Leg { from, to, .. }: &Leg, unplaced_endpoint: Option<&Endpoint>) -> String {
    if (!from.is_known() || !to.is_known())
        && let Some(Endpoint { uri, .. }) = unplaced_endpoint
    {
        return format!(
            "nothing says where {uri} is: set its cloud and region (for a dataset, `fluvial dataset set-source NAME \
             --cloud CLOUD --region REGION`), or create a Storage that contains it"
        );
    }
    let mut advice =
        format!("no Link from {from} to {to} has a price: create one with egressPricePerGB (0 if it is free)");
    for (site, other) in [(from, to), (to, from)] {
        if site.cloud.is_empty() && !other.cloud.is_empty() {
            advice +=
                &format!(", or give cluster {site} the labels fluvial.io/cloud and topology.kubernetes.io/region");
        } else if site.is_in(&other.cloud) && site.region.is_empty() {
            advice += &format!(", or declare the region of {site}");
        }
    }
    advice
}
