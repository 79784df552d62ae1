//! Query restrictions and limits, tested on a catalog with the store's layout.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arrow_array::Array as _;
use fluvial_kinds::kinds::fleet::cluster::CLOUD_LABEL;
use rusqlite::Connection;
use serde_json::json;

use super::*;

struct File {
    path: Mutex<PathBuf>,
    generation: AtomicU64,
}

impl CatalogSource for File {
    fn path(&self) -> PathBuf {
        self.path.lock().unwrap().clone()
    }
    fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }
}

/// Creates a catalog database at `path` with the tables and views of `fluvial-raft`, and fills the table `clusters`.
fn write_catalog(path: &Path, clusters: i64) {
    let db = Connection::open(path).unwrap();
    db.pragma_update(None, "journal_mode", "WAL").unwrap();
    db.execute_batch("CREATE TABLE fv_objects (key BLOB PRIMARY KEY, value BLOB NOT NULL)").unwrap();
    db.execute_batch("INSERT INTO fv_objects VALUES (x'61', x'62')").unwrap();
    for table in TABLES.iter().filter(|table| table.stored) {
        let typed = table.columns.iter().map(|column| format!("\"{}\" {}", column.name, column.kind.declared()));
        let typed = typed.collect::<Vec<_>>().join(", ");
        let name = table.name;
        let view = table.view_of(&format!("fv_row_{}", table.name));
        db.execute_batch(&format!(
            "CREATE TABLE fv_row_{name} (fv_key BLOB NOT NULL, {typed}); CREATE VIEW {name} AS {view};"
        ))
        .unwrap();
    }
    let labels = json!({ CLOUD_LABEL: "aws" }).to_string();
    for i in 0..clusters {
        db.execute(
            "INSERT INTO fv_row_clusters (fv_key, name, state, labels, capacity_bytes) VALUES (x'00', ?1, 'Ready', ?2, ?3)",
            rusqlite::params![format!("c{i}"), labels, i],
        )
        .unwrap();
    }
}

fn engine_with(dir: &Path, limits: Limits) -> (QueryEngine, Arc<File>) {
    let path = dir.join("catalog.db");
    write_catalog(&path, 3);
    let file = Arc::new(File { path: Mutex::new(path), generation: AtomicU64::new(0) });
    (QueryEngine::open(Arc::clone(&file) as Arc<dyn CatalogSource>, limits), file)
}

/// Returns query limits that allow only small results, but enough time that a busy machine causes no timeout.
fn small() -> Limits {
    Limits { time: Duration::from_secs(20), rows: 1000, bytes: 1024 * 1024, ..Limits::default() }
}

async fn text(engine: &QueryEngine, sql: &str, format: Format) -> String {
    String::from_utf8(engine.query(sql, format, &RowFilter::All).await.unwrap().bytes).unwrap()
}

#[tokio::test]
async fn every_format_shows_the_same_rows() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), small());
    let sql = "SELECT name, capacity_bytes, platform, 1.5 AS half FROM clusters ORDER BY name LIMIT 2";
    let rows: Value = serde_json::from_str(&text(&engine, sql, Format::Json).await).unwrap();
    let expected = json!([
        { "name": "c0", "capacity_bytes": 0, "platform": null, "half": 1.5 },
        { "name": "c1", "capacity_bytes": 1, "platform": null, "half": 1.5 },
    ]);
    assert_eq!(rows, expected);
    assert_eq!(text(&engine, sql, Format::Csv).await, "name,capacity_bytes,platform,half\nc0,0,,1.5\nc1,1,,1.5\n");
    let table: Value = serde_json::from_str(&text(&engine, sql, Format::Table).await).unwrap();
    let columns = json!([
        { "name": "name", "type": "text" }, { "name": "capacity_bytes", "type": "integer" },
        { "name": "platform", "type": "text" }, { "name": "half", "type": "" },
    ]);
    assert_eq!(table, json!({ "columns": columns, "rows": [["c0", 0, null, 1.5], ["c1", 1, null, 1.5]] }));
    let table: Value =
        serde_json::from_str(&text(&engine, "SELECT date '2026-03-01' - 1 AS d", Format::Table).await).unwrap();
    assert_eq!(
        table,
        json!({ "columns": [{ "name": "d", "type": "", "logicalType": "date" }], "rows": [["2026-02-28"]] })
    );
    let arrow = engine.query(sql, Format::Arrow, &RowFilter::All).await.unwrap().bytes;
    let mut reader = arrow_ipc::reader::StreamReader::try_new(arrow.as_slice(), None).unwrap();
    let batch = reader.next().unwrap().unwrap();
    let types: Vec<String> = batch.schema().fields().iter().map(|field| field.data_type().to_string()).collect();
    assert_eq!(types, ["Utf8", "Int64", "Utf8", "Float64"]);
    assert_eq!((batch.num_rows(), batch.column(2).null_count()), (2, 2));
}

