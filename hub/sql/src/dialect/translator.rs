//! The state of a translation, and the conversions between types that all its parts need.

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::table::Table;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rusqlite::types::Value;

use super::syntax::{Source, too_deep};
use crate::error::{Result, SqlError, state};
use crate::functions::cast::cast;
use crate::functions::collations::{INTERVAL_COLLATION, TIME_COLLATION};
use crate::types::Type;

/// The PostgreSQL version whose system tables are imitated. Newer clients adapt their queries to this version.
pub(crate) const SERVER_VERSION: &str = concat!("14.0 (Fluvial ", env!("CARGO_PKG_VERSION"), ")");
/// The maximum length of a translated statement, which SQLite must be configured to accept.
pub const MAX_TRANSLATED_BYTES: u32 = 512 * 1024;
/// The limit on the text generated for all parts of a statement together. A translation can repeat an operand, so
/// nested expressions can grow exponentially.
const MAX_WRITTEN_BYTES: usize = 32 * 1024 * 1024;
const MAX_DEPTH: usize = 500;

/// Which database's behaviour applies where both accept a statement but differ: the order of NULLs, case sensitivity in
/// `LIKE`, division, casts and the names of columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    Postgres,
    Sqlite,
}

/// The session state that a statement can depend on, such as the user, the current time and the time zone.
#[derive(Debug, Clone)]
pub struct Context {
    pub(crate) tables: &'static [Table],
    /// The rules for a statement that uses no syntax specific to PostgreSQL or to SQLite.
    pub(crate) rules: Rules,
    pub(crate) user: String,
    pub(crate) now: Timestamp,
    pub(crate) zone: TimeZone,
    pub(crate) database: String,
    pub(crate) process: i32,
}

impl Context {
    /// Creates the context of a session in the time zone UTC.
    pub fn new(tables: &'static [Table], rules: Rules, user: &str, now: Timestamp) -> Self {
        Self { tables, rules, user: user.into(), now, zone: TimeZone::UTC, database: "fluvial".into(), process: 0 }
    }
}

/// A translated expression. Its text needs no further parentheses as an operand.
#[derive(Debug, Clone)]
pub(super) struct Typed {
    pub sql: String,
    pub kind: Type,
    pub origin: Origin,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Origin {
    Computed,
    Collated,
    /// A column of a catalog table, with its name in that table.
    Column(&'static str),
    /// A string literal. Like NULL and parameters, it takes the type that its context requires.
    Literal(String),
    Null,
    Parameter(usize),
}

impl Typed {
    pub fn new(sql: impl Into<String>, kind: Type) -> Self {
        Self { sql: sql.into(), kind, origin: Origin::Computed }
    }

    pub fn literal(text: &str) -> Self {
        Self { sql: sql_literal(text), kind: Type::Text, origin: Origin::Literal(text.into()) }
    }

    /// Whether this is a string literal, NULL or a parameter, whose type depends on where it is used.
    pub fn is_untyped(&self) -> bool {
        matches!(self.origin, Origin::Literal(_) | Origin::Null | Origin::Parameter(_))
    }

    /// The expression's SQL with the collation that is needed to compare, sort or group its values.
    pub fn collated(&self) -> String {
        match self.kind {
            _ if self.origin == Origin::Collated => self.sql.clone(),
            Type::Time => format!("{} COLLATE {TIME_COLLATION}", self.sql),
            Type::Interval => format!("{} COLLATE {INTERVAL_COLLATION}", self.sql),
            _ => self.sql.clone(),
        }
    }

    /// Returns a value of the same type whose SQL text is `sql`, such as the name of a column that holds this value.
    /// The result counts as typed even if this value is a literal, NULL or a parameter.
    pub fn known_as(&self, sql: String) -> Self {
        Self { sql, kind: self.kind, origin: if self.is_untyped() { Origin::Computed } else { self.origin.clone() } }
    }
}

/// The columns of a table or a query.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    pub known: Vec<(String, Typed)>,
    /// Whether there are further columns that the translator does not know, and only SQLite can resolve.
    pub is_open: bool,
}

impl Columns {
    /// The index of the column `name`. An exact match is preferred to one that differs in case.
    pub fn position(&self, name: &str) -> Option<usize> {
        let exact = self.known.iter().position(|(known, _)| known == name);
        exact.or_else(|| self.known.iter().position(|(known, _)| known.eq_ignore_ascii_case(name)))
    }

    pub fn get(&self, name: &str) -> Option<&Typed> {
        self.position(name).map(|at| &self.known[at].1)
    }

