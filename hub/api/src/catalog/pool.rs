//! ② The idle connections of a query engine. They are reused because opening a connection with a row filter takes
//! longer than most statements.

use std::sync::Mutex;

use fluvial_base::poison::Locked as _;

use super::restricted::{RestrictedConnection, Scope};

/// The maximum number of idle connections. Each may hold a few megabytes of cached pages.
const MOST_IDLE: usize = 12;

#[derive(Default)]
pub(super) struct Pool {
    /// The most recently used connection comes last.
    idle: Mutex<Vec<(Scope, RestrictedConnection)>>,
}

impl Pool {
    pub(super) fn take(&self, scope: &Scope) -> Option<RestrictedConnection> {
        let mut idle = self.idle.locked();
        idle.retain(|(known, _)| known.generation == scope.generation);
        let at = idle.iter().rposition(|(known, _)| known == scope)?;
        Some(idle.remove(at).1)
    }

    pub(super) fn put(&self, scope: Scope, connection: RestrictedConnection) {
        let mut idle = self.idle.locked();
        if idle.len() == MOST_IDLE {
            idle.remove(0);
        }
        idle.push((scope, connection));
    }
}