#[tokio::test]
async fn empty_result_is_encoded_correctly() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), small());
    assert_eq!(text(&engine, "SELECT * FROM homes", Format::Json).await, "[\n]\n");
    assert_eq!(text(&engine, "SELECT uri, bytes FROM homes", Format::Csv).await, "uri,bytes\n");
    assert!(!engine.query("SELECT * FROM homes", Format::Arrow, &RowFilter::All).await.unwrap().bytes.is_empty());
}

#[tokio::test]
async fn ordinary_sql_works() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), small());
    for (sql, expected) in [
        ("SELECT count(*) AS n FROM clusters", "n\n3\n"),
        ("SELECT pow(2, 10) a, log10(1000) b, ln(0) c, floor(7) d", "a,b,c,d\n1024.0,3.0,,7\n"),
        ("SELECT name FROM clusters WHERE name REGEXP '^c[^01]$' OR platform REGEXP ''", "name\nc2\n"),
        ("SELECT date() < date()", "date() < date()\n0\n"),
        ("SELECT MAX(NAME) AS n FROM CLUSTERS", "n\nc2\n"),
        ("SELECT count(*) AS n FROM clusters WHERE labels ->> '$.\"fluvial.io/cloud\"' = 'aws'", "n\n3\n"),
        ("SELECT e.key AS k FROM clusters c, json_each(c.labels) e GROUP BY 1", "k\nfluvial.io/cloud\n"),
        ("WITH a AS (SELECT name FROM clusters) SELECT group_concat(name, '+') AS n FROM a", "n\nc0+c1+c2\n"),
        (
            "SELECT a.name, b.name FROM clusters a JOIN clusters b ON a.name < b.name ORDER BY 1, 2 LIMIT 1",
            "name,name_2\nc0,c1\n",
        ),
        ("SELECT state, sum(capacity_bytes) AS s FROM clusters GROUP BY state HAVING s > 0", "state,s\nReady,3\n"),
        ("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3) SELECT i FROM n", "i\n1\n2\n3\n"),
        (
            "SELECT upper(name) AS u FROM clusters WHERE name LIKE 'c%' AND name IN (SELECT name FROM clusters) LIMIT 1;",
            "u\nC0\n",
        ),
    ] {
        assert_eq!(text(&engine, sql, Format::Csv).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn anything_but_reading_public_tables_is_denied_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, file) = engine_with(dir.path(), small());
    for (sql, named) in [
        ("INSERT INTO fv_row_clusters (name) VALUES ('x')", "INSERT into fv_row_clusters"),
        ("DELETE FROM fv_row_clusters", "DELETE from fv_row_clusters"),
        ("UPDATE fv_row_clusters SET name = 'x'", "UPDATE of fv_row_clusters"),
        ("DROP TABLE fv_row_clusters", "DELETE from sqlite_master"),
        ("CREATE TABLE x (a)", "INSERT into sqlite_master"),
        ("CREATE TEMP TABLE x (a)", "INSERT into sqlite_temp_master"),
        ("ATTACH '/tmp/x' AS y", "ATTACH"),
        ("PRAGMA query_only = 0", "PRAGMA query_only"),
        ("PRAGMA hard_heap_limit = 1", "PRAGMA hard_heap_limit"),
        ("SELECT * FROM pragma_database_list", "pragma_database_list"),
        ("VACUUM INTO '/tmp/x'", "not a SELECT"),
        ("SELECT count(*) FROM fv_objects", "it reads fv_objects"),
        ("SELECT count(*) FROM sqlite_schema", "it reads sqlite_"),
        ("SELECT count(*) FROM FV_OBJECTS", "it reads"),
        ("BEGIN", "a transaction"),
        ("SAVEPOINT s", "a transaction"),
        ("SELECT load_extension('x')", "load_extension()"),
        ("SELECT fts3_tokenizer('x')", "fts3_tokenizer()"),
        ("SELECT value FROM fv_objects", "fv_objects.value"),
        ("SELECT fv_key FROM fv_row_clusters", "fv_row_clusters.fv_key"),
        ("SELECT name FROM fv_row_clusters", "fv_row_clusters.name"),
        ("WITH clusters AS (SELECT fv_key FROM fv_row_clusters) SELECT * FROM clusters", "fv_row_clusters.fv_key"),
        ("SELECT sql FROM sqlite_schema", "sqlite_master.sql"),
        ("SELECT * FROM dbstat", "dbstat"),
        ("SELECT 1; SELECT 2", "more than one statement"),
        ("SELECT 1; DROP TABLE fv_row_clusters", "DELETE from sqlite_master"),
        ("SELECT name FROM clusters WHERE name = ''; DELETE FROM fv_row_clusters --'", "DELETE from fv_row_clusters"),
    ] {
        match engine.query(sql, Format::Json, &RowFilter::All).await {
            Err(QueryError::Refused { what }) => assert!(what.contains(named), "{sql}: {what}"),
            other => panic!("{sql}: {other:?}"),
        }
    }
    let db = Connection::open(file.path()).unwrap();
    let left: i64 =
        db.query_row("SELECT count(*) FROM fv_row_clusters WHERE name LIKE 'c%'", [], |row| row.get(0)).unwrap();
    assert_eq!(left, 3);
    assert_eq!(text(&engine, "SELECT count(*) AS n FROM clusters", Format::Csv).await, "n\n3\n");
}

