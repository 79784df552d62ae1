//! ③ Chooses the fallback sources that a reader uses when the nearest source fails. The agent switches by itself,
//! without the hub.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::fleet::cluster::Cluster;

use crate::protocol::desired::{Endpoint, Fallback};
use crate::routing::route::{self, Source};

/// The most fallbacks for one version. Each failing fallback may delay a read by three seconds.
pub const MAX_FALLBACKS: usize = 3;

/// Chooses the fallbacks among `sources` that the agent of `cluster` can read instead of `primary_source`,
/// nearest first.
///
/// If there are too many, those in different clusters are preferred, because one outage may affect a whole cluster.
pub fn choose(primary_source: &Source, sources: &[Source], cluster: &Cluster) -> Vec<Fallback> {
    let is_usable = |source: &&Source| {
        source.endpoints != primary_source.endpoints
            && !source.endpoints.iter().any(|endpoint| endpoint.uri.is_engine())
            && source.identity_refusal(cluster).is_none()
    };

    // Rank the usable sources by nearness, and note for each whether a nearer one is in the same cluster.
    let mut unranked_sources: Vec<Source> = sources.iter().filter(is_usable).cloned().collect();
    let mut ranked_sources = Vec::new();
    let mut used_clusters = BTreeSet::from([primary_source.cluster.clone()]);
    let mut used_endpoints = primary_source.endpoints.clone();
    while let Some(nearest_source) = route::nearest(&unranked_sources, &cluster.metadata.name).cloned() {
        unranked_sources.retain(|source| source.endpoints != nearest_source.endpoints);
        if !confuses_secrets(&used_endpoints, &nearest_source.endpoints) {
            used_endpoints.extend(nearest_source.endpoints.iter().cloned());
            let shares_cluster = !used_clusters.insert(nearest_source.cluster.clone());
            ranked_sources.push((ranked_sources.len(), shares_cluster, nearest_source));
        }
    }
    // Prefer sources without an outage, then those in a cluster of their own. Then restore the order of nearness.
    ranked_sources.sort_by_key(|(_, shares_cluster, source)| (source.has_outage, *shares_cluster));
    ranked_sources.truncate(MAX_FALLBACKS);
    ranked_sources.sort_by_key(|(rank, ..)| *rank);
    let fallback = |(_, _, source): (usize, bool, Source)| Fallback {
        may_change: source.is_mirror || source.root.is_none(),
        is_copy: source.root.is_some(),
        sources: source.endpoints,
    };
    ranked_sources.into_iter().map(fallback).collect()
}

/// Whether the two lists refer to different Secrets with the same name, such as one on the hub and one in a cluster. An
/// agent gets only one value for each name.
pub(crate) fn confuses_secrets(taken: &[Endpoint], more: &[Endpoint]) -> bool {
    let mut pairs = taken
        .iter()
        .flat_map(|endpoint| endpoint.secrets.values())
        .flat_map(|one| more.iter().flat_map(|endpoint| endpoint.secrets.values()).map(move |other| (one, other)));
    pairs.any(|(one, other)| one.cluster != other.cluster && Endpoint::secret_id(one) == Endpoint::secret_id(other))
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::fleet::cluster::ClusterSpec;
    use fluvial_kinds::kinds::parts::source::SecretKeySelector;
    use fluvial_kinds::uri::Uri;

    use super::*;
    use crate::protocol::desired::{CacheWork, Work};

    fn cluster() -> Cluster {
        Cluster::new("", "a", ClusterSpec::default())
    }

    fn copy(cluster: &str, uri: &str) -> Source {
        Source {
            endpoints: vec![Endpoint::new(Uri::parse(uri).unwrap())],
            cluster: Some(cluster.to_owned()),
            root: Some("r".to_owned()),
            maybe_shared: false,
            is_mirror: false,
            has_outage: false,
            what: String::new(),
        }
    }

    /// The fallbacks of the first source for cluster `a`.
    fn uris(sources: &[Source]) -> Vec<String> {
        let chosen = choose(&sources[0], sources, &cluster());
        chosen.iter().map(|fallback| fallback.sources[0].uri.to_string()).collect()
    }

    #[test]
    fn fallbacks_are_within_reach_and_the_nearest_is_first() {
        let sources =
            [copy("a", "s3://one/x"), copy("b", "file:///two"), copy("c", "s3://three/x"), copy("a", "file:///four")];
        assert_eq!(uris(&sources), ["file:///four", "s3://three/x"]);
    }

    #[test]
    fn the_copies_of_one_cluster_do_not_crowd_out_the_source() {
        let mut sources: Vec<_> = (0..5).map(|number| copy("a", &format!("s3://copy{number}/x"))).collect();
        sources.push(Source { root: None, ..copy("b", "s3://source/x") });
        assert_eq!(uris(&sources), ["s3://copy1/x", "s3://copy2/x", "s3://source/x"]);
        let chosen = choose(&sources[0], &sources, &cluster());
        let checks: Vec<_> = chosen.iter().map(|fallback| (fallback.may_change, fallback.is_copy)).collect();
        assert_eq!(checks, [(false, true), (false, true), (true, false)]);
    }

    #[test]
    fn a_fallback_never_gets_the_value_of_another_secret() {
        let mut sources = [copy("b", "s3://one/x"), copy("a", "s3://two/x")];
        for (source, cluster) in sources.iter_mut().zip(["", "a"]) {
            let secret = SecretKeySelector { name: "keys".into(), cluster: cluster.into(), ..Default::default() };
            source.endpoints[0].secrets.insert("access_key_id".into(), secret);
        }
        assert!(uris(&sources).is_empty());
    }

    #[test]
    fn fallbacks_survive_encoding() {
        let fallback = Fallback { sources: copy("a", "sftp://host/x").endpoints, ..Fallback::default() };
        let work = Work::Cache(CacheWork { fallbacks: vec![fallback], ..CacheWork::default() });
        assert_eq!(Work::from_json(work.to_json().unwrap().as_bytes()).unwrap(), work);
    }
}
