//! ③ Link semantics: bandwidth allocation to transfers, and estimates of duration and cost.
//!
//! A transfer uses a Link if one of its legs begins at a site that matches `from` and ends at another that matches
//! `to`. A cap is divided equally among the Link's transfers; with several Links, the smallest allocation applies.
//! Bandwidth that a transfer cannot use because of another Link is not redistributed, so allocations are stable and
//! never add up to more than a cap.
//!
//! A Link may have time windows; transfers are paused outside them.
//!
//! Deliberately absent: distributing the allocations (`hub`) and enforcing them (`member-agent`).

use std::collections::BTreeMap;

use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::{Link, LinkCapacity, LinkEnd, LinkSpec, MIN_BANDWIDTH};
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, Leg, LegKind};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::Timestamp;

/// The lowest rate, in bytes per second, to which a transfer is slowed when its bandwidth lease has expired.
pub const FLOOR: u64 = 64 << 10;

/// A data transfer that is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The uid of the operation.
    pub operation: String,
    /// The cluster whose agent moves the data and receives the rate allocation.
    pub executor: String,
    /// The start and end site of each leg of the transfer.
    pub hops: Vec<(Site, Site)>,
}

impl Transfer {
    /// The transfer of a migration, if it is executing. A migration with several targets has none, since its parts move
    /// the data.
    pub fn of(operation: &DataMigrate) -> Option<Self> {
        if operation.fans_out() {
            return None;
        }
        let status = operation.status.as_ref().filter(|status| status.operation.phase == OperationPhase::Executing)?;
        let plan = status.plan.as_ref()?;
        Some(Self { operation: operation.metadata.uid.clone(), executor: plan.executor.clone(), hops: plan.hops() })
    }
}

/// The two ends of a leg, in the form in which Links are matched against them. `None` if the ends are so close together
/// that no Link applies.
fn ends(clusters: &BTreeMap<String, Cluster>, from: &Site, to: &Site) -> Option<[Site; 2]> {
    let mut ends = [from.labelled(clusters), to.labelled(clusters)];
    let [from, to] = &ends;
    // An end outside any cluster is compared by its cloud and region.
    if from.cluster.is_empty() || to.cluster.is_empty() {
        return (!from.is_beside(to)).then_some(ends);
    }
    if from.cluster != to.cluster {
        return Some(ends);
    }
    // Both ends belong to the same cluster, but they may still be in different clouds or regions.
    let in_two_regions = from.region != to.region && !from.region.is_empty() && !to.region.is_empty();
    if (from.cloud == to.cloud || from.is_in(&to.cloud)) && !in_two_regions {
        return None;
    }
    // The store is treated as outside the cluster, because a cluster that names no cloud may be a laptop, far from the
    // buckets of its Storages.
    ends.iter_mut().filter(|end| !end.cloud.is_empty()).for_each(|store| store.cluster.clear());
    Some(ends)
}

/// Whether two sites are known to be so close together that data between them crosses no Link.
pub(crate) fn is_one_place(clusters: &BTreeMap<String, Cluster>, from: &Site, to: &Site) -> bool {
    from.is_known() && to.is_known() && ends(clusters, from, to).is_none()
}

/// The Links between two sites, with their names.
fn links_between<'a>(
    links: &'a BTreeMap<String, Link>,
    clusters: &BTreeMap<String, Cluster>,
    from: &Site,
    to: &Site,
) -> Vec<(&'a str, &'a Link)> {
    let Some([from, to]) = ends(clusters, from, to) else { return Vec::new() };
    let matches = |link: &Link| {
        LinkEnd::of(&link.spec.from).holds(&from, clusters) && LinkEnd::of(&link.spec.to).holds(&to, clusters)
    };
    links.iter().filter(|(_, link)| matches(link)).map(|(name, link)| (name.as_str(), link)).collect()
}

/// The Links of a route, each as often as it is crossed.
pub fn links_on<'a>(
    links: &'a BTreeMap<String, Link>,
    clusters: &'a BTreeMap<String, Cluster>,
    hops: &'a [(Site, Site)],
) -> impl Iterator<Item = (&'a str, &'a Link)> {
    hops.iter().flat_map(|(from, to)| links_between(links, clusters, from, to))
}