    pub fn append(&mut self, other: Self) {
        self.known.extend(other.known);
        self.is_open |= other.is_open;
    }
}

/// The tables and columns that the expressions of one `SELECT` can refer to.
#[derive(Default)]
pub(super) struct Scope {
    pub tables: Vec<(String, Columns)>,
    /// The columns that `*` expands to in this `SELECT`.
    pub all: Columns,
    pub aliases: Columns,
    /// The SQL of the columns that are indexed and cannot be NULL. SQLite can use the index to sort by them.
    pub keys: Vec<String>,
    /// The grouping keys, while a `ROLLUP` or `GROUPING SETS` query is being translated.
    pub grouped: Vec<GroupingKey>,
    /// How often the current condition has referred to a version column so far.
    pub versions: usize,
}

/// A key of `ROLLUP` or `GROUPING SETS`.
#[derive(Debug, Clone)]
pub(super) struct GroupingKey {
    pub sql: String,
    /// Whether the grouping set that is being translated contains this key.
    pub is_in_set: bool,
}

/// A translated query, table or select list: its SQL for SQLite, and the columns that it yields.
pub(super) struct Relation {
    pub sql: String,
    pub columns: Columns,
}

impl Relation {
    /// Wraps the query in a `SELECT`, so that further clauses can follow it.
    pub fn wrapped(self) -> Self {
        Self { sql: format!("SELECT * FROM ({})", self.sql), columns: self.columns }
    }
}

/// A common table expression, defined by `WITH`.
pub(super) struct Common {
    pub name: String,
    pub sql_name: String,
    pub columns: Columns,
}

/// The features that the translation has found in a statement so far.
#[derive(Default)]
pub(super) struct Found {
    pub postgres_spelling: bool,
    pub sqlite_spelling: bool,
    pub catalog_table: bool,
    pub system_table: bool,
    pub indirect_version: bool,
}

pub(super) struct Translator<'a> {
    pub source: &'a Source<'a>,
    pub context: &'a Context,
    pub rules: Rules,
    pub parameters: Vec<Type>,
    pub scope: Scope,
    /// The scopes of the enclosing queries, with the innermost last.
    pub outer: Vec<Scope>,
    pub commons: Vec<Common>,
    pub found: Found,
    depth: usize,
    written: usize,
}

