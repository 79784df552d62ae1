//! Translates one statement. Its spelling decides whether PostgreSQL's or SQLite's rules apply.

use super::signatures::SQLITE_ONLY;
use super::syntax::{Source, listed, statements};
use super::translator::{Context, Relation, Rules, Translator};
use crate::error::{Result, SqlError, state};
use crate::types::Type;

/// Statements with more tokens than this are translated on their own stack. A syntax tree can be as deep as its
/// statement is long, and even dropping the tree recurses.
const FEW_TOKENS: usize = 48;
const STACK_BYTES: usize = 64 * 1024 * 1024;

/// A statement that has been translated for SQLite.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Translation {
    pub sql: String,
    /// Whether a version column appears in `HAVING`, or inside an expression in `WHERE` or `ON`. SQLite does not pass
    /// such a condition down to the table scan.
    pub has_indirect_version: bool,
    /// Whether the statement runs on the system tables.
    pub(crate) is_introspection: bool,
    pub(crate) parameters: Vec<Type>,
    columns: Vec<(String, Type)>,
}

impl Translation {
    /// The type of the result column with this index and name, if the translator has inferred one.
    pub(crate) fn column_type(&self, at: usize, name: &str) -> Option<Type> {
        // Fall back to a search by name: after a `*` over columns that the translator does not know, the positions are
        // unreliable.
        let found = self.columns.get(at).into_iter().chain(&self.columns).find(|(known, _)| known == name);
        found.map(|(_, kind)| *kind).filter(|kind| *kind != Type::Unknown)
    }

    /// The type that a result column's text or integers represent, such as a time or a boolean. `None` for plain
    /// values.
    pub fn logical_type(&self, at: usize, name: &str) -> Option<&'static str> {
        match self.column_type(at, name)? {
            Type::Boolean => Some("boolean"),
            Type::Array(_) => Some("array"),
            kind => (kind.is_temporal() || kind == Type::Json).then(|| kind.info().name),
        }
    }

    /// Whether the statement only compares columns and constants, so that no row can cause an error or affect the
    /// running time.
    pub fn only_compares(&self) -> bool {
        super::plain::only_compares(&self.sql)
    }

    /// Translates a statement. `parameters` has the parameter types that the client specified.
    pub(crate) fn of(sql: &str, context: &Context, parameters: &[Type]) -> Result<Self> {
        // Anything but a single query is passed on unchanged, so that SQLite and its authorizer report what is wrong
        // with it.
        let pass_through = || Ok(Self { sql: sql.into(), ..Self::default() });
        let [source] = &statements(sql)?[..] else { return pass_through() };
        // Skip a leading `EXPLAIN` or `EXPLAIN QUERY PLAN`.
        let query_start =
            (0..3).take_while(|index| listed(source.token(*index), ["explain", "query", "plan"][*index])).count();
        if !listed(source.token(query_start), "select with values table (") {
            return pass_through();
        }
        let translate = || Self::of_query(source, query_start, context, parameters);
        if source.len() <= FEW_TOKENS {
            return translate();
        }

        // A long statement can nest deeply, so translate it on a thread with a large stack.
        let spawn_result = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, translate);
            thread.map(std::thread::ScopedJoinHandle::join)
        });
        let join_result = spawn_result
            .map_err(|error| SqlError::new(state::INSUFFICIENT_RESOURCES, format!("starting a thread: {error}")))?;
        join_result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Translates the query that begins at token `start`. If the first pass finds spelling that calls for the other
    /// database's rules, the query is translated again with those.
    fn of_query(source: &Source<'_>, start: usize, context: &Context, parameters: &[Type]) -> Result<Self> {
        // A comment such as `/* sqlite */` chooses the rules. Without one, a call of an SQLite-only function does.
        let calls_sqlite_function =
            (1..source.len()).any(|index| source.token(index) == "(" && listed(source.token(index - 1), SQLITE_ONLY));
        let rules_from_comment =
            source.written_for.map(|name| if name == "sqlite" { Rules::Sqlite } else { Rules::Postgres });
        let chosen_rules = match rules_from_comment {
            None if calls_sqlite_function => Some(Rules::Sqlite),
            rules => rules,
        };
        let query = source.query(start, chosen_rules == Some(Rules::Sqlite))?;
        let first_rules = chosen_rules.unwrap_or(context.rules);
        let mut translator = Translator::new(source, context, first_rules, parameters.to_vec());
        let mut result = translator.query(&query, None);

        // If the rules are still open, the syntax that the first pass found chooses them. SQLite's syntax wins.
        let chosen_rules = match chosen_rules {
            None if translator.found.sqlite_spelling => Some(Rules::Sqlite),
            None if translator.found.postgres_spelling => Some(Rules::Postgres),
            rules => rules,
        };
        if let Some(rules) = chosen_rules.filter(|rules| *rules != first_rules) {
            translator = Translator::new(source, context, rules, parameters.to_vec());
            result = translator.query(&query, None);
        }
        let Relation { sql, columns } = result?;
        Ok(Self {
            sql: if start == 0 { sql } else { format!("{} {sql}", source.text(0..start)) },
            has_indirect_version: translator.found.indirect_version,
            is_introspection: translator.is_introspection(),
            parameters: translator.parameters,
            columns: columns.known.into_iter().map(|(name, value)| (name, value.kind)).collect(),
        })
    }
}

/// Translates a statement that has no parameters and reads no system table.
///
/// # Errors
/// If it is invalid, too large, or not part of the dialect.
pub fn translate(sql: &str, context: &Context) -> Result<Translation> {
    let translation = Translation::of(sql, context, &[])?;
    if translation.is_introspection {
        return Err(SqlError::unsupported(
            "the system tables are only on the PostgreSQL port: use `fluvial query --schema`",
        ));
    }
    if !translation.parameters.is_empty() {
        return Err(SqlError::new(
            state::UNDEFINED_PARAMETER,
            "a parameter has no value: write the value in its place",
        ));
    }
    Ok(translation)
}
