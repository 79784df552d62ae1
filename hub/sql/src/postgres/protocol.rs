//! The simple and the extended query protocol: prepared statements, portals and the transaction status.
//!
//! A query already runs at `Bind`, so that the description of its portal can use the types of the actual result values.
//! If the client does not ask for that description, rows are sent with the types that were last described for the
//! statement.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::memory::Reservation;
use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::ParameterStatus;
use rusqlite::types::Value;

use super::cursor::{Cursor, Formats};
use super::session::Session;
use super::statement::{Described, Statement};
use super::wire::{Wire, violation};
use crate::dialect::command::{Command, NO_SNAPSHOTS, SessionCommand};
use crate::dialect::syntax::statements;
use crate::error::{Result, SqlError, state};

const MAX_MESSAGE_BYTES: usize = 1024 * 1024;
/// The memory limit for a session's prepared statements. It leaves room for the statement caches of drivers, which hold
/// up to 512 statements.
const MAX_PREPARED_BYTES: usize = 4 * 1024 * 1024;
const MAX_PORTALS: usize = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a cursor may stay idle. Its unfetched rows use memory that other sessions need.
const IDLE_CURSOR_TIMEOUT: Duration = Duration::from_secs(300);

/// What PostgreSQL calls a portal: a statement whose parameters are bound and that is ready to execute, or a declared
/// cursor.
struct Portal {
    statement: Arc<Statement>,
    formats: Formats,
    cursor: Option<Cursor>,
    is_described: bool,
    /// Whether the cursor stays open after its transaction ends (`WITH HOLD`).
    is_held: bool,
}

struct Protocol<'a> {
    wire: &'a mut Wire,
    session: Session,
    status: TransactionStatus,
    statements: HashMap<String, Arc<Statement>>,
    /// The memory reserved for the prepared statements. It is updated only when a statement is prepared.
    prepared: Reservation,
    portals: HashMap<String, Portal>,
    /// The values of the settings that were last reported to the client.
    reported: Vec<(&'static str, String)>,
}

/// Answers messages until the client leaves.
pub(super) async fn run(wire: &mut Wire, session: Session) -> Result<()> {
    let (statements, portals, reported) = Default::default();
    let prepared_memory = session.user.memory().empty("prepared statements");
    let mut protocol = Protocol {
        wire,
        session,
        status: TransactionStatus::Idle,
        statements,
        prepared: prepared_memory,
        portals,
        reported,
    };
    protocol.ready().await?;
    // After an error in the extended protocol, everything up to the next Sync is skipped.
    let mut is_skipping = false;
    loop {
        match protocol.receive().await? {
            Frontend::Terminate(_) => return Ok(()),
            Frontend::Sync(_) => {
                is_skipping = false;
                protocol.ready().await?;
            }
            _ if is_skipping => {}
            Frontend::Query(query) => {
                if let Err(error) = protocol.simple(&query.query).await {
                    protocol.fail(error).await?;
                }
                protocol.ready().await?;
            }
            message => {
                if let Err(error) = protocol.extended(message).await {
                    is_skipping = true;
                    protocol.fail(error).await?;
                }
                protocol.wire.flush_if_full().await?;
            }
        }
    }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(state::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

fn no_statement(name: &str) -> SqlError {
    SqlError::new(state::INVALID_SQL_STATEMENT_NAME, format!("prepared statement \"{name}\" does not exist"))
}

fn cursor_of<'a>(portals: &'a mut HashMap<String, Portal>, name: &str) -> Result<&'a mut Cursor> {
    portals.get_mut(name).and_then(|portal| portal.cursor.as_mut()).ok_or_else(|| no_portal(name))
}

