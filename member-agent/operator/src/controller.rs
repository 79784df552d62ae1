//! ⑤ The controller of Datasets: each is offered to the hub, gets a volume and a claim as soon as the cluster's cache serves it,
//! and is told how it stands.
//!
//! Gather ([`Context`] has everything in memory), plan ([`crate::dataset`], pure), apply and report (here). Whatever the
//! runtime's kind, the native engine serves it.
//!
//! Invariants: nothing is written that is there already; what the cluster has is offered again now and then, so that a hub that
//! lost something hears of it; no finalizers: what was made goes with its Dataset, and [`crate::inventory`] has the rest.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fluvial_model::kinds::{
    AlluxioRuntime, BoundRuntime, CacheRuntime, Dataset, DatasetStatus, EFCRuntime, GooseFSRuntime, JindoRuntime,
    JuiceFSRuntime, NodeCacheRuntime, ThinRuntime,
};
use fluvial_model::offer::Offer;
use fluvial_model::resource::{DecodeError, KindInfo, Resource as _};
use futures::{Stream, StreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt as _};
use serde::Serialize;
use serde_json::{Value, json};
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::Service;
use crate::agent::{Agent, Named, Refusal, Standing};
use crate::dataset::{self, Binding, FROM_HUB, Facts, MANAGER, is_from_hub};
use crate::follow::{Known, Touched, reference};
use crate::operations::Operations;
use crate::runtime::{self, Runtime};
use crate::shared::{self, Showing};

/// The runtimes that a Dataset may have: the first one found serves it.
pub(crate) const RUNTIMES: [&KindInfo; 8] = [
    &NodeCacheRuntime::INFO,
    &AlluxioRuntime::INFO,
    &JuiceFSRuntime::INFO,
    &JindoRuntime::INFO,
    &ThinRuntime::INFO,
    &GooseFSRuntime::INFO,
    &EFCRuntime::INFO,
    &CacheRuntime::INFO,
];

/// Datasets looked at at a time.
pub(crate) const AT_ONCE: u16 = 16;
/// After this long a dataset is offered again although nothing changed.
pub(crate) const OFFER_AGAIN: Duration = Duration::from_secs(600);
/// After this long what is watched shows what was said.
const MOMENT: Duration = Duration::from_secs(2);
/// With more than so many it is looked which are older than that.
const MOST_SAID: usize = 1000;
/// The pause after the hub or the API server did not answer.
pub(crate) const RETRY: Duration = Duration::from_secs(5);
/// How often a cause that no watch reports is checked again: a refusal, a claim in use, a dataset that the hub has lost.
pub(crate) const RECHECK: Duration = Duration::from_secs(15);