#[tokio::test]
async fn invalid_sql_error_names_the_problem() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), small());
    for (sql, named) in [
        ("SELEC 1", "syntax error"),
        ("SELECT nope FROM clusters", "no such column: nope; clusters has name, cloud"),
        ("SELECT 1 FROM nowhere", "no such table: nowhere; the tables are clusters, datasets"),
        ("SHOW TABLES", "fluvial query --schema"),
        ("SELECT 'a' REGEXP '('", "regex parse error"),
        ("", "empty"),
        ("-- a remark", "comment only"),
        ("SELECT '\0'", "unrecognized token"),
    ] {
        match engine.query(sql, Format::Json, &RowFilter::All).await {
            Err(QueryError::Sql { message }) => assert!(message.contains(named), "{sql}: {message}"),
            other => panic!("{sql}: {other:?}"),
        }
    }
}

// An SQL query that exceeds its limit on time, memory or rows fails with an error, and returns no partial result.
#[tokio::test]
async fn expensive_query_fails_naming_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, file) = engine_with(dir.path(), small());
    // This engine has a short time limit. It runs only the statements that should time out, because on a busy machine
    // the others could exceed that limit too.
    let hasty = QueryEngine::open(file, Limits { time: Duration::from_millis(300), ..small() });
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";
    let deep = format!("SELECT {}1{}", "(1+".repeat(600), ")".repeat(600));
    let wide = format!("SELECT {}", vec!["1"; 300].join(","));
    let compound = vec!["SELECT 1"; 60].join(" UNION ALL ");
    let long = format!("SELECT '{}'", "x".repeat(70_000));
    let cross = "SELECT count(*) FROM clusters a, clusters b, clusters c, clusters d, clusters e, clusters f, clusters g, \
                 clusters h, clusters i, clusters j, clusters k, clusters l, clusters m, clusters n, clusters o, clusters p";
    for (sql, named) in [
        (format!("{endless} SELECT count(*) FROM n"), "ran for"),
        (format!("{endless} SELECT i FROM n"), "more than 1000 rows"),
        (
            format!("{endless} SELECT group_concat(x) FROM (SELECT printf('%1000d', i) AS x FROM n LIMIT 5000)"),
            "a value or row",
        ),
        (format!("{endless} SELECT i, zeroblob(1000) FROM n ORDER BY random()"), "ran for"),
        (
            format!("{endless}, m AS MATERIALIZED (SELECT hex(zeroblob(100000)) AS x FROM n) SELECT count(*) FROM m"),
            "ran for",
        ),
        ("SELECT length(zeroblob(2000000000))".to_owned(), "a value or row"),
        ("SELECT printf('%2000000d', 1)".to_owned(), "a value or row"),
        (format!("{endless} SELECT hex(zeroblob(10000)) FROM n LIMIT 900"), "the answer has more than"),
        (cross.to_owned(), "ran for"),
        (deep, "too large"),
        (wide, "too many columns"),
        (compound, "too many terms"),
        (long, "it has 70009 bytes, more than 65536"),
    ] {
        let engine = if named == "ran for" { &hasty } else { &engine };
        let started = Instant::now();
        match engine.query(&sql, Format::Json, &RowFilter::All).await {
            Err(QueryError::Limit { limit }) => assert!(limit.contains(named), "{sql}: {limit}"),
            other => panic!("{sql}: {other:?}"),
        }
        assert!(started.elapsed() < Duration::from_secs(20), "{sql}");
    }
    for engine in [&engine, &hasty] {
        assert_eq!(text(engine, "SELECT 1 AS one", Format::Csv).await, "one\n1\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_query_permit_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), Limits { connections: 1, time: Duration::from_millis(10), ..small() });
    let _running = engine.connections.take("another user").await;
    let second = engine.query("SELECT 1", Format::Json, &RowFilter::All).await;
    assert!(matches!(second, Err(QueryError::Busy { running: 1, .. })), "{second:?}");
}

#[tokio::test]
async fn replaced_catalog_file_is_reopened() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, file) = engine_with(dir.path(), small());
    let sql = "SELECT count(*) AS n FROM clusters";
    assert_eq!(text(&engine, sql, Format::Csv).await, "n\n3\n");
    let other = dir.path().join("other.db");
    write_catalog(&other, 5);
    *file.path.lock().unwrap() = other;
    file.generation.fetch_add(1, Ordering::SeqCst);
    assert_eq!(text(&engine, sql, Format::Csv).await, "n\n5\n");
}

