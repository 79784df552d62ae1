//! Tests the parts of the SQL dialect that cannot be compared with PostgreSQL: SQLite's own syntax, refused statements,
//! use of indexes, limits, and the statements that client tools send.

use std::time::Duration;

use fluvial_kinds::catalog::TABLES;
use jiff::tz::TimeZone;
use proptest::prelude::*;
use rusqlite::Connection;

use super::command::Command;
use super::syntax::statements;
use super::translator::{Context, Rules};
use crate::dialect::Translation;
use crate::error::{Result, SqlError, state};
use crate::query::{Limits, Query, ResultSet};
use crate::{functions, system, values};

pub(super) fn context(rules: Rules) -> Context {
    Context::new(TABLES, rules, "o'neil", "2026-03-01T23:30:00Z".parse().unwrap())
}

/// Returns an in-memory database with the catalog's tables and indexes, filled by the SQL statements in `rows`.
pub(super) fn catalog(rows: &str) -> Connection {
    let database = Connection::open_in_memory().unwrap();
    functions::register(&database, &|| false).unwrap();
    for table in TABLES {
        let columns: Vec<_> =
            table.columns.iter().map(|column| format!("\"{}\" {}", column.name, column.kind.declared())).collect();
        database.execute_batch(&format!("CREATE TABLE {} ({})", table.name, columns.join(", "))).unwrap();
        for (at, index) in table.indexes.iter().enumerate() {
            database
                .execute_batch(&format!("CREATE INDEX {0}_{at} ON {0} ({1})", table.name, index.join(", ")))
                .unwrap();
        }
    }
    database.execute_batch(rows).unwrap();
    database
}

fn run(database: &Connection, translation: Translation, context: &Context) -> Result<ResultSet> {
    let limits = Limits { time: Duration::from_secs(60), rows: 10_000, bytes: 1 << 24 };
    let query = Query {
        translation,
        cancelled: Default::default(),
        parameters: Some(Vec::new()),
        limits,
        memory: Default::default(),
    };
    if query.translation.is_introspection {
        return system::run(&query, context, &[]);
    }
    let result = database.prepare(&query.translation.sql).and_then(|mut statement| query.collect(&mut statement));
    result.map_err(|error| SqlError::of_sqlite(error.to_string()))?
}

/// Runs `sql` and returns a line of column names and a line for each row, with values as the PostgreSQL port sends
/// them.
pub(super) fn answer(database: &Connection, sql: &str, context: &Context) -> Result<String> {
    let ResultSet { columns, rows, .. } = run(database, Translation::of(sql, context, &[])?, context)?;
    let mut lines = vec![Vec::new(); rows.len() + 1];
    for (at, (name, kind)) in columns.into_iter().enumerate() {
        let kind = values::column_type(kind, rows.iter().map(|row| &row[at]));
        lines[0].push(name);
        for (line, row) in lines[1..].iter_mut().zip(&rows) {
            let bytes = values::encode(&row[at], kind, false, &context.zone);
            line.push(bytes.map_or("NULL".into(), |bytes| String::from_utf8_lossy(&bytes).into_owned()));
        }
    }
    Ok(lines.iter().map(|line| line.join("|")).collect::<Vec<_>>().join("\n"))
}

fn datasets() -> Connection {
    catalog(
        r#"INSERT INTO datasets (namespace, name, files, labels, created_at) VALUES
           ('n', 'a_b', 7, '{"n":"2"}', '2020-01-01T12:00:00Z'), ('n', 'AxB', 0, '{}', '2020-01-01T12:00:00.55Z'),
           ('m', 'École', NULL, '{}', '2020-01-01T12:00:00.5Z')"#,
    )
}