/// Why an object of the cluster was not looked after.
#[derive(Debug, Error)]
pub enum Error {
    #[error("{op}")]
    Api {
        op: &'static str,
        #[source]
        source: Box<kube::Error>,
    },
    #[error("the Dataset cannot be read")]
    Decode(#[from] DecodeError),
    #[error("it is not what its definition says")]
    Json(#[from] serde_json::Error),
}

impl Error {
    pub(crate) fn api(op: &'static str) -> impl Fn(kube::Error) -> Self {
        move |source| Self::Api { op, source: Box::new(source) }
    }

    /// The result of a write, for which it is no error that the object has changed, exists already or is gone.
    pub(crate) fn unless_stale<T>(written: kube::Result<T>, op: &'static str) -> Result<(), Self> {
        match written {
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(()),
            written => written.map(drop).map_err(Self::api(op)),
        }
    }

    /// The API server's message, if it will refuse the same request again.
    pub(crate) fn refusal(&self) -> Option<String> {
        let Self::Api { op, source } = self else { return None };
        let kube::Error::Api(status) = &**source else { return None };
        [400, 403, 422].contains(&status.code).then(|| format!("cannot {op}: {}", status.message))
    }
}

/// What was offered last, and what became of it.
struct Offered {
    offer: Offer,
    name: String,
    at: Instant,
}

/// What the controller knows.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) agent: Arc<dyn Agent>,
    /// The name of the CSI driver.
    pub(crate) driver: String,
    pub(crate) service: Service,
    pub(crate) kind: ApiResource,
    pub(crate) datasets: Known<DynamicObject>,
    pub(crate) runtimes: Vec<(ApiResource, Known<DynamicObject>)>,
    pub(crate) operations: Operations,
    pub(crate) volumes: Known<PersistentVolume>,
    pub(crate) claims: Known<PersistentVolumeClaim>,
    /// By what the hub calls them; nothing if no hub was ever heard.
    pub(crate) standings: watch::Sender<Option<Arc<BTreeMap<Named, Standing>>>>,
    /// By what the cluster calls them.
    offers: Mutex<HashMap<Named, Offered>>,
    /// Deployments that give the claims of Datasets, by the Dataset, and when each was applied.
    pub(crate) givers: Mutex<HashMap<Named, (Value, Instant)>>,
    /// Datasets that show others, and which.
    showings: Mutex<BTreeMap<Named, Showing>>,
    /// What was said of objects a moment ago, by their uids: what is watched may not show it yet.
    said: Mutex<HashMap<String, (Value, Instant)>>,
    /// Wakes the controller.
    pub(crate) news: mpsc::Sender<ObjectRef<DynamicObject>>,
    /// Held for reading while something is offered, for writing while the hub is told what there is: what is on its way must
    /// not be taken for gone.
    pub(crate) offering: tokio::sync::RwLock<()>,
}

/// A Dataset of the cluster, as the model has it.
pub(crate) fn read(object: &DynamicObject) -> Result<Dataset, Error> {
    Ok(Dataset::from_value(&serde_json::to_value(object)?)?)
}

impl Context {
    pub(crate) fn new(
        (client, agent, driver, service): (Client, Arc<dyn Agent>, String, Service),
        kind: ApiResource,
        datasets: Known<DynamicObject>,
        runtimes: Vec<(ApiResource, Known<DynamicObject>)>,
        operations: Operations,
        (volumes, claims): (Known<PersistentVolume>, Known<PersistentVolumeClaim>),
        news: mpsc::Sender<ObjectRef<DynamicObject>>,
    ) -> Self {
        let (standings, offers, givers, showings, said, offering) = Default::default();
        Self {
            client,
            agent,
            driver,
            service,
            kind,
            datasets,
            runtimes,
            operations,
            volumes,
            claims,
            standings,
            offers,
            givers,
            showings,
            said,
            news,
            offering,
        }
    }

    /// The runtime that serves the Dataset of this name, with its kind.
    pub(crate) fn runtime(&self, namespace: &str, name: &str) -> Option<(&ApiResource, Arc<DynamicObject>)> {
        let uid = self.datasets.get(&reference(&self.kind, namespace, name))?.uid()?;
        let mut named = self.runtimes_named(namespace, name).into_iter();
        named.find(|(_, runtime)| !dataset::is_left_over(&runtime.metadata, &uid))
    }

    fn runtimes_named(&self, namespace: &str, name: &str) -> Vec<(&ApiResource, Arc<DynamicObject>)> {
        let all = self.runtimes.iter();
        all.filter_map(|(kind, known)| Some((kind, known.get(&reference(kind, namespace, name))?))).collect()
    }

    /// What the hub calls a dataset of the cluster; it is offered unless that was done.
    async fn offer(&self, dataset: &Dataset, runtime: Option<&BoundRuntime>) -> Result<String, Refusal> {
        let meta = &dataset.metadata;
        let named = (meta.namespace.clone(), meta.name.clone());
        let mut spec = dataset.spec.clone();
        spec.runtimes = runtime.cloned().into_iter().collect();
        let offer = Offer::new(meta, spec);
        let standings = self.standings();
        let is_fresh = |known: &Offered| {
            // With a runtime it has a scan or a cache here, unless it was deleted on the hub.
            let is_lost = runtime.is_some() && !standings.contains_key(&(named.0.clone(), known.name.clone()));
            known.at.elapsed() < if is_lost { RETRY } else { OFFER_AGAIN }
        };
        let known = |offers: &HashMap<Named, Offered>| {
            let known = offers.get(&named).filter(|known| known.offer == offer && is_fresh(known));
            known.map(|known| known.name.clone())
        };
        if let Some(name) = known(&self.offers()) {
            return Ok(name);
        }
        let _offering = self.offering.read().await;
        let name = self.agent.offer(&offer).await?;
        self.offers().insert(named, Offered { offer, name: name.clone(), at: Instant::now() });
        Ok(name)
    }