#[tokio::test]
async fn the_schema_lists_every_table() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), small());
    let schema = engine.schema();
    for (shown, table) in schema["tables"].as_array().unwrap().iter().zip(TABLES).filter(|(_, table)| table.stored) {
        assert_eq!(shown["name"], table.name);
        let names: Vec<&str> =
            shown["columns"].as_array().unwrap().iter().map(|c| c["name"].as_str().unwrap()).collect();
        let sql = format!("SELECT {} FROM {}", names.join(", "), table.name);
        assert_eq!(
            engine.query(&sql, Format::Json, &RowFilter::All).await.unwrap().rows,
            if table.name == "clusters" { 3 } else { 0 }
        );
    }
}

// One user gets at most half of a hub's `--query-connections`, and two users leave one to the others.
#[tokio::test]
async fn two_users_with_many_slow_statements_leave_a_connection_to_others() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), Limits { connections: 4, ..small() });
    let budget = fluvial_base::memory::MemoryBudget::default();
    let mut releases = Vec::new();
    let mut statements = Vec::new();
    for user in ["ann", "ann", "ann", "eve", "eve", "eve"] {
        let (release, held) = std::sync::mpsc::channel::<()>();
        let own = engine.for_user(budget.account(user));
        let mut statement = Box::pin(async move {
            own.read("SELECT 1", &RowFilter::All, Arc::default(), move |_| Ok(held.recv().is_err())).await
        });
        assert!(futures::FutureExt::now_or_never(&mut statement).is_none());
        releases.push(release);
        statements.push(statement);
    }
    assert_eq!(engine.connections.free(), 1);
    assert_eq!(text(&engine.for_user(budget.account("bob")), "SELECT 1 AS n", Format::Csv).await, "n\n1\n");
    drop(releases);
    futures::future::try_join_all(statements).await.unwrap();
}

