//! ② The idle connections of a query engine. They are reused because opening a connection with a row filter takes
//! longer than most statements.

use std::sync::Mutex;

use fluvial_base::helpers::poison::Locked as _;

use super::restricted::{RestrictedConnection, Scope};

/// The maximum number of idle connections. Each may hold a few megabytes of cached pages.
const MOST_IDLE: usize = 12;

#[derive(Default)]
pub(super) struct Pool {
    /// The most recently used connection comes last.
    idle: Mutex<Vec<(Scope, RestrictedConnection)>>,
}

impl Pool {
    /// Takes the most recently used idle connection for `scope`. Also closes the connections to other generations of
    /// the catalog.
    pub(super) fn take(&self, scope: &Scope) -> Option<RestrictedConnection> {
        let mut idle = self.idle.locked();
        idle.retain(|(idle_scope, _)| idle_scope.generation == scope.generation);
        let at = idle.iter().rposition(|(idle_scope, _)| idle_scope == scope)?;
        Some(idle.remove(at).1)
    }

    /// Adds an idle connection. If the pool is full, the least recently used one is closed.
    pub(super) fn put(&self, scope: Scope, connection: RestrictedConnection) {
        let mut idle = self.idle.locked();
        if idle.len() == MOST_IDLE {
            idle.remove(0);
        }
        idle.push((scope, connection));
    }
}