    fn offers(&self) -> std::sync::MutexGuard<'_, HashMap<Named, Offered>> {
        self.offers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn showings(&self) -> std::sync::MutexGuard<'_, BTreeMap<Named, Showing>> {
        self.showings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets what became of the offers of datasets that are gone; those that are `kept` are in order.
    pub(crate) fn forget_offers_but(&self, kept: &[Named]) {
        self.offers().retain(|named, _| kept.binary_search(named).is_ok());
    }

    pub(crate) fn standings(&self) -> Arc<BTreeMap<Named, Standing>> {
        self.standings.borrow().clone().unwrap_or_default()
    }

    /// What the cluster calls datasets of the hub.
    pub(crate) fn called(&self) -> HashMap<Named, Named> {
        let offers = self.offers();
        offers.iter().map(|(named, offered)| ((named.0.clone(), offered.name.clone()), named.clone())).collect()
    }

    /// What the hub calls a dataset of the cluster, as far as it was told.
    pub(crate) fn known_as(&self, namespace: &str, name: &str) -> Option<String> {
        let offered = self.offers().get(&(namespace.to_owned(), name.to_owned())).map(|offered| offered.name.clone());
        let brought = || {
            let object = self.datasets.get(&reference(&self.kind, namespace, name))?;
            object.labels().contains_key(FROM_HUB).then(|| name.to_owned())
        };
        offered.or_else(brought)
    }

    /// Whether a claim of this name is, or will be, of a Dataset: another one may have the name of a Dataset that nobody serves.
    pub(crate) fn has_claim(&self, namespace: &str, name: &str) -> bool {
        let is_served = |object: Arc<DynamicObject>| {
            object.labels().contains_key(FROM_HUB)
                || self.runtime(namespace, name).is_some()
                || self.shows(namespace, name).is_some()
        };
        self.datasets.get(&reference(&self.kind, namespace, name)).is_some_and(is_served)
    }

    /// Waits until all that there is was listed: what is not there yet must not be taken for gone.
    async fn has_listed(&self) -> bool {
        for (_, runtimes) in &self.runtimes {
            if !runtimes.has_listed().await {
                return false;
            }
        }
        self.volumes.has_listed().await && self.claims.has_listed().await
    }

