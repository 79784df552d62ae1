//! Distinguishes queries from the commands that only change the session.

use super::syntax::{Source, listed};
use crate::error::{Result, SqlError, state};

pub(crate) const NO_SNAPSHOTS: &str = "only READ COMMITTED is supported: each statement sees the newest catalog";
const WRITES: &str = "insert update delete merge replace truncate create alter drop grant revoke comment vacuum analyze \
                      reindex refresh lock";

/// A statement from a client. In variants with an optional name, `None` means `ALL`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Command {
    Empty,
    Select(String),
    /// A query whose rows are sent in the binary format of `COPY`, as DuckDB, ADBC and ConnectorX ask for them.
    Copy(String),
    Show(Option<String>),
    Declare {
        cursor: String,
        is_held: bool,
        select: String,
    },
    Fetch {
        cursor: String,
        count: usize,
    },
    Session(SessionCommand),
}

/// A statement that changes the session and returns no rows.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SessionCommand {
    Begin {
        wants_snapshot: bool,
    },
    Commit,
    Rollback,
    /// `SAVEPOINT`, `RELEASE` or `ROLLBACK TO`, with its command tag. There are no writes to undo.
    Savepoint(&'static str),
    /// A command that is accepted but has no effect, with its command tag.
    Accepted(&'static str),
    Set {
        name: String,
        value: String,
        is_local: bool,
    },
    Reset(Option<String>),
    Discard,
    Deallocate(Option<String>),
    Close(Option<String>),
}

impl Command {
    /// Classifies a statement by its words. Writes and unsupported commands are errors, and anything unrecognised is
    /// taken for a query.
    pub fn of(source: &Source<'_>) -> Result<Self> {
        let words = source.words();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        if let Some(command) = SessionCommand::of(&words)? {
            return Ok(Self::Session(command));
        }
        Ok(match words[..] {
            ["show", ref name @ ..] => Self::Show(unless_all(&setting(name))),
            ["declare", cursor, ..] => {
                let options = words.split(|word| *word == "for").next().unwrap_or_default();
                if options.contains(&"binary") {
                    return Err(SqlError::unsupported("BINARY cursors are not supported: ask for the format in FETCH"));
                }
                let select = source.part(options.len() + 1..words.len());
                Self::Declare { cursor: cursor.into(), is_held: options.ends_with(&["with", "hold"]), select }
            }
            ["fetch", ref direction @ .., cursor] => Self::Fetch { cursor: cursor.into(), count: count(direction)? },
            ["copy", "(", ref query @ .., ")", "to", "stdout", "(", "format", "binary", ")"]
            | ["copy", "(", ref query @ .., ")", "to", "stdout", "with", "(", "format", "binary", ")"]
            | ["copy", "(", ref query @ .., ")", "to", "stdout", "with", "binary"] => {
                Self::Copy(source.part(2..query.len() + 2))
            }
            ["copy", ..] => {
                return Err(SqlError::unsupported(
                    "only COPY (SELECT …) TO STDOUT (FORMAT binary) is supported: use `psql --csv` or `fluvial catalog export`",
                ));
            }
            [verb, ..] if listed(verb, "prepare execute move listen notify call do") => {
                return Err(SqlError::unsupported(format!("{} is not supported", verb.to_uppercase())));
            }
            [verb, ..] if listed(verb, WRITES) => {
                let message = format!("cannot execute {}: the catalog is read-only", verb.to_uppercase());
                return Err(SqlError::new(state::READ_ONLY_SQL_TRANSACTION, message));
            }
            _ => Self::Select(source.part(0..words.len())),
        })
    }

    /// The text of the query that this command runs, if it has one.
    pub fn select(&self) -> Option<&str> {
        match self {
            Self::Select(select) | Self::Copy(select) | Self::Declare { select, .. } => Some(select),
            _ => None,
        }
    }
}

impl SessionCommand {
    /// Parses a command that only changes the session. Returns `None` for any other statement.
    fn of(words: &[&str]) -> Result<Option<Self>> {
        Ok(Some(match *words {
            ["begin", ..] | ["start", "transaction", ..] => {
                // Accept `REPEATABLE READ`, because DuckDB starts every transaction with it. The session gets `READ
                // COMMITTED` and a warning.
                check_isolation(words, "serializable")?;
                Self::Begin { wants_snapshot: words.contains(&"repeatable") }
            }
            ["set", "transaction", ..] | ["set", "session", "characteristics", ..] => {
                check_isolation(words, "serializable repeatable snapshot").map(|()| Self::Accepted("SET"))?
            }
            ["commit" | "end"] | ["commit" | "end", "work" | "transaction"] => Self::Commit,
            ["rollback" | "abort"] | ["rollback" | "abort", "work" | "transaction"] => Self::Rollback,
            ["rollback", "to", _, ..] | ["rollback", _, "to", _, ..] => Self::Savepoint("ROLLBACK"),
            ["savepoint", _] => Self::Savepoint("SAVEPOINT"),
            ["release", _, ..] => Self::Savepoint("RELEASE"),
            ["unlisten", _] => Self::Accepted("UNLISTEN"),
            // The flag says whether the setting is local to the transaction.
            ["set", "local", ref rest @ ..] => set(rest, true)?,
            ["set", "session", ref rest @ ..] | ["set", ref rest @ ..] => set(rest, false)?,
            ["reset", ref name @ ..] => Self::Reset(unless_all(&setting(name))),
            ["discard", "all"] => Self::Discard,
            ["deallocate", name] | ["deallocate", "prepare", name] => Self::Deallocate(unless_all(name)),
            ["close", name] => Self::Close(unless_all(name)),
            _ => return Ok(None),
        }))
    }
}

/// The given name, or `None` for `ALL`.
fn unless_all(name: &str) -> Option<String> {
    (name != "all").then(|| name.to_owned())
}

/// Fails if the statement has one of the space-separated words in `refused`, which ask for unsupported isolation
/// levels.
fn check_isolation(words: &[&str], refused: &str) -> Result<()> {
    if words.iter().any(|word| listed(word, refused)) {
        return Err(SqlError::unsupported(NO_SNAPSHOTS));
    }
    Ok(())
}

/// The canonical name of a setting. Some settings have a second spelling, such as `TIME ZONE`.
fn setting(words: &[&str]) -> String {
    match words {
        ["time", "zone"] => "timezone".into(),
        ["transaction", "isolation", "level"] => "transaction_isolation".into(),
        ["names"] => "client_encoding".into(),
        ["schema"] => "search_path".into(),
        _ => words.join("_"),
    }
}

/// Parses the words after `SET`, `SET SESSION` or `SET LOCAL`. Changing the user is refused.
fn set(words: &[&str], is_local: bool) -> Result<SessionCommand> {
    let (name, value) = match words {
        ["role" | "authorization", ..] => {
            return Err(SqlError::unsupported("to be another user, connect with their token"));
        }
        ["time", "zone", value @ ..] => (&words[..2], value),
        [_, "to" | "=", value @ ..] | ["names" | "schema", value @ ..] => (&words[..1], value),
        _ => return Err(SqlError::new(state::SYNTAX_ERROR, "syntax error: expected SET name = value")),
    };
    Ok(SessionCommand::Set { name: setting(name), value: value.concat(), is_local })
}

/// Parses how many rows a `FETCH` asks for, from the words before the cursor's name. `ALL` gives `usize::MAX`, and any
/// direction but forward is refused.
fn count(direction: &[&str]) -> Result<usize> {
    let words: Vec<&str> = direction.iter().copied().filter(|word| !listed(word, "forward next from in")).collect();
    let count = match words[..] {
        [] => Some(1),
        ["all"] => Some(usize::MAX),
        [count] => count.parse().ok(),
        _ => None,
    };
    count.ok_or_else(|| SqlError::unsupported(format!("FETCH {}: cursors only move forward", words.join(" "))))
}
