//! Sends tasks to one node, and matches its answers to them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::backend::calls::{Call, Calls};
use tokio::sync::{mpsc, oneshot};

use super::messages::{Order, Outcome, Task};

/// The unanswered tasks by number. Each counts as an unfinished write to the target, so that a clean-up waits for it.
type Waiting = HashMap<u64, (oneshot::Sender<Outcome>, Call)>;

/// A pass's connection to one helping node.
pub struct Connection {
    orders: mpsc::Sender<Order>,
    calls: Calls,
    /// The number that the next task gets.
    tasks: AtomicU64,
    /// The tasks that await an answer. It is `None` once the connection is closed.
    waiting: Mutex<Option<Waiting>>,
}

impl Connection {
    /// Creates a connection that sends through `orders`. Its unanswered tasks count as unfinished writes to the backend
    /// named `target`.
    pub(super) fn new(orders: mpsc::Sender<Order>, target: &str, context: &TransferContext) -> Self {
        Self {
            orders,
            calls: Calls::of(target, context),
            tasks: AtomicU64::new(0),
            waiting: Mutex::new(Some(Waiting::new())),
        }
    }

    /// Locks the unanswered tasks, which are `None` once the connection is closed.
    fn waiting(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.waiting.locked()
    }

    /// Sends a task to the node and waits for the outcome, which is `Returned` if the task could not be sent. `None`
    /// means that the connection ended first, so the write may or may not have happened.
    pub async fn ask(&self, task: Task) -> Option<Outcome> {
        let number = self.tasks.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        match &mut *self.waiting() {
            Some(waiting) if self.send(Order::Task(number, Box::new(task))) => {
                waiting.insert(number, (sender, self.calls.begin()));
            }
            _ => return Some(Outcome::Returned),
        }
        answer.await.ok()
    }

    /// Queues an order for the node. Returns `false` if the queue is full or closed.
    pub(super) fn send(&self, order: Order) -> bool {
        self.orders.try_send(order).is_ok()
    }

    /// Delivers the node's answer to the caller that waits for the task with this number.
    pub(super) fn answer(&self, number: u64, outcome: Outcome) {
        if let Some((sender, _call)) = self.waiting().as_mut().and_then(|waiting| waiting.remove(&number)) {
            // The send fails if the pass has given up on the task's file, which is no error.
            let _ = sender.send(outcome);
        }
    }

    /// Closes the connection. Every `ask` that still waits for an answer returns `None`.
    pub(super) fn close(&self) {
        self.waiting().take();
    }
}
