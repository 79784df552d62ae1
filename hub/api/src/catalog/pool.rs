//! ② The idle connections of a query engine. Opening one for a team takes longer than most statements.

use std::sync::Mutex;

use super::guard::{GuardedConnection, Scope};
use super::query::lock;

/// Each may have a few megabytes of pages.
const MOST_IDLE: usize = 12;

#[derive(Default)]
pub(super) struct Pool {
    /// The most recently used comes last.
    idle: Mutex<Vec<(Scope, GuardedConnection)>>,
}

impl Pool {
    pub(super) fn take(&self, scope: &Scope) -> Option<GuardedConnection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(known, _)| known.generation == scope.generation);
        let at = idle.iter().rposition(|(known, _)| known == scope)?;
        Some(idle.remove(at).1)
    }

    pub(super) fn put(&self, scope: Scope, connection: GuardedConnection) {
        let mut idle = lock(&self.idle);
        if idle.len() == MOST_IDLE {
            idle.remove(0);
        }
        idle.push((scope, connection));
    }
}
