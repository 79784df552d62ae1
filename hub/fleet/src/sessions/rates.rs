//! ④ Allocates Link bandwidth to running transfers, as leases sent over agent sessions.
//!
//! Every hub has the whole store and computes its agents' allocations independently with the same function
//! (`model::bandwidth`). A lease starts at the hub's last quorum-confirmed read, so the agents of a partitioned hub
//! keep their allocations for at most [`LEASE`].
//!
//! Invariants: allocations are never stored and change no assignment, so a rate change restarts nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::{EPOCH_KEY, Event, KeyValue};
use fluvial_hub_core::clock::{Clock, SharedClock};
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::resource::Resource;
use fluvial_model::routing::bandwidth::{self, Transfer};
use fluvial_proto::v1;
use fluvial_raft::store::{Consistency, ListRequest, Watch};
use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

/// How long a rate allocation is valid.
const LEASE: Duration = Duration::from_secs(30);
/// How often leases are renewed. A lease outlasts two lost renewals.
const RENEW: Duration = Duration::from_secs(10);
/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_millis(500);

/// The rate of each operation in bytes per second, or `None` if it is unlimited.
type Shares = BTreeMap<String, Option<u64>>;

/// The most recently computed rate allocations.
#[derive(Debug, Clone, Default)]
pub(super) struct Allocations {
    /// The shares, grouped by the cluster whose agent moves the bytes.
    shares: Arc<BTreeMap<String, Shares>>,
    /// When the leases began: the start of the last linearizable read. `None` before the first computation.
    confirmed: Option<Instant>,
}

/// Publishes rate allocations to this hub's sessions. Shared between clones.
#[derive(Debug, Clone, Default)]
pub struct Rates {
    computed: watch::Sender<Allocations>,
}

/// One session's latest allocations, and whether they are still unsent.
#[derive(Debug, Default)]
pub(super) struct RateSender {
    last_sent: (Shares, Option<Instant>),
    waiting: bool,
}

impl RateSender {
    /// Schedules a message if the cluster's allocations changed or were renewed. An agent without transfers gets no
    /// renewals.
    pub(super) fn enqueue(&mut self, computed: &Allocations, cluster: &str) {
        let own = computed.shares.get(cluster).cloned().unwrap_or_default();
        let (last_shares, last_confirmed) = &self.last_sent;
        let has_changed = own != *last_shares;
        let was_renewed = !own.is_empty() && computed.confirmed != *last_confirmed;
        self.last_sent = (own, computed.confirmed);
        self.waiting |= has_changed || was_renewed;
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.waiting
    }

    /// Builds the message with the latest allocations and the time left on their lease, and marks them as sent. Returns
    /// `None` if they were sent already.
    pub(super) fn take(&mut self) -> Option<v1::Rates> {
        let (shares, confirmed) = &self.last_sent;
        let left = confirmed.map_or(Duration::ZERO, |since| LEASE.saturating_sub(since.elapsed()));
        std::mem::take(&mut self.waiting).then(|| v1::Rates {
            lease_ms: u64::try_from(left.as_millis()).unwrap_or(0),
            rates: shares
                .iter()
                .map(|(operation, share)| v1::Rate { operation: operation.clone(), bytes_per_second: *share })
                .collect(),
        })
    }
}

impl Rates {
    pub(super) fn subscribe(&self) -> watch::Receiver<Allocations> {
        self.computed.subscribe()
    }

