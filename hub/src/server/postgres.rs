//! Connects the PostgreSQL protocol to the tokens, rights, audit log and query engine of the HTTP endpoint.

use std::net::SocketAddr;
use std::sync::Arc;

use fluvial_base::memory::Account;
use fluvial_base::reporting::causes::chain;
use fluvial_certs::listen::Peer;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_api::catalog::{Limits, QueryError};
use fluvial_hub_api::{ApiState, QUERY_RESOURCE};
use fluvial_hub_core::access::{Bearer, Caller, Verb, authorize};
use fluvial_hub_core::audit::{AuditAction, AuditBuffer, Origin};
use fluvial_hub_core::oidc::Providers;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_sql::error::{Result, SqlError, state};
use fluvial_hub_sql::postgres::{Authenticator, Server, User};
use fluvial_hub_sql::query::{self, Query, ResultSet, StillVisible};
use fluvial_kinds::catalog::TABLES;
use fluvial_macros::dyn_async;
use fluvial_raft::store::Consistency;
use http::StatusCode;
use secrecy::SecretString;

use super::tokens;

#[derive(Clone)]
struct Backend {
    api: ApiState,
    rights: AuthorizationCache,
    providers: Arc<Providers>,
    audit: AuditBuffer,
}

struct TokenUser {
    backend: Backend,
    bearer: Bearer,
    caller: Caller,
    origin: Origin,
}

/// Builds the PostgreSQL server, with the same limits on a query's time, rows and bytes as the HTTP endpoint.
pub(crate) fn server(api: ApiState, rights: AuthorizationCache, audit: AuditBuffer) -> Server {
    let Limits { time, rows, bytes, .. } = api.catalog.limits();
    let backend = Backend { api, rights, providers: Arc::default(), audit };
    Server::new(Box::new(backend), TABLES, query::Limits { time, rows, bytes })
}

impl Backend {
    /// Writes a refused login or query to the audit log, with the HTTP status `code` of the refusal.
    fn audit_refusal(&self, origin: &Origin, code: StatusCode) {
        let action = AuditAction::of_fleet(Verb::Query.as_str(), "query", "");
        self.audit.put(origin.entry(&action, code.as_u16().into(), self.api.clock.now()));
    }
}

#[dyn_async]
impl Authenticator for Backend {
    /// Authenticates the token that a client has sent as its password. A refused token is audited.
    async fn log_in(&self, address: SocketAddr, token: SecretString) -> Result<Box<dyn User>> {
        if !self.rights.are_known() {
            return Err(SqlError::fatal(state::CANNOT_CONNECT_NOW, "this hub is starting: try again"));
        }
        let mut origin = Origin::new(&Peer { address, verified: None, expired: None, known: Arc::default() });
        let authenticated = tokens::authenticate(&self.rights, &self.providers, token, self.api.clock.now()).await;
        let (bearer, identity) = authenticated.map_err(|error| {
            self.audit_refusal(&origin, error.code());
            let message = format!("{error}; the password is the token from `fluvial user kubeconfig NAME --token`");
            SqlError::fatal(state::INVALID_PASSWORD, format!("password authentication failed: {message}"))
        })?;
        // Later audit entries of this connection name the authenticated user.
        origin.is(Some(&identity));
        Ok(Box::new(TokenUser { backend: self.clone(), bearer, caller: Caller(Some(identity)), origin }))
    }
}

#[dyn_async]
impl User for TokenUser {
    fn name(&self) -> &str {
        self.caller.user_info().map_or("", |who| who.user)
    }

    /// The user's share of the hub's memory budget.
    fn memory(&self) -> Account {
        self.backend.api.memory.budget().account(self.name())
    }

    /// Checks that the token is still valid and that its user may run queries. An invalid token is a fatal error, which
    /// ends the connection. Both refusals are audited.
    fn authorize(&self) -> Result<()> {
        let Backend { api, rights, .. } = &self.backend;
        self.bearer.check(rights, api.clock.now()).map_err(|error| {
            self.backend.audit_refusal(&self.origin, error.code());
            SqlError::fatal(state::INVALID_AUTHORIZATION_SPECIFICATION, error.to_string())
        })?;
        authorize(rights, &self.caller, Verb::Query, QUERY_RESOURCE).map_err(|denied| {
            self.backend.audit_refusal(&self.origin, StatusCode::FORBIDDEN);
            SqlError::new(state::INSUFFICIENT_PRIVILEGE, format!("forbidden: {denied}"))
        })
    }

    /// Runs a query on the up-to-date catalog, and returns only the rows that the caller may see.
    async fn query(&self, query: Query) -> Result<ResultSet> {
        let Backend { api, rights, .. } = &self.backend;
        // A linearizable read makes sure that this hub has applied every acknowledged write before the query runs.
        let barrier_read = api.objects.store.get("/registry", Consistency::Linearizable).await;
        barrier_read.map_err(|error| SqlError::new(state::CANNOT_CONNECT_NOW, chain(&error)))?;
        let translation = query.translation.clone();
        let cancelled = query.cancelled.clone();
        let filter = RowFilter::of(rights, &self.caller);
        let catalog = api.catalog.for_user(self.memory());
        let execution =
            catalog.read_translated(translation, &filter, cancelled, move |statement| Ok(query.collect(statement)?));
        let (result, warnings) = execution.await.map_err(sql_error)?;
        let mut result = result?;
        result.warnings = warnings;
        let rights = rights.clone();
        let caller = self.caller.clone();
        // Lets the server check later that the caller may still see all rows of this result.
        result.still_visible = Some(StillVisible(Arc::new(move || RowFilter::of(&rights, &caller).covers(&filter))));
        Ok(result)
    }
}

/// Converts the error of a catalog query to a PostgreSQL error with the matching SQLSTATE code.
fn sql_error(error: QueryError) -> SqlError {
    let state = match error {
        QueryError::Sql { message } => return SqlError::of_sqlite(message),
        QueryError::Refused { .. } => state::INSUFFICIENT_PRIVILEGE,
        QueryError::Limit { .. } => state::PROGRAM_LIMIT_EXCEEDED,
        QueryError::Busy { .. } | QueryError::Memory(_) => state::INSUFFICIENT_RESOURCES,
        QueryError::Open { .. } => state::CANNOT_CONNECT_NOW,
        QueryError::Manifest { .. } => state::IO_ERROR,
        QueryError::Encode { .. } | QueryError::Ended => state::INTERNAL_ERROR,
    };
    SqlError::new(state, chain(&error))
}
