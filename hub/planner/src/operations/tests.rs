//! Tests that a new kind of operation, defined only in this file, gets queueing, pausing, events, schedules and
//! clean-up from the shared controller.

use std::path::Path;
use std::sync::Arc;

use fluvial_base::cache::DatasetKey;
use fluvial_base::store::{Op, Txn};
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::defaults::ensure_defaults;
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_hub_core::vault::{KEY_BYTES, Vault};
use fluvial_kinds::catalog::PROJECTION;
use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::core::Event;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec};
use fluvial_kinds::kinds::operations::dataload::{DataLoad, DataLoadSpec};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::{Operation, OperationStatus, Recurring, RunAfter};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{DecodeError, KindInfo, Resource};
use fluvial_model::protocol::desired::{LoadWork, Work, assignment_key};
use fluvial_raft::store::{Consistency, MAX_TXN_OPS};
use fluvial_raft::testing::single_node;
use serde_json::{Value, json};

use super::handler::{Handler, Plan};
use super::{Registration, decoders, reconcile};
use crate::context::PlannerContext;
use crate::informer::InformerCache;

/// Registers the test's operation kind, `DataProbe`, with the controller. A new kind needs only one such entry.
const KINDS: &[Registration] = &[Registration::of::<DataProbe>()];

/// The one handler that a new kind needs. The operation runs on cluster `a` until it is deleted.
impl Handler for DataProbe {
    async fn plan(&self, context: &PlannerContext, _: &InformerCache) -> Result<Plan<Self>, ObjectError> {
        let mut next = self.clone();
        if self.phase() == OperationPhase::Pending {
            next.operation_status_mut().begin("a", "probing".to_owned(), context.clock.now());
        }
        Ok(Plan::new(next).assign([("a".to_owned(), load_work(&self.meta().uid))], Work::Load))
    }
}

