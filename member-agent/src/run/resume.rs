//! Decides when an agent that has just started resumes the assignments in its ledger.

use std::collections::BTreeSet;
use std::time::Duration;

use fluvial_model::protocol::desired::Work;

use crate::state::ledger::{Entry, Ledger};

/// How long the reconciler's start waits for the hub to cancel the migrations of [`Resume::AfterCancelling`].
const CANCELLATION_TIMEOUT: Duration = Duration::from_secs(60);

/// When the reconciler starts. The agent answers the hub's questions in any case.
#[derive(Debug, Clone, Default)]
pub enum Resume {
    #[default]
    AtOnce,
    /// Once the ledger shows that the migrations with these uids are cancelled, so that they copy no further file.
    AfterCancelling(BTreeSet<String>),
    Never,
}

impl Resume {
    /// Waits until the reconciler may start. The wait for cancellations is limited to `CANCELLATION_TIMEOUT`.
    pub(super) async fn due(self, ledger: &Ledger) {
        let operations = match self {
            Self::AtOnce => return,
            Self::AfterCancelling(operations) => operations,
            Self::Never => std::future::pending().await,
        };
        let would_copy = |entry: &Entry| match &entry.assignment.work {
            Work::Migrate(work) => !entry.assignment.unassigned && !work.cancel && operations.contains(&work.operation),
            _ => false,
        };
        let mut changes = ledger.changes();
        let cancelled =
            async { while ledger.with_prefix("migrate/").iter().any(would_copy) && changes.changed().await.is_ok() {} };
        if tokio::time::timeout(CANCELLATION_TIMEOUT, cancelled).await.is_err() {
            tracing::warn!("the hub sent no cancellation within {CANCELLATION_TIMEOUT:?}, so all work is resumed");
        }
    }
}
