//! Asks the hub what an access key may read, and remembers the answers briefly.
//!
//! Invariants: while a hub answers, a revoked right or a new version takes effect within [`CACHE_TTL`]; while no hub
//! answers, an old answer is used for at most [`STALE`]; no answer is used after its key has expired, or
//! once the hubs refuse this agent.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::routing::reads::REASON_KEY;
use fluvial_proto::clients::ReadServiceClient;
use fluvial_proto::v1::{ListReadableRequest, ReadRequest};
use quick_cache::sync::Cache;
use secrecy::SecretString;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::error::ReadError;
use super::files::{Files, View};
use crate::state::blocks::HubLink;

/// How long an answer is used without asking again.
const CACHE_TTL: Duration = Duration::from_secs(2);
/// How long an old answer is used while no hub responds.
const STALE: Duration = Duration::from_secs(300);
/// How long to wait before asking the hub again after it has failed to refresh an answer.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// How long to wait for the hub if there is no earlier answer.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the hub if there is an earlier answer to fall back on.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// How many answers are kept in memory.
const GRANTS: usize = 4096;
/// Maximum concurrent calls to the hub. Any client can cause such calls, and they share the connection with the agent's
/// own calls.
const CALLS: usize = 4;

/// The hub's answer about what one access key may read.
struct Grant {
    secret_key: SecretString,
    view: Option<Arc<View>>,
    may_list: bool,
}

struct Lease {
    grant: Arc<Grant>,
    refresh_at: Instant,
    ends: Instant,
}

/// The rights of access keys. Callers verify that the reader knows the key's [secret](Self::secret_key).
pub(super) struct Grants {
    files: Arc<Files>,
    link: HubLink,
    /// The cached answers, by the hash of the request. Concurrent readers wait for the same call.
    leases: Cache<blake3::Hash, Arc<Mutex<Option<Lease>>>>,
    calls: Semaphore,
}

/// The error for a status with which the hub definitely refuses a read. `None` if the call may succeed on a retry.
fn refusal(status: &Status) -> Option<ReadError> {
    let message = status.message().to_owned();
    match status.code() {
        Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => Some(ReadError::Denied(message)),
        Code::NotFound
            if let Some(reason) = status.metadata().get(REASON_KEY).and_then(|value| value.to_str().ok()) =>
        {
            Some(ReadError::Failed(Problem { reason: reason.into(), message, retrying: false }))
        }
        Code::NotFound => Some(ReadError::NotFound(message)),
        Code::FailedPrecondition => {
            Some(ReadError::Failed(Problem { reason: Reason::Unreachable, message, retrying: false }))
        }
        _ => None,
    }
}

/// Converts a failed call to the hub into an error: a permanent one if the hub refused, and otherwise a transient one.
fn failure(status: &Status) -> ReadError {
    refusal(status).unwrap_or_else(|| ReadError::unavailable(format!("check the access key: {}", status.message())))
}

impl Grants {
    pub(super) fn new(files: Arc<Files>, link: HubLink) -> Self {
        Self { files, link, leases: Cache::new(GRANTS), calls: Semaphore::new(CALLS) }
    }

    /// Returns the secret of a valid access key. The request to the hub names no namespace, dataset or version.
    pub(super) async fn secret_key(&self, access_key: &str) -> Result<SecretString, ReadError> {
        Ok(self.grant([access_key, "", "", ""]).await?.secret_key.clone())
    }

    /// Returns a version of a dataset for reading its files, if the access key may read it.
    ///
    /// `root` is any reference to a version. If `root` is empty, `name` may end in `@REF` instead.
    pub(super) async fn view(
        &self,
        access_key: &str,
        namespace: &str,
        name: &str,
        root: &str,
    ) -> Result<Arc<View>, ReadError> {
        self.grant([access_key, namespace, name, root]).await?.view()
    }

    /// The version of the dataset `NAME` or `NAME@REF`, for listing its files.
    pub(super) async fn listable(&self, access_key: &str, namespace: &str, name: &str) -> Result<Arc<View>, ReadError> {
        let grant = self.grant([access_key, namespace, name, ""]).await?;
        let view = grant.view()?;
        if !grant.may_list {
            return Err(ReadError::Denied(format!(
                "listing dataset {name:?} needs the right to get \"datasets/tree\""
            )));
        }
        Ok(view)
    }

