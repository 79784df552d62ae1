//! Handles clusters that register themselves: verifies the credential, and stores the decision of
//! [`fluvial_model::fleet::enrolment`].
//!
//! Invariant: one transaction writes both the Cluster and the list of names that the credential has registered. Two
//! agents therefore cannot get the same name, or together exceed the credential's limit on clusters.

use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Compare, Op, Revision, Txn, TxnOutcome};
use fluvial_certs::identity::Identity;
use fluvial_certs::token::JoinToken;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_hub_core::oidc::{self, Problem};
use fluvial_hub_core::revocations::revocation_key;
use fluvial_kinds::kinds::fleet::cluster::{
    Applicant, Approval, CLUSTER_FINALIZER, Cluster, ClusterSpec, REQUESTED_BY,
};
use fluvial_kinds::kinds::fleet::clusterissuer::ClusterIssuer;
use fluvial_kinds::kinds::fleet::join_policy::JoinPolicy;
use fluvial_kinds::kinds::fleet::jointoken::{self, JoinTokenStatus};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::fleet::enrolment::{self, Refusal, Registered};
use fluvial_proto::v1;
use fluvial_raft::store::{Consistency, StoreError};
use jiff::Timestamp;
use tonic::Status;

use super::status::unavailable;
use super::tokens::REUSABLE;

/// Key prefix of the names registered with a credential: its uid → JSON list of [`Registered`].
const REGISTERED: &str = "/system/registered-clusters/";
/// Maximum attempts after a conflict, which is common among clusters that share a token. If all attempts fail, the
/// agent repeats its request.
const TRIES: usize = 10;

/// A verified credential.
pub(super) struct Credential {
    applicant: Applicant,
    policy: JoinPolicy,
    /// The uid of the JoinToken or ClusterIssuer.
    uid: String,
    token: Option<jointoken::JoinToken>,
}

impl Credential {
    /// The credential of a reusable token. `None` if the token is not reusable or its secret is wrong.
    pub(super) fn of_token(stored: &jointoken::JoinToken, presented: &JoinToken, key_hash: String) -> Option<Self> {
        let policy = stored.spec.policy.clone()?;
        let hash = stored.spec.secret_hash.strip_prefix(REUSABLE)?;
        let credential = format!("jointoken/{}", stored.metadata.name);
        let applicant = Applicant { credential, issuer: String::new(), key_hash };
        let uid = stored.metadata.uid.clone();
        presented.has_secret(hash).then(|| Self { applicant, policy, uid, token: Some(stored.clone()) })
    }

    /// Verifies a service account token that claims to be from `issuer`, and returns the credential of the first
    /// ClusterIssuer that accepts it. `key_hash` identifies the agent's public key.
    pub(super) async fn of_service_account(
        objects: &Objects,
        (token, issuer): (&str, String),
        key_hash: String,
        now: Timestamp,
    ) -> Result<Self, Status> {
        let cluster_issuers = objects.list::<ClusterIssuer>(Consistency::Linearizable).await.map_err(unavailable)?;
        let mut failure = Problem::Unknown;
        // Try every matching ClusterIssuer: private clusters share one issuer URL, and differ only in their keys.
        for Stored { object: cluster_issuer, .. } in cluster_issuers {
            let Some(segments) = cluster_issuer.spec.wildcard_segments(&issuer) else { continue };
            match Box::pin(oidc::verify_agent(&cluster_issuer, token, now)).await {
                Ok(()) => {
                    let policy = enrolment::issuer_policy(&cluster_issuer, &segments);
                    let credential = format!("clusterissuer/{}", cluster_issuer.metadata.name);
                    let applicant = Applicant { credential, issuer, key_hash };
                    return Ok(Self { applicant, policy, uid: cluster_issuer.metadata.uid, token: None });
                }
                // This ClusterIssuer has other keys, which is not a failure worth reporting.
                Err(Problem::Key) => {}
                Err(problem) => failure = problem,
            }
        }
        Err(match failure {
            Problem::Unknown => Status::unauthenticated(format!(
                "no ClusterIssuer trusts this cluster: create one for the issuer {} and, unless the hub can fetch them \
                 there, with the cluster's keys",
                printable(&issuer)
            )),
            Problem::Unreachable { .. } => Status::unavailable(failure.to_string()),
            problem => Status::unauthenticated(problem.to_string()),
        })
    }
}

/// A request to register.
pub(super) struct Registration<'a> {
    pub(super) objects: &'a Objects,
    pub(super) credential: Credential,
    pub(super) origin: &'a Origin,
    /// The caller's network address, shown to the administrator who approves the cluster.
    pub(super) address: String,
    pub(super) now: Timestamp,
}