#[test]
fn sqlites_statements_get_sqlites_names_and_values() {
    let database = datasets();
    let context = context(Rules::Sqlite);
    for sql in [
        "SELECT d.*, labels->>'$.n' + 1, 'it''s; $1', x'00', 0x10, 1e-3, ~1, [name], `files`, NAME FROM datasets d",
        "WITH n(i) AS (VALUES (1) UNION SELECT i+1 FROM n LIMIT 3) SELECT count( * ) FILTER(WHERE i>1), 'ü' 'a' FROM n",
        "SELECT name, 7 / files, files%-2, CAST(files / 2.0 AS INTEGER), upper(name), substr(name, -2) FROM datasets ORDER BY files",
        "SELECT sum(files) / 2, round(2.5), 1.0 || '', sum(files > 0) AS Some, max(files) at FROM datasets HAVING Some",
        "SELECT name FROM datasets WHERE name LIKE 'a_b' AND name NOT GLOB 'A*' OR name REGEXP 'le$' LIMIT 1, 5",
        "SELECT files IS NOT 7, files ISNULL, files NOT NULL, files IS DISTINCT FROM 0, files==-0, 1 IN () FROM datasets",
        "SELECT name, date(created_at, \"+1 day\"), strftime('%Y', created_at) - 1 FROM datasets WHERE namespace = \"n\"",
        "SELECT * FROM (SELECT files, name FROM datasets) JOIN (SELECT name, 1, 1 FROM datasets) USING (name)",
        "SELECT key, value, (SELECT name FROM datasets), coalesce(checked_at, 'never') FROM datasets, json_each(labels)",
        "SELECT iif(1, 1 || 2 * 3, 0), 1 = files > 3, CAST(files AS nvarchar(1)), CAST('7.5' AS tinyint) FROM datasets",
        "SELECT sum(files) OVER (ORDER BY (name) ROWS 1 PRECEDING EXCLUDE CURRENT ROW), \
         count(*) OVER (w GROUPS CURRENT ROW EXCLUDE TIES) FROM datasets WINDOW w AS (ORDER BY namespace)",
        "SELECT 1 UNION SELECT 2 INTERSECT SELECT 2",
        "SELECT count(*) FROM datasets a CROSS JOIN datasets b ON a.name = b.name",
        "SELECT user, time, count, groups FROM audit",
    ] {
        let mut unchanged = Translation::default();
        unchanged.sql = sql.into();
        let translated = Translation::of(sql, &context, &[]).unwrap_or_else(|error| panic!("{sql}: {error}"));
        let [found, expected] = [translated, unchanged].map(|statement| {
            let ResultSet { columns, rows, .. } = run(&database, statement, &context).unwrap();
            (columns.into_iter().map(|(name, _)| name).collect::<Vec<_>>(), rows)
        });
        assert_eq!(found, expected, "{sql}");
    }
}

#[test]
fn the_spelling_chooses_the_rules_before_the_endpoint_does() {
    let database = datasets();
    let postgres = "count\n1";
    let sqlite = "count(*)\n2";
    for (condition, expected) in [
        ("true", [postgres, sqlite]),
        ("created_at < current_date - 7", [postgres; 2]),
        ("name ILIKE '%'", [postgres; 2]),
        ("name GLOB '*'", [sqlite; 2]),
        ("name GLOB '*' /* PostgreSQL */", [postgres; 2]),
        ("name ILIKE '%' /*sqlite*/", [sqlite; 2]),
        ("name <> '/* sqlite */'", [postgres, sqlite]),
        ("datetime(created_at) < now()", [sqlite; 2]),
    ] {
        let sql = format!("SELECT count(*) FROM datasets WHERE name LIKE 'a%' AND {condition}");
        assert_eq!(
            [Rules::Postgres, Rules::Sqlite].map(|rules| answer(&database, &sql, &context(rules)).unwrap()),
            expected,
            "{sql}"
        );
    }
}

#[test]
fn today_is_that_of_the_sessions_zone() {
    let context = Context { zone: TimeZone::get("Asia/Tokyo").unwrap(), ..context(Rules::Postgres) };
    let found = answer(&datasets(), "SELECT current_date - 7 d, now(), current_user u", &context).unwrap();
    assert_eq!(found, "d|now|u\n2026-02-23|2026-03-02 08:30:00+09|o'neil");
}

