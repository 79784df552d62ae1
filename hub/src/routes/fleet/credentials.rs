//! Issues and revokes user certificates and tokens.
//!
//! Invariants: issuing requires permission to impersonate the user; token secrets and private keys are never stored; a
//! revocation invalidates all earlier credentials on every hub.

use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use fluvial_base::store::{Compare, Op, Txn, TxnOutcome};
use fluvial_certs::identity::Identity;
use fluvial_certs::user_token::{USER_SECRET_BYTES, UserSecret};
use fluvial_hub_api::caller;
use fluvial_hub_api::guards::escalation::authorize_impersonation;
use fluvial_hub_api::left_running::warn_of_work;
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::clock::begin;
use fluvial_hub_core::objects::Stored;
use fluvial_hub_core::revocations::revoke_user;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_fleet::enrol::issuer::IssueError;
use fluvial_kinds::kinds::identity::user::{User, UserToken, UserTokenSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use http::Extensions;
use jiff::SignedDuration;
use secrecy::ExposeSecret as _;
use serde::Deserialize;
use serde_json::json;

use crate::routes::document::Document;
use crate::routes::state::RoutesState;

/// Maximum request size: a CSR plus headroom.
const MAX_BODY: usize = 32 * 1024;
/// Default and maximum lifetime of credentials.
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The request body.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct CredentialRequest {
    /// A signing request in PEM, for a certificate.
    csr: Option<String>,
    /// Asks for a bearer token instead of a certificate.
    token: bool,
    ttl_seconds: Option<u64>,
}

impl CredentialRequest {
    /// The requested lifetime of the credentials, or the default. Fails if it is zero or above the maximum.
    fn lifetime(&self) -> Result<Duration, ApiError> {
        let life = self.ttl_seconds.map_or(LIFETIME, Duration::from_secs);
        if (Duration::from_secs(1)..=LIFETIME_MAX).contains(&life) {
            return Ok(life);
        }
        let max = LIFETIME_MAX.as_secs();
        Err(ApiError::BadRequest(format!("ttlSeconds is {}; it must be from 1 to {max}", life.as_secs())))
    }
}

/// `POST users/NAME/credentials`: issues a certificate for `{"csr": PEM}`, or a bearer token for `{"token": true}`.
///
/// `ttlSeconds` sets the lifetime. The caller must be allowed to impersonate the user.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    Path(name): Path<String>,
    extensions: Extensions,
    body: Document,
) -> Result<Response, ApiError> {
    if body.len() > MAX_BODY {
        return Err(ApiError::TooLarge { limit: MAX_BODY });
    }
    let request: CredentialRequest = serde_json::from_slice(&body)
        .map_err(|error| ApiError::BadRequest(format!("expected {{\"csr\": PEM}} or {{\"token\": true}}: {error}")))?;
    let lifetime = request.lifetime()?;
    let user = state.objects.require::<User>("", &name, Consistency::Linearizable).await?;
    let origin = Origin::of(&extensions);
    let (caller, rights) = caller(&extensions);
    authorize_impersonation(&rights, &caller, &name, &user.object.spec.groups)?;
    match (&request.csr, request.token) {
        (Some(csr), false) => certificate(&state, &user, csr, lifetime, &origin).await,
        (None, true) => {
            let response = token(&state, &user, lifetime, &origin).await?;
            // Wait until this hub knows the token, so that the caller can use it immediately.
            rights.catch_up(&*state.objects.store).await;
            Ok(response)
        }
        _ => Err(ApiError::BadRequest("specify either csr (for a certificate) or token, but not both".into())),
    }
}

/// Issues a certificate for the user and their groups, and responds with it and the CA.
async fn certificate(
    state: &RoutesState,
    user: &Stored<User>,
    csr: &str,
    life: Duration,
    origin: &Origin,
) -> Result<Response, ApiError> {
    let identity = Identity::User { name: user.object.metadata.name.clone(), groups: user.object.spec.groups.clone() };
    let issuer = state.issuer.with_lifetime(life);
    let csr = issuer.read(csr).map_err(refused)?;
    let leaf = issuer.issue(&csr, &identity, None, origin).await.map_err(refused)?;
    let answer = json!({ "certificate": leaf, "ca": issuer.roots() });
    Ok((StatusCode::CREATED, axum::Json(answer)).into_response())
}

