//! ③⑧ The kinds of operations. A kind is one file that implements [`Handler`], and one line in [`KINDS`].
//!
//! [`controller`] reconciles all kinds in the same way, with [`schedule`], [`pause`] and [`queue`].

mod allowance;
mod backup;
mod binding;
pub(super) mod child;
mod controller;
mod dependencies;
mod expire;
mod fan_out;
mod flow;
mod granted;
mod handler;
mod load;
mod migrate;
mod pause;
mod process;
mod queue;
mod restore;
mod schedule;
#[cfg(test)]
mod tests;
mod trace;

use fluvial_base::store::KeyValue;
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::kinds::operations::dataload::DataLoad;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::resource::KindInfo;
use futures::future::BoxFuture;

pub(super) use self::expire::expire;
use self::handler::Handler;
use super::apply::Change;
use super::context::PlannerContext;
use super::failures::Failures;
use super::informer::{CachedOperation, Decoder, InformerCache, NamespacedName, QueueItem};

/// Every kind of operation, in the order in which they are reconciled.
pub(super) const KINDS: &[Registration] = &[
    Registration::of::<DataMigrate>(),
    Registration::of::<DataBackup>(),
    Registration::of::<DataRestore>(),
    Registration::of::<DataLoad>(),
    Registration::of::<DataFlow>(),
    Registration::of::<DataProcess>(),
];

type Reconcile =
    for<'a> fn(&'a PlannerContext, &'a mut InformerCache, &'a NamespacedName) -> BoxFuture<'a, Result<(), ObjectError>>;

/// The controller, instantiated for one kind.
pub(super) struct Registration {
    info: KindInfo,
    decode: fn(&Objects, &KeyValue) -> Result<CachedOperation, ObjectError>,
    reconcile: Reconcile,
}

impl Registration {
    const fn of<O: Handler>() -> Self {
        Self {
            info: O::INFO,
            decode: |objects, kv| {
                let Stored { object, revision } = objects.decode::<O>(kv)?;
                Ok(CachedOperation {
                    slots: object.slots(),
                    dependent: object.dependent(),
                    object: Box::new(object),
                    revision,
                })
            },
            reconcile: |context, informer, name| Box::pin(controller::reconcile::<O>(context, informer, name)),
        }
    }
}

/// The decoders with which the informer cache reads operations of these kinds.
pub(super) fn decoders(kinds: &[Registration]) -> Vec<Decoder> {
    kinds.iter().map(|kind| Decoder { kind: kind.info.kind, prefix: kind.info.prefix(), decode: kind.decode }).collect()
}

/// Reconciles the operations in the work queue, and unassigns the work of deleted operations.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    failures: &mut Failures,
    kinds: &[Registration],
) -> Result<(), ObjectError> {
    // Remove the assignments of deleted operations, by making their desired work empty.
    for uid in std::mem::take(&mut informer.work_queue.orphans) {
        if !informer.operations.exists(&uid) {
            let mut change = Change::default();
            change.set_work(informer, &uid, &Default::default(), &[])?;
            change.commit(context).await?;
        }
    }

    // Reconcile the queued operations kind by kind. The cached reasons for waiting are valid for only one round.
    let queued = std::mem::take(&mut informer.work_queue.operations);
    informer.operations.queue_reasons = None;
    for registration in kinds {
        for (kind, name) in &queued {
            if *kind == registration.info.kind {
                let outcome = (registration.reconcile)(context, informer, name).await;
                failures.isolate(context, QueueItem::Operation((kind, name.clone())), outcome).await?;
            }
        }
    }
    Ok(())
}
