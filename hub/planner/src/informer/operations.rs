//! The operations in the informer cache: all kinds in one table, so that generic code need not name any kind.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;

use fluvial_base::store::{KeyValue, Revision};
use fluvial_hub_core::objects::{ObjectError, Objects};
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::parts::operation::{Operation, OperationStatus, RunAfter};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource;
use fluvial_model::operations::dependency::Predecessor;
use serde_json::Value;

use super::entry::{NamespacedName, Revisioned};
use super::names::DatasetName;

/// The kind of an operation, and its namespace and name.
pub(crate) type OperationKey = (&'static str, NamespacedName);

/// [`Operation`] as a trait object.
pub(crate) trait AnyOperation: Any + Debug + Send + Sync {
    fn meta(&self) -> &ObjectMeta;
    fn store_key(&self) -> String;
    fn status(&self) -> Option<&OperationStatus>;
    /// The whole status, including the fields that are specific to the operation's kind.
    fn status_value(&self) -> Option<Value>;
    fn priority(&self) -> i32;
    fn ttl_seconds(&self) -> Option<i64>;
    /// Whether the operation is recurring: it only starts runs, on a schedule or on events.
    fn repeats(&self) -> bool;
    /// The predecessor that the operation is still waiting for, if any.
    fn awaits(&self) -> Option<&RunAfter>;
    fn as_dependency(&self) -> Predecessor;
    /// The encoded object to store in order to cancel the operation. `None` if it is already cancelled.
    fn cancelled(&self, objects: &Objects) -> Result<Option<Vec<u8>>, ObjectError>;

    fn phase(&self) -> OperationPhase {
        self.status().map(|status| status.phase).unwrap_or_default()
    }
}

impl<O: Operation + Debug> AnyOperation for O {
    fn meta(&self) -> &ObjectMeta {
        Resource::meta(self)
    }
    fn store_key(&self) -> String {
        self.key()
    }
    fn status(&self) -> Option<&OperationStatus> {
        self.operation_status()
    }
    fn status_value(&self) -> Option<Value> {
        self.to_value().ok().map(|mut object| object["status"].take())
    }
    fn priority(&self) -> i32 {
        Operation::priority(self)
    }
    fn ttl_seconds(&self) -> Option<i64> {
        self.ttl_seconds_after_finished()
    }
    fn repeats(&self) -> bool {
        self.repetition().is_some()
    }
    fn awaits(&self) -> Option<&RunAfter> {
        if self.is_blocked_by_predecessor() { self.run_after() } else { None }
    }
    fn as_dependency(&self) -> Predecessor {
        Predecessor::of(self)
    }
    fn cancelled(&self, objects: &Objects) -> Result<Option<Vec<u8>>, ObjectError> {
        if self.is_cancelled() {
            return Ok(None);
        }
        let mut cancelled = self.clone();
        cancelled.cancel();
        objects.encode(&cancelled).map(Some)
    }
}

/// The concurrency limits that a running operation counts against.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots {
    pub clusters: Vec<String>,
    /// The two ends of each leg of the operation's route. The operation takes a slot on every Link between them.
    pub route: Vec<(Site, Site)>,
}

/// An object to reconcile whenever an operation changes.
#[derive(Debug, Clone)]
pub(crate) enum Dependent {
    Dataset(DatasetName),
    /// The datasets whose versions a job has pinned.
    Inputs(Vec<DatasetName>),
    Repository(String),
}

impl Dependent {
    fn datasets(&self) -> &[DatasetName] {
        match self {
            Self::Dataset(name) => std::slice::from_ref(name),
            Self::Inputs(names) => names,
            Self::Repository(_) => &[],
        }
    }
}

/// An operation of any kind.
#[derive(Debug)]
pub(crate) struct CachedOperation {
    pub object: Box<dyn AnyOperation>,
    pub revision: Revision,
    pub slots: Slots,
    pub dependent: Option<Dependent>,
}

impl CachedOperation {
    /// The operation as its concrete kind, or `None` if it is of another kind.
    pub fn typed<O: Operation>(&self) -> Option<Revisioned<&O>> {
        let object: &dyn Any = &*self.object;
        Some(Revisioned { value: object.downcast_ref()?, revision: self.revision })
    }
}

/// Reads the stored operations of one kind.
#[derive(Debug)]
pub(crate) struct Decoder {
    pub kind: &'static str,
    /// The prefix of the store keys of this kind.
    pub prefix: String,
    pub decode: fn(&Objects, &KeyValue) -> Result<CachedOperation, ObjectError>,
}

/// All operations.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    decoders: Vec<Decoder>,
    by_key: BTreeMap<OperationKey, CachedOperation>,
    by_uid: HashMap<String, OperationKey>,
    /// For each dataset, the unfinished operations on which its status depends.
    by_dataset: BTreeMap<DatasetName, BTreeSet<OperationKey>>,
    /// The uids of the operations that this release cannot decode, for example because they are in a phase that a newer
    /// release added.
    unreadable: BTreeMap<OperationKey, String>,
    /// Why each queued operation waits, by uid. Computed at most once per round of the planner.
    pub queue_reasons: Option<BTreeMap<String, String>>,
    /// The slots of operations that were just started, by uid: the cache shows them as Pending until the watch catches
    /// up.
    pub starting: HashMap<String, Slots>,
}

