//! Errors as PostgreSQL clients know them: an SQLSTATE and a message.

/// The SQLSTATEs in use, under PostgreSQL's names.
pub mod state {
    pub const WARNING: &str = "01000";
    pub const CONNECTION_FAILURE: &str = "08006";
    pub const PROTOCOL_VIOLATION: &str = "08P01";
    pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
    pub const DATA_EXCEPTION: &str = "22000";
    pub const DIVISION_BY_ZERO: &str = "22012";
    pub const INVALID_PARAMETER_VALUE: &str = "22023";
    pub const INVALID_TEXT_REPRESENTATION: &str = "22P02";
    pub const READ_ONLY_SQL_TRANSACTION: &str = "25006";
    pub const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
    pub const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
    pub const INVALID_SQL_STATEMENT_NAME: &str = "26000";
    pub const INVALID_AUTHORIZATION_SPECIFICATION: &str = "28000";
    pub const INVALID_PASSWORD: &str = "28P01";
    pub const INVALID_CURSOR_NAME: &str = "34000";
    pub const INSUFFICIENT_PRIVILEGE: &str = "42501";
    pub const SYNTAX_ERROR: &str = "42601";
    pub const AMBIGUOUS_COLUMN: &str = "42702";
    pub const UNDEFINED_COLUMN: &str = "42703";
    pub const UNDEFINED_OBJECT: &str = "42704";
    pub const DATATYPE_MISMATCH: &str = "42804";
    pub const UNDEFINED_FUNCTION: &str = "42883";
    pub const UNDEFINED_TABLE: &str = "42P01";
    pub const UNDEFINED_PARAMETER: &str = "42P02";
    pub const DUPLICATE_CURSOR: &str = "42P03";
    pub const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
    pub const INSUFFICIENT_RESOURCES: &str = "53000";
    pub const TOO_MANY_CONNECTIONS: &str = "53300";
    pub const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
    pub const QUERY_CANCELED: &str = "57014";
    pub const CANNOT_CONNECT_NOW: &str = "57P03";
    pub const IDLE_SESSION_TIMEOUT: &str = "57P05";
    pub const IO_ERROR: &str = "58030";
    pub const INTERNAL_ERROR: &str = "XX000";
}

const EXCEEDS: &str = "the statement exceeds a limit: ";

pub type Result<T, E = SqlError> = std::result::Result<T, E>;

/// Why a statement or a session failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SqlError {
    pub state: &'static str,
    pub message: String,
    /// Whether this error ends the session, and not only the statement.
    pub is_fatal: bool,
}

impl SqlError {
    pub fn new(state: &'static str, message: impl Into<String>) -> Self {
        Self { state, message: message.into(), is_fatal: false }
    }

    pub fn fatal(state: &'static str, message: impl Into<String>) -> Self {
        Self { is_fatal: true, ..Self::new(state, message) }
    }

    /// The error for a statement that exceeds a size or complexity limit, which `limit` describes.
    pub(crate) fn limit(limit: impl std::fmt::Display) -> Self {
        Self::new(state::PROGRAM_LIMIT_EXCEEDED, format!("{EXCEEDS}{limit}"))
    }

    /// The limit that the statement exceeds, if that is the error.
    pub fn exceeded_limit(&self) -> Option<&str> {
        self.message.strip_prefix(EXCEEDS)
    }

    /// The error for a value that is invalid or cannot be computed.
    pub(crate) fn data(message: impl Into<String>) -> Self {
        Self::new(state::DATA_EXCEPTION, message)
    }

    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self::new(state::FEATURE_NOT_SUPPORTED, message)
    }

    /// Converts an SQLite error message to an error with the matching SQLSTATE. It goes by the message's wording,
    /// because SQLite has one error code for all invalid statements.
    pub fn of_sqlite(message: String) -> Self {
        let states = [
            ("no such table", state::UNDEFINED_TABLE),
            ("no such column", state::UNDEFINED_COLUMN),
            ("no such function", state::UNDEFINED_FUNCTION),
            ("wrong number of arguments", state::UNDEFINED_FUNCTION),
            ("division by zero", state::DIVISION_BY_ZERO),
            ("cannot modify", state::READ_ONLY_SQL_TRANSACTION),
            ("ambiguous column", state::AMBIGUOUS_COLUMN),
            ("syntax error", state::SYNTAX_ERROR),
            ("unrecognized token", state::SYNTAX_ERROR),
            ("incomplete input", state::SYNTAX_ERROR),
        ];
        let found = states.iter().find(|(text, _)| message.contains(text));
        Self::new(found.map_or(state::DATA_EXCEPTION, |(_, state)| state), message)
    }
}

impl From<std::io::Error> for SqlError {
    fn from(error: std::io::Error) -> Self {
        Self::fatal(state::CONNECTION_FAILURE, error.to_string())
    }
}

impl From<fluvial_base::memory::OverBudget> for SqlError {
    fn from(refusal: fluvial_base::memory::OverBudget) -> Self {
        Self::new(state::INSUFFICIENT_RESOURCES, refusal.to_string())
    }
}