impl Registration<'_> {
    /// Registers the cluster, retrying after conflicts. Returns the cluster's name and whether it is approved.
    pub(super) async fn run(&self, request: &v1::JoinRequest) -> Result<(String, Approval), Status> {
        if !request.node.is_empty() || !request.hub_address.is_empty() {
            return Err(Status::permission_denied(
                "this token admits only the agent of a cluster: for a node or a hub, create one with `fluvial token create`",
            ));
        }
        let Credential { applicant, policy, .. } = &self.credential;
        let id = if request.cluster_uid.is_empty() { &applicant.key_hash } else { &request.cluster_uid };
        let name = enrolment::name(policy, &request.cluster, id).map_err(refused)?;
        for _ in 0..TRIES {
            if let Some(approval) = Box::pin(self.attempt(&name)).await? {
                return Ok((name, approval));
            }
        }
        Err(Status::aborted("many clusters are registering at once: try again"))
    }

    /// Tries once to register cluster `name`, and returns whether it is approved or pending. `None` means that the
    /// transaction conflicted or has an unknown outcome, so the caller should retry.
    async fn attempt(&self, name: &str) -> Result<Option<Approval>, Status> {
        let objects = self.objects;
        let Credential { applicant, policy, uid, token } = &self.credential;
        let read = async |key: &str| objects.store.get(key, Consistency::Linearizable).await.map_err(unavailable);
        // Read the credential's registered names, the Cluster and any earlier revocation, and decide from them.
        let list_key = format!("{REGISTERED}{uid}");
        let stored_list = read(&list_key).await?;
        let registered_names =
            stored_list.as_ref().map(|stored_list| serde_json::from_slice(&stored_list.value)).transpose();
        let mut registered_names: Vec<Registered> = registered_names.map_err(unavailable)?.unwrap_or_default();
        let stored = objects.get::<Cluster>("", name, Consistency::Linearizable).await.map_err(unavailable)?;
        let was_removed = read(&revocation_key(&Identity::Cluster { name: name.to_owned() })).await?.is_some();
        let is_expired = token.as_ref().is_some_and(|token| token.spec.expires_at.is_none_or(|at| at <= self.now));
        let cluster = stored.as_ref().map(|stored| &stored.object);
        let request = enrolment::Request {
            name,
            applicant,
            policy,
            is_expired,
            registered: &registered_names,
            cluster,
            was_removed,
        };
        let decision = enrolment::decide(request).map_err(refused)?;
        // A repeated request changes nothing, and only learns whether the cluster has been approved.
        if !decision.is_new {
            return Ok(Some(decision.approval));
        }

        // Build one transaction with the list of names, the Cluster, the token's count of clusters and the audit entry.
        registered_names.retain(|entry| entry.name != name);
        registered_names.push(Registered { name: name.to_owned(), key_hash: applicant.key_hash.clone() });
        let mut txn = Txn::default();
        let value = serde_json::to_vec(&registered_names).map_err(unavailable)?;
        put(&mut txn, list_key, stored_list.map(|stored_list| stored_list.mod_revision), value);
        let revision = stored.as_ref().map(|stored| stored.revision);
        let cluster = self.requested(name, stored.map(|stored| stored.object), decision.approval);
        put(&mut txn, cluster.key(), revision, objects.encode(&cluster).map_err(unavailable)?);
        if let Some(token) = token {
            // Read the token again for its revision, so that the transaction fails if it is revoked meanwhile.
            let token = objects.get::<jointoken::JoinToken>("", &token.metadata.name, Consistency::Linearizable).await;
            let revoked_error = || Status::unauthenticated("the join token was revoked");
            let Stored { object: mut token, revision } = token.map_err(unavailable)?.ok_or_else(revoked_error)?;
            token.status =
                Some(JoinTokenStatus { clusters: Some(registered_names.len()), ..JoinTokenStatus::default() });
            put(&mut txn, token.key(), Some(revision), objects.encode(&token).map_err(unavailable)?);
        }
        let mut entry = self.origin.entry(&AuditAction::of_fleet("register", "clusters", name), 200, self.now);
        entry.add(&format!("with {}: {:?}", applicant.credential, decision.approval));
        txn.audit.push(entry);

        // Commit, provided that none of the written keys has changed since it was read.
        match objects.txn(txn).await {
            Ok(TxnOutcome::Committed { .. }) => {
                let credential = &applicant.credential;
                let approval = decision.approval;
                tracing::info!(
                    cluster = name,
                    credential,
                    address = self.address,
                    ?approval,
                    "a cluster has registered"
                );
                Ok(Some(approval))
            }
            Ok(TxnOutcome::Conflict { .. })
            | Err(ObjectError::Store { source: StoreError::UnknownOutcome { .. }, .. }) => Ok(None),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// The Cluster object with this registration recorded in it. Labels that an administrator has set are kept.
    fn requested(&self, name: &str, existing: Option<Cluster>, approval: Approval) -> Cluster {
        let Credential { applicant, policy, .. } = &self.credential;
        let mut cluster = existing.unwrap_or_else(|| {
            let mut new_cluster =
                Cluster::new("", name, ClusterSpec { approval: Some(approval), ..ClusterSpec::default() });
            begin(&mut new_cluster.metadata, self.now);
            new_cluster
        });
        let meta = &mut cluster.metadata;
        let old_approval = cluster.spec.approval.replace(approval);
        if old_approval != Some(approval) {
            meta.generation += 1;
        }
        for (key, value) in &policy.labels {
            meta.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
        if !meta.finalizers.iter().any(|finalizer| finalizer == CLUSTER_FINALIZER) {
            meta.finalizers.push(CLUSTER_FINALIZER.to_owned());
        }
        let Applicant { credential, key_hash, .. } = applicant;
        meta.annotations
            .insert(REQUESTED_BY.to_owned(), format!("{credential}, from {}, key {key_hash:.16}", self.address));
        cluster.status.get_or_insert_default().applicant = Some(Box::new(applicant.clone()));
        cluster
    }
}

/// Adds to `txn` a write of `key` that requires the key to be unchanged since revision `read_at`, or to be absent if
/// `read_at` is `None`.
pub(super) fn put(txn: &mut Txn, key: String, read_at: Option<Revision>, value: Vec<u8>) {
    txn.compares.push(match read_at {
        Some(revision) => Compare::UnchangedSince { key: key.clone(), revision },
        None => Compare::Absent { key: key.clone() },
    });
    txn.ops.push(Op::Put { key, value });
}

fn refused(refusal: Refusal) -> Status {
    Status::permission_denied(refusal.to_string())
}