#[tokio::test]
async fn the_outage_of_a_storage_shows_before_any_dataset_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, file) = engine_with(dir.path(), small());
    let db = Connection::open(file.path()).unwrap();
    db.execute_batch(
        "INSERT INTO fv_row_storages (fv_key, name, state) VALUES (x'00', 'lost', 'Ready'), (x'00', 'other', 'Ready');
         INSERT INTO fv_row_datasets (fv_key, namespace, name, places, copies, wanted_copies, at_risk)
           VALUES (x'00', 'n', 'ruled', 3, 2, 2, 0), (x'00', 'n', 'spare', 3, 2, NULL, 0), (x'00', 'n', 'safe', 2, 1, 1, 0);
         INSERT INTO fv_row_homes (fv_key, namespace, dataset, storage, uri, state)
           VALUES (x'00', 'n', 'ruled', 'lost', 'a', 'Ready'), (x'00', 'n', 'ruled', 'other', 'b', 'Ready'),
             (x'00', 'n', 'spare', 'lost', 'c', 'Ready'), (x'00', 'n', 'spare', 'other', 'd', 'Ready'),
             (x'00', 'n', 'safe', 'other', 'e', 'Ready');
         INSERT INTO fv_row_copies (fv_key, namespace, dataset, storage, uri, state, current, rule)
           SELECT fv_key, namespace, dataset, storage, uri, state, 1, dataset FROM fv_row_homes;
         INSERT INTO fv_row_copy_rules (fv_key, namespace, name, protected) VALUES (x'00', 'n', 'ruled', 1);",
    )
    .unwrap();
    let rows = async |sql: &str| text(&engine, sql, Format::Csv).await.lines().skip(1).collect::<Vec<_>>().join(" ");
    let datasets = "SELECT name, places, copies, at_risk, risk FROM datasets ORDER BY name";
    let before = rows(datasets).await;

    let outage = "state = 'Unreachable', problem = 'refused', unreachable_since = '2026-01-01T00:00:00Z'";
    db.execute_batch(&format!("UPDATE fv_row_storages SET {outage} WHERE name = 'lost'")).unwrap();
    assert_eq!(rows(datasets).await, "ruled,2,1,1,the copy in lost is unreachable safe,2,1,0, spare,2,1,0,");
    assert_eq!(rows("SELECT count(*) FROM homes WHERE state = 'Ready'").await, "3");
    let copy = "SELECT state, problem, absent_since FROM copies WHERE uri = 'a'";
    assert_eq!(rows(copy).await, "Unreachable,refused,2026-01-01T00:00:00Z");
    assert_eq!(rows("SELECT protected FROM copy_rules").await, "0");
    let stored = engine.query("SELECT state FROM fv_row_copies", Format::Csv, &RowFilter::All).await;
    assert!(matches!(stored, Err(QueryError::Refused { .. } | QueryError::Sql { .. })));

    db.execute_batch("UPDATE fv_row_storages SET state = 'Ready'").unwrap();
    assert_eq!(rows(datasets).await, before);
}

// An SQL query that exceeds its limit on time, memory or rows fails with an error, and returns no partial result.
#[tokio::test]
async fn values_and_results_stay_within_their_users_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, _) = engine_with(dir.path(), Limits::default());
    let budget = fluvial_base::memory::MemoryBudget::new(32 << 20);
    let engine = engine.for_user(budget.account("ann"));
    let ask = async |sql: &str| engine.query(sql, Format::Json, &RowFilter::All).await;
    let large_values = |count: usize| {
        let lengths: Vec<String> = (0..count).map(|n| format!("length(repeat('a', {}))", 900_000 + n)).collect();
        format!("SELECT {}", lengths.join(" + "))
    };
    ask(&large_values(1)).await.unwrap();
    assert!(matches!(ask(&large_values(40)).await, Err(QueryError::Limit { .. })));
    let rows = |count: usize| {
        let numbers = format!("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count})");
        format!("{numbers} SELECT repeat('a', 10000) FROM n")
    };
    assert_eq!(ask(&rows(100)).await.unwrap().rows, 100);
    assert!(matches!(ask(&rows(4000)).await, Err(QueryError::Memory(_))));
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn a_filling_write_ahead_log_ends_long_statements_only() {
    struct Held(Arc<File>);
    impl CatalogSource for Held {
        fn path(&self) -> PathBuf {
            self.0.path()
        }
        fn generation(&self) -> u64 {
            0
        }
        fn is_held_by_readers(&self) -> bool {
            true
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let engine = QueryEngine::open(Arc::new(Held(engine_with(dir.path(), small()).1)), small());
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let error = engine.query(endless, Format::Json, &RowFilter::All).await.err().unwrap();
    assert!(error.to_string().contains("disk is nearly full"), "{error}");
    assert!(text(&engine, "SELECT count(*) AS n FROM clusters", Format::Json).await.contains(r#"{"n":3}"#));
}
