//! ③ When a Placement expires.
//!
//! An expired Placement chooses no cluster. The object is not deleted, because a GitOps tool would create it again.
//!
//! Invariant: a cluster counts as idle only if it would have reported a read.

use std::collections::BTreeMap;

use fluvial_base::usage::REPORT_INTERVAL;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::{EXPIRED, Placement, PlacementStatus};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::meta::{Condition, ConditionStatus, set_condition};
use jiff::{SignedDuration, Timestamp};

/// How long a read on a node, or a backlog after a reconnect, may take to reach the hub.
const REPORT_DELAY: SignedDuration = SignedDuration::from_secs(15);
/// The shortest idle time. A shorter silence may only be the pause between two usage reports.
const MIN_IDLE: SignedDuration = SignedDuration::from_secs(REPORT_INTERVAL.as_secs().cast_signed());
/// How often the status of a Placement that may become idle is refreshed.
const REFRESH_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// What the expiry of a Placement depends on.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    /// The Placement, with its previous status.
    pub placement: &'a Placement,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// The last reported use of the Placement's datasets in its clusters. The caller may omit it until
    /// `status.expiresAt`.
    pub last_active: Option<Timestamp>,
    /// A mount of one of the Placement's datasets in one of its clusters. The caller may omit it until
    /// `status.expiresAt`.
    pub mount: Option<&'a DatasetMount>,
    /// When this hub became the leader, and so began to judge whether clusters are alive.
    pub leading_since: Timestamp,
    pub now: Timestamp,
    /// The time that decides what is old enough to be deleted. It is earlier than `now` for a while after a clock jump.
    pub deletion_time: Timestamp,
}

/// Fills in the expiry fields of a new status that already has its chosen clusters, and clears the clusters if the
/// Placement has expired. Returns when to decide again.
pub fn apply(inputs: &Inputs<'_>, status: &mut PlacementStatus) -> Option<Timestamp> {
    let Inputs { placement, now, deletion_time, .. } = *inputs;
    let previous =
        placement.status.as_ref().filter(|status| status.observed_generation == placement.metadata.generation);
    // An expired Placement stays expired, unless its expiry time is far in the future, which means that a wrong clock
    // has been corrected since.
    if let Some(previous) =
        previous.filter(|status| status.expired_at.is_some_and(|time| time <= after(now, REFRESH_INTERVAL)))
    {
        *status = PlacementStatus { datasets: status.datasets, ..previous.clone() };
        return None;
    }

    // The idle time runs only while something is cached. It restarts after a read, a change of the chosen clusters, or
    // a rise in the number of datasets.
    let may_idle = status.datasets > 0 && !status.clusters.is_empty();
    let idle_limit = if may_idle { placement.expire_after_idle() } else { None };
    status.idle_since = if idle_limit.is_some() {
        let unchanged_status =
            previous.filter(|other| other.clusters == status.clusters && other.datasets >= status.datasets);
        let since = unchanged_status.and_then(|status| status.idle_since).unwrap_or(now);
        Some(whole_seconds(since.max(inputs.last_active.unwrap_or(since)).min(now)))
    } else {
        None
    };
    let idle_end =
        status.idle_since.zip(idle_limit).map(|(time, limit)| after(time, limit.max(MIN_IDLE) + REPORT_DELAY));
    status.expires_at = placement.spec.expires_at.into_iter().chain(idle_end).min();

    // Decide whether the Placement expires now, by its date or by being idle. Return early if neither is due.
    let (has_expired, reason, message) =
        if let Some(date) = placement.spec.expires_at.filter(|date| *date <= deletion_time) {
            (true, "DatePassed", format!("it expired at {date}; change spec.expiresAt to renew it"))
        } else if idle_end.is_some_and(|end| end <= deletion_time)
            && let Some(since) = status.idle_since
        {
            match obstacle(inputs, &status.clusters) {
                Some(Obstacle { reason, message }) => (false, reason, message),
                None => (true, "Idle", format!("it expired, being unused since {since}; change its spec to renew it")),
            }
        } else {
            status.conditions.retain(|condition| condition.kind != EXPIRED);
            // After a clock jump, an expiry may be due by `now` but not yet by `deletion_time`. It is then checked
            // again after a short delay.
            let next_check = status.expires_at.map(|time| if time <= now { after(now, REPORT_DELAY) } else { time });
            return next_check.into_iter().chain(idle_end.map(|_| after(now, REFRESH_INTERVAL))).min();
        };

    // Record the outcome. If an obstacle has prevented the expiry, check again shortly.
    if has_expired {
        status.expired_at = Some(whole_seconds(now));
        status.clusters.clear();
        status.reasons = [("*".to_owned(), message.clone())].into();
    }
    let condition = Condition {
        kind: EXPIRED.to_owned(),
        status: if has_expired { ConditionStatus::True } else { ConditionStatus::False },
        observed_generation: placement.metadata.generation,
        reason: reason.to_owned(),
        message,
        last_transition_time: whole_seconds(now),
    };
    set_condition(&mut status.conditions, condition);
    (!has_expired).then(|| after(now, REPORT_DELAY).min(placement.spec.expires_at.unwrap_or(Timestamp::MAX)))
}