#[test]
fn times_compare_by_their_instant_however_they_are_written() {
    let database = datasets();
    for condition in [
        "created_at < datetime('2020-01-01 13:00')",
        "D.CREATED_AT /* ü */ <= DateTime ('2020-01-01 11:00', '+1 hour')",
        "datetime(trim('2020-01-01 13:00')) > created_at",
        "created_at BETWEEN datetime('2020-01-01 11:00') AND datetime('2020-01-01 13:00')",
        "datetime('2020-01-01 12:00') BETWEEN created_at AND d.created_at",
        "created_at < current_timestamp AND created_at > '2020-01-01T11:00:00Z'",
        "created_at < '2020-01-01 23:00:00' AND d.\"created_at\" = '2020-01-01 12:00'",
        "created_at = '2020-01-01T14:00:00+02:00' AND created_at < '2020-01-01T12:00:00.5Z'",
        "created_at > '2020-01-01' AND created_at < '2020-01-02' AND created_at > '2020'",
        "max(created_at) < datetime('2020-01-01 13:00')",
        "max(created_at) OVER (ORDER BY 1, 2) < datetime('2020-01-01 13:00')",
        "coalesce(NULL, created_at)NOT BETWEEN '2020-01-01 13:00' AND '2020-01-02'",
        "(SELECT a < b FROM (SELECT created_at AS a, datetime('2020-01-01 13:00') AS b))",
        "(SELECT created_at FROM (SELECT 1), (SELECT 2)) < (SELECT '2020-01-01 13:00')",
        "(SELECT previous < '2020-01-01 13:00' FROM (SELECT created_at AS previous))",
        "CASE WHEN 1 THEN created_at END < date(created_at) || ' 13:00'",
        "created_at IN ('2020-01-01 12:00', 'x') AND created_at IS datetime(created_at)",
        "max(created_at, '2020-01-01 13:00') LIKE '%13:00'",
        "json_object('t', created_at) ->> 't' < '2020-01-01 13:00'",
        "(1, created_at) = (1, created_at) AND lower('A') = upper('a') COLLATE NOCASE",
        "length('it''s created_at < datetime(') = 27",
        "(SELECT max(created_at) FROM datasets) LIKE '%.55Z'",
        "(SELECT name FROM datasets t ORDER BY 'a', t.created_at DESC) = 'AxB'",
    ] {
        let sql = format!("SELECT {condition} AS it FROM datasets d WHERE name = 'a_b'");
        assert_eq!(answer(&database, &sql, &context(Rules::Sqlite)).as_deref(), Ok("it\nt"), "{condition}");
    }
}

#[test]
fn lookups_joins_and_pages_use_indexes() {
    let database = datasets();
    for rest in [
        "JOIN homes h ON h.namespace = d.namespace AND h.dataset = d.name WHERE d.name = 'a' AND created_at > '2020-01-01'",
        "WHERE (namespace, name) > ('a', 'b') ORDER BY namespace, name LIMIT 5",
        "WHERE name IN ($1, $2::text)",
    ] {
        for rules in [Rules::Postgres, Rules::Sqlite] {
            let plan =
                answer(&database, &format!("EXPLAIN QUERY PLAN SELECT * FROM datasets d {rest}"), &context(rules))
                    .unwrap();
            assert!(
                plan.lines().skip(1).all(|step| step.contains("SEARCH") && step.contains("USING INDEX")),
                "{rest}: {plan}"
            );
        }
    }
}

#[test]
fn parameters_take_the_type_of_their_place() {
    let sql = "WITH t AS (SELECT max(created_at) newest, count(*) AS n FROM datasets) SELECT * FROM t \
               WHERE newest NOT BETWEEN $1 AND now() + $2 AND n IN ($3, 1) AND n = ANY($4) AND lower($5) = '' LIMIT $6";
    let parameters = Translation::of(sql, &context(Rules::Postgres), &[]).unwrap().parameters;
    assert_eq!(parameters.iter().map(|kind| kind.oid()).collect::<Vec<_>>(), [1184, 1186, 20, 1016, 25, 20]);
}

