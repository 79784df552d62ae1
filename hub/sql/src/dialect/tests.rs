//! Translation and type prediction. The real clients are in `tests/tests/sql_clients.rs`.

use fluvial_kinds::catalog::TABLES;
use proptest::prelude::*;

use super::command::{Command, Select};
use super::syntax::statements;
use super::translate::Context;
use crate::error::{Result, state};
use crate::types::Type;

fn commands(sql: &str) -> Result<Vec<Command>> {
    let context = Context { user: "o'neil".into(), database: "fluvial".into(), process: 1, tables: TABLES };
    statements(sql)?.iter().map(|terms| Command::of(terms, &context)).collect()
}

fn select(sql: &str) -> Select {
    commands(sql).unwrap()[0].select().unwrap().clone()
}

#[test]
fn sqlites_dialect_is_left_alone() {
    for sql in [
        "SELECT d.*, labels->>'$.a', 'it''s; $1::x', x'00', 1e-3, ~1, [a b], \"a\"\"b\" FROM datasets d",
        "WITH n(i) AS (VALUES (1)) SELECT count(*) FILTER(WHERE i>0), CASE WHEN i THEN 'ü' END FROM n",
        "SELECT version, user, CAST(size AS REAL) AS pg_size FROM files, audit",
    ] {
        let select = select(sql);
        assert_eq!((select.sql.as_str(), select.is_introspection), (sql, false));
    }
}

#[test]
fn the_syntax_of_drivers_is_translated() {
    for (sql, expected) in [
        ("SELECT name::text FROM fluvial.\"public\".datasets", "SELECT CAST(name AS TEXT) AS \"name\" FROM datasets"),
        ("SELECT current_user u, E'a\\\\b\\''", "SELECT 'o''neil' u, 'a\\b'''"),
        ("SELECT a > timestamp '2020-01-01'", "SELECT a > '2020-01-01T00:00:00Z'"),
        ("SELECT a=ANY($2)", "SELECT a IN (SELECT value FROM json_each(?2))"),
        ("SELECT a > b - interval '2 weeks'", "SELECT a > datetime(b, '-14 days')"),
        ("SELECT CAST('2020-01-01 01:00+01' AS timestamp with time zone)", "SELECT '2020-01-01T00:00:00Z'"),
    ] {
        assert_eq!(select(sql).sql, expected);
    }
}

#[test]
fn types_are_predicted_through_aliases_and_from_comparisons() {
    let select = select(
        "WITH t AS (SELECT max(created_at) newest, sum(total_bytes) AS n FROM datasets) \
         SELECT newest, n / 1e9, coalesce(n, 0), n ->> 1 FROM t \
         WHERE newest NOT BETWEEN $1 AND $2 AND n IN ($3, 1) AND n = ANY($4) AND lower($5) LIMIT $6",
    );
    let mut columns = [(); 4].map(|()| (String::new(), None));
    select.predict(&mut columns);
    assert_eq!(columns.map(|(_, kind)| kind), [Some(Type::Time), Some(Type::Real), Some(Type::Integer), None]);
    assert_eq!(select.parameters, [1184, 1184, 20, 1016, 25, 20]);
}

#[test]
fn what_would_be_misread_is_refused() {
    for (sql, expected) in [
        ("SELECT :name", state::SYNTAX_ERROR),
        ("SELECT $0", state::SYNTAX_ERROR),
        ("SELECT 'x'::int", state::INVALID_TEXT_REPRESENTATION),
        ("SELECT '1 day'::interval", state::UNDEFINED_OBJECT),
        ("SELECT now() - interval '1 day 2 hours'", state::FEATURE_NOT_SUPPORTED),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", state::FEATURE_NOT_SUPPORTED),
        ("FETCH BACKWARD 1 FROM c", state::FEATURE_NOT_SUPPORTED),
        (&"(".repeat(10_000), state::PROGRAM_LIMIT_EXCEEDED),
    ] {
        assert_eq!(commands(sql).unwrap_err().state, expected, "{sql}");
    }
}

#[test]
fn the_deepest_statement_fits_the_stack() {
    select(&format!("SELECT {}1{}", "abs(".repeat(48), ")::int::int::int".repeat(48)));
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(sql in "(select |from |case |end |as |set |declare |cast|pg_index|::|[ e1ü.,;$'\"()\\[\\]\\\\/*-]){0,16}") {
        let _ = commands(&sql);
    }
}