/// Why a Placement without reported reads does not count as idle, as the reason and message of its `Expired` condition.
struct Obstacle {
    reason: &'static str,
    message: String,
}

/// Why a Placement does not count as idle although no reads were reported.
fn obstacle(inputs: &Inputs<'_>, chosen_clusters: &[String]) -> Option<Obstacle> {
    if let Some(DatasetMount { spec, .. }) = inputs.mount {
        let message = format!("dataset \"{}\" is mounted in cluster \"{}\"", spec.dataset, spec.cluster);
        return Some(Obstacle { reason: "InUse", message });
    }
    chosen_clusters.iter().find_map(|name| {
        let cluster = inputs.clusters.get(name)?;
        let ready_since = cluster.status.as_ref().and_then(|status| status.state_since).unwrap_or_default();
        let why = if cluster.state() != ClusterState::Ready {
            format!("is {}", cluster.describe_state())
        } else if inputs.now < after(ready_since.max(inputs.leading_since), REPORT_DELAY) {
            "has only just connected".to_owned()
        } else {
            return None;
        };
        let message = format!("no reads were reported, but cluster \"{name}\" {why}");
        Some(Obstacle { reason: "UsageUnknown", message })
    })
}

/// Adds a duration to a time, saturating at the latest possible time.
fn after(time: Timestamp, duration: SignedDuration) -> Timestamp {
    time.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// Drops the fraction of a second from a time.
fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::placement::PlacementSpec;
    use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterStatus};

    use super::*;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(number * 86_400).unwrap()
    }

    struct World {
        placement: Placement,
        cluster: ClusterStatus,
        datasets: u64,
        last_active: Option<Timestamp>,
        leading_since: Timestamp,
    }

    impl World {
        /// A Placement that was made on day 0 and expires after 30 idle days.
        fn new() -> Self {
            let spec = PlacementSpec { expire_after_idle: Some("30d".into()), ..PlacementSpec::default() };
            let cluster = ClusterStatus { state: ClusterState::Ready, ..Default::default() };
            let placement = Placement::new("n", "p", spec);
            let mut world = Self { placement, cluster, datasets: 1, last_active: None, leading_since: day(0) };
            assert_eq!(world.reason_on(0), "");
            world
        }

        fn reason_on(&mut self, number: i64) -> String {
            let cluster =
                Cluster { status: Some(self.cluster.clone()), ..Cluster::new("", "a", ClusterSpec::default()) };
            let mut status = PlacementStatus {
                observed_generation: self.placement.metadata.generation,
                clusters: vec!["a".into()],
                datasets: self.datasets,
                ..PlacementStatus::default()
            };
            let inputs = Inputs {
                placement: &self.placement,
                clusters: &[("a".to_owned(), cluster)].into(),
                last_active: self.last_active,
                mount: None,
                leading_since: self.leading_since,
                now: day(number),
                deletion_time: day(number),
            };
            assert!(apply(&inputs, &mut status).is_none_or(|again| again > day(number)));
            let reason = status.conditions.first().map(|condition| condition.reason.clone()).unwrap_or_default();
            assert_eq!(status.clusters.is_empty(), ["Idle", "DatePassed"].contains(&reason.as_str()));
            self.placement.status = Some(status);
            reason
        }
    }

    // With `--expire-after-idle`, a Placement expires once none of its datasets has been read or mounted for that long.
    // Promise: clusters/expiry
    #[test]
    fn reads_postpone_expiry_and_only_a_new_spec_undoes_it() {
        let mut world = World::new();
        world.last_active = Some(day(20));
        assert_eq!([31, 50, 51].map(|day| world.reason_on(day)), ["", "", "Idle"]);
        world.last_active = Some(day(52));
        assert_eq!(world.reason_on(53), "Idle");
        world.placement.metadata.generation += 1;
        assert_eq!([100, 130, 131].map(|day| world.reason_on(day)), ["", "", "Idle"]);
    }

    // The idle period does not run out while a cluster is unreachable or cannot count reads.
    #[test]
    fn a_cluster_that_cannot_report_is_not_idle() {
        let changes: [fn(&mut World); 4] = [
            |world| world.cluster.state = ClusterState::Unreachable,
            |world| world.cluster.state = ClusterState::NeedsUpgrade,
            |world| world.cluster.state_since = Some(day(40)),
            |world| world.leading_since = day(40),
        ];
        for change in changes {
            let mut world = World::new();
            change(&mut world);
            assert_eq!(world.reason_on(40), "UsageUnknown");
            world.placement.spec.expires_at = Some(day(40));
            assert_eq!(world.reason_on(40), "DatePassed");
        }
    }

    // The idle period starts again when the Placement gains a dataset.
    #[test]
    fn a_new_dataset_gets_the_whole_period() {
        let mut world = World::new();
        world.datasets = 2;
        assert_eq!([29, 59, 60].map(|day| world.reason_on(day)), ["", "", "Idle"]);
    }

    #[test]
    fn an_expiry_by_a_wrong_clock_is_undone() {
        let mut world = World::new();
        assert_eq!([365, 1].map(|day| world.reason_on(day)), ["Idle", ""]);
    }
}