    /// Recomputes allocations as the store and the Links' time windows change, forever.
    pub fn run(self, objects: Objects, clock: SharedClock) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = self.follow(&objects, clock.as_ref()).await {
                    tracing::debug!(
                        error = &error as &dyn std::error::Error,
                        "failed to compute rate allocations for links"
                    );
                }
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Recomputes the allocations whenever Links, clusters or migrations change, and renews the leases after each
    /// linearizable read. Returns only with an error.
    async fn follow(&self, objects: &Objects, clock: &dyn Clock) -> Result<(), ObjectError> {
        // Take the revision before listing, so that a concurrent change is seen twice rather than missed.
        let start_revision = objects.store.revision();
        let read_started = Instant::now();
        let mut inputs = RateInputs::load(objects).await?;
        let watch = async |prefix: String| -> Result<Watch, ObjectError> {
            objects
                .store
                .watch(&prefix, start_revision)
                .await
                .map_err(|source| ObjectError::Store { key: prefix, source })
        };
        let mut links = watch(Link::INFO.prefix()).await?;
        let mut clusters = watch(Cluster::INFO.prefix()).await?;
        let mut migrates = watch(DataMigrate::INFO.prefix()).await?;
        self.computed.send_replace(Allocations { shares: inputs.shares(clock.now()), confirmed: Some(read_started) });
        let mut renewal_timer = tokio::time::interval_at(read_started + RENEW, RENEW);
        renewal_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let store_error = |source| ObjectError::Store { key: "/".to_owned(), source };
        loop {
            let must_recompute = tokio::select! {
                events = links.next() => inputs.apply_links(objects, &events.map_err(store_error)?),
                events = clusters.next() => inputs.apply_clusters(objects, &events.map_err(store_error)?),
                events = migrates.next() => inputs.apply_migrates(objects, &events.map_err(store_error)?),
                _ = renewal_timer.tick() => {
                    let read_started = Instant::now();
                    // The value is unused: the read only proves that this hub still reaches a quorum.
                    objects.store.get(EPOCH_KEY, Consistency::Linearizable).await.map_err(store_error)?;
                    self.computed.send_modify(|computed| computed.confirmed = Some(read_started));
                    // Recompute if any Link has time windows, because a window begins or ends without an event.
                    inputs.links.values().any(|link| !link.spec.windows.is_empty())
                }
            };
            if must_recompute {
                let shares = inputs.shares(clock.now());
                self.computed.send_if_modified(|computed| {
                    let have_shares_changed = computed.shares != shares;
                    computed.shares = shares;
                    have_shares_changed
                });
            }
        }
    }
}

/// The inputs to rate allocation.
#[derive(Default)]
struct RateInputs {
    links: BTreeMap<String, Link>,
    clusters: BTreeMap<String, Cluster>,
    /// The running transfers, by their operation's store key.
    transfers: BTreeMap<String, Transfer>,
}

impl RateInputs {
    /// Reads all Links, clusters and running transfers from the store.
    async fn load(objects: &Objects) -> Result<Self, ObjectError> {
        let mut inputs = Self::default();
        for link in list::<Link>(objects).await? {
            inputs.links.insert(link.metadata.name.clone(), link);
        }
        for cluster in list::<Cluster>(objects).await? {
            inputs.clusters.insert(cluster.metadata.name.clone(), cluster);
        }
        for operation in list::<DataMigrate>(objects).await? {
            inputs.transfers.extend(Transfer::of(&operation).map(|transfer| (operation.key(), transfer)));
        }
        Ok(inputs)
    }

    /// Divides the Links' bandwidth among the transfers, and groups the shares by the cluster that runs each transfer.
    fn shares(&self, now: Timestamp) -> Arc<BTreeMap<String, Shares>> {
        let transfers: Vec<Transfer> = self.transfers.values().cloned().collect();
        let shares = bandwidth::shares(&self.links, &self.clusters, &transfers, now);
        let mut all: BTreeMap<String, Shares> = BTreeMap::new();
        for (transfer, share) in transfers.into_iter().zip(shares) {
            all.entry(transfer.executor).or_default().insert(transfer.operation, share);
        }
        Arc::new(all)
    }

    /// Applies watch events of Links. Returns whether the shares must be recomputed, which is always so.
    fn apply_links(&mut self, objects: &Objects, events: &[Arc<Event>]) -> bool {
        for event in events {
            match read::<Link>(objects, event) {
                Some(link) => self.links.insert(link.metadata.name.clone(), link),
                None => self.links.remove(name_of(&event.key)),
            };
        }
        true
    }

    /// Applies watch events of Clusters. Returns whether the shares must be recomputed, which is so only if a cluster's
    /// labels have changed or a cluster was added or removed.
    fn apply_clusters(&mut self, objects: &Objects, events: &[Arc<Event>]) -> bool {
        let mut changed = false;
        for event in events {
            let now = read::<Cluster>(objects, event);
            let labels = now.as_ref().map(|cluster| cluster.metadata.labels.clone());
            let before = match now {
                Some(cluster) => self.clusters.insert(cluster.metadata.name.clone(), cluster),
                None => self.clusters.remove(name_of(&event.key)),
            };
            changed |= before.map(|cluster| cluster.metadata.labels) != labels;
        }
        changed
    }