/// The reason why a route is blocked at `now`, if one of its Links is closed.
pub fn closed(
    links: &BTreeMap<String, Link>,
    clusters: &BTreeMap<String, Cluster>,
    hops: &[(Site, Site)],
    now: Timestamp,
) -> Option<String> {
    links_on(links, clusters, hops).find_map(|(name, link)| match link.spec.capacity_at(now) {
        LinkCapacity::Upto(_) => None,
        LinkCapacity::NothingUntil(Some(then)) => Some(format!("link {name} carries nothing until {then}")),
        LinkCapacity::NothingUntil(None) => Some(format!("link {name} carries nothing")),
    })
}

/// The rate limit of each transfer at `now`, in bytes per second and in input order; `None` if no Link has a cap.
pub fn shares(
    links: &BTreeMap<String, Link>,
    clusters: &BTreeMap<String, Cluster>,
    transfers: &[Transfer],
    now: Timestamp,
) -> Vec<Option<u64>> {
    let cap = |link: &Link| match link.spec.capacity_at(now) {
        LinkCapacity::Upto(cap) => cap,
        // Transfers that are still on a closed Link are about to be paused, and share the minimum rate until then.
        LinkCapacity::NothingUntil(_) => Some(MIN_BANDWIDTH),
    };
    let caps = |transfer: &Transfer| -> Vec<(String, u64)> {
        links_on(links, clusters, &transfer.hops)
            .filter_map(|(name, link)| Some((name.to_owned(), cap(link)?)))
            .collect()
    };
    let caps_by_transfer: Vec<_> = transfers.iter().map(caps).collect();
    let mut transfers_by_link: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, _) in caps_by_transfer.iter().flatten() {
        *transfers_by_link.entry(name).or_default() += 1;
    }
    // Divide each cap equally. A cap is at least 65,536 bytes per second, and there are fewer transfers than that, so
    // no share rounds down to zero.
    let share = |(name, cap): &(String, u64)| (cap / transfers_by_link.get(name.as_str()).copied().unwrap_or(1)).max(1);
    caps_by_transfer.iter().map(|link_caps| link_caps.iter().map(share).min()).collect()
}

/// The rate after a lease expires: a tenth, but at least [`FLOOR`] and at most the original rate. A disconnected agent
/// thus takes little bandwidth from others and still finishes.
pub fn expired_rate(share: u64) -> u64 {
    (share / 10).max(FLOOR).min(share)
}

/// Estimates for a transfer that shares its Links with no other transfer.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Forecast {
    /// The duration that the slowest Link allows; `None` if no Link has a cap.
    pub seconds: Option<f64>,
    /// The Links that the estimates are based on.
    pub reasons: Vec<String>,
}

/// Estimates the minimum duration of a route from the Links' caps, and lists the caps, prices and time windows that
/// affect the route.
#[allow(clippy::cast_precision_loss, reason = "figures for people")]
pub fn forecast(links: &BTreeMap<String, Link>, clusters: &BTreeMap<String, Cluster>, legs: &[Leg]) -> Forecast {
    // Sum the bytes that cross each Link.
    let mut bytes_by_link = BTreeMap::new();
    for leg in legs {
        for (name, link) in links_between(links, clusters, &leg.from, &leg.to) {
            bytes_by_link.entry(name).or_insert((link, 0.0)).1 += leg.bytes as f64;
        }
    }

    // The Link that needs the longest for its bytes determines the duration.
    let link_durations = bytes_by_link
        .iter()
        .filter_map(|(name, (link, bytes))| link.spec.highest_cap().map(|cap| (bytes / cap as f64, name, cap)));
    let mut forecast = Forecast::default();
    if let Some((seconds, name, cap)) = link_durations.max_by(|(one, ..), (other, ..)| one.total_cmp(other)) {
        forecast.seconds = Some(seconds);
        forecast
            .reasons
            .push(format!("link {name} carries at most {cap} bytes per second, for all transfers together"));
    }

    // Mention the Links that have a price or time windows.
    let prices: BTreeMap<_, _> = legs.iter().filter_map(|leg| leg.link.as_ref().zip(leg.price_per_gb)).collect();
    forecast.reasons.extend(prices.iter().map(|(name, price)| format!("link {name} costs {price} per GB")));
    let windowed_links = bytes_by_link.iter().filter(|(_, (link, _))| !link.spec.windows.is_empty());
    forecast
        .reasons
        .extend(windowed_links.map(|(name, _)| format!("link {name} carries nothing outside of its windows")));
    forecast
}

