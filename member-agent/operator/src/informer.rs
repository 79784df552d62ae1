//! ⑤ The operator's informer caches: one watch per kind, for lookups and reconcile triggers.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use fluvial_kinds::resource::KindInfo;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::{self, watcher};
use kube::runtime::{WatchStreamExt as _, reflector};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::dataset::{MANAGED_BY, MANAGER};

/// After a pass over all objects, a loop pauses this many times as long as the pass took. This limits it to about a
/// tenth of a core.
const PAUSE_FACTOR: u32 = 10;
/// The longest pause. A pass that takes over a second has mostly been waiting, for example for an unreachable hub, so a
/// longer pause would save little CPU time.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// How long a loop should pause after a pass that began at `started`: `PAUSE_FACTOR` times the duration of the pass,
/// capped at `MAX_PAUSE`, but at least `minimum`.
pub(crate) fn debounce(started: Instant, minimum: Duration) -> Duration {
    minimum.max(MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR))
}

/// A stream of changed and deleted objects. It never yields errors, because a controller backs off all its triggers
/// after each error, so a one-second API outage would stall it for minutes.
pub(crate) type ChangeStream<K> = BoxStream<'static, watcher::Result<K>>;

/// The informer cache of one kind.
#[derive(Clone)]
pub(crate) struct Informer<K>
where
    K: Resource + 'static,
    K::DynamicType: Eq + Hash,
{
    objects: Store<K>,
    /// Whether the cache has synced. The store's own signal cannot be used, because it wakes only one waiter, which
    /// must be the controller.
    listed: watch::Receiver<bool>,
}

impl<K> Informer<K>
where
    K: Resource + 'static,
    K::DynamicType: Eq + Hash,
{
    /// The store for a controller, which waits for the sync itself.
    pub(crate) fn store(&self) -> Store<K> {
        self.objects.clone()
    }

    pub(crate) fn is_synced(&self) -> bool {
        *self.listed.borrow()
    }

    /// Waits for the initial sync. Returns false if the watch was dropped.
    pub(crate) async fn wait_for_sync(&self) -> bool {
        self.listed.clone().wait_for(|listed| *listed).await.is_ok()
    }
}

impl<K> Deref for Informer<K>
where
    K: Resource + 'static,
    K::DynamicType: Eq + Hash,
{
    type Target = Store<K>;

    fn deref(&self) -> &Store<K> {
        &self.objects
    }
}

/// Watches a kind. The cache fills only while the stream is polled.
pub(crate) fn follow<K>(api: Api<K>, kind: K::DynamicType, config: watcher::Config) -> (Informer<K>, ChangeStream<K>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Eq + Hash + Clone + Debug + Send + Sync,
{
    follow_part(api, kind, config, |_| ())
}

/// Watches a kind, applying `strip` to each object before caching it.
pub(crate) fn follow_part<K>(
    api: Api<K>,
    kind: K::DynamicType,
    config: watcher::Config,
    strip: fn(&mut K),
) -> (Informer<K>, ChangeStream<K>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Eq + Hash + Clone + Debug + Send + Sync,
{
    let events = with_backoff(watcher(api, config)).modify(move |object| {
        // Managed fields are unused here and make up half of an object.
        object.meta_mut().managed_fields = None;
        strip(object);
    });
    remember(kind, events)
}

/// Backs off after errors. The watcher emits `Init` before every attempt to list, which would reset the backoff. So
/// `Init` is held back until the list succeeds.
fn with_backoff<K>(
    events: impl Stream<Item = watcher::Result<watcher::Event<K>>>,
) -> impl Stream<Item = watcher::Result<watcher::Event<K>>> {
    let mut pending_init = None;
    let events_with_late_init = events.flat_map(move |event| {
        futures::stream::iter(match event {
            Ok(watcher::Event::Init) => {
                pending_init = Some(event);
                Vec::new()
            }
            Ok(_) => pending_init.take().into_iter().chain([event]).collect(),
            Err(_) => vec![event],
        })
    });
    events_with_late_init.default_backoff()
}

/// Feeds watch events into a new informer cache. Returns the cache and the stream of changed and deleted objects, which
/// must be polled for the cache to fill.
fn remember<K>(
    kind: K::DynamicType,
    events: impl Stream<Item = watcher::Result<watcher::Event<K>>> + Send + 'static,
) -> (Informer<K>, ChangeStream<K>)
where
    K: Resource + Clone + Send + Sync + 'static,
    K::DynamicType: Eq + Hash + Clone + Send + Sync,
{
    let name = K::plural(&kind).into_owned();
    let writer = Writer::new(kind);
    let (listed_sender, listed) = watch::channel(false);
    let informer = Informer { objects: writer.as_reader(), listed };
    let store = informer.store();
    let mut objects_before_relist = Vec::new();
    let change_stream = reflector(writer, events).flat_map(move |event| {
        let changed_objects = match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::Delete(object)) => vec![Arc::new(object)],
            Ok(watcher::Event::Init) => {
                objects_before_relist = store.state();
                Vec::new()
            }
            // The store shows a list only once it is complete, so a reconcile triggered now would read the old state.
            Ok(watcher::Event::InitApply(_)) => Vec::new(),
            Ok(watcher::Event::InitDone) => {
                listed_sender.send_replace(true);
                // After a list, report every object as changed, and also those that were deleted since the previous
                // list.
                let mut changed_objects = store.state();
                let uids: HashSet<_> = changed_objects.iter().map(|object| object.meta().uid.clone()).collect();
                changed_objects
                    .extend(objects_before_relist.drain(..).filter(|object| !uids.contains(&object.meta().uid)));
                changed_objects
            }
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(kind = name, error, "the watch on the API server failed; retrying");
                Vec::new()
            }
        };
        futures::stream::iter(changed_objects).map(|object| Ok(Arc::unwrap_or_clone(object)))
    });
    (informer, change_stream.boxed())
}