impl Operations {
    pub(super) fn new(decoders: Vec<Decoder>) -> Self {
        Self { decoders, ..Self::default() }
    }

    /// If a store key belongs to an operation, returns the operation's key and the decoder of its kind.
    pub(super) fn parse_key(&self, key: &str) -> Option<(OperationKey, &Decoder)> {
        self.decoders.iter().find_map(|decoder| {
            let (namespace, name) = key.strip_prefix(&decoder.prefix)?.split_once('/')?;
            Some(((decoder.kind, (namespace.to_owned(), name.to_owned())), decoder))
        })
    }

    /// Adds or replaces an operation. Only an unfinished one is indexed by the datasets that depend on it.
    pub(super) fn insert(&mut self, key: OperationKey, operation: CachedOperation) {
        let uid = operation.object.meta().uid.clone();
        self.take(&key);
        if !operation.object.phase().is_final() {
            for dataset in operation.dependent.iter().flat_map(Dependent::datasets) {
                self.by_dataset.entry(dataset.clone()).or_default().insert(key.clone());
            }
        }
        self.by_key.insert(key.clone(), operation);
        self.by_uid.insert(uid, key);
    }

    /// Takes an operation out of the table and its indexes.
    fn take(&mut self, key: &OperationKey) -> Option<CachedOperation> {
        self.unreadable.remove(key);
        let taken = self.by_key.remove(key)?;
        self.by_uid.remove(&taken.object.meta().uid);
        for dataset in taken.dependent.iter().flat_map(Dependent::datasets) {
            let Some(keys) = self.by_dataset.get_mut(dataset) else { continue };
            keys.remove(key);
            if keys.is_empty() {
                self.by_dataset.remove(dataset);
            }
        }
        Some(taken)
    }

    pub(super) fn remove(&mut self, key: &OperationKey) -> Option<CachedOperation> {
        let removed = self.take(key)?;
        self.starting.remove(&removed.object.meta().uid);
        Some(removed)
    }

    /// Records an operation that cannot be decoded, with its uid if that can be read, so that it does not count as
    /// deleted.
    pub(super) fn note_unreadable(&mut self, key: OperationKey, stored: &KeyValue) {
        let object: Value = serde_json::from_slice(&stored.value).unwrap_or_default();
        self.unreadable.insert(key, object["metadata"]["uid"].as_str().unwrap_or_default().to_owned());
    }

    /// Whether an operation exists but cannot be decoded. Such an operation must not be treated as deleted.
    pub fn is_unreadable(&self, kind: &'static str, namespace: &str, name: &str) -> bool {
        self.unreadable.contains_key(&(kind, (namespace.to_owned(), name.to_owned())))
    }

    /// Whether an operation has this uid, readable or not.
    pub fn exists(&self, uid: &str) -> bool {
        self.by_uid.contains_key(uid) || self.unreadable.values().any(|unreadable| unreadable == uid)
    }

    pub fn key_of(&self, uid: &str) -> Option<&OperationKey> {
        self.by_uid.get(uid)
    }

    pub fn find(&self, kind: &'static str, namespace: &str, name: &str) -> Option<&CachedOperation> {
        self.by_key.get(&(kind, (namespace.to_owned(), name.to_owned())))
    }

    pub fn get<O: Operation>(&self, (namespace, name): &NamespacedName) -> Option<Revisioned<&O>> {
        self.find(O::INFO.kind, namespace, name)?.typed()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&OperationKey, &CachedOperation)> {
        self.by_key.iter()
    }

    /// Iterates over all operations of kind `O`.
    pub fn of_kind<O: Operation>(&self) -> impl Iterator<Item = &O> {
        let entries = self.by_key.range((O::INFO.kind, NamespacedName::default())..);
        // The keys sort by kind, so the first operation of another kind ends the range.
        entries.map_while(|(_, cached)| Some(cached.typed()?.value))
    }

    /// The unfinished operations of one kind on which a dataset's status depends.
    pub fn unfinished_on<O: Operation>(&self, dataset: &DatasetName) -> impl Iterator<Item = &O> + use<'_, O> {
        let keys = self.by_dataset.get(dataset).into_iter().flatten();
        keys.filter_map(|key| Some(self.by_key.get(key)?.typed()?.value))
    }

    /// The runs of a recurring operation, the oldest first.
    pub fn runs_of<'a>(
        &'a self,
        kind: &'static str,
        parent: &'a ObjectMeta,
    ) -> impl Iterator<Item = &'a CachedOperation> {
        let is_owned =
            |run: &&CachedOperation| run.object.meta().owner_references.iter().any(|owner| owner.uid == parent.uid);
        self.named_like_runs(kind, &parent.namespace, &parent.name).filter(is_owned)
    }

    /// The operations whose names begin with `NAME-`, as the runs of the recurring operation `name` do.
    pub fn named_like_runs<'a>(
        &'a self,
        kind: &'static str,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = &'a CachedOperation> + use<'a> {
        let namespace = namespace.to_owned();
        let prefix = format!("{name}-");
        self.by_key
            .range((kind, (namespace.clone(), prefix.clone()))..)
            .take_while(move |((run_kind, (run_namespace, run_name)), _)| {
                *run_kind == kind && *run_namespace == namespace && run_name.starts_with(&prefix)
            })
            .map(|(_, cached)| cached)
    }
}
