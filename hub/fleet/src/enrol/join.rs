//! JoinService: redeems a single-use join token, and passes other credentials to [`super::register`].
//!
//! One transaction consumes the token and creates the Cluster object or allocates the hub id. A client that loses the
//! reply can retry with the same key for ten minutes and gets the same identity.
//!
//! Invariants: every rejection does the same work (CSR signature check, store read, secret comparison), so timing
//! reveals nothing; hub ids are never reused.

use std::sync::Arc;
use std::time::Instant;

use fluvial_base::helpers::text::printable;
use fluvial_base::store::{Compare, Txn, TxnOutcome};
use fluvial_certs::csr::Csr;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_certs::token::{JoinToken, Purpose, Refusal, TokenRecord, Use, Verdict, verdict};
use fluvial_hub_core::audit::call::http_code;
use fluvial_hub_core::audit::{AuditAction, AuditBuffer, Origin};
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::objects::{ObjectError, Objects, Stored};
use fluvial_hub_core::oidc::claimed_issuer;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::fleet::cluster::{Approval, CLUSTER_FINALIZER, Cluster, ClusterSpec, REQUESTED_BY};
use fluvial_kinds::kinds::fleet::jointoken::{self, JoinTokenStatus};
use fluvial_kinds::resource::Resource as _;
use fluvial_proto::v1;
use fluvial_proto::v1::join_service_server::JoinService;
use fluvial_raft::store::{Consistency, StoreError};
use jiff::Timestamp;
use secrecy::ExposeSecret as _;
use tonic::{Request, Response, Status};

use super::issuer::Issuer;
use super::rate::JoinRate;
use super::register::{Credential, Registration, put};
use super::status::unavailable;
use crate::hub_registry::{AdmittedHub, NEXT_HUB_KEY, admitted_hubs, hub_key};
use crate::peers::{Peers, split_address};

/// Maximum attempts for a join whose transaction conflicts. Conflicts are rare, because a single-use token has only one
/// legitimate holder.
const TRIES: usize = 5;
/// Maximum length of a joining hub's `HOST:PORT` address.
const MAX_ADDRESS_BYTES: usize = 300;

/// The implementation of the gRPC `JoinService`.
pub struct Joins {
    objects: Objects,
    issuer: Issuer,
    peers: Arc<Peers>,
    cluster_id: String,
    rate: JoinRate,
    audit: AuditBuffer,
}

/// The identity admitted by a valid token.
enum Admitted {
    Cluster { name: String },
    Node { cluster: String, name: String },
    Hub { id: u64, address: String },
}

/// A valid token about to be consumed.
struct Consumption<'a> {
    token: Stored<jointoken::JoinToken>,
    csr: &'a Csr,
    now: Timestamp,
    origin: &'a Origin,
}

impl Admitted {
    /// The identity to issue a certificate for.
    fn identity(&self) -> Identity {
        match self {
            Self::Cluster { name } => Identity::Cluster { name: name.clone() },
            Self::Node { cluster, name } => Identity::Node { cluster: cluster.clone(), name: name.clone() },
            Self::Hub { id, .. } => Identity::Hub { id: *id },
        }
    }
}

/// The audit action for consuming a token.
fn audit_action(token: &str) -> AuditAction {
    AuditAction::of_fleet("consume", "jointokens", token)
}

/// The outcome of one join attempt.
enum Step {
    Done(Admitted),
    /// A conflict or unknown outcome: retry.
    Retry,
}

impl Joins {
    pub fn new(issuer: Issuer, peers: Arc<Peers>, cluster_id: String, audit: AuditBuffer) -> Self {
        Self { objects: issuer.objects.clone(), issuer, peers, cluster_id, rate: JoinRate::default(), audit }
    }

