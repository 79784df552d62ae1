//! ③ Where a cluster's cache gets a version: directly from a source or copy, or else through another agent (a relay).
//!
//! A relay serves a source or a copy of its own cluster, or that cluster's cache of the version. Such a cache is also
//! asked before a source that the reader reaches, if that costs less.
//!
//! Invariant: only a complete cache is served, and only to an incomplete one, so no two caches wait for each other.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::site::Site;

use crate::routing::pricing::Prices;
use crate::routing::relays::{self, Path};
use crate::routing::route::{self, Source};
use crate::tenancy::folders;
use crate::tenancy::residency::Scope;

/// How a cache gets a version.
#[derive(Debug, Clone)]
pub(crate) enum CacheRoute<'a> {
    Direct(&'a Source),
    Relayed(Relayed<'a>),
}

/// The agent through which a cache reads.
#[derive(Debug, Clone)]
pub(crate) struct Relayed<'a> {
    pub owner: &'a str,
    /// The source or copy that the agent serves. `None` if it serves its cluster's cache.
    pub source: Option<&'a Source>,
    pub path: Path,
    /// The agent's cluster, if it cannot serve at present.
    pub away: Option<&'a Cluster>,
}

impl Relayed<'_> {
    pub(crate) fn describe(&self) -> String {
        let what = self.source.map_or("the cache", |source| &source.what);
        format!("relay from {what} in cluster {}, {}", self.owner, self.path.describe())
    }

    /// Why the relay cannot serve at present, if its cluster is away.
    pub(crate) fn absence(&self) -> Option<String> {
        self.away
            .map(|cluster| format!("cluster {}, which relays the dataset, is {}", self.owner, cluster.describe_state()))
    }
}

/// The search for the route of one cluster's cache to one version.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Search<'a> {
    pub dataset: &'a Dataset,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub scope: Scope<'a>,
    pub reader: &'a str,
    /// The sources and copies that have the version.
    pub sources: &'a [Source],
    /// The clusters whose caches have the whole version, in the order of their names.
    pub caches: &'a [&'a str],
}

impl<'a> Search<'a> {
    /// Chooses between a relay and `nearest`, the source or copy that the cluster would open itself.
    ///
    /// A folder of another machine is opened directly only if no relay is possible, since the same path may be another
    /// folder on this machine.
    ///
    /// # Errors
    /// Why there is no route, as a phrase whose subject is the cluster.
    pub(crate) fn choose(&self, nearest: Option<&'a Source>) -> Result<CacheRoute<'a>, String> {
        if let Some(source) = nearest
            && (source.reached_by(self.reader) || folders::may_see(self.dataset, self.reader, self.clusters))
        {
            return Ok(CacheRoute::Direct(source));
        }
        self.relay().map(CacheRoute::Relayed).or_else(|refusal| {
            let refusal = refusal.map(|why| format!(", and {why}")).unwrap_or_default();
            let why = format!("can reach neither the dataset's sources nor a copy in a Storage{refusal}");
            nearest.map(CacheRoute::Direct).ok_or(why)
        })
    }

    /// Chooses the best relay. A relay of a source or copy is preferred to one of a cache. If none can serve at
    /// present, an unavailable one is returned, so that the cache stays as it is and waits.
    ///
    /// # Errors
    /// Why the first candidate was refused, if there was one.
    pub(crate) fn relay(&self) -> Result<Relayed<'a>, Option<String>> {
        let mut first_refusal = None;
        let mut unavailable_relay = None;
        // The candidates are other clusters' sources and copies, then their complete caches if the reader can use them.
        let places = self.relayable().map(|(owner, source)| (owner, Some(source)));
        let lacks_files = self.caches.binary_search(&self.reader).is_err();
        let caches = if lacks_files && !self.has_engine() { self.caches } else { &[] };
        for (owner, source) in places.chain(caches.iter().map(|owner| (*owner, None))) {
            match self.through(owner, source) {
                Ok(relay) if relay.away.is_none() && !source.is_some_and(|source| source.has_outage) => {
                    return Ok(relay);
                }
                Ok(relay) => unavailable_relay = unavailable_relay.or(Some(relay)),
                Err(why) => {
                    first_refusal = first_refusal.or_else(|| Some(format!("cluster {owner} cannot relay it: {why}")));
                }
            }
        }
        unavailable_relay.ok_or(first_refusal)
    }

