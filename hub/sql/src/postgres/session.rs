//! Runs the queries of one user's session, each until it ends, times out or is cancelled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use rusqlite::types::Value;

use super::cursor::{Cursor, Fields};
use super::server::{Registration, User};
use super::settings::Settings;
use crate::dialect::{Context, Rules, Translation};
use crate::error::{Result, SqlError, state};
use crate::query::{Query, ResultSet};
use crate::system;
use crate::types::Type;

/// PostgreSQL's limit on the length of a name. A longer database name is truncated.
const MAX_NAME_CHARACTERS: usize = 63;

pub(super) struct Session {
    registration: Registration,
    pub user: Box<dyn User>,
    context: Context,
    pub settings: Settings,
}

/// Stops a statement's thread when nobody waits for it any more.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn task_lost() -> SqlError {
    SqlError::new(state::INTERNAL_ERROR, "the statement's task ended without a result")
}

impl Session {
    /// Opens a session. The token has identified the user, and any database name is accepted, since there is only one
    /// database.
    pub fn new(registration: Registration, user: Box<dyn User>, startup: &BTreeMap<String, String>) -> Result<Self> {
        let database = startup.get("database").map_or("fluvial", String::as_str);
        let context = Context {
            database: database.chars().take(MAX_NAME_CHARACTERS).collect(),
            process: registration.key.0,
            ..Context::new(registration.server.tables, Rules::Postgres, user.name(), Timestamp::now())
        };
        Ok(Self { registration, user, context, settings: Settings::new(startup)? })
    }

    /// Translates a query on a blocking thread, because a long statement would stall the threads that serve the hub's
    /// connections.
    pub async fn translate(&self, select: &str, types: &[Type]) -> Result<Translation> {
        let permit = self.registration.server.translations.clone().acquire_owned().await.map_err(|_| task_lost())?;
        let context = Context { now: Timestamp::now(), zone: self.settings.zone(), ..self.context.clone() };
        let select = select.to_owned();
        let types = types.to_vec();
        let task = fluvial_runtime::spawn_blocking(move || {
            let _permit = permit;
            Translation::of(&select, &context, &types)
        });
        task.await.map_err(|_| task_lost())?
    }

    /// Runs a query and returns a cursor over its result. Each run is translated again, because the translation depends
    /// on the current time and the session's time zone.
    pub async fn open(&self, select: &str, types: &[Type], parameters: Vec<Value>) -> Result<Cursor> {
        let select = &self.translate(select, types).await?;
        if parameters.len() < select.parameters.len() {
            let message = format!("there is no value for parameter ${}", select.parameters.len());
            return Err(SqlError::new(state::UNDEFINED_PARAMETER, message));
        }
        Ok(Cursor::new(self.run(select, Some(parameters)).await?))
    }

    /// Returns the names and types of a query's result columns, before its parameters are known. If a type cannot be
    /// predicted, the query is run once with NULL parameters to find it.
    pub async fn describe(&self, select: &str, types: &[Type]) -> Result<Fields> {
        let select = &self.translate(select, types).await?;
        let mut result = self.run(select, None).await?;
        if result.columns.iter().any(|(_, kind)| kind.is_none()) {
            match self.run(select, Some(Vec::new())).await {
                Ok(trial) => result = trial,
                // Ignore this error: the trial run passed NULL for every parameter, which `LIMIT`, for example,
                // refuses.
                Err(error) if !select.parameters.is_empty() && error.state != state::QUERY_CANCELED => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Cursor::new(result).fields)
    }

    /// Returns the result of `SHOW`: one row with the value of the setting `name`. If `name` is `None` (`SHOW ALL`),
    /// there is a row with the name and value of each setting.
    pub fn show(&self, name: Option<&str>) -> Result<Cursor> {
        let (names, rows) = match name.map(|name| self.settings.get(name)).transpose()? {
            Some((name, value)) => (vec![name], vec![vec![value.into()]]),
            None => {
                let row = |(name, value): (&str, String)| vec![name.to_owned().into(), value.into()];
                (vec!["name", "setting"], self.settings.all().into_iter().map(row).collect())
            }
        };
        let columns = names.into_iter().map(|name| (name.to_owned(), None)).collect();
        Ok(Cursor::new(ResultSet { columns, rows, ..ResultSet::default() }))
    }

    /// Runs a translated query on the catalog or the system tables, until it ends, is cancelled or times out. With
    /// `parameters` of `None`, only its columns are returned.
    async fn run(&self, select: &Translation, parameters: Option<Vec<Value>>) -> Result<ResultSet> {
        let cancelled = CancelOnDrop::default();
        let limits = self.registration.server.limits;
        let query = Query {
            translation: select.clone(),
            cancelled: cancelled.0.clone(),
            parameters,
            limits,
            memory: self.user.memory(),
        };
        let work = if select.is_introspection { Box::pin(self.introspect(query)) } else { self.user.query(query) };
        let stopped = |cause| Err(SqlError::new(state::QUERY_CANCELED, format!("canceling statement due to {cause}")));
        tokio::select! {
            result = work => result,
            () = self.registration.cancel.notified() => stopped("user request"),
            () = tokio::time::sleep(self.settings.statement_timeout().unwrap_or(Duration::MAX)) => stopped("statement timeout"),
        }
    }

    /// Runs a query of the system tables on a blocking thread, once one of the few permits for that is free.
    async fn introspect(&self, query: Query) -> Result<ResultSet> {
        let permit = self.registration.server.introspections.clone().acquire_owned();
        let Ok(Ok(permit)) = tokio::time::timeout(query.limits.time, permit).await else {
            return Err(SqlError::new(state::INSUFFICIENT_RESOURCES, "the system tables are busy: try again"));
        };
        let context = self.context.clone();
        let settings = self.settings.all();
        let task = fluvial_runtime::spawn_blocking(move || {
            let _permit = permit;
            system::run(&query, &context, &settings)
        });
        task.await.map_err(|_| task_lost())?
    }
}
