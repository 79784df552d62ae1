//! Issues certificates to enrolled identities.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::store::Txn;
use fluvial_certs::authority;
use fluvial_certs::csr::{self, Csr};
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::revocations::{self, Revocation, RevocationError};
use fluvial_raft::store::{Consistency, StoreError};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;
use tonic::{Request, Status};

use crate::address::server_names;
use crate::keys::Keys;

/// Why a certificate was not issued.
#[derive(Debug, Error)]
pub enum IssueError {
    #[error("invalid certificate signing request")]
    Request(#[source] csr::Error),
    #[error("issuing a certificate for {identity}")]
    Issue { identity: String, source: authority::Error },
    #[error("checking whether {identity} was revoked")]
    Revocation { identity: String, source: RevocationError },
    #[error("checking whether {identity} was revoked, or recording its certificate")]
    Store { identity: String, source: StoreError },
}

impl From<IssueError> for Status {
    fn from(error: IssueError) -> Self {
        match &error {
            IssueError::Request(source) => Self::invalid_argument(format!("{error}: {source}")),
            IssueError::Store { .. } => Self::unavailable(error.to_string()),
            IssueError::Issue { .. } | IssueError::Revocation { .. } => {
                tracing::error!(error = &error as &dyn std::error::Error, "no certificate was issued");
                Self::internal(error.to_string())
            }
        }
    }
}

/// Issues certificates from the fleet's CA.
#[derive(Clone)]
pub struct Issuer {
    pub keys: Arc<Keys>,
    pub objects: Objects,
    pub clock: SharedClock,
    /// Lifetime of issued certificates.
    pub lifetime: Duration,
}

impl Issuer {
    /// A copy that issues certificates with this lifetime.
    pub fn with_lifetime(&self, lifetime: Duration) -> Self {
        Self { lifetime, ..self.clone() }
    }

    /// Parses a certificate signing request.
    ///
    /// # Errors
    /// If it is malformed or not signed by its own key.
    pub fn read(&self, request: &str) -> Result<Csr, IssueError> {
        Csr::from_pem(request).map_err(IssueError::Request)
    }

    /// Issues and audits a PEM certificate for `identity`. `address` is the listen address if the identity is a hub.
    /// `origin` identifies the requester in the audit log.
    ///
    /// The certificate is dated after any revocation of the identity or its cluster, so a hub with a slow clock cannot
    /// issue a certificate that is already revoked.
    pub async fn issue(
        &self,
        csr: &Csr,
        identity: &Identity,
        address: Option<&str>,
        origin: &Origin,
    ) -> Result<String, IssueError> {
        let identity_path = || identity.path();
        let now = self.clock.now();
        // Date the certificate after every revocation that covers the identity.
        let mut issued_at = now;
        for key in revocations::keys_covering(identity) {
            let stored = self.objects.store.get(&key, Consistency::Linearizable).await;
            let stored = stored.map_err(|source| IssueError::Store { identity: identity_path(), source })?;
            let revocation = stored.map(|kv| Revocation::read(&kv.key, &kv.value)).transpose();
            let revocation =
                revocation.map_err(|source| IssueError::Revocation { identity: identity_path(), source })?;
            issued_at = issue_time_after(issued_at, revocation.map(|revocation| revocation.before));
        }

        // Sign the certificate. For a user, cluster or node, also record in the store when it was issued.
        let names = address.map(server_names).unwrap_or_default();
        let leaf = self.keys.trust().issuing.issue_dated(csr, identity, &names, now, issued_at, self.lifetime);
        let leaf = leaf.map_err(|source| IssueError::Issue { identity: identity_path(), source })?;
        if matches!(identity, Identity::User { .. } | Identity::Cluster { .. } | Identity::Node { .. }) {
            let write_result = revocations::record_issue(&*self.objects.store, identity, issued_at).await;
            write_result.map_err(|source| IssueError::Store { identity: identity_path(), source })?;
        }
        // Write the audit entry before returning, so that no certificate is delivered unaudited. An audited certificate
        // that is never delivered is harmless.
        let mut entry =
            origin.entry(&AuditAction::of_fleet("issue", "certificates", &identity_path()), 201, self.clock.now());
        entry.add(&format!("serial {}, until {}", leaf.serial, leaf.not_after));
        let write_result = self.objects.store.txn(Txn { audit: vec![entry], ..Txn::default() }).await;
        write_result.map_err(|source| IssueError::Store { identity: identity_path(), source })?;
        Ok(leaf.cert_pem)
    }

    /// Issues a new PEM certificate for the identity in the client certificate of `request`.
    ///
    /// # Errors
    /// If the caller's current certificate is revoked, and as [`Self::issue`].
    pub async fn renew<T>(&self, csr: &Csr, request: &Request<T>) -> Result<String, Status> {
        let leaf = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_deref());
        let leaf = leaf.ok_or_else(|| Status::unauthenticated("a renewal needs a client certificate"))?;
        // A clock that was just set back would date the certificate in the past. Once the clock is corrected, the
        // certificate could be too old even to be renewed.
        if self.clock.for_records().duration_since(self.clock.now()).as_mins() > 0 {
            return Err(Status::unavailable(
                "this hub's clock has just been set back, so it renews no certificate yet",
            ));
        }
        let certificate = self.issue(csr, &leaf.identity, None, &Origin::of(request.extensions())).await?;
        // Check the old certificate only after issuing. The new certificate is dated after every revocation so far, so
        // a revocation between an earlier check and the issue would not cover it.
        let deny_list = revocations::for_certificate(&*self.objects.store, leaf).await;
        let deny_list = deny_list.map_err(|source| IssueError::Store { identity: leaf.identity.path(), source })?;
        deny_list.check(leaf).map_err(|revoked| Status::permission_denied(revoked.to_string()))?;
        Ok(certificate)
    }

    /// The trusted CA certificates, in PEM.
    pub fn roots(&self) -> String {
        self.keys.trust().certificates.to_string()
    }
}

/// Returns the issue time for a certificate: the later of `now` and one nanosecond after the revocation time `revoked`.
fn issue_time_after(now: Timestamp, revoked: Option<Timestamp>) -> Timestamp {
    match revoked.and_then(|before| before.checked_add(SignedDuration::from_nanos(1)).ok()) {
        Some(after) => now.max(after),
        None => now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_dated_after_the_revocation() {
        let at = |s| Timestamp::from_second(s).unwrap();
        assert_eq!(issue_time_after(at(100), None), at(100));
        assert_eq!(issue_time_after(at(100), Some(at(50))), at(100));
        assert!(issue_time_after(at(100), Some(at(200))) > at(200));
    }
}