    /// Applies watch events of migrations. Returns whether the shares must be recomputed, which is so only if a running
    /// transfer has begun, ended or changed. Mere progress does not count.
    fn apply_migrates(&mut self, objects: &Objects, events: &[Arc<Event>]) -> bool {
        let mut changed = false;
        for event in events {
            let now = read::<DataMigrate>(objects, event).as_ref().and_then(Transfer::of);
            let before = match now.clone() {
                Some(transfer) => self.transfers.insert(event.key.clone(), transfer),
                None => self.transfers.remove(&event.key),
            };
            changed |= before != now;
        }
        changed
    }
}

fn name_of(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or_default()
}

/// Lists the objects of a kind, skipping any that cannot be decoded.
async fn list<R: Resource>(objects: &Objects) -> Result<Vec<R>, ObjectError> {
    let prefix = R::INFO.prefix();
    let request = ListRequest { prefix: prefix.clone(), ..ListRequest::default() };
    let listing = objects.store.list(request).await.map_err(|source| ObjectError::Store { key: prefix, source })?;
    Ok(listing.items.iter().filter_map(|kv| decode(objects, kv)).collect())
}

/// The object as it is after the event; `None` if it is gone or cannot be read.
fn read<R: Resource>(objects: &Objects, event: &Event) -> Option<R> {
    decode(objects, event.value.as_ref()?)
}

/// Decodes an object. A failure is only logged, so that one bad object does not stop rate allocation.
fn decode<R: Resource>(objects: &Objects, kv: &KeyValue) -> Option<R> {
    match objects.decode::<R>(kv) {
        Ok(found) => Some(found.object),
        Err(error) => {
            tracing::warn!(key = kv.key, error = %fluvial_base::reporting::causes::chain(&error), "object excluded from rate allocation");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn computed(shares: &[(&str, Option<u64>)], confirmed: Option<Instant>) -> Allocations {
        let own: Shares = shares.iter().map(|&(operation, share)| (operation.to_owned(), share)).collect();
        Allocations { shares: Arc::new(BTreeMap::from([("a".to_owned(), own)])), confirmed }
    }

    #[tokio::test(start_paused = true)]
    async fn agent_gets_its_own_rate_changes_and_renewals_with_remaining_lease() {
        let mut sender = RateSender::default();
        let start = Instant::now();
        sender.enqueue(&computed(&[("m", Some(7))], Some(start)), "b");
        assert_eq!(sender.take(), None, "another cluster's allocations cause no update");

        tokio::time::advance(Duration::from_secs(4)).await;
        sender.enqueue(&computed(&[("m", Some(7)), ("n", None)], Some(start)), "a");
        let reported = sender.take().unwrap();
        assert_eq!(reported.lease_ms, 26_000);
        let rates: Vec<_> = reported.rates.iter().map(|r| (r.operation.as_str(), r.bytes_per_second)).collect();
        assert_eq!(rates, [("m", Some(7)), ("n", None)]);
        sender.enqueue(&computed(&[("m", Some(7)), ("n", None)], Some(start)), "a");
        assert_eq!(sender.take(), None, "nothing is new");

        let renewed = Instant::now();
        sender.enqueue(&computed(&[("m", Some(7)), ("n", None)], Some(renewed)), "a");
        assert_eq!(sender.take().unwrap().lease_ms, 30_000);
        tokio::time::advance(LEASE * 2).await;
        sender.enqueue(&computed(&[("m", Some(9))], Some(renewed)), "a");
        assert_eq!(sender.take().unwrap().lease_ms, 0, "a partitioned hub grants no leases");
        sender.enqueue(&computed(&[], Some(renewed)), "a");
        assert_eq!(sender.take().unwrap().rates, []);
        sender.enqueue(&computed(&[], Some(Instant::now())), "a");
        assert_eq!(sender.take(), None, "an agent without transfers gets no messages");
    }
}