    async fn reconcile(&self, object: &DynamicObject) -> Result<Action, Error> {
        if !self.has_listed().await {
            return Ok(Action::requeue(RETRY));
        }
        let dataset = read(object)?;
        let meta = &dataset.metadata;
        if meta.deletion_timestamp.is_some() {
            return Ok(Action::await_change());
        }
        match shared::refers_to(&dataset) {
            Some(_) if self.service == Service::Fluids => return Ok(Action::await_change()),
            Some(other) => return self.show(object, &dataset, other).await,
            None if self.service == Service::Fluids => return Ok(self.make_known(&dataset).await),
            None => {}
        }
        let gives = self.give_claims(&dataset).await;
        for (kind, runtime) in self.runtimes_named(&meta.namespace, &meta.name) {
            self.adopt(kind, &runtime, &meta.name).await;
        }
        let served_by = self.runtime(&meta.namespace, &meta.name);
        let bound = served_by.as_ref().map(|(kind, object)| runtime::bound(&kind.kind, object));
        let runtime = bound.as_ref();
        let known_as = if is_from_hub(&dataset) { Ok(meta.name.clone()) } else { self.offer(&dataset, runtime).await };
        let standings = self.standings();
        let standing = known_as.as_ref().ok().and_then(|name| standings.get(&(meta.namespace.clone(), name.clone())));
        let (showing, now) = (self.shown_by(&meta.namespace, &meta.name), now());
        let served = showing.iter().filter(|(_, is_served)| *is_served);
        let shown_by: Vec<String> = served.map(|((namespace, name), _)| format!("{namespace}/{name}")).collect();
        let (known, shown_by) = (known_as.as_deref(), shown_by.as_slice());
        let facts =
            Facts { dataset: &dataset, runtime, known_as: known, standing, shown_by, binding: &Binding::Pending, now };
        let mut binding = Binding::Pending;
        let mut again = known_as.as_ref().err().map_or(OFFER_AGAIN, offer_again);
        if let Ok(name) = &known_as
            && facts.is_served()
        {
            binding = self.serve(&dataset, &format!("{}/{name}", meta.namespace)).await?;
            again = check_again(&binding);
        } else if runtime.is_some() || is_from_hub(&dataset) || self.is_claim_in_use(&dataset).await? {
            // A claim in use outlives its runtime: if it were terminating, no new pod could start under the next runtime.
            again = again.min(RECHECK);
        } else {
            self.withdraw(&dataset).await?;
        }
        let facts = Facts { binding: &binding, ..facts };
        if let Some(pause) = facts.may_wait() {
            return Ok(Action::requeue(pause.min(again)));
        }
        let status = dataset::status(&facts);
        if dataset.status.as_ref() != Some(&status) {
            self.tell(&self.kind, object, &status).await?;
        }
        if let Some((kind, object)) = &served_by {
            self.update_runtime(kind, object, &status, standing).await?;
        }
        for (other, _) in &showing {
            self.wake(other).await;
        }
        gives?;
        Ok(Action::requeue(again))
    }

    /// Writes the status of a runtime whose Dataset has this status.
    pub(crate) async fn update_runtime(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        status: &DatasetStatus,
        standing: Option<&Standing>,
    ) -> Result<(), Error> {
        let runtime = Runtime {
            kind: &kind.kind,
            generation: object.metadata.generation.unwrap_or_default(),
            created: object.creation_timestamp().and_then(|time| Timestamp::from_second(time.0.as_second()).ok()),
            status: object.data.get("status"),
        };
        if let Some(said) = runtime::status(&runtime, status, standing, now())? {
            self.tell(kind, object, &said).await?;
        }
        Ok(())
    }

    /// Has the hub know a Dataset that Fluid serves, and the agent what Fluid says of it.
    async fn make_known(&self, dataset: &Dataset) -> Action {
        let meta = &dataset.metadata;
        let served_by = self.runtime(&meta.namespace, &meta.name).map(|(kind, _)| kind.kind.as_str());
        let runtime = served_by.map(runtime::adopted);
        let refusal = match self.offer(dataset, runtime.as_ref()).await {
            Ok(known_as) => {
                let said = served_by.map(|kind| runtime::said_by_fluid(dataset, kind));
                self.agent.note_adopted((meta.namespace.clone(), known_as), said);
                return Action::requeue(OFFER_AGAIN);
            }
            Err(refusal) => refusal,
        };
        tracing::warn!(meta.namespace, meta.name, %refusal, "the hub does not know a Dataset of the cluster");
        Action::requeue(offer_again(&refusal))
    }

    /// Whether this was said of an object a moment ago.
    fn was_said(&self, uid: &str, status: &Value) -> bool {
        let said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.get(uid).is_some_and(|(last, at)| last == status && at.elapsed() < MOMENT)
    }

    fn note_said(&self, uid: String, status: Value) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.len() >= MOST_SAID {
            said.retain(|_, (_, at)| at.elapsed() < MOMENT);
        }
        said.insert(uid, (status, Instant::now()));
    }

