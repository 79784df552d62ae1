//! Rewrites the PostgreSQL syntax that drivers and tools put into a query. Everything else stays as written.

use fluvial_base::table::Table;
use rusqlite::types::Value;

use super::introspection;
use super::syntax::{MAX_SQL_BYTES, Node, Term, identifier, listed, select_list};
use crate::error::{Result, SqlError, state};
use crate::types::Type;
use crate::values;

/// The version whose system tables are imitated. Newer clients adapt their queries to it.
pub(crate) const SERVER_VERSION: &str = concat!("14.0 (Fluvial ", env!("CARGO_PKG_VERSION"), ")");

/// What a statement can learn about its session.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub user: String,
    pub database: String,
    pub process: i32,
    pub tables: &'static [Table],
}

pub(super) struct Translator<'a> {
    pub context: &'a Context,
    pub is_introspection: bool,
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Puts the arguments in the place of `#0`, `#1` and so on.
fn expand(template: &str, argument: impl Fn(usize) -> Result<String>) -> Result<String> {
    let mut pieces = template.split('#');
    let mut sql = pieces.next().unwrap_or_default().to_owned();
    for (digit, rest) in pieces.map(|piece| piece.split_at(1)) {
        sql.extend([&argument(digit.parse().unwrap_or_default())?, rest]);
    }
    Ok(sql)
}

/// The modifier of `datetime()` that adds or subtracts an interval.
fn modifier(is_negative: bool, interval: &str) -> Result<String> {
    let parsed = interval.trim().split_once(' ').and_then(|(count, unit)| {
        let count = i64::from(count.parse::<i32>().ok()?) * if is_negative { -1 } else { 1 };
        match unit.trim().to_ascii_lowercase().trim_end_matches('s') {
            "week" => Some(format!("'{:+} days'", count * 7)),
            unit => listed(unit, "second minute hour day month year").then(|| format!("'{count:+} {unit}s'")),
        }
    });
    parsed.ok_or_else(|| {
        SqlError::unsupported(format!("interval '{interval}': give one number and unit, as in '30 days'"))
    })
}