/// Converts one of Fluvial's kinds to the description that `kube` uses.
pub fn resource(info: &KindInfo) -> ApiResource {
    ApiResource {
        group: info.group.to_owned(),
        version: info.version.to_owned(),
        api_version: info.api_version(),
        kind: info.kind.to_owned(),
        plural: info.plural.to_owned(),
    }
}

/// Selects the objects that the operator manages.
fn managed_selector() -> watcher::Config {
    watcher::Config::default().labels(&format!("{MANAGED_BY}={MANAGER}"))
}

pub(crate) fn volumes(client: &Client) -> (Informer<PersistentVolume>, ChangeStream<PersistentVolume>) {
    follow(Api::all(client.clone()), (), managed_selector())
}

/// Watches all nodes. Their statuses and annotations are dropped to save memory; names, labels and taints stay.
pub(crate) fn nodes(client: &Client) -> (Informer<Node>, ChangeStream<Node>) {
    follow_part(Api::all(client.clone()), (), watcher::Config::default(), |node: &mut Node| {
        node.status = None;
        node.metadata.annotations = None;
    })
}

pub(crate) fn claims(client: &Client) -> (Informer<PersistentVolumeClaim>, ChangeStream<PersistentVolumeClaim>) {
    follow(Api::all(client.clone()), (), managed_selector())
}

/// Builds the informer cache's key for the object of this kind, namespace and name.
pub(crate) fn reference(kind: &ApiResource, namespace: &str, name: &str) -> ObjectRef<DynamicObject> {
    ObjectRef::new_with(name, kind.clone()).within(namespace)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::stream;
    use kube::ResourceExt as _;
    use tokio::sync::Notify;
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pass_that_has_waited_for_a_minute_does_not_stop_the_next_for_ten() {
        let started = Instant::now();
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(debounce(started, Duration::ZERO), MAX_PAUSE);
    }

    /// Asserts that `watch` neither gives up nor keeps retrying quickly when the API server refuses every request.
    pub(crate) async fn assert_backs_off(watch: impl AsyncFnOnce(Client)) {
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let refuse = tower::service_fn(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            async {
                tokio::time::sleep(Duration::from_millis(10)).await;
                Ok::<_, Infallible>(http::Response::builder().status(403).body(kube::client::Body::empty()).unwrap())
            }
        });
        let watched = tokio::time::timeout(Duration::from_secs(60), watch(Client::new(refuse, "default"))).await;
        assert!(watched.is_err(), "it gave up");
        assert!((2..10).contains(&requests.load(Ordering::Relaxed)), "{requests:?} requests in a minute");
    }

    #[tokio::test(start_paused = true)]
    async fn refused_list_backs_off() {
        assert_backs_off(async |client| nodes(&client).1.for_each(|_| std::future::ready(())).await).await;
    }

    /// Datasets are reconciled concurrently, each in its own task.
    #[tokio::test]
    async fn initial_sync_wakes_all_waiters() {
        let answer = Arc::new(Notify::new());
        let late = answer.clone();
        let events = stream::once(async move {
            late.notified().await;
            Ok(watcher::Event::<Node>::InitDone)
        });
        let (nodes, touched) = remember((), events.chain(stream::pending()));
        let watch = tokio::spawn(touched.for_each(|_| std::future::ready(())));
        let mut waiting = JoinSet::new();
        for _ in 0..3 {
            let nodes = nodes.clone();
            waiting.spawn(async move { nodes.wait_for_sync().await });
        }
        // The runtime is single-threaded, so every task is waiting after this yield.
        yield_now().await;
        answer.notify_one();
        let all = tokio::time::timeout(Duration::from_secs(10), waiting.join_all()).await;
        assert_eq!(all.expect("the wait never ends"), [true; 3]);
        watch.abort();
        assert!(watch.await.unwrap_err().is_cancelled());
        assert!(nodes.wait_for_sync().await, "it stays synced once listed");
    }

    #[tokio::test]
    async fn relist_reports_changed_and_deleted_objects_once_the_cache_shows_them() {
        use watcher::Event::{Init, InitApply, InitDone};
        let node = |name: &str, version: &str| {
            let metadata = serde_json::json!({ "name": name, "uid": name, "resourceVersion": version });
            InitApply(serde_json::from_value::<Node>(serde_json::json!({ "metadata": metadata })).unwrap())
        };
        let events = [Init, node("kept", "1"), node("deleted", "1"), InitDone, Init, node("kept", "2"), InitDone];
        let (nodes, touched) = remember((), with_backoff(stream::iter(events).map(Ok)));

        let cached_version = |touched: watcher::Result<Node>| {
            let name = touched.unwrap().name_any();
            (nodes.get(&ObjectRef::new(&name)).and_then(|node| node.resource_version()), name)
        };
        let seen: Vec<_> = touched.map(cached_version).skip(2).collect().await;

        assert_eq!(seen, [(Some("2".to_owned()), "kept".to_owned()), (None, "deleted".to_owned())]);
    }

    #[tokio::test]
    async fn waiting_for_sync_ends_when_the_watch_is_dropped() {
        let (nodes, touched) = remember((), stream::pending::<watcher::Result<watcher::Event<Node>>>());
        drop(touched);
        assert!(!nodes.wait_for_sync().await);
    }
}