/// Quotes a name with backticks. With double quotes, SQLite would treat an unknown name as a string.
pub(super) fn quote_name(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The SQL of the items, separated by commas.
pub(super) fn joined(items: &[Typed]) -> String {
    items.iter().map(|item| item.sql.as_str()).collect::<Vec<_>>().join(", ")
}

/// Fails with an error that says that `what` is not supported, and what to write instead.
pub(super) fn refuse<T>(what: &dyn std::fmt::Display, instead: &str) -> Result<T> {
    Err(SqlError::unsupported(format!("{:.80} is not supported: write {instead}", what.to_string())))
}

/// The error for a function or operator `what` that does not accept the types of `operands`.
pub(super) fn mismatch(what: &str, operands: &[Typed]) -> SqlError {
    let kinds: Vec<String> = operands.iter().map(|operand| operand.kind.to_string()).collect();
    let instead = match operands.iter().any(|operand| operand.kind.is_temporal()) {
        true => "a cast, an interval such as interval '7 days', or extract(epoch from x) for seconds",
        false => "the arguments that it takes in PostgreSQL, with casts such as x::bigint or x::text",
    };
    SqlError::new(state::UNDEFINED_FUNCTION, format!("{what} does not take ({}): write {instead}", kinds.join(", ")))
}

impl<'a> Translator<'a> {
    pub fn new(source: &'a Source<'a>, context: &'a Context, rules: Rules, parameters: Vec<Type>) -> Self {
        let (scope, outer, commons, found) = Default::default();
        Self { source, context, rules, parameters, scope, outer, commons, found, depth: 0, written: 0 }
    }

    pub fn is_postgres(&self) -> bool {
        self.rules == Rules::Postgres
    }

    /// Whether the statement, as far as it is translated, uses system tables and no catalog table.
    pub fn is_introspection(&self) -> bool {
        self.found.system_table && !self.found.catalog_table
    }

    /// Enters a nested part of the statement. Fails if the nesting is too deep.
    pub fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err(too_deep()) } else { Ok(()) }
    }

    /// Leaves a nested part, and counts its translated text towards the size limit.
    pub fn leave(&mut self, sql: &str) -> Result<()> {
        self.depth -= 1;
        self.count(sql.len())
    }

    /// Adds `bytes` to the text generated so far. Fails if this part, or all parts together, are too large.
    pub fn count(&mut self, bytes: usize) -> Result<()> {
        self.written += bytes;
        if bytes > MAX_TRANSLATED_BYTES as usize || self.written > MAX_WRITTEN_BYTES { Err(too_deep()) } else { Ok(()) }
    }

    /// The session's time zone as an SQL literal.
    pub fn zone(&self) -> String {
        sql_literal(self.context.zone.iana_name().unwrap_or("UTC"))
    }

    /// Parses the text of a literal as the type `kind`, and returns it as an SQLite constant. For time types, `now`,
    /// `today`, `yesterday` and `tomorrow` are resolved with the session's clock.
    pub fn constant(&self, text: &str, kind: Type) -> Result<Typed> {
        let Context { now, zone, .. } = self.context;
        let today = || zone.to_datetime(*now).date();
        let (text, from) = match text {
            "now" if kind == Type::Time => (format!("{now:.6}"), Type::Text),
            "now" if kind.is_time() => (format!("{now:.6}"), Type::Time),
            "today" if kind.is_time() => (today().to_string(), Type::Date),
            "yesterday" if kind.is_time() => (today().yesterday().unwrap_or_default().to_string(), Type::Date),
            "tomorrow" if kind.is_time() => (today().tomorrow().unwrap_or_default().to_string(), Type::Date),
            _ => (text.to_owned(), Type::Text),
        };
        let sql = match cast(text.into(), from, kind, zone)? {
            Value::Null => "NULL".into(),
            Value::Integer(number) => format!("({number})"),
            // SQLite has no literal for infinity, but reads 9e999 as that.
            Value::Real(number) => format!("({number:?})").replace("inf", "9e999"),
            Value::Text(text) => sql_literal(&text),
            Value::Blob(bytes) => format!("x'{}'", hex::encode(bytes)),
        };
        Ok(Typed::new(sql, kind))
    }

    /// Converts a value to `target_type`. A literal is parsed now, a parameter takes that type, and anything else is
    /// cast at run time if necessary.
    pub fn convert(&mut self, value: Typed, target_type: Type) -> Result<Typed> {
        if target_type == Type::Unknown {
            return Ok(value);
        }
        let source_type = value.kind;
        match &value.origin {
            Origin::Literal(text) => return self.constant(text, target_type),
            Origin::Parameter(index) => self.parameters[*index] = target_type,
            _ if source_type == target_type => return Ok(value),
            _ if (source_type.is_temporal() && target_type.is_number())
                || (source_type.is_number() && target_type.is_temporal()) =>
            {
                let alternatives = "extract(epoch from x), to_timestamp(seconds) or n * interval '1 second'";
                return refuse(&format!("a cast from {source_type} to {target_type}"), alternatives);
            }
            _ => {}
        }
        // No run-time cast is needed for NULL or a parameter, nor for a number that the new type holds unchanged.
        let is_unchanged = value.is_untyped()
            || (source_type.is_integer() && matches!(target_type, Type::Small | Type::Integer | Type::Numeric(_)))
            || (source_type.is_number() && target_type == Type::Numeric(None));
        let runtime_cast =
            || format!("fv_cast({}, {}, {}, {})", value.sql, source_type.code(), target_type.code(), self.zone());
        Ok(Typed::new(if is_unchanged { value.sql.clone() } else { runtime_cast() }, target_type))
    }

    /// Converts alternative values, such as the results of a `CASE`, to one common type, and returns that type. It is
    /// `Unknown` if the values keep mixed types.
    pub fn unify(&mut self, values: &mut [Typed]) -> Result<Type> {
        let known_types = values.iter().filter(|value| !value.is_untyped()).map(|value| value.kind);
        let Some(mut common_type) = known_types.reduce(Type::common) else {
            return Ok(if values.iter().any(|value| value.kind == Type::Text) { Type::Text } else { Type::Unknown });
        };
        for value in values {
            match &value.origin {
                // If a literal does not fit the type, allow mixed types as SQLite does, as in `coalesce(finished_at,
                // 'never')`.
                Origin::Literal(text) if self.constant(text, common_type).is_err() => common_type = Type::Unknown,
                Origin::Literal(_) if !self.is_postgres() && common_type.is_number() => common_type = Type::Unknown,
                // A parameter always takes the common type. Literals and times are converted only under PostgreSQL's
                // rules.
                Origin::Parameter(_) => *value = self.convert(value.clone(), common_type)?,
                _ if !self.is_postgres() => {}
                Origin::Literal(_) => *value = self.convert(value.clone(), common_type)?,
                _ if common_type.is_time() => *value = self.convert(value.clone(), common_type)?,
                _ => {}
            }
        }
        Ok(common_type)
    }
}