    /// Chooses the cheapest complete cache among those that cost the reader less per GB than every part of `source`.
    /// All of these prices must be known. Among equals, the earliest of `preferred` wins, and then the first by name.
    ///
    /// The relay never passes through a hub, since the price between two clusters does not cover that detour.
    pub(crate) fn cheaper_cache(
        &self,
        source: &Source,
        prices: &Prices<'_>,
        preferred: &[String],
    ) -> Option<Relayed<'a>> {
        let is_complete = self.caches.binary_search(&self.reader).is_ok();
        if is_complete || self.has_engine() || source.identity_refusal(self.clusters.get(self.reader)?).is_some() {
            return None;
        }
        let reader_site = prices.sites.of_agent(self.reader);
        let price_from = |site: &Site| prices.per_gb(site, &reader_site);
        let source_prices: Vec<f64> = prices.sites.of_source(source).iter().map(price_from).collect::<Option<_>>()?;
        let source_price = source_prices.into_iter().reduce(f64::min).filter(|price| *price > 0.0)?;
        let offers = self.caches.iter().filter_map(|&owner| {
            let price = price_from(&prices.sites.of_agent(owner)).filter(|price| *price < source_price)?;
            Some((price, preferred.iter().position(|name| name == owner).unwrap_or(usize::MAX), owner))
        });
        let mut offers: Vec<(f64, usize, &'a str)> = offers.collect();
        offers.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1)));
        offers.into_iter().find_map(|(_, _, owner)| {
            let relay = self.through(owner, None).ok().filter(|relay| relay.away.is_none())?;
            Some(Relayed { path: relay.path.without_hub()?, ..relay })
        })
    }

    /// Whether the reader's agent should test its connection to `source`. That is useful if the source belongs to
    /// another cluster, and a relay could be used instead.
    pub(crate) fn is_in_doubt(&self, source: &Source) -> bool {
        let is_own = source.cluster.as_deref().is_none_or(|owner| {
            let is_local = source.endpoints.iter().all(|endpoint| endpoint.uri.is_local());
            owner == self.reader || (is_local && folders::share_machine(owner, self.reader, self.clusters))
        });
        !is_own
            && self.relayable().next().is_some()
            && self.clusters.get(self.reader).is_some_and(|reader| source.identity_refusal(reader).is_none())
    }

    /// Whether an external engine serves the reader. Such an engine opens the sources itself, so it cannot use a relay.
    fn has_engine(&self) -> bool {
        self.dataset.status.as_ref().is_some_and(|status| status.engine_in(self.reader).is_some())
    }

    /// The sources and copies that other clusters could relay to the reader, each with the name of its cluster.
    fn relayable(&self) -> impl Iterator<Item = (&'a str, &'a Source)> {
        let sources = if self.has_engine() { &[] } else { self.sources };
        sources
            .iter()
            .filter(|source| !source.endpoints.iter().any(|endpoint| endpoint.uri.is_engine()))
            .filter_map(|source| Some((source.cluster.as_deref()?, source)))
            .filter(|(owner, _)| *owner != self.reader)
    }

    /// The relay through the agent of `owner`, which serves `source` or else its cache. Fails if that cluster is
    /// removed or not granted, or if the two agents cannot be connected.
    fn through(&self, owner: &'a str, source: Option<&'a Source>) -> Result<Relayed<'a>, String> {
        let cluster = self.clusters.get(owner).filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let cluster = cluster.ok_or("it was removed")?;
        let needs_own_machine = source.is_some_and(|source| !source.reached_by(""));
        if !self.scope.may_use(owner, needs_own_machine) {
            return Err(self.scope.refusal(Some(owner)));
        }
        if let Some(why) = source.and_then(|source| source.identity_refusal(cluster)) {
            return Err(why);
        }
        let path = relays::between(owner, self.reader, self.clusters, self.scope)?;
        Ok(Relayed { owner, source, path, away: (!route::is_available(cluster)).then_some(cluster) })
    }
}