/// The price of moving data between two sites.
#[derive(Clone, Copy)]
struct Price<'a> {
    per_gb: f64,
    /// The name of the Link that sets the price. `None` if the transfer is free because the sites are in one place.
    link: Option<&'a str>,
}

/// The price per GB between two sites: that of the most expensive Link that applies, or 0 within one place. `None` if
/// it is unknown.
fn price<'a>(
    links: &'a BTreeMap<String, Link>,
    clusters: &BTreeMap<String, Cluster>,
    from: &Site,
    to: &Site,
) -> Option<Price<'a>> {
    let with_price = |(name, link): (&'a str, &'a Link)| Some((link.spec.egress_price_per_gb?, name, &link.spec));
    if !from.is_known() || !to.is_known() {
        // With an unknown site, take the most expensive Link that might apply. Its price is used only if the Link is
        // certain to apply, because it has `*` at the unknown end.
        let may_hold = |end: &str, site: &Site| !site.is_known() || LinkEnd::of(end).holds(site, clusters);
        let priced_links = links.iter().filter_map(|(name, link)| with_price((name, link)));
        let possible_links = priced_links.filter(|(.., link)| may_hold(&link.from, from) && may_hold(&link.to, to));
        let is_certain = |link: &LinkSpec| (from.is_known() || link.from == "*") && (to.is_known() || link.to == "*");
        let (price, name, link) = possible_links.max_by(|(one_price, _, one), (other_price, _, other)| {
            one_price.total_cmp(other_price).then(is_certain(one).cmp(&is_certain(other)))
        })?;
        return if is_certain(link) { Some(Price { per_gb: price, link: Some(name) }) } else { None };
    }
    // Within one cloud, a Link with named ends takes precedence over one with `*`, because traffic between regions
    // costs less than egress.
    let stays_inside = |link: &LinkSpec| from.is_in(&to.cloud) && link.from != "*" && link.to != "*";
    let crossed_links = links_between(links, clusters, from, to).into_iter().filter_map(with_price);
    let decisive_link = crossed_links.max_by(|(one_price, _, one), (other_price, _, other)| {
        stays_inside(one).cmp(&stays_inside(other)).then(one_price.total_cmp(other_price))
    });
    match decisive_link {
        Some((per_gb, name, _)) => Some(Price { per_gb, link: Some(name) }),
        None if is_one_place(clusters, from, to) || from.is_beside(to) => Some(Price { per_gb: 0.0, link: None }),
        None => None,
    }
}