    /// Registers a cluster that brings a reusable token or a service account token. The response has a certificate only
    /// if the cluster is approved.
    ///
    /// Returns `None` if the request has neither credential, or the reusable token's secret is wrong. The caller then
    /// treats the token as a single-use token.
    async fn register(
        &self,
        request: &v1::JoinRequest,
        origin: &Origin,
        peer: &Peer,
    ) -> Result<Option<v1::JoinResponse>, Status> {
        let objects = &self.objects;
        let now = self.issuer.clock.now();
        let key_hash = || self.issuer.read(&request.csr).map(|csr| csr.key_hash());
        // Verify the credential. A join token is reusable if it has a policy.
        let credential = if let Ok(token) = request.token.parse::<JoinToken>() {
            let stored = objects.get::<jointoken::JoinToken>("", token.id(), Consistency::Linearizable).await;
            match stored.map_err(unavailable)? {
                Some(stored) if stored.object.spec.policy.is_some() => {
                    Credential::of_token(&stored.object, &token, key_hash()?)
                }
                _ => None,
            }
        } else if let Some(issuer) = claimed_issuer(&request.token) {
            Some(Credential::of_service_account(objects, (&request.token, issuer), key_hash()?, now).await?)
        } else {
            None
        };
        let Some(credential) = credential else { return Ok(None) };

        // Store the registration. A valid attempt does not count against the rate limit of the caller's address.
        let address = peer.address.ip().to_canonical().to_string();
        let (name, approval) = Registration { objects, credential, origin, address, now }.run(request).await?;
        self.rate.give_back(peer.address.ip());
        Ok(Some(match approval {
            Approval::Pending => v1::JoinResponse { cluster: name, awaits_approval: true, ..Default::default() },
            Approval::Approved => {
                self.welcome(&self.issuer.read(&request.csr)?, Admitted::Cluster { name }, origin).await?
            }
        }))
    }

    /// Redeems a single-use token, and retries after a conflict. Returns the caller's certificate signing request and
    /// the admitted identity.
    async fn admit(&self, request: &v1::JoinRequest, origin: &Origin) -> Result<(Csr, Admitted), Status> {
        let token: JoinToken =
            request.token.parse().map_err(|e: fluvial_certs::token::Error| Status::invalid_argument(e.to_string()))?;
        let csr = self.issuer.read(&request.csr)?;
        let purpose = purpose(request)?;
        for _ in 0..TRIES {
            match self.try_admit(&token, &csr, purpose.as_ref(), request, origin).await? {
                Step::Done(admitted) => return Ok((csr, admitted)),
                Step::Retry => {}
            }
        }
        Err(Status::aborted("the token is being used by several callers at once: try again"))
    }

    /// One attempt to redeem a token. A fresh token is consumed together with the writes for its purpose. A repeated
    /// join with the same key gets the same identity again.
    async fn try_admit(
        &self,
        token: &JoinToken,
        csr: &Csr,
        requested_purpose: Option<&Purpose>,
        request: &v1::JoinRequest,
        origin: &Origin,
    ) -> Result<Step, Status> {
        let address = request.hub_address.as_str();
        let lookup = self.objects.get::<jointoken::JoinToken>("", token.id(), Consistency::Linearizable).await;
        let stored_token = lookup.map_err(unavailable)?;
        let now = self.issuer.clock.now();
        // Treat an unknown token like a wrong secret, with the same timing and response.
        let record = stored_token.as_ref().map_or_else(unknown, |stored_token| record(&stored_token.object));
        // A request that names neither a cluster nor a hub joins the token's own cluster.
        let purpose = requested_purpose.cloned().unwrap_or_else(|| default_purpose(&record));
        let token_verdict = verdict(&record, token, &csr.key_hash(), &purpose, now).map_err(refused)?;
        let Some(stored_token) = stored_token else { return Err(refused(Refusal::WrongSecret)) };
        let consumption = Consumption { token: stored_token, csr, now, origin };
        // `Consume` means that the token is unused, and `Reissue` that the same key repeats its join. A request with a
        // node name joins as a node of the cluster.
        match (token_verdict, &purpose) {
            (Verdict::Consume, Purpose::Cluster(name)) if request.node.is_empty() => {
                let writes = self.cluster_writes(name, now).await?;
                self.consume(consumption, Admitted::Cluster { name: name.clone() }, writes).await
            }
            (Verdict::Consume, Purpose::Cluster(name)) => {
                let writes = self.node_writes(name).await?;
                self.consume(consumption, node(name, request), writes).await
            }
            (Verdict::Consume, Purpose::Hub) => {
                let (id, writes) = self.hub_writes(token.id(), address).await?;
                self.consume(consumption, Admitted::Hub { id, address: address.to_owned() }, writes).await
            }
            (Verdict::Reissue, Purpose::Cluster(name)) if !request.node.is_empty() => {
                Ok(Step::Done(node(name, request)))
            }
            (Verdict::Reissue, Purpose::Cluster(name)) => Ok(Step::Done(Admitted::Cluster { name: name.clone() })),
            (Verdict::Reissue, Purpose::Hub) => self.same_hub(token.id()).await,
        }
    }