    /// The names of the datasets in a namespace that the key may read. If `namespace` is empty, the names of the
    /// namespaces that have such datasets.
    pub(super) async fn readable(
        &self,
        access_key: &str,
        namespace: &str,
        prefix: &str,
    ) -> Result<Vec<String>, ReadError> {
        let [access_key, namespace, prefix] = [access_key, namespace, prefix].map(str::to_owned);
        let request = ListReadableRequest { access_key, namespace, prefix };
        let listed = self.call(TIMEOUT, |mut hub| async move { hub.list_readable(request).await }).await;
        Ok(listed.map_err(|status| failure(&status))?.names)
    }

    /// Returns what an access key may read, from the cache or from the hub. `request` is the access key, the namespace,
    /// the dataset and the version.
    async fn grant(&self, request: [&str; 4]) -> Result<Arc<Grant>, ReadError> {
        if self.link.is_refused() {
            return Err(ReadError::Denied(
                "the hubs no longer accept this cluster's agent, so it serves no reads".into(),
            ));
        }
        // Use the cached answer if it is still fresh. Holding the lock makes concurrent readers share one call.
        let key = request_hash(request);
        let Ok(slot) = self.leases.get_or_insert_with(&key, || Ok::<_, Infallible>(Arc::default()));
        let mut slot = slot.lock().await;
        let now = Instant::now();
        slot.take_if(|lease| lease.ends <= now);
        if let Some(lease) = slot.as_ref().filter(|lease| now < lease.refresh_at) {
            return Ok(lease.grant.clone());
        }

        // Ask the hub.
        let [access_key, namespace, dataset, root] = request.map(str::to_owned);
        let request = ReadRequest { access_key, namespace, dataset, root };
        let timeout = if slot.is_some() { REFRESH_TIMEOUT } else { TIMEOUT };
        let answer = match self.call(timeout, |mut hub| async move { hub.authorize(request).await }).await {
            Ok(answer) => answer,
            Err(status) => {
                // The hub has failed rather than refused, so keep using the earlier answer.
                if let Some(lease) = slot.as_mut()
                    && refusal(&status).is_none()
                {
                    lease.refresh_at = Instant::now() + RETRY_AFTER;
                    return Ok(lease.grant.clone());
                }
                *slot = None;
                // Remove the entry, so that requests with made-up keys do not push real ones out of the cache.
                self.leases.remove(&key);
                return Err(failure(&status));
            }
        };

        // Cache the answer. It has no version if the request named no dataset.
        let view = (!answer.version.is_empty())
            .then(|| self.files.view(&answer.version, &answer.sources, &answer.fallbacks, answer.secrets));
        let grant = Arc::new(Grant {
            secret_key: answer.secret_key.into(),
            view: view.transpose()?,
            may_list: answer.may_list,
        });
        let expires_at = now + STALE.min(Duration::from_millis(answer.valid_ms));
        *slot = Some(Lease { grant: grant.clone(), refresh_at: Instant::now() + CACHE_TTL, ends: expires_at });
        Ok(grant)
    }

    /// Calls the hub's read service. The timeout includes the wait for one of the limited concurrent calls.
    async fn call<T, F>(&self, timeout: Duration, call: impl FnOnce(ReadServiceClient) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = async {
            let _permit = self.calls.acquire().await;
            let channel =
                self.link.channel().ok_or_else(|| Status::unavailable("the agent has no connection to a hub"))?;
            call(ReadServiceClient::new(channel)).await.map(Response::into_inner)
        };
        let late = |_| Status::unavailable(format!("the hub did not answer within {timeout:?}"));
        tokio::time::timeout(timeout, answer).await.map_err(late)?
    }
}

impl Grant {
    fn view(&self) -> Result<Arc<View>, ReadError> {
        self.view.clone().ok_or_else(|| ReadError::NotFound("no dataset was named".to_owned()))
    }
}

/// Hashes the fields of a request. Each is preceded by its length, so that different requests cannot run together.
fn request_hash(fields: [&str; 4]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for field in fields {
        hasher.update(&field.len().to_le_bytes()).update(field.as_bytes());
    }
    hasher.finalize()
}