/// Builds the leg that moves `bytes` from one site to another, with its price and cost if they are known.
#[allow(clippy::cast_precision_loss, reason = "an estimate")]
pub(crate) fn leg(
    links: &BTreeMap<String, Link>,
    clusters: &BTreeMap<String, Cluster>,
    kind: LegKind,
    from: &Site,
    to: &Site,
    bytes: u64,
) -> Leg {
    let [from, to] = ends(clusters, from, to).unwrap_or_else(|| [from.clone(), to.clone()]);
    let link_price = price(links, clusters, &from, &to);
    let price_per_gb = link_price.map(|price| price.per_gb);
    let link = link_price.and_then(|price| price.link).map(str::to_owned);
    let cost = price_per_gb.map(|price| bytes as f64 * price / 1e9);
    Leg { kind, from, to, bytes, link, price_per_gb, cost }
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::fleet::cluster::{CLOUD_LABEL, ClusterSpec};
    use fluvial_kinds::kinds::operations::datamigrate::DataMigrateSpec;
    use fluvial_kinds::kinds::parts::window::Window;
    use proptest::prelude::*;

    use super::*;

    const NOON: Timestamp = Timestamp::constant(1_800_014_400, 0);

    /// From, to, cap and price.
    type Drawn = (&'static str, &'static str, Option<u64>, Option<f64>);

    fn links(all: &[Drawn]) -> BTreeMap<String, Link> {
        let link = |(number, drawn): (usize, &Drawn)| {
            let spec = LinkSpec {
                from: drawn.0.to_owned(),
                to: drawn.1.to_owned(),
                bandwidth_bytes_per_second: drawn.2,
                egress_price_per_gb: drawn.3,
                ..LinkSpec::default()
            };
            let name = format!("link-{number}");
            (name.clone(), Link::new("", &name, spec))
        };
        all.iter().enumerate().map(link).collect()
    }

    /// `a1` and `a2` are in cloud `a`, `b1` in cloud `b`, `c1` in none.
    fn clusters() -> BTreeMap<String, Cluster> {
        let cluster = |(name, cloud): (&str, Option<&str>)| {
            let mut cluster = Cluster::new("", name, ClusterSpec::default());
            cluster.metadata.labels.extend(cloud.map(|cloud| (CLOUD_LABEL.to_owned(), cloud.to_owned())));
            (name.to_owned(), cluster)
        };
        [("a1", Some("a")), ("a2", Some("a")), ("b1", Some("b")), ("c1", None)].into_iter().map(cluster).collect()
    }

    fn transfer(from: &str, to: &str) -> Transfer {
        Transfer {
            operation: String::new(),
            executor: to.to_owned(),
            hops: vec![(Site::of_cluster(from), Site::of_cluster(to))],
        }
    }

    fn read(links: &BTreeMap<String, Link>, from: &str, to: &str, bytes: u64) -> [Leg; 1] {
        [leg(links, &clusters(), LegKind::Read, &Site::of_cluster(from), &Site::of_cluster(to), bytes)]
    }

    // A Link's `from` and `to` each name a cluster, `cloud:NAME`, `cloud:NAME/REGION` or `*`, and several Links can
    // match one leg of a route.
    //
    // An agent that loses the hub slows down to a tenth of its share, so that it takes little from the others and still
    // finishes.
    // Promise: limits/cap
    #[test]
    fn smallest_allocation_on_the_path_applies() {
        let links = links(&[
            ("cloud:a", "*", Some(10 << 20), None),
            ("a1", "b1", Some(8 << 20), None),
            ("b1", "a1", Some(1 << 20), None),
            ("*", "c1", None, None),
        ]);
        let transfers = [transfer("a1", "b1"), transfer("a2", "c1"), transfer("b1", "c1"), transfer("", "b1")];
        let shares = shares(&links, &clusters(), &transfers, NOON);
        assert_eq!(shares, [Some(5 << 20), Some(5 << 20), None, None]);
    }

    // Traffic within a cluster uses no Link.
    #[test]
    fn transfers_within_a_cluster_use_no_link() {
        let links = links(&[("*", "*", Some(MIN_BANDWIDTH), None)]);
        let transfers = [transfer("a1", "a1"), transfer("", "a1"), transfer("gone", "a1")];
        let half = Some(MIN_BANDWIDTH / 2);
        assert_eq!(shares(&links, &clusters(), &transfers, NOON), [None, half, half]);
    }

    // A Link's `windows` restrict copies to certain hours, and each window can have its own cap.
    // Promise: limits/estimate
    #[test]
    fn each_link_window_has_its_own_cap() {
        let mut links = links(&[("a1", "b1", Some(8 << 20), None)]);
        let window = |start: &str, end: &str, bandwidth_bytes_per_second| Window {
            start: start.to_owned(),
            end: end.to_owned(),
            bandwidth_bytes_per_second,
            ..Window::default()
        };
        let link = links.get_mut("link-0").unwrap();
        link.spec.windows = vec![window("08:00", "18:00", Some(1 << 20)), window("22:00", "04:00", None)];
        let at = |text: &str| -> Timestamp { text.parse().unwrap() };
        let carried = |links: &_, text: &str| shares(links, &clusters(), &[transfer("a1", "b1")], at(text))[0];
        assert_eq!(carried(&links, "2026-12-21T09:00:00Z"), Some(1 << 20));
        assert_eq!(carried(&links, "2026-12-21T03:00:00Z"), Some(8 << 20));
        assert_eq!(carried(&links, "2026-12-21T20:00:00Z"), Some(MIN_BANDWIDTH));
        let closed = |text: &str| closed(&links, &clusters(), &transfer("a1", "b1").hops, at(text));
        assert_eq!(closed("2026-12-21T09:00:00Z"), None);
        let why = closed("2026-12-21T20:00:00Z").unwrap();
        assert!(why.contains("link-0") && why.contains("2026-12-21T22:00:00Z"), "{why}");
        let known = forecast(&links, &clusters(), &read(&links, "a1", "b1", 8 << 20));
        assert_eq!(known.seconds, Some(1.0), "in its fastest window");
    }

    // Promise: limits/estimate
    #[test]
    fn a_forecast_names_the_links_that_it_comes_from() {
        let links = links(&[
            ("a1", "*", Some(1000), Some(0.02)),
            ("*", "b1", Some(500), Some(0.09)),
            ("b1", "a1", Some(1), Some(9.0)),
        ]);
        let legs = read(&links, "a1", "b1", 2_000_000_000);
        let known = forecast(&links, &clusters(), &legs);
        assert_eq!((known.seconds, legs[0].cost), (Some(4_000_000.0), Some(0.18)));
        assert!(known.reasons.iter().all(|reason| reason.contains("link-1")), "{:?}", known.reasons);
        assert_eq!(forecast(&links, &clusters(), &read(&links, "c1", "a2", 5)), Forecast::default());
    }

    #[test]
    fn only_executing_migrations_are_transfers() {
        let mut operation = DataMigrate::new("default", "m", DataMigrateSpec::default());
        assert_eq!(Transfer::of(&operation), None);
        let mut status = fluvial_kinds::kinds::operations::datamigrate::DataMigrateStatus::default();
        status.operation.phase = OperationPhase::Executing;
        status.plan = Some(fluvial_kinds::kinds::operations::datamigrate::MigratePlan {
            executor: "b1".to_owned(),
            from_cluster: "a1".to_owned(),
            to_cluster: "b1".to_owned(),
            ..Default::default()
        });
        operation.status = Some(status.clone());
        assert_eq!(Transfer::of(&operation), Some(transfer("a1", "b1")));
        status.operation.phase = OperationPhase::Complete;
        operation.status = Some(status);
        assert_eq!(Transfer::of(&operation), None);
    }

    fn end() -> impl Strategy<Value = &'static str> {
        prop::sample::select(vec!["*", "cloud:a", "cloud:b", "a1", "a2", "b1", "c1"])
    }

    fn cluster() -> impl Strategy<Value = &'static str> {
        prop::sample::select(vec!["", "a1", "a2", "b1", "c1"])
    }

    proptest! {
        #[test]
        fn allocations_respect_caps_and_are_equal_on_the_same_path(
            links_drawn in prop::collection::vec((end(), end(), prop::option::of(MIN_BANDWIDTH..1 << 40)), 0..6),
            ways in prop::collection::vec((cluster(), cluster()), 0..40),
        ) {
            let drawn: Vec<_> = links_drawn.iter().map(|&(from, to, cap)| (from, to, cap, None)).collect();
            let links = links(&drawn);
            let clusters = clusters();
            let transfers: Vec<_> = ways.iter().map(|(from, to)| transfer(from, to)).collect();
            let shares = shares(&links, &clusters, &transfers, NOON);
            prop_assert_eq!(shares.len(), transfers.len());
            let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
            for (transfer, share) in transfers.iter().zip(&shares) {
                let capped = links_on(&links, &clusters, &transfer.hops)
                    .filter(|(_, link)| link.spec.bandwidth_bytes_per_second.is_some());
                let capped: Vec<_> = capped.map(|(name, _)| name).collect();
                prop_assert_eq!(share.is_some(), !capped.is_empty());
                prop_assert!(*share != Some(0));
                for name in capped {
                    *sums.entry(name).or_default() += share.unwrap_or(0);
                }
                for (other, its) in transfers.iter().zip(&shares) {
                    prop_assert!(other.hops != transfer.hops || its == share);
                }
            }
            for (name, sum) in sums {
                prop_assert!(Some(sum) <= links[name].spec.bandwidth_bytes_per_second, "{name}: {sum}");
            }
        }

        #[test]
        fn expired_allocation_is_reduced_but_not_zero(share in 1..=u64::MAX) {
            let left = expired_rate(share);
            prop_assert!(left >= 1 && left <= share);
            prop_assert!(share <= FLOOR * 10 || left == share / 10);
        }
    }
}