    /// Atomically marks the token as used and applies `writes`.
    async fn consume(&self, consumption: Consumption<'_>, admitted: Admitted, mut writes: Txn) -> Result<Step, Status> {
        let Consumption { token, csr, now, origin } = consumption;
        let mut entry = origin.entry(&audit_action(&token.object.metadata.name), 200, now);
        entry.add(&admitted.identity().path());
        writes.audit.push(entry);
        let mut used_token = token.object;
        used_token.status = Some(JoinTokenStatus { used_by: csr.key_hash(), used_at: Some(now), clusters: None });
        let value = self.objects.encode(&used_token).map_err(unavailable)?;
        put(&mut writes, used_token.key(), Some(token.revision), value);
        match self.objects.txn(writes).await {
            Ok(TxnOutcome::Committed { .. }) => Ok(Step::Done(admitted)),
            // Retrying is safe even if the write did commit: the token then records the caller's key, so the next
            // attempt admits the same identity again.
            Ok(TxnOutcome::Conflict { .. })
            | Err(ObjectError::Store { source: StoreError::UnknownOutcome { .. }, .. }) => Ok(Step::Retry),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Builds the transaction that admits cluster `name`: it creates the Cluster object if absent, adds its finalizer
    /// and discards any pending registration. Fails while the cluster is being removed.
    async fn cluster_writes(&self, name: &str, now: Timestamp) -> Result<Txn, Status> {
        let stored = self.objects.get::<Cluster>("", name, Consistency::Linearizable).await.map_err(unavailable)?;
        let (mut cluster, read_revision) = match stored {
            Some(Stored { object, .. }) if object.metadata.deletion_timestamp.is_some() => {
                return Err(Status::failed_precondition(format!(
                    "cluster \"{name}\" is being removed: wait until it is gone, then join again"
                )));
            }
            Some(Stored { object, revision }) => (object, Some(revision)),
            None => {
                let mut new_cluster = Cluster::new("", name, ClusterSpec::default());
                new_cluster.metadata.uid = fresh_uid();
                new_cluster.metadata.creation_timestamp = Some(now);
                new_cluster.metadata.generation = 1;
                (new_cluster, None)
            }
        };
        if !cluster.metadata.finalizers.iter().any(|finalizer| finalizer == CLUSTER_FINALIZER) {
            cluster.metadata.finalizers.push(CLUSTER_FINALIZER.to_owned());
        }
        let status = cluster.status.get_or_insert_default();
        if status.platform.is_empty() {
            "unknown".clone_into(&mut status.platform);
        }
        // The token's holder takes precedence over an agent that has applied for this cluster name.
        status.applicant = None;
        cluster.metadata.annotations.remove(REQUESTED_BY);
        if cluster.spec.approval == Some(Approval::Pending) {
            cluster.spec.approval = None;
            cluster.metadata.generation += 1;
        }
        let value = self.objects.encode(&cluster).map_err(unavailable)?;
        let mut writes = Txn::default();
        put(&mut writes, cluster.key(), read_revision, value);
        Ok(writes)
    }

    /// The precondition for a node's join, which writes nothing itself: the node's cluster must already have joined.
    async fn node_writes(&self, cluster: &str) -> Result<Txn, Status> {
        let stored = self.objects.get::<Cluster>("", cluster, Consistency::Linearizable).await.map_err(unavailable)?;
        match stored {
            Some(Stored { object, revision }) if object.metadata.deletion_timestamp.is_none() => {
                let compare = Compare::UnchangedSince { key: object.key(), revision };
                Ok(Txn { compares: vec![compare], ops: Vec::new(), ..Txn::default() })
            }
            Some(_) => Err(Status::failed_precondition(format!("cluster \"{cluster}\" is being removed"))),
            None => Err(Status::failed_precondition(format!(
                "cluster \"{cluster}\" has no agent yet: join one with `fluvial member join`, then join its nodes"
            ))),
        }
    }

    /// The next hub id and the writes that allocate it.
    async fn hub_writes(&self, token: &str, address: &str) -> Result<(u64, Txn), Status> {
        let stored_counter =
            self.objects.store.get(NEXT_HUB_KEY, Consistency::Linearizable).await.map_err(unavailable)?;
        let counter = stored_counter.ok_or_else(|| Status::unavailable("this fleet is not set up yet: try again"))?;
        let id: u64 = std::str::from_utf8(&counter.value)
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| Status::internal(format!("{NEXT_HUB_KEY} holds an invalid number")))?;
        let hub = AdmittedHub {
            id,
            address: address.to_owned(),
            token: token.to_owned(),
            leaving: false,
            removal_deadline: None,
        };
        let hub = serde_json::to_vec(&hub).map_err(unavailable)?;
        let mut writes = Txn::replace(NEXT_HUB_KEY, counter.mod_revision, (id + 1).to_string().into_bytes());
        put(&mut writes, hub_key(id), None, hub);
        Ok((id, writes))
    }

    /// Answers a repeated join with the id and address of the hub that this token has already admitted.
    async fn same_hub(&self, token: &str) -> Result<Step, Status> {
        let hubs = admitted_hubs(&self.objects, Consistency::Linearizable).await.map_err(unavailable)?;
        let hub = hubs.into_iter().find(|hub| hub.token == token && !hub.leaving);
        let hub = hub
            .ok_or_else(|| Status::failed_precondition("the hub that used this token was removed: create a new one"))?;
        Ok(Step::Done(Admitted::Hub { id: hub.id, address: hub.address }))
    }

    /// Audits a rejected token.
    fn audit_rejection(&self, origin: &Origin, token: &str, status: &Status) {
        let code = http_code(status.code());
        let mut entry = origin.entry(&audit_action(token), code, self.issuer.clock.now());
        entry.add(status.message());
        self.audit.put(entry);
    }

    /// Issues the certificate for an admitted caller and builds the response. A new hub also receives the CA's key and
    /// the Secret encryption key.
    async fn welcome(&self, csr: &Csr, admitted: Admitted, origin: &Origin) -> Result<v1::JoinResponse, Status> {
        let identity = admitted.identity();
        let hubs = self.peers.addresses_for_clients();
        let mut response = v1::JoinResponse {
            trust_domain: self.issuer.keys.trust_domain().to_string(),
            hubs,
            ..v1::JoinResponse::default()
        };
        // Take one snapshot, so that the trust bundle and the CA key are consistent.
        let trust = self.issuer.keys.trust();
        let hub_address = if let Admitted::Hub { address, .. } = &admitted { Some(address.as_str()) } else { None };
        response.certificate = self.issuer.issue(csr, &identity, hub_address, origin).await?;
        match admitted {
            Admitted::Cluster { name } => response.cluster = name,
            Admitted::Node { cluster, name } => {
                response.cluster = cluster;
                response.node = name;
            }
            Admitted::Hub { id, .. } => {
                if !self.issuer.keys.status().is_usable() {
                    return Err(Status::unavailable("this hub has not compared its key with the fleet's yet"));
                }
                let data_key = self.issuer.keys.data_key();
                response.hub = Some(v1::HubGrant {
                    node_id: id,
                    ca_key: trust.issuing.key_pem().expose_secret().to_owned(),
                    data_key: bytes::Bytes::copy_from_slice(data_key.as_slice()),
                    cluster_id: self.cluster_id.clone(),
                });
            }
        }
        response.ca = trust.certificates.to_string();
        Ok(response)
    }
}

#[tonic::async_trait]
impl JoinService for Joins {
    /// Admits a cluster, node or hub that presents a valid credential. Attempts are rate-limited by IP address, and
    /// rejections are audited.
    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned();
        let peer = peer.ok_or_else(|| Status::internal("the caller's address is not known"))?;
        let origin = Origin::of(request.extensions());
        if let Err(wait) = self.rate.take(peer.address.ip(), Instant::now()) {
            let seconds = wait.as_secs() + 1;
            let message = format!("too many join attempts from {}: try again in {seconds} s", peer.address.ip());
            let status = Status::resource_exhausted(message);
            self.audit_rejection(&origin, "", &status);
            return Err(status);
        }
        let request = request.into_inner();
        let record_rejection = |status: &Status| {
            let token = request.token.parse::<JoinToken>().ok();
            self.audit_rejection(&origin, token.as_ref().map_or("", JoinToken::id), status);
            tracing::info!(address = %peer.address, code = ?status.code(), why = status.message(), "join refused");
        };
        // Try a reusable credential first. If the request has none, redeem its token as a single-use token.
        let response = match Box::pin(self.register(&request, &origin, &peer)).await.inspect_err(record_rejection)? {
            Some(response) => response,
            None => {
                let (csr, admitted) = self.admit(&request, &origin).await.inspect_err(record_rejection)?;
                self.welcome(&csr, admitted, &origin).await?
            }
        };
        if !response.awaits_approval {
            tracing::info!(address = %peer.address, cluster = response.cluster, hub = response.hub.as_ref().map(|h| h.node_id), "joined");
        }
        Ok(Response::new(response))
    }
}

