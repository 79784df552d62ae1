//! ⑤ The reconciler: level by level it compares what the ledger asks for with what runs, and closes the gap.
//!
//! [`gather`] reads, [`plan`] decides and can do nothing, [`apply`] starts and stops tasks, [`work`] is what the tasks do,
//! [`report`] puts what came of it into words. Every change of the ledger and every task that ends start a round
//! that looks at just that; a slow tick has one look at all. A round with nothing to do does nothing.
//!
//! Deliberately absent: the hub. Work goes on while it is away; what needs it (blocks) waits for the link.

pub mod apply;
pub(crate) mod folders;
pub mod gather;
mod load;
pub mod locate;
pub mod plan;
mod process;
pub mod report;
mod rotation;
pub mod work;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::ledger::Ledger;
use apply::Runner;
use gather::Due;

/// So often all is looked at without a reason: something may not have been written in the round that was for it.
const TICK: Duration = Duration::from_secs(30);

/// Runs until `cancel`, then stops every task, resumably.
pub async fn run(ledger: Ledger, mut runner: Runner, cancel: CancellationToken) {
    let mut changes = ledger.changes();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = 0;
    let rotation = runner.rotation.clone();
    let mut rotated = Box::pin(rotation.changed());
    loop {
        let due = tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            // At once for the first time.
            _ = tick.tick() => Due::All,
            due = runner.one_ended() => due,
            ids = &mut rotated => {
                rotated.set(rotation.changed());
                runner.restart(&ids);
                Due::These(ids)
            }
            // The sender is the ledger's, which is here.
            Ok(()) = changes.changed() => Due::These(BTreeSet::new()),
        };
        let changed = ledger.changed_since(seen);
        seen = changed.mark;
        let due = due.and(changed.entries.into_iter().map(|entry| entry.assignment.id.clone()));
        let assigned = gather::gather(&ledger, &due, runner.ended());
        runner.apply(plan::plan(&assigned, &runner.running(&due))).await;
    }
    runner.stop().await;
}
