//! What sessions share: the hub behind them, and the limits on all of them together.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::memory::Account;
use fluvial_base::table::Table;
use fluvial_macros::dyn_async;
use secrecy::SecretString;
use tokio::sync::{Notify, Semaphore};

use crate::error::{Result, SqlError, state};
use crate::query::{Limits, Query, ResultSet};

const MAX_SESSIONS: usize = 256;
/// The session limit per user, so that one connection pool cannot lock everybody else out.
const MAX_SESSIONS_PER_USER: usize = 64;
/// How many queries of the system tables may run at once.
const INTROSPECTIONS: usize = 2;
/// How many statements may be translated at once.
const TRANSLATIONS: usize = 2;

/// Checks the token that a client sends as its password, and identifies its user.
#[dyn_async]
pub trait Authenticator: Send + Sync {
    async fn log_in(&self, address: SocketAddr, token: SecretString) -> Result<Box<dyn User>>;
}

/// A user who has logged in.
#[dyn_async]
pub trait User: Send + Sync {
    fn name(&self) -> &str;

    /// The user's share of the hub's memory budget.
    fn memory(&self) -> Account;

    /// Checks that the token is still valid and that its user may still query.
    ///
    /// # Errors
    /// If the user may no longer query. An invalid token gives a fatal error, which ends the session.
    fn authorize(&self) -> Result<()>;

    /// Runs a query on the rows that the user may see now.
    async fn query(&self, query: Query) -> Result<ResultSet>;
}

/// The process id and secret with which a client cancels a statement.
pub(super) type CancelKey = (i32, i32);

struct Entry {
    user: String,
    cancel: Arc<Notify>,
}

pub struct Server {
    pub(super) authenticator: Box<dyn Authenticator>,
    pub(super) tables: &'static [Table],
    pub(super) limits: Limits,
    pub(super) introspections: Arc<Semaphore>,
    pub(super) translations: Arc<Semaphore>,
    sessions: Mutex<HashMap<CancelKey, Entry>>,
}

/// A session's entry in the server's table of sessions. Dropping it removes the entry.
pub(super) struct Registration {
    pub server: Arc<Server>,
    pub key: CancelKey,
    pub cancel: Arc<Notify>,
}

impl Server {
    pub fn new(authenticator: Box<dyn Authenticator>, tables: &'static [Table], limits: Limits) -> Self {
        let introspections = Semaphore::new(INTROSPECTIONS).into();
        let translations = Semaphore::new(TRANSLATIONS).into();
        Self { authenticator, tables, limits, introspections, translations, sessions: Mutex::default() }
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<CancelKey, Entry>> {
        self.sessions.locked()
    }

    /// Registers a session of `user` under a random cancel key. Fails if the hub or the user has too many sessions.
    pub(super) fn register(self: &Arc<Self>, user: &str) -> Result<Registration> {
        let mut sessions = self.sessions();
        let user_sessions = sessions.values().filter(|entry| entry.user == user).count();
        if sessions.len() >= MAX_SESSIONS || user_sessions >= MAX_SESSIONS_PER_USER {
            let message = format!(
                "too many connections: a hub allows {MAX_SESSIONS}, and {MAX_SESSIONS_PER_USER} per user; \
                 \"{user}\" has {user_sessions}"
            );
            return Err(SqlError::fatal(state::TOO_MANY_CONNECTIONS, message));
        }
        let cancel_key = (rand::random_range(1..i32::MAX), rand::random());
        let cancel = Arc::new(Notify::new());
        sessions.insert(cancel_key, Entry { user: user.to_owned(), cancel: cancel.clone() });
        Ok(Registration { server: self.clone(), key: cancel_key, cancel })
    }

    /// Cancels the statement that a session is running, if any.
    pub(super) fn cancel(&self, key: CancelKey) {
        if let Some(entry) = self.sessions().get(&key) {
            entry.cancel.notify_waiters();
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.server.sessions().remove(&self.key);
    }
}