/// The node identity that the caller requests.
fn node(cluster: &str, request: &v1::JoinRequest) -> Admitted {
    Admitted::Node { cluster: cluster.to_owned(), name: request.node.clone() }
}

/// Validates the names in a join request, and returns whether the caller asks to join as a hub or as a named cluster.
/// `None` means that it names neither, so the token decides the cluster.
fn purpose(request: &v1::JoinRequest) -> Result<Option<Purpose>, Status> {
    if !request.node.is_empty() {
        // Only the node's name is validated here, so the cluster name is a placeholder.
        let identity = Identity::Node { cluster: "any".to_owned(), name: request.node.clone() };
        identity.check().map_err(|error| Status::invalid_argument(error.to_string()))?;
        if !request.hub_address.is_empty() {
            return Err(Status::invalid_argument("cannot join as both a node and a hub"));
        }
    }
    match (request.cluster.as_str(), request.hub_address.as_str()) {
        ("", "") => Ok(None),
        ("", address) => match split_address(address) {
            Some(_) if address.len() <= MAX_ADDRESS_BYTES => Ok(Some(Purpose::Hub)),
            _ => Err(Status::invalid_argument(format!("hub address \"{}\" is not HOST:PORT", printable(address)))),
        },
        (name, "") => match NameRule::Dns1035Label.problem(name) {
            Some(problem) => Err(Status::invalid_argument(format!("cluster \"{}\": {problem}", printable(name)))),
            None => Ok(Some(Purpose::Cluster(name.to_owned()))),
        },
        _ => Err(Status::invalid_argument("cannot join as both a cluster and a hub")),
    }
}