    /// Says how an object stands.
    pub(crate) async fn tell(
        &self,
        kind: &ApiResource,
        object: &DynamicObject,
        status: &impl Serialize,
    ) -> Result<(), Error> {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        let (uid, status) = (object.uid().unwrap_or_default(), serde_json::to_value(status)?);
        if self.was_said(&uid, &status) {
            return Ok(());
        }
        // First, so that whoever sees the status finds its event.
        self.record_status(kind, object, &status).await;
        let objects = Api::<DynamicObject>::namespaced_with(self.client.clone(), &namespace, kind);
        let said = json!({
            "apiVersion": kind.api_version, "kind": kind.kind,
            "metadata": { "namespace": namespace, "name": name }, "status": status,
        });
        match objects.patch_status(&name, &by_us(), &Patch::<Value>::Apply(said)).await {
            // Gone meanwhile.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
            told => told.map_err(Error::api("say how it stands"))?,
        };
        self.note_said(uid, status);
        Ok(())
    }
}

/// When a dataset is offered again that the hub has not taken up.
fn offer_again(refusal: &Refusal) -> Duration {
    if matches!(refusal, Refusal::Final(_)) { RECHECK * 2 } else { RETRY }
}

/// When a Dataset is reconciled again whose claim is in this state.
pub(crate) fn check_again(binding: &Binding) -> Duration {
    match binding {
        Binding::Bound => OFFER_AGAIN,
        Binding::Pending => Duration::from_secs(1),
        Binding::Terminating | Binding::Refused(_) => RECHECK,
    }
}

/// As precise as Kubernetes' own times.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default()
}

/// Server-side apply, as the one who these fields belong to.
#[must_use]
pub fn by_us() -> PatchParams {
    PatchParams::apply(MANAGER).force()
}

/// Namespace and name of the claim that a volume is for.
pub(crate) fn claimed_by(volume: &PersistentVolume) -> Option<(&String, &String)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    claim.namespace.as_ref().zip(claim.name.as_ref())
}

/// What happens to an object of this kind that could not be looked after.
pub(crate) fn waits(kind: &'static str) -> impl Fn(Arc<DynamicObject>, &Error, Arc<Context>) -> Action {
    move |object, error, _| {
        let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
        tracing::warn!(kind, namespace, name, error = error as &dyn std::error::Error, "an object waits");
        let may_pass = matches!(error, Error::Api { .. }) && error.refusal().is_none();
        Action::requeue(if may_pass { RETRY } else { RECHECK * 2 })
    }
}

/// What wakes the controller.
pub(crate) struct Triggers {
    pub(crate) datasets: Touched<DynamicObject>,
    pub(crate) runtimes: Vec<(ApiResource, Touched<DynamicObject>)>,
    pub(crate) volumes: Touched<PersistentVolume>,
    pub(crate) claims: Touched<PersistentVolumeClaim>,
}

/// Looks after all Datasets, for as long as it is polled.
pub(crate) async fn run(
    context: Arc<Context>,
    triggers: Triggers,
    news: impl Stream<Item = ObjectRef<DynamicObject>> + Send + 'static,
) {
    let kind = context.kind.clone();
    let mut controller = Controller::for_stream_with(triggers.datasets, context.datasets.store(), kind.clone())
        .with_config(Config::default().concurrency(AT_ONCE))
        .reconcile_on(news);
    for (runtime, touched) in triggers.runtimes {
        let kind = kind.clone();
        let same_name = move |object: DynamicObject| {
            object.namespace().map(|namespace| reference(&kind, &namespace, &object.name_any()))
        };
        controller = controller.watches_stream_with(touched, same_name, runtime);
    }
    let of_volume = kind.clone();
    let of_claim = kind;
    controller = controller
        .watches_stream_with(
            triggers.volumes,
            move |volume: PersistentVolume| {
                claimed_by(&volume).map(|(namespace, name)| reference(&of_volume, namespace, name))
            },
            (),
        )
        .watches_stream_with(
            triggers.claims,
            move |claim: PersistentVolumeClaim| {
                claim.namespace().map(|namespace| reference(&of_claim, &namespace, &claim.name_any()))
            },
            (),
        );
    let look = |object: Arc<DynamicObject>, context: Arc<Context>| async move {
        let result = context.reconcile(&object).await;
        context.record_result(&context.kind, &object, result).await
    };
    // What went wrong is said there.
    controller.run(look, waits("Dataset"), context).for_each(|_| std::future::ready(())).await;
}