impl Translator<'_> {
    pub fn terms(&self, terms: &[Term]) -> Result<String> {
        if self.is_introspection
            && let Some(sql) = introspection::known_answer(terms)
        {
            return Ok(sql);
        }
        // A rewritten column gets the name that PostgreSQL would give it.
        let columns = select_list(terms).into_iter().filter_map(|item| match item {
            ([term], None) if self.is_renamed(term) => Some(term),
            _ => None,
        });
        let mut renamed = columns.peekable();
        let (mut sql, mut previous_start, mut at) = (String::new(), 0, 0);
        while let Some(term) = terms.get(at) {
            if let [sign, word, Term { node: Node::Text(interval), .. }, ..] = &terms[at..]
                && sign.is("+ -")
                && word.is("interval")
            {
                let time = sql.split_off(previous_start);
                sql += &format!(" datetime({}, {})", time.trim_start(), modifier(sign.is("-"), interval)?);
                at += 3;
                continue;
            }
            let (text, count) = match self.operator(&terms[..at], &terms[at..])? {
                Some(rewritten) => rewritten,
                None => (self.term(term)?, 1),
            };
            previous_start = sql.len();
            let would_merge = sql.ends_with(char::is_alphanumeric) && text.starts_with(char::is_alphanumeric);
            sql.extend([if at > 0 && (term.spaced || would_merge) { " " } else { "" }, &text]);
            if let Some(name) = renamed.next_if(|column| std::ptr::eq(*column, term)).and_then(Term::name) {
                sql += &format!(" AS \"{}\"", name.replace('"', "\"\""));
            }
            if sql.len() > MAX_SQL_BYTES {
                return Err(SqlError::limit(format!("it has more than {MAX_SQL_BYTES} bytes in SQLite's dialect")));
            }
            at += count;
        }
        Ok(sql)
    }

    fn is_renamed(&self, term: &Term) -> bool {
        matches!(term.node, Node::Cast(..))
            || (self.is_introspection && matches!(term.node, Node::Call(..)))
            || self.session_value(term).is_some()
    }

    /// Rewrites the operator at the start of `rest`, and returns how many terms that replaces.
    fn operator(&self, before: &[Term], rest: &[Term]) -> Result<Option<(String, usize)>> {
        let set = |inner: &[Term]| {
            let template = if select_list(inner).is_empty() { "(SELECT value FROM json_each(#0))" } else { "(#0)" };
            let is_literal = matches!(inner, [Term { node: Node::Text(_), .. }]);
            expand(template, |_| if is_literal { self.cast(inner, "text[]") } else { self.terms(inner) })
        };
        Ok(Some(match rest {
            [equals, any @ Term { node: Node::Call(_, inner), .. }, ..] if equals.is("=") && any.calls("any") => {
                (format!("IN {}", set(inner)?), 2)
            }
            [differs, all, Term { node: Node::Group(inner), .. }, ..] if differs.is("<> !=") && all.is("all") => {
                (format!("NOT IN {}", set(inner)?), 3)
            }
            [kind, Term { node: Node::Text(_), .. }, ..] if kind.is("timestamp timestamptz date") => {
                (self.cast(&rest[1..2], &kind.name().unwrap_or_default())?, 2)
            }
            [word, ..] if word.is("ilike") => ("LIKE".into(), 1),
            [tilde, ..] if tilde.is("~") && before.last().is_some_and(Term::is_operand) => ("REGEXP".into(), 1),
            [tilde, ..] if tilde.is("!~") => ("NOT REGEXP".into(), 1),
            _ if !self.is_introspection => return Ok(None),
            [word, _, ..] if word.is("collate") => (String::new(), 2),
            [call @ Term { node: Node::Call(_, inner), .. }, ..] if call.calls("operator") => match inner.last() {
                Some(symbol) if symbol.is("~") => ("REGEXP".into(), 1),
                Some(symbol) => (self.term(symbol)?, 1),
                None => return Ok(None),
            },
            [like, pattern, after @ ..]
                if like.is("like") && !after.first().is_some_and(|next| next.is("escape ||")) =>
            {
                (format!("LIKE {} ESCAPE '\\'", self.term(pattern)?), 2)
            }
            _ => return Ok(None),
        }))
    }

    fn session_value(&self, term: &Term) -> Option<String> {
        Some(match term {
            _ if term.is("current_user session_user current_role") => quote(&self.context.user),
            _ if term.is("current_catalog") || term.calls("current_database") => quote(&self.context.database),
            _ if term.is("current_schema") || term.calls("current_schema") => quote("public"),
            _ if term.calls("version") => quote(&format!("PostgreSQL {SERVER_VERSION}, with SQLite's dialect")),
            _ if term.calls("pg_backend_pid") => self.context.process.to_string(),
            _ if term.calls("now") => "datetime('now', 'subsec')".into(),
            _ => return None,
        })
    }

    fn term(&self, term: &Term) -> Result<String> {
        if let Some(value) = self.session_value(term) {
            return Ok(value);
        }
        Ok(match &term.node {
            Node::Name(parts) => self.name(parts),
            Node::Call(parts, inner) => self.call(&self.name(parts), inner)?,
            Node::Text(text) => quote(text),
            Node::Literal(text) | Node::Symbol(text) => text.clone(),
            Node::Parameter(number) => format!("?{number}"),
            Node::Group(inner) => format!("({})", self.terms(inner)?),
            Node::Case(inner) => format!("CASE {} END", self.terms(inner)?),
            Node::Cast(operand, name) => self.cast(std::slice::from_ref(operand), name)?,
            Node::Subscript(word, items) if word.is("array") => format!("json_array({})", self.terms(items)?),
            Node::Subscript(array, index) => format!("({} ->> ({} - 1))", self.term(array)?, self.terms(index)?),
        })
    }

    /// A name without its database and schema.
    fn name(&self, parts: &[String]) -> String {
        let schemas = if self.is_introspection { "pg_catalog information_schema" } else { "pg_catalog public" };
        let schema = parts[..parts.len() - 1].iter().position(|part| listed(&identifier(part), schemas));
        parts[schema.map_or(0, |at| at + 1)..].join(".")
    }

    fn call(&self, name: &str, inner: &[Term]) -> Result<String> {
        if let Some(template) = introspection::function(name).filter(|_| self.is_introspection) {
            let argument = |number| inner.split(|term| term.is(",")).nth(number);
            return expand(template, |number| argument(number).map_or(Ok("NULL".into()), |terms| self.terms(terms)));
        }
        if let [field, from, time @ ..] = inner
            && listed(name, "extract")
            && field.is("epoch")
            && from.is("from")
        {
            return Ok(format!("unixepoch({})", self.terms(time)?));
        }
        // SQLite would cast a time to a number: its year.
        if listed(name, "cast")
            && let Some(at) = inner.iter().rposition(|term| term.is("as"))
            && let Some(target) = inner.get(at + 1).and_then(Term::name)
            && listed(&target, "timestamp timestamptz date regclass")
        {
            return self.cast(&inner[..at], &target);
        }
        Ok(format!("{name}({})", self.terms(inner)?))
    }

    fn cast(&self, operand: &[Term], target: &str) -> Result<String> {
        let sql = self.terms(operand)?;
        let literal = if let [Term { node: Node::Text(text), .. }] = operand { Some(text) } else { None };
        if self.is_introspection && target.starts_with("reg") {
            // A name becomes an OID, and an OID stays one.
            let is_name = literal.is_some() || matches!(operand, [Term { node: Node::Parameter(_), .. }]);
            let template = introspection::function(&format!("to_{target}")).filter(|_| is_name);
            return expand(template.unwrap_or("#0"), |_| Ok(sql.clone()));
        }
        let unknown = || SqlError::new(state::UNDEFINED_OBJECT, format!("type \"{target}\" does not exist in Fluvial"));
        let invalid = || SqlError::new(state::INVALID_TEXT_REPRESENTATION, format!("{sql} is not a valid {target}"));
        let kind = Type::named(target.trim_end_matches("[]")).ok_or_else(unknown)?;
        if target.ends_with("[]") {
            let Some(text) = literal else { return Ok(sql) };
            return values::text_array(text, kind).map(|json| quote(&json)).ok_or_else(invalid);
        }
        let value = literal.map(|text| values::from_text(text, kind).ok_or_else(invalid)).transpose()?;
        Ok(match (kind, value) {
            _ if target == "date" => format!("date({sql})"),
            (Type::Time, Some(Value::Text(time))) => quote(&time),
            (Type::Boolean, Some(Value::Integer(truth))) => truth.to_string(),
            (Type::Bytes, Some(Value::Blob(bytes))) => format!("x'{}'", hex::encode(bytes)),
            // Times are text already, and `datetime()` would round them.
            (Type::Time, _) => format!("({sql})"),
            (Type::Boolean, _) => format!("({sql} <> 0)"),
            (Type::Bytes, _) => format!("CAST({sql} AS BLOB)"),
            (Type::Integer, _) => format!("CAST({sql} AS INTEGER)"),
            (Type::Real, _) => format!("CAST({sql} AS REAL)"),
            (Type::Text, _) => format!("CAST({sql} AS TEXT)"),
        })
    }
}