// An operation with `spec.pause` stops until you resume it, and frees its slot.
// Promise: scheduling/priority
#[tokio::test]
async fn a_new_kind_of_operation_is_one_handler_and_one_registration() {
    let directory = tempfile::tempdir().unwrap();
    let context = context_in(directory.path()).await;
    let objects = context.objects.clone();
    let write = async |op| objects.txn(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    let put = async |probe: DataProbe| write(Op::Put { key: probe.key(), value: probe.to_bytes().unwrap() }).await;
    let get = async |name: &str| {
        objects.get::<DataProbe>("default", name, Consistency::Linearizable).await.unwrap().unwrap().object
    };
    let cluster = Cluster::new("", "a", ClusterSpec { max_operations: Some(1), ..ClusterSpec::default() });
    write(Op::Put { key: cluster.key(), value: cluster.to_bytes().unwrap() }).await;

    put(probe("first", json!({}))).await;
    put(probe("second", json!({}))).await;
    let informer = run_controller(&context).await;
    assert_eq!(get("first").await.phase(), OperationPhase::Executing);
    assert!(get("second").await.operation_status().unwrap().is_queued());
    assert_eq!((informer.work_of("first").count(), informer.work_of("second").count()), (1, 0));
    let events = objects.list::<Event>(Consistency::Linearizable).await.unwrap();
    assert_eq!(events.iter().map(|event| event.object.message.as_str()).collect::<Vec<_>>(), ["probing"]);

    let mut first = get("first").await;
    first.0.spec.common.pause = true;
    put(first.clone()).await;
    let informer = run_controller(&context).await;
    assert!(matches!(informer.work_of("first").next().unwrap().work, Work::Paused(_)));
    assert_eq!(get("second").await.phase(), OperationPhase::Executing, "a paused operation frees its slot");

    write(Op::Delete { key: first.key() }).await;
    put(probe("hourly", json!({ "policy": "Cron", "schedule": "0 * * * *" }))).await;
    let informer = run_controller(&context).await;
    assert_eq!((informer.work_of("first").count(), informer.work_of("hourly").count()), (0, 0));
    assert!(get("hourly").await.operation_status().unwrap().runs.as_ref().unwrap().next_schedule_time.is_some());
}

// Promise: scheduling/priority
#[tokio::test]
async fn a_free_slot_goes_to_the_oldest_operation_among_equals() {
    let directory = tempfile::tempdir().unwrap();
    let context = context_in(directory.path()).await;
    let objects = context.objects.clone();
    let write = async |op| objects.txn(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    let put = async |probe: DataProbe| write(Op::Put { key: probe.key(), value: probe.to_bytes().unwrap() }).await;
    let cluster = Cluster::new("", "a", ClusterSpec { max_operations: Some(1), ..ClusterSpec::default() });
    write(Op::Put { key: cluster.key(), value: cluster.to_bytes().unwrap() }).await;
    put(probe("running", json!({}))).await;
    run_controller(&context).await;

    // Create operations of different ages in seconds. The oldest is in the middle by name, so sorting by name cannot
    // pass for sorting by age.
    for (name, age) in [("a", 20), ("b", 40), ("c", 0)] {
        let mut waiting = probe(name, json!({}));
        waiting.0.metadata.creation_timestamp = Some(context.clock.now() - jiff::SignedDuration::from_secs(age));
        put(waiting).await;
    }
    run_controller(&context).await;
    write(Op::Delete { key: probe("running", json!({})).key() }).await;
    let informer = run_controller(&context).await;
    assert_eq!(["a", "b", "c"].map(|name| informer.work_of(name).count()), [0, 1, 0]);
}

// Promise: scheduling/priority
#[tokio::test]
async fn neither_a_lower_limit_nor_a_higher_priority_stops_a_running_operation() {
    let directory = tempfile::tempdir().unwrap();
    let context = context_in(directory.path()).await;
    let objects = context.objects.clone();
    let write = async |op| objects.txn(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    let put = async |probe: DataProbe| write(Op::Put { key: probe.key(), value: probe.to_bytes().unwrap() }).await;
    let limit_to = async |max: u32| {
        let cluster = Cluster::new("", "a", ClusterSpec { max_operations: Some(max), ..ClusterSpec::default() });
        write(Op::Put { key: cluster.key(), value: cluster.to_bytes().unwrap() }).await
    };
    limit_to(2).await;
    put(probe("first", json!({}))).await;
    put(probe("second", json!({}))).await;
    run_controller(&context).await;

    limit_to(1).await;
    put(probe("urgent", json!({ "priority": 9 }))).await;
    let informer = run_controller(&context).await;
    let is_running = |name: &str| informer.work_of(name).any(|assigned| matches!(assigned.work, Work::Load(_)));
    assert_eq!(["first", "second", "urgent"].map(is_running), [true, true, false]);
}

#[tokio::test]
async fn work_in_more_clusters_than_a_transaction_holds_is_unassigned() {
    let directory = tempfile::tempdir().unwrap();
    let context = context_in(directory.path()).await;
    for cluster in (0..=MAX_TXN_OPS).map(|number| format!("c{number}")) {
        let work = Work::Load(load_work("deleted"));
        let txn = Txn::create(assignment_key(&cluster, &work.id()), serde_json::to_vec(&work).unwrap());
        context.objects.txn(txn).await.unwrap();
    }
    let (mut informer, mut watch) = InformerCache::follow(&context.objects, decoders(KINDS)).await.unwrap();
    informer.enqueue_all();
    while informer.work_of("deleted").next().is_some() {
        assert!(informer.work_queue.waits(), "the rest is not queued");
        reconcile(&context, &mut informer, &mut Default::default(), KINDS).await.unwrap();
        watch.next().await.unwrap().iter().for_each(|event| informer.apply(&context.objects, event));
    }
}

#[tokio::test]
async fn an_operation_in_an_unknown_phase_is_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let context = context_in(directory.path()).await;
    let probe = probe("newer", json!({}));
    let work = Work::Load(load_work("newer"));
    let mut object = probe.to_value().unwrap();
    object["status"] = json!({ "phase": "Draining" });
    let stored = serde_json::to_vec(&object).unwrap();
    context.objects.txn(Txn::create(probe.key(), stored.clone())).await.unwrap();
    let assignment = Txn::create(assignment_key("a", &work.id()), serde_json::to_vec(&work).unwrap());
    context.objects.txn(assignment).await.unwrap();
    assert_eq!(run_controller(&context).await.work_of("newer").count(), 1);
    let found = context.objects.store.get(&probe.key(), Consistency::Linearizable).await.unwrap().unwrap();
    assert_eq!(found.value, stored);
}

async fn context_in(directory: &Path) -> PlannerContext {
    let store = Arc::new(single_node::start(directory, PROJECTION).await);
    let objects = Objects { store, vault: Arc::new(Vault::new(&[9; KEY_BYTES].into())) };
    ensure_defaults(&objects, &SystemClock).await.unwrap();
    PlannerContext {
        objects,
        clock: Arc::new(SystemClock),
        liveness: Default::default(),
        lineage_server: None,
        needs_resync: Default::default(),
    }
}

fn load_work(operation: &str) -> LoadWork {
    let dataset = DatasetKey { namespace: "default".into(), name: "d".into(), uid: "u".into() };
    let operation = operation.to_owned();
    LoadWork { dataset, operation, root: "r".into(), paths: Vec::new(), page_cache: false, served_by_fluid: false }
}

/// Runs two rounds, so that the second sees the writes of the first, and returns the resulting cache.
async fn run_controller(context: &PlannerContext) -> InformerCache {
    let read = async || InformerCache::follow(&context.objects, decoders(KINDS)).await.unwrap().0;
    for _ in 0..2 {
        let mut informer = read().await;
        informer.enqueue_all();
        reconcile(context, &mut informer, &mut Default::default(), KINDS).await.unwrap();
    }
    read().await
}

/// Returns a `DataProbe` operation in the namespace `default`, with `name` as both its name and its uid.
fn probe(name: &str, spec: Value) -> DataProbe {
    let mut load = DataLoad::new("default", name, serde_json::from_value::<DataLoadSpec>(spec).unwrap());
    load.metadata.uid = name.to_owned();
    DataProbe(load)
}

/// An operation kind that exists only in these tests and reuses the fields of `DataLoad`. For a real kind, macros
/// generate the trait implementations below.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct DataProbe(DataLoad);

macro_rules! delegate {
    ($($name:ident -> $result:ty;)*) => {$(
        fn $name(&self) -> $result {
            self.0.$name()
        }
    )*};
}

impl Resource for DataProbe {
    const INFO: KindInfo = KindInfo { kind: "DataProbe", plural: "dataprobes", ..DataLoad::INFO };

    delegate! {
        meta -> &ObjectMeta;
        to_value -> serde_json::Result<Value>;
        to_bytes -> serde_json::Result<Vec<u8>>;
    }
    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.meta_mut()
    }
    fn validate(&self, _: Option<&Self>, _: &mut FieldErrors) {}
    fn from_value(value: &Value) -> Result<Self, DecodeError> {
        DataLoad::from_value(value).map(Self)
    }
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        DataLoad::from_bytes(bytes).map(Self)
    }
}

impl Operation for DataProbe {
    delegate! {
        operation_status -> Option<&OperationStatus>;
        run_after -> Option<&RunAfter>;
        common -> &CommonSpec;
    }
    fn operation_status_mut(&mut self) -> &mut OperationStatus {
        self.0.operation_status_mut()
    }
    fn cancel(&mut self) {
        self.0.cancel();
    }
}

impl Recurring for DataProbe {
    delegate! { dataset_of -> (&str, &str); }
    fn new_run(&self) -> Self {
        Self(self.0.new_run())
    }
}

#[test]
fn every_operation_kind_has_a_handler() {
    let mut handled: Vec<_> = super::KINDS.iter().map(|registration| registration.info.kind).collect();
    let mut declared: Vec<_> = fluvial_kinds::kinds::OPERATIONS.iter().map(|info| info.kind).collect();
    handled.sort_unstable();
    declared.sort_unstable();
    assert_eq!(handled, declared);
}
