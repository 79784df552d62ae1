//! What differs between the kinds of operations.

use std::fmt::Debug;

use fluvial_hub_core::objects::{ObjectError, Stored};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::parts::operation::Recurring;
use fluvial_kinds::tenancy::binding;
use fluvial_model::protocol::desired::Work;
use fluvial_model::tenancy::budget::Cost;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;

use crate::apply::Change;
use crate::context::PlannerContext;
use crate::informer::{Dependent, InformerCache, Slots};

/// A kind of operation. Only [`Handler::plan`] is required.
pub(super) trait Handler: Recurring + Debug + PartialEq {
    /// The finalizer that keeps a deleted operation until its plan releases it.
    const FINALIZER: Option<&'static str> = None;

    /// Gathers the inputs and has the model decide the next step. Writes nothing.
    fn plan(
        &self,
        context: &PlannerContext,
        informer: &InformerCache,
    ) -> impl Future<Output = Result<Plan<Self>, ObjectError>> + Send;

    /// The slots that the operation takes while it runs. By default, one slot in the cluster that executes it.
    fn slots(&self) -> Slots {
        Slots {
            clusters: self.operation_status().iter().map(|status| status.executor.clone()).collect(),
            route: Vec::new(),
        }
    }

    /// The object whose status follows this operation.
    fn dependent(&self) -> Option<Dependent> {
        None
    }

    /// Whether the operation fails as soon as its dataset is deleted. By default it fails only if it has no work:
    /// assigned work can finish, because it carries its own record of the dataset.
    fn ends_with_dataset(&self, has_work: bool) -> bool {
        !has_work
    }

    /// Updates the parts of the status that change with time alone. Needed because a paused operation is not planned.
    fn update_while_paused(&mut self, _now: Timestamp) {}

    /// Why the operation must pause although no user has asked for it, if it must.
    fn pause_reason(&self, _informer: &InformerCache, _now: Timestamp) -> Option<String> {
        None
    }
}

/// The next step of an operation. The controller commits all of it in one transaction.
pub(super) struct Plan<O> {
    /// The operation with its next status.
    pub operation: O,
    /// All of the operation's work, by cluster. Any other work of the operation is unassigned.
    pub work: Vec<(String, Work)>,
    /// Writes to other objects.
    pub change: Change,
    /// What this step charges to its namespace's budget.
    pub cost: Option<Cost>,
    /// Whether [`Handler::FINALIZER`] may be removed.
    pub remove_finalizer: bool,
}

impl<O> Plan<O> {
    /// A plan that only sets the status.
    pub fn new(operation: O) -> Self {
        Self { operation, work: Vec::new(), change: Change::default(), cost: None, remove_finalizer: false }
    }

    /// Adds work of one variant, such as `Work::Load`.
    pub fn assign<W>(mut self, work: impl IntoIterator<Item = (String, W)>, variant: fn(W) -> Work) -> Self {
        self.work.extend(work.into_iter().map(|(cluster, work)| (cluster, variant(work))));
        self
    }
}

/// Reads the dataset that an operation works on: the informer cache does not keep whole datasets. A later dataset
/// of the same name is not returned.
pub(super) async fn dataset_of(
    context: &PlannerContext,
    operation: &impl Recurring,
) -> Result<Option<Stored<Dataset>>, ObjectError> {
    let (namespace, name) = operation.dataset_of();
    let bound_uid = operation.operation_status().and_then(|status| status.dataset_uids.get(name));
    let dataset = context.objects.get::<Dataset>(namespace, name, Consistency::Stale).await?;
    Ok(dataset.filter(|dataset| bound_uid.is_none_or(|uid| binding::is_same(uid, &dataset.object))))
}