#[test]
fn what_would_be_misread_is_refused() {
    let database = datasets();
    for (expression, expected) in [
        ("\"nmae\"", "no such column: nmae"),
        (":name", "parameters are $1"),
        ("$0", "parameters are $1"),
        ("'x'::int", "not a valid integer"),
        ("created_at - 7", "interval '7 days'"),
        ("created_at > unixepoch() - 60", "extract(epoch"),
        ("avg(created_at)", "extract(epoch"),
        ("CAST(created_at AS integer)", "extract(epoch"),
        ("substr(created_at, 1, 10) - 1", "unixepoch(x)"),
        ("now() AT TIME ZONE 'CET'", "Europe/Berlin"),
        ("repeat('x', 2000000000)", "too large"),
        ("generate_series(1, 2000000000)", "too large"),
    ] {
        for rules in [Rules::Postgres, Rules::Sqlite] {
            let found = answer(&database, &format!("SELECT {expression} FROM datasets"), &context(rules));
            assert!(found.as_ref().is_err_and(|error| error.message.contains(expected)), "{expression}: {found:?}");
        }
    }
    for sql in ["BEGIN ISOLATION LEVEL SERIALIZABLE", "FETCH BACKWARD 1 FROM c", "COPY datasets FROM STDIN"] {
        assert_eq!(Command::of(&statements(sql).unwrap()[0]).unwrap_err().state, state::FEATURE_NOT_SUPPORTED, "{sql}");
    }
}

#[test]
fn deep_and_growing_statements_end_at_a_limit() {
    let nested = |before: &str, after: &str, times| {
        Translation::of(
            &format!("SELECT {}1{}", before.repeat(times), after.repeat(times)),
            &context(Rules::Postgres),
            &[],
        )
    };
    for (before, after, times) in [("(", ")", 23), ("- ", "", 46), ("(SELECT ", ")", 15), ("", "+1", 400)] {
        nested(before, after, times).unwrap();
    }
    for (before, after, times) in
        [("(", ")", 200), ("", "+1", 32_000), ("", " UNION SELECT 1", 600), ("least(1,", ")", 30)]
    {
        assert_eq!(nested(before, after, times).unwrap_err().state, state::PROGRAM_LIMIT_EXCEEDED, "{before}{after}");
    }
}

#[test]
fn a_function_of_a_large_value_does_not_start_after_the_deadline() {
    let database = Connection::open_in_memory().unwrap();
    functions::register(&database, &|| true).unwrap();
    let error = database.query_row("SELECT fv_upper(fv_repeat('x', 5000))", [], |_| Ok(())).unwrap_err();
    assert_eq!(error.sqlite_error_code(), Some(rusqlite::ErrorCode::OperationInterrupted));
}

#[test]
fn the_opening_statements_of_client_programs_are_answered() {
    let database = datasets();
    for case in include_str!("tools.sql").split("\n\n") {
        let (sql, expected) = case.split_once("-- has: ").unwrap_or((case, ""));
        let mut found = String::new();
        for source in statements(sql).unwrap() {
            if let Some(select) = Command::of(&source).unwrap().select() {
                found = answer(&database, select, &context(Rules::Postgres))
                    .unwrap_or_else(|error| panic!("{select}: {error}"));
            }
        }
        assert!(found.contains(expected.trim()), "{sql}: {found:.2000}");
    }
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(sql in "(select )?(select |from |case |end |as |set |declare |cast|pg_index|::|[ e1ü.,;$'\"()\\[\\]\\\\/*-]){0,16}") {
        let _ = Translation::of(&sql, &context(Rules::Sqlite), &[]);
        statements(&sql).iter().flatten().for_each(|source| drop(Command::of(source)));
    }
}