/// Returns the purpose of a request that names no cluster: to join the token's own cluster. For a hub token the cluster
/// name is empty, so that the join is refused.
fn default_purpose(record: &TokenRecord) -> Purpose {
    match &record.purpose {
        Purpose::Cluster(name) => Purpose::Cluster(name.clone()),
        Purpose::Hub => Purpose::Cluster(String::new()),
    }
}

/// Converts a stored JoinToken into the record that a presented token is checked against.
fn record(token: &jointoken::JoinToken) -> TokenRecord {
    let purpose = if token.spec.hub { Purpose::Hub } else { Purpose::Cluster(token.spec.cluster.clone()) };
    let used = token.status.as_ref().and_then(|s| s.used_at.map(|at| Use { key_hash: s.used_by.clone(), at }));
    TokenRecord {
        secret_hash: token.spec.secret_hash.clone(),
        purpose,
        // The hub always sets an expiry, so treat a record without one as expired.
        expires_at: token.spec.expires_at.unwrap_or(Timestamp::MIN),
        used,
    }
}

/// Returns a dummy record that matches no token. It stands in for a token id that is not in the store.
fn unknown() -> TokenRecord {
    let secret_hash = "0".repeat(64);
    TokenRecord { secret_hash, purpose: Purpose::Hub, expires_at: Timestamp::MIN, used: None }
}

/// Converts the reason for refusing a token into a gRPC status.
fn refused(refusal: Refusal) -> Status {
    let message = refusal.to_string();
    match refusal {
        Refusal::WrongSecret => Status::unauthenticated(message),
        Refusal::OtherPurpose { .. } => Status::permission_denied(message),
        Refusal::Used { .. } | Refusal::Expired { .. } => Status::failed_precondition(message),
    }
}