fn refused(error: IssueError) -> ApiError {
    match error {
        IssueError::Request(source) => ApiError::BadRequest(source.to_string()),
        IssueError::Store { source, .. } => source.into(),
        IssueError::Issue { .. } | IssueError::Revocation { .. } => {
            ApiError::Internal { message: fluvial_base::reporting::causes::chain(&error) }
        }
    }
}

/// Creates a bearer token for the user and responds with it. Only the hash of its secret is stored.
async fn token(
    state: &RoutesState,
    user: &Stored<User>,
    lifetime: Duration,
    origin: &Origin,
) -> Result<Response, ApiError> {
    let mut random_bytes = [0; USER_SECRET_BYTES];
    rand::fill(&mut random_bytes);
    let secret = UserSecret::mint(&random_bytes);
    let now = state.issuer.clock.now();
    let expires_at = SignedDuration::try_from(lifetime).ok().and_then(|lifetime| now.checked_add(lifetime).ok());
    let owner = &user.object.metadata;
    let spec = UserTokenSpec {
        user: owner.name.clone(),
        user_uid: owner.uid.clone(),
        secret_hash: secret.secret_hash(),
        expires_at,
    };
    let mut token_object = UserToken::new("", secret.id(), spec);
    begin(&mut token_object.metadata, now);
    token_object.metadata.owner_references = vec![user.object.as_owner()];

    // Store the token with its audit record, unless the user has changed since the caller was authorized.
    let mut txn = Txn::create(token_object.key(), state.objects.encode(&token_object)?);
    txn.compares.push(Compare::UnchangedSince { key: user.object.key(), revision: user.revision });
    let mut audit_entry = origin.entry(&AuditAction::of_fleet("create", "usertokens", secret.id()), 201, now);
    audit_entry.add(&format!("user/{}", owner.name));
    txn.audit.push(audit_entry);
    match state.objects.store.txn(txn).await? {
        TxnOutcome::Committed { .. } => {
            let token = secret.text();
            let ca = state.issuer.roots();
            let answer =
                json!({ "token": token.expose_secret(), "ca": ca, "id": secret.id(), "expiresAt": expires_at });
            Ok((StatusCode::CREATED, axum::Json(answer)).into_response())
        }
        TxnOutcome::Conflict { .. } => Err(ApiError::Conflict {
            subject: Subject::new(&User::INFO, &owner.name),
            message: "the user changed while the token was being created: try again".into(),
        }),
    }
}

/// `DELETE users/NAME/credentials`: revokes everything issued so far. No User object is required, since the initial
/// admin certificate has none.
pub(crate) async fn revoke(
    State(state): State<RoutesState>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let identity = Identity::User { name: name.clone(), groups: Vec::new() };
    identity.check().map_err(|error| ApiError::BadRequest(error.to_string()))?;
    let mut ops = vec![revoke_user(&*state.objects.store, &name, state.issuer.clock.now()).await?];
    let tokens = state.objects.list::<UserToken>(Consistency::Linearizable).await?;
    let user_tokens = tokens.into_iter().filter(|token| token.object.spec.user == name);
    ops.extend(user_tokens.map(|token| Op::Delete { key: token.object.key() }));
    // The first operation revokes the certificates, and each other one deletes a token.
    let token_count = ops.len() - 1;
    let origin = Origin::of(request.extensions());
    let (_, rights) = caller(request.extensions());
    let audit_entry =
        origin.entry(&AuditAction::of_fleet("revoke", "certificates", &identity.path()), 200, state.issuer.clock.now());
    // Transactions are limited in size, so delete many tokens in batches.
    for batch in ops.chunks(fluvial_raft::store::COMMON_TXN_OPS) {
        state
            .objects
            .store
            .txn(Txn { ops: batch.to_vec(), audit: vec![audit_entry.clone()], ..Txn::default() })
            .await?;
    }
    rights.catch_up(&*state.objects.store).await;
    let mut response = (StatusCode::OK, axum::Json(json!({ "user": name, "tokens": token_count }))).into_response();
    let extensions = request.into_parts().0.extensions;
    warn_of_work(&state.objects, &extensions, &name, &mut response).await;
    Ok(response)
}
