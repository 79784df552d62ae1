//! The connections of one login, which all of its open backends share.
//!
//! The first connection is made when it is needed, and more are made while the existing ones are busy, because OpenSSH
//! serves each connection with one thread and takes only 2 MiB per round trip on it. Connections are made one at a
//! time, because servers limit unfinished logins and count failed ones.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::storage::backends::SFTP;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::error::{Error, Result};
use super::login::Login;
use super::session::Session;
use crate::access::location::Location;

const MAX_CONNECTIONS: usize = 4;
/// A connection with this many calls counts as busy.
const BUSY: usize = 4;
/// The most calls at once. Each keeps a file open at the server.
const MAX_CALLS: usize = 256;
/// After a failed connection attempt, the pool does not grow for this long, because the server may limit connections.
const GROWTH_PAUSE: Duration = Duration::from_secs(60);

/// The pools that open backends use, by a hash of the server, the user and all options.
#[derive(Default)]
struct Pools(Mutex<HashMap<blake3::Hash, Weak<Pool>>>);

pub(super) struct Pool {
    login: Login,
    sessions: Mutex<Vec<Arc<Session>>>,
    /// The time and error of the last connection attempt, if it failed. The lock is held while a connection is made.
    last_failure: tokio::sync::Mutex<Option<(Instant, Error)>>,
    calls: Arc<Semaphore>,
}

impl Pool {
    /// Returns the pool shared by the open backends with the same server, user and options, or creates one.
    pub(super) fn of(location: &Location, authority: &str) -> std::result::Result<Arc<Self>, String> {
        let options: Vec<_> = SFTP.options().map(|option| location.option(option.name)).collect();
        let key = blake3::hash(format!("{authority:?} {options:?}").as_bytes());
        let state = location.context.state::<Pools>();
        let mut pools = state.0.locked();
        pools.retain(|_, pool| pool.strong_count() > 0);
        if let Some(pool) = pools.get(&key).and_then(Weak::upgrade) {
            return Ok(pool);
        }
        let pool = Arc::new(Self {
            login: Login::new(location, authority)?,
            sessions: Mutex::default(),
            last_failure: tokio::sync::Mutex::default(),
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
        });
        pools.insert(key, Arc::downgrade(&pool));
        Ok(pool)
    }

    /// Returns the least busy connection, and a permit for one call. Connects if there is no connection, or if all are
    /// busy and the pool may grow.
    pub(super) async fn lease(&self) -> Result<(Arc<Session>, OwnedSemaphorePermit)> {
        let requested_at = Instant::now();
        let permit = self.calls.clone().acquire_owned().await.map_err(|error| Error::Lost(error.to_string()))?;
        if let Some(session) = self.least_busy() {
            // Each running call holds one reference to the session. The pool and this function hold the other two.
            let is_busy = Arc::strong_count(&session) >= BUSY + 2;
            let new_session = if is_busy { self.grow().await } else { None };
            return Ok((new_session.unwrap_or(session), permit));
        }
        let mut last_failure = self.last_failure.lock().await;
        match (self.least_busy(), &*last_failure) {
            (Some(session), _) => Ok((session, permit)),
            // All callers who waited for a connection attempt share its failure, instead of each trying again.
            (None, Some((failed_at, error))) if *failed_at > requested_at => Err(error.clone()),
            (None, _) => Ok((self.connect(&mut last_failure).await?, permit)),
        }
    }

    /// Locks the list of connections, and drops those that have closed.
    fn sessions(&self) -> MutexGuard<'_, Vec<Arc<Session>>> {
        let mut sessions = self.sessions.locked();
        sessions.retain(|session| !session.is_closed());
        sessions
    }

    /// Returns the open connection with the fewest running calls, each of which holds a reference to it.
    fn least_busy(&self) -> Option<Arc<Session>> {
        self.sessions().iter().min_by_key(|session| Arc::strong_count(session)).cloned()
    }

    /// Opens another connection, unless the pool is full, is already connecting, or has recently failed to connect.
    async fn grow(&self) -> Option<Arc<Session>> {
        let mut last_failure = self.last_failure.try_lock().ok()?;
        let is_full = self.sessions().len() >= MAX_CONNECTIONS;
        if is_full || last_failure.as_ref().is_some_and(|(at, _)| at.elapsed() < GROWTH_PAUSE) {
            return None;
        }
        self.connect(&mut last_failure).await.ok()
    }

    /// Opens a connection and adds it to the pool. Records a failure in `last_failure`, and clears it on success.
    async fn connect(&self, last_failure: &mut Option<(Instant, Error)>) -> Result<Arc<Session>> {
        let connected = self.login.connect().await.map(Arc::new);
        *last_failure = connected.as_ref().err().map(|error| (Instant::now(), error.clone()));
        connected.inspect(|session| self.sessions().push(session.clone()))
    }
}
