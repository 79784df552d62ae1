//! ⑤ The level-triggered reconciler: converges the running tasks on the ledger's assignments.
//!
//! [`gather`] reads the state, [`plan`] decides without side effects, [`apply`] starts and stops tasks, [`work`]
//! implements them, and [`report`] builds their reports. A ledger change or task exit reconciles just the affected
//! assignments; a periodic resync covers all. A pass over converged state is a no-op.
//!
//! Deliberately absent: the hub. Work continues while it is unreachable; only block transfers wait for it.

pub mod apply;
pub(crate) mod folders;
pub mod gather;
mod load;
pub mod plan;
pub mod report;
mod rotation;
pub mod work;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::state::ledger::Ledger;
use apply::Runner;
use gather::Due;

/// Full resync interval, which retries writes that failed in an earlier pass.
const TICK: Duration = Duration::from_secs(30);

/// Starts and stops tasks to match the ledger whenever it changes, a task exits, secrets change or the resync is due.
/// On `cancel`, stops every task in a state from which it can resume.
pub async fn run(ledger: Ledger, mut runner: Runner, cancel: CancellationToken) {
    let mut ledger_changes = ledger.changes();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen_sequence = 0;
    let rotation = runner.rotation.clone();
    let mut secrets_changed = Box::pin(rotation.changed());
    loop {
        let due = tokio::select! {
            biased;
            () = cancel.cancelled() => break,
            // The first tick fires immediately.
            _ = tick.tick() => Due::All,
            due = runner.next_exit() => due,
            ids = &mut secrets_changed => {
                secrets_changed.set(rotation.changed());
                runner.restart(&ids);
                Due::Only(ids)
            }
            // The changed ids are added below. This cannot fail, since `ledger` owns the sender.
            Ok(()) = ledger_changes.changed() => Due::Only(BTreeSet::new()),
        };
        let new_changes = ledger.changed_since(seen_sequence);
        seen_sequence = new_changes.sequence;
        let due = due.and(new_changes.entries.into_iter().map(|entry| entry.assignment.id.clone()));
        let assignments = gather::gather(&ledger, &due, runner.ended());
        runner.apply(plan::plan(&assignments, &runner.running(&due))).await;
    }
    runner.stop().await;
}