impl Protocol<'_> {
    /// Waits for the next message. Fails if the session stays idle for too long, which is sooner while it holds
    /// unfetched rows.
    async fn receive(&mut self) -> Result<Frontend> {
        let holds_rows = self.portals.values().flat_map(|portal| &portal.cursor).any(|cursor| !cursor.is_exhausted());
        let limit = if holds_rows { IDLE_CURSOR_TIMEOUT } else { IDLE_TIMEOUT };
        let received = tokio::time::timeout(limit, self.wire.receive(MAX_MESSAGE_BYTES)).await;
        received
            .map_err(|_| SqlError::fatal(state::IDLE_SESSION_TIMEOUT, format!("the session was idle for {limit:?}")))?
    }

    /// Reports the settings that have changed, and sends `ReadyForQuery`. Outside a transaction, it first ends the
    /// implicit one.
    async fn ready(&mut self) -> Result<()> {
        if self.status == TransactionStatus::Idle {
            self.end_transaction();
        }
        let settings = self.session.settings.all();
        for (name, value) in settings.iter().filter(|setting| !self.reported.contains(setting)) {
            self.wire.put(ParameterStatus::new((*name).to_owned(), value.clone()))?;
        }
        self.reported = settings;
        self.wire.put(ReadyForQuery::new(self.status))?;
        self.wire.flush().await
    }

    /// Sends an error to the client, and marks an open transaction as failed. A fatal error is returned instead, to end
    /// the session.
    async fn fail(&mut self, error: SqlError) -> Result<()> {
        if error.is_fatal {
            return Err(error);
        }
        if self.status == TransactionStatus::Transaction {
            self.status = TransactionStatus::Error;
        }
        self.wire.send_error(&error).await
    }

    /// Ends the transaction: closes all portals except `WITH HOLD` cursors, and drops the values of `SET LOCAL`.
    fn end_transaction(&mut self) {
        self.status = TransactionStatus::Idle;
        self.portals.retain(|_, portal| portal.is_held);
        self.session.settings.end_transaction();
    }

    /// Fails if the user may no longer query, or if the current transaction has failed. `COMMIT` and `ROLLBACK` are
    /// always allowed, so that the client can leave such a transaction.
    fn admit(&self, command: &Command) -> Result<()> {
        if let Command::Session(
            SessionCommand::Commit | SessionCommand::Rollback | SessionCommand::Savepoint("ROLLBACK"),
        ) = command
        {
            return Ok(());
        }
        self.session.user.authorize()?;
        if self.status == TransactionStatus::Error {
            return Err(SqlError::new(state::IN_FAILED_SQL_TRANSACTION, "the transaction has failed: send ROLLBACK"));
        }
        Ok(())
    }

    /// Handles a message of the simple query protocol: binds, describes and executes each statement in `sql` through
    /// the unnamed portal (`""`). A text without statements counts as one empty command.
    async fn simple(&mut self, sql: &str) -> Result<()> {
        let sources = statements(sql)?;
        for index in 0..sources.len().max(1) {
            let statement = Statement::new(sources.get(index).map_or(Ok(Command::Empty), Command::of)?);
            self.bind(String::new(), statement, Vec::new(), Formats::default()).await?;
            self.describe_portal("")?;
            self.execute("", usize::MAX).await?;
        }
        Ok(())
    }

    /// Handles one message of the extended query protocol.
    async fn extended(&mut self, message: Frontend) -> Result<()> {
        match message {
            Frontend::Parse(parse) => self.parse(parse).await,
            Frontend::Bind(bind) => {
                let statement = self.statement(bind.statement_name.as_deref().unwrap_or_default())?;
                let parameters = statement.decode(&bind, &self.session.settings.zone())?;
                let formats = Formats(bind.result_column_format_codes);
                self.bind(bind.portal_name.unwrap_or_default(), statement, parameters, formats).await?;
                self.wire.put(BindComplete::new())
            }
            Frontend::Describe(describe) => {
                let name = describe.name.unwrap_or_default();
                let has_rows = match describe.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => self.describe_statement(&name).await?,
                    _ => self.describe_portal(&name)?,
                };
                if has_rows { Ok(()) } else { self.wire.put(NoData::new()) }
            }
            Frontend::Execute(execute) => {
                // A `max_rows` of zero or less means no limit.
                let limit = usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0).unwrap_or(usize::MAX);
                self.execute(&execute.name.unwrap_or_default(), limit).await
            }
            Frontend::Close(close) => {
                let name = close.name.unwrap_or_default();
                match close.target_type {
                    TARGET_TYPE_BYTE_STATEMENT => drop(self.statements.remove(&name)),
                    _ => drop(self.portals.remove(&name)),
                }
                self.wire.put(CloseComplete::new())
            }
            Frontend::Flush(_) => self.wire.flush().await,
            _ => Err(violation("expected a message of the simple or the extended query protocol")),
        }
    }

    fn statement(&self, name: &str) -> Result<Arc<Statement>> {
        self.statements.get(name).cloned().ok_or_else(|| no_statement(name))
    }

    /// Handles `Parse`: prepares a statement and stores it under its name, within the memory limit. The unnamed
    /// statement is replaced.
    async fn parse(&mut self, parse: Parse) -> Result<()> {
        let name = parse.name.unwrap_or_default();
        if name.is_empty() {
            self.statements.remove("");
        } else if self.statements.contains_key(&name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(SqlError::new(state::DUPLICATE_PREPARED_STATEMENT, message));
        }
        let command = match &statements(&parse.query)?[..] {
            [] => Command::Empty,
            [source] => Command::of(source)?,
            _ => return Err(SqlError::new(state::SYNTAX_ERROR, "a prepared statement cannot hold several statements")),
        };
        self.admit(&command)?;
        let statement =
            Statement::prepare(command, &parse.type_oids, name.len() + parse.query.len(), &self.session).await?;
        let bytes = statement.bytes + self.statements.values().map(|statement| statement.bytes).sum::<usize>();
        if !name.is_empty() && bytes > MAX_PREPARED_BYTES {
            let limit = format!("prepared statements take more than {MAX_PREPARED_BYTES} bytes; DEALLOCATE some");
            return Err(SqlError::limit(limit));
        }
        self.prepared.resize(bytes)?;
        self.statements.insert(name, statement);
        self.wire.put(ParseComplete::new())
    }

    /// Creates the portal `name` for a statement. A query already runs here, and the portal holds its result.
    async fn bind(
        &mut self,
        name: String,
        statement: Arc<Statement>,
        values: Vec<Value>,
        formats: Formats,
    ) -> Result<()> {
        self.admit(&statement.command)?;
        let cursor = match &statement.command {
            Command::Copy(select) => {
                // `COPY` sends no types. Clients decode its bytes by the description of the bare query.
                let fields = self.session.describe(select, &statement.types).await?;
                let mut cursor = self.session.open(select, &statement.types, values).await?;
                cursor.fields = fields;
                Some(cursor)
            }
            Command::Select(select) | Command::Declare { select, .. } => {
                Some(self.session.open(select, &statement.types, values).await?)
            }
            Command::Show(name) => Some(self.session.show(name.as_deref())?),
            _ => None,
        };
        for warning in cursor.iter().flat_map(|cursor| &cursor.warnings) {
            self.wire.warn(warning)?;
        }
        self.add_portal(name, Portal { statement, formats, cursor, is_described: false, is_held: false })
    }

    /// Stores a portal. A named one must be new and within the limit on cursors; the unnamed one is replaced.
    fn add_portal(&mut self, name: String, portal: Portal) -> Result<()> {
        if !name.is_empty() && self.portals.contains_key(&name) {
            return Err(SqlError::new(state::DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        if !name.is_empty() && self.portals.keys().filter(|name| !name.is_empty()).count() >= MAX_PORTALS {
            return Err(SqlError::limit(format!("{MAX_PORTALS} cursors are open; CLOSE one")));
        }
        self.portals.insert(name, portal);
        Ok(())
    }

    /// Sends the descriptions of a prepared statement's parameters and result columns. Returns whether it has result
    /// columns.
    async fn describe_statement(&mut self, name: &str) -> Result<bool> {
        let statement = self.statement(name)?;
        self.admit(&statement.command)?;
        let fields = match &statement.command {
            Command::Select(select) => Some(self.session.describe(select, &statement.types).await?),
            Command::Show(name) => Some(self.session.show(name.as_deref())?.fields),
            Command::Fetch { cursor, .. } => Some(cursor_of(&mut self.portals, cursor)?.fields.clone()),
            _ => None,
        };
        self.wire
            .put(ParameterDescription::new(statement.parameters.iter().map(|parameter| parameter.oid).collect()))?;
        let Some(fields) = fields else { return Ok(false) };
        self.wire.put(Formats::default().describe(&fields))?;
        *statement.described() = Described::Statement(fields);
        Ok(true)
    }

    /// Sends the description of a portal's result columns. Returns false, and sends nothing, if its statement has none.
    fn describe_portal(&mut self, name: &str) -> Result<bool> {
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        portal.is_described = true;
        let statement = portal.statement.clone();
        let formats = portal.formats.clone();
        let cursor = match &statement.command {
            Command::Select(_) | Command::Show(_) => {
                let cursor = cursor_of(&mut self.portals, name)?;
                // Keep the types that were described for the whole statement. Otherwise remember this portal's types.
                match &mut *statement.described() {
                    Described::Statement(fields) => cursor.fields.clone_from(fields),
                    other => *other = Described::Portal(cursor.fields.clone()),
                }
                cursor
            }
            Command::Fetch { cursor, .. } => cursor_of(&mut self.portals, cursor)?,
            _ => return Ok(false),
        };
        self.wire.put(formats.describe(&cursor.fields))?;
        Ok(true)
    }

    /// Executes a portal and sends at most `limit` rows. Ends with the command's tag, such as `SELECT 5`, or with
    /// `PortalSuspended` if rows remain.
    async fn execute(&mut self, name: &str, limit: usize) -> Result<()> {
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let statement = portal.statement.clone();
        let formats = portal.formats.clone();
        // If the client did not ask for a description of this portal, it expects the types that it last received.
        let was_described = std::mem::replace(&mut portal.is_described, true);
        if !was_described
            && let Some(cursor) = &mut portal.cursor
            && let Described::Portal(fields) | Described::Statement(fields) = &*statement.described()
        {
            cursor.fields.clone_from(fields);
        }
        self.admit(&statement.command)?;
        let zone = self.session.settings.zone();
        let tag = match &statement.command {
            Command::Empty => return self.wire.put(EmptyQueryResponse::new()),
            command @ (Command::Select(_) | Command::Show(_)) => {
                let cursor = cursor_of(&mut self.portals, name)?;
                let count = cursor.send(self.wire, limit, &formats, &zone).await?;
                if !cursor.is_exhausted() {
                    return self.wire.put(PortalSuspended::new());
                }
                if matches!(command, Command::Show(_)) { "SHOW".into() } else { format!("SELECT {count}") }
            }
            Command::Copy(_) => format!("COPY {}", cursor_of(&mut self.portals, name)?.copy(self.wire, &zone).await?),
            Command::Fetch { cursor, count } => {
                let cursor = cursor_of(&mut self.portals, cursor)?;
                format!("FETCH {}", cursor.send(self.wire, *count, &formats, &zone).await?)
            }
            Command::Declare { cursor, is_held, select } => {
                // The query has already run at `Bind`, so move its portal under the name of the cursor.
                let portal = self.portals.remove(name).ok_or_else(|| no_portal(name))?;
                let statement = Statement::new(Command::Select(select.clone()));
                self.add_portal(cursor.clone(), Portal { statement, is_held: *is_held, ..portal })?;
                "DECLARE CURSOR".into()
            }
            Command::Session(command) => self.change_session(command)?.into(),
        };
        self.wire.put(CommandComplete::new(tag))
    }

    /// Executes a command that changes the session, such as `BEGIN`, `SET` or `CLOSE`. Returns the tag for its
    /// `CommandComplete` message.
    fn change_session(&mut self, command: &SessionCommand) -> Result<&'static str> {
        let settings = &mut self.session.settings;
        Ok(match command {
            SessionCommand::Accepted(tag) => tag,
            SessionCommand::Begin { wants_snapshot } => {
                if *wants_snapshot {
                    self.wire.warn(NO_SNAPSHOTS)?;
                }
                self.status = TransactionStatus::Transaction;
                "BEGIN"
            }
            SessionCommand::Commit | SessionCommand::Rollback => {
                // As in PostgreSQL, committing a failed transaction reports a rollback.
                let commits = *command == SessionCommand::Commit && self.status != TransactionStatus::Error;
                self.end_transaction();
                if commits { "COMMIT" } else { "ROLLBACK" }
            }
            SessionCommand::Savepoint(_) if self.status == TransactionStatus::Idle => {
                return Err(SqlError::new(
                    state::NO_ACTIVE_SQL_TRANSACTION,
                    "savepoints need a transaction: send BEGIN",
                ));
            }
            SessionCommand::Savepoint(tag) => {
                // Rolling back to a savepoint makes a failed transaction usable again.
                self.status = TransactionStatus::Transaction;
                tag
            }
            SessionCommand::Set { name, value, is_local } => settings.set(name, value, *is_local).map(|()| "SET")?,
            SessionCommand::Reset(Some(name)) => settings.set(name, "default", false).map(|()| "RESET")?,
            SessionCommand::Reset(None) => {
                settings.reset();
                "RESET"
            }
            SessionCommand::Discard => {
                settings.reset();
                (self.statements, self.portals) = Default::default();
                "DISCARD ALL"
            }
            SessionCommand::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| no_statement(name))?;
                "DEALLOCATE"
            }
            SessionCommand::Deallocate(None) => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            SessionCommand::Close(Some(name)) => {
                self.portals.remove(name).ok_or_else(|| no_portal(name))?;
                "CLOSE CURSOR"
            }
            SessionCommand::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
        })
    }
}
