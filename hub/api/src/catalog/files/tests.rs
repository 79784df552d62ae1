//! Tests the SQL tables that list datasets' files, over a real store. Cost is measured in manifest blocks read.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::contents::{Column, Contents, Edition, Readme, Skipped, Table};
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::{BlockHash, Digest};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::store::{Op, Txn};
use fluvial_kinds::answers::search::{Only, Request};
use fluvial_kinds::catalog::PROJECTION;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::database;
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::Store as _;
use fluvial_raft::testing::single_node;
use serde_json::{Value, json};

use super::index::{BUSY, FileIndex};
use super::indexer::Indexer;
use crate::catalog::row_filter::RowFilter;
use crate::catalog::{Format, Limits, QueryEngine, QueryError};
use crate::tests::harness::{Catalog, TIMEOUT};

/// A list of files as paths and sizes. In these tests, files of the same size have the same digest.
type Files = Vec<(String, u64)>;

fn digest(size: u64) -> Digest {
    Digest::of(&size.to_le_bytes())
}

fn files(list: &[(&str, u64)]) -> Files {
    list.iter().map(|(path, size)| ((*path).to_owned(), *size)).collect()
}

/// Returns 10,000 files: half in one directory that spans several manifest pages, and half in a hundred small ones.
fn many() -> Files {
    (0..10_000).map(|n| (format!("{}/img_{n:05}.jpg", if n < 5000 { 0 } else { n / 50 }), n)).collect()
}

struct Fleet {
    store: RaftStore,
    blocks: Arc<Mutex<HashMap<BlockHash, Bytes>>>,
    reads: Arc<AtomicUsize>,
    index: Arc<FileIndex>,
    indexer: Indexer,
    engine: QueryEngine,
    histories: HashMap<String, Vec<Value>>,
    _folder: tempfile::TempDir,
}

impl Fleet {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = single_node::start(folder.path(), PROJECTION).await;
        let blocks = Arc::new(Mutex::new(HashMap::<BlockHash, Bytes>::new()));
        let reads = Arc::new(AtomicUsize::new(0));
        let stored = blocks.clone();
        let counted = reads.clone();
        let source = Arc::new(Catalog(store.clone()));
        let index = FileIndex::new(folder.path().join("files.db"), source.clone(), move |hash| {
            counted.fetch_add(1, Ordering::SeqCst);
            stored.lock().unwrap().get(hash).cloned()
        });
        let engine = QueryEngine::open(source, Limits { time: TIMEOUT, ..Limits::default() }).with_files(index.clone());
        let indexer = Indexer::new(index.clone());
        Self { store, blocks, reads, index, indexer, engine, histories: HashMap::new(), _folder: folder }
    }

    fn manifest(&self, files: &Files, digested: bool) -> String {
        let mut builder = TreeBuilder::new(|hash, bytes: Vec<u8>| {
            self.blocks.lock().unwrap().insert(hash, bytes.into());
            Ok::<_, Infallible>(())
        });
        let sorted: BTreeMap<_, _> =
            files.iter().map(|(path, size)| (RelativePath::parse(path).unwrap(), *size)).collect();
        for (path, size) in sorted {
            let file = File { size, mtime_ns: 1_500_000_000, mode: 0o644, digest: digested.then(|| digest(size)) };
            builder.push(&path, Entry::File(file)).unwrap();
        }
        builder.finish().unwrap().root.to_string()
    }

    /// Adds a version with `files` to `dataset`, tagged `v1`, `v2` and so on, and returns its manifest's root hash.
    async fn push(&mut self, dataset: &str, files: &Files, digested: bool) -> String {
        let root = self.manifest(files, digested);
        let aliases = Vec::from_iter(digested.then(|| self.manifest(files, false)));
        let versions = self.histories.entry(dataset.to_owned()).or_default();
        let number = versions.len() + 1;
        let tag = format!("v{}", versions.len() + 1);
        versions
            .push(json!({ "number": number, "root": root, "aliases": aliases, "digested": digested, "tags": [tag] }));
        let status = json!({ "root": root, "version": number, "versions": versions });
        let value = json!({ "metadata": { "namespace": "n", "name": dataset }, "status": status }).to_string().into();
        self.write(Op::Put { key: Dataset::INFO.key("n", dataset), value }).await;
        root
    }

    /// Stores a dataset with a version for each of `descriptions`. `None` is a version that is not described.
    async fn describe(&mut self, namespace: &str, name: &str, descriptions: &[Option<&Contents>]) {
        let mut versions = Vec::new();
        for contents in descriptions {
            let put = |hash: BlockHash, bytes: Vec<u8>| {
                self.blocks.lock().unwrap().insert(hash, bytes.into());
                Ok::<_, Infallible>(())
            };
            let root = contents.map(|contents| contents.write(put).unwrap().to_string());
            let gaps = contents.map(Contents::gaps);
            let edition = contents.map(|contents| contents.edition.0);
            let number = versions.len() + 1;
            versions.push(
                json!({ "number": number, "contentsRoot": root, "contentsGaps": gaps, "contentsEdition": edition }),
            );
        }
        let status = json!({ "version": versions.len(), "versions": versions });
        let value =
            json!({ "metadata": { "namespace": namespace, "name": name }, "status": status }).to_string().into();
        self.write(Op::Put { key: Dataset::INFO.key(namespace, name), value }).await;
    }

    /// Searches the datasets of `namespace`, and returns the number of hits and the warnings.
    async fn search(&self, namespace: &str, text: &str) -> (usize, Vec<String>) {
        let only = Some(Only::Datasets);
        let request = Request { text: text.into(), namespace: namespace.into(), only, ..Request::default() };
        let results = self.engine.search(request, "ann", RowFilter::All).await.unwrap();
        (results.datasets.len(), results.warnings)
    }

    async fn write(&mut self, op: Op) {
        self.store.txn(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    }

    /// Returns how many manifest blocks were read since the last call.
    fn reads(&self) -> usize {
        self.reads.swap(0, Ordering::SeqCst)
    }

    /// Updates the file index, and returns how many manifest blocks the update read.
    fn catch_up(&mut self) -> usize {
        self.reads();
        self.indexer.pass(&AtomicBool::new(false)).unwrap();
        self.reads()
    }

    fn index_rows(&self) -> [i64; 5] {
        let db = database::open_reader(&self.index.path, BUSY).unwrap();
        ["names", "digests", "blocks", "edges", "heads"]
            .map(|table| db.query_row(&format!("SELECT count(*) FROM {table}"), [], |row| row.get(0)).unwrap())
    }

    /// Runs a query and returns its rows as CSV lines, sorted and joined with spaces.
    async fn ask(&self, sql: &str) -> Result<String, QueryError> {
        let text = String::from_utf8(self.engine.query(sql, Format::Csv, &RowFilter::All).await?.bytes).unwrap();
        let mut rows: Vec<&str> = text.lines().skip(1).collect();
        rows.sort_unstable();
        Ok(rows.join(" "))
    }

    async fn expect(&self, cases: &[(&str, &str)]) {
        let mut wrong = Vec::new();
        for (sql, expected) in cases {
            let answer = self.ask(sql).await.unwrap_or_else(|error| error.to_string());
            wrong.extend((answer != *expected).then(|| format!("{sql}: {answer}")));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

#[tokio::test]
async fn versions_are_chosen_by_number_tag_root_range_and_join() {
    let mut fleet = Fleet::start().await;
    let root = fleet.push("a", &files(&[("x", 1), ("gone", 4)]), true).await;
    fleet.push("a", &files(&[("x", 2)]), true).await;
    fleet.push("a", &files(&[("x", 3)]), true).await;
    fleet.push("b", &files(&[("d/x", 9)]), true).await;
    fleet.catch_up();
    let by_root = format!("WHERE version = '{}'", &root[..12]);
    let cases = [
        ("", "3 9"),
        ("WHERE modified_at > '1970-01-01 00:00:01' AND modified_at < '1970-01-01 00:00:02'", "3 9"),
        ("WHERE version = 1", "1 4 9"),
        ("WHERE version = 'v2'", "2"),
        (by_root.as_str(), "1 4"),
        ("WHERE version IN ('v2', 3)", "2 3"),
        ("WHERE version = 'v2' OR version = 'v3'", "2 3"),
        ("WHERE version > 0 AND name = 'x'", "1 2 3 9"),
        ("WHERE version > 0 AND version NOT IN (1, 3)", "2"),
        ("WHERE dataset IN (SELECT dataset FROM versions GROUP BY 1 HAVING max(version) > 1)", "3"),
        ("WHERE version BETWEEN 2 AND 3", "2 3"),
        ("WHERE version = (SELECT max(version) - 1 FROM versions)", "2"),
        ("WHERE version = 'v1' AND (name = 'gone' OR path = 'd/x') ORDER BY 1", "4 9"),
        ("WHERE name = 'x' AND (dataset = 'a' AND version = 'v2' OR dataset = 'b' AND version = 1) ORDER BY 1", "2 9"),
        ("JOIN versions USING (namespace, dataset, version) WHERE name = 'x'", "1 2 3 9"),
        ("JOIN versions v USING (namespace, dataset, version) WHERE f.version = 'v2'", "2"),
        ("JOIN versions v ON v.version = f.version AND v.dataset = f.dataset WHERE f.version = 'v2'", "2"),
        ("JOIN versions v USING (namespace, dataset, version) WHERE v.version = 2", "2"),
        ("JOIN (SELECT 'v2' AS tag UNION SELECT 'v3') ON f.version = tag", "2 3"),
        ("JOIN datasets d ON d.name = f.dataset WHERE f.version = 'v2'", "2"),
        ("JOIN files g USING (dataset, path) WHERE f.version = 'v1' AND g.version = 'v3'", "1"),
        ("LEFT JOIN files g ON g.path = f.path AND g.version = 3 WHERE f.version = 1 AND g.path IS NULL", "4 9"),
    ];
    let statements = cases.map(|(rest, expected)| (format!("SELECT f.size FROM files f {rest}"), expected));
    fleet.expect(&statements.each_ref().map(|(sql, expected)| (sql.as_str(), *expected))).await;
    let sql = "SELECT d.name, size FROM datasets d LEFT JOIN files f ON f.dataset = d.name AND f.version = 'v2'";
    fleet.expect(&[(sql, "a,2 b,")]).await;
    for (rest, named) in [
        ("files WHERE dataset = 'b' AND version = 'v2'", "n/b has no version \"v2\""),
        ("files WHERE version = 7 AND name = 'nothing'", "no version \"7\""),
        ("datasets d LEFT JOIN files f ON f.dataset = d.name AND f.version = 'typo'", "no version \"typo\""),
        ("files WHERE version NOT IN (1, 3)", "such as version > 0"),
        ("files f WHERE f.\"version\" + 1 = 3", "such as version > 0"),
        ("files WHERE (size > 0 AND abs(version) = 2)", "such as version > 0"),
        ("files GROUP BY path HAVING count(DISTINCT version) > 1", "such as version > 0"),
        ("files WHERE version > 'v1'", "needs = or IN"),
        ("file_changes WHERE from_version = 'typo'", "no version \"typo\""),
    ] {
        let error = fleet.ask(&format!("SELECT * FROM {rest}")).await.unwrap_err().to_string();
        assert!(error.contains(named), "{rest}: {error}");
    }
}

#[tokio::test]
async fn searches_equal_a_full_scan_in_every_state_of_the_index() {
    let by_digest = format!("digest = '{}'", digest(1));
    let conditions = [
        by_digest.as_str(),
        "name = 'img_1.jpg'",
        "name = 'IMG_1.JPG' COLLATE NOCASE",
        "name = 7",
        "name IN ('7', 'late') OR path = 'a/7'",
        "name LIKE 'IMG_1.%'",
        "name LIKE '_'",
        "name ILIKE 'IMGÉ%'",
        "name GLOB 'i?g[_é]*'",
        "path = 'a/img_1.jpg'",
        "path LIKE '%/img_1.jpg'",
        "path LIKE '%1.jpg'",
        "path LIKE 'TWIN/%'",
        "path LIKE 'twin/%/x'",
        "path LIKE 'c/%.jpg' AND dataset = 'a'",
        "path LIKE '%img%' AND dataset != 'b'",
    ];
    let check = async |fleet: &Fleet, state: &str| {
        for (condition, versions) in
            conditions.iter().flat_map(|condition| [(condition, "1"), (condition, "version > 0")])
        {
            let all = format!("WITH f AS MATERIALIZED (SELECT * FROM files WHERE {versions}) SELECT * FROM f");
            let expected = fleet.ask(&format!("{all} WHERE {condition}")).await.unwrap();
            let found = fleet.ask(&format!("SELECT * FROM files WHERE {versions} AND ({condition})")).await.unwrap();
            assert!(found == expected && !found.is_empty(), "{state}: {condition}: {found} instead of {expected}");
        }
    };
    let mut fleet = Fleet::start().await;
    let mut tree = files(&[("a/img_1.jpg", 1), ("a/7", 2), ("b/Img-1.JPG", 3), ("c/img/1.jpg", 4), ("d/imgé1.jpg", 5)]);
    tree.extend(files(&[("same/sub/x", 1), ("twin/sub/x", 1)]));
    fleet.push("a", &tree, true).await;
    fleet.push("b", &files(&[("other", 6)]), false).await;
    check(&fleet, "missing").await;
    fleet.catch_up();
    check(&fleet, "built").await;
    tree.push(("e/late".into(), 1));
    for dataset in ["a", "b", "c"] {
        fleet.push(dataset, &tree, true).await;
    }
    assert!(!fleet.index.is_ready());
    check(&fleet, "behind").await;
    fleet.catch_up();
    check(&fleet, "caught up").await;

    let rows = fleet.index_rows();
    fleet.indexer = Indexer::new(fleet.index.clone());
    std::fs::write(&fleet.index.path, [7; 8192]).unwrap();
    check(&fleet, "damaged").await;
    fleet.catch_up();
    assert!(fleet.index.is_ready() && fleet.index_rows() == rows);
}

#[tokio::test]
async fn work_follows_the_change_and_the_index_stays_bounded() {
    let mut fleet = Fleet::start().await;
    let mut tree = many();
    fleet.push("a", &tree, true).await;
    assert!(fleet.catch_up() > 100);
    let rows = fleet.index_rows();
    for round in 0..2 {
        tree[round * 6000].1 += 100_000;
        fleet.push("a", &tree, true).await;
        assert!(fleet.catch_up() <= 8);
        assert_eq!(fleet.index_rows(), rows);
    }
    let by_digest = format!("digest = '{}'", digest(1234));
    for condition in [
        by_digest.as_str(),
        "name = 'img_01234.jpg'",
        "path = '0/img_01234.jpg'",
        "path LIKE '%/img_01234.jpg'",
        "name ILIKE 'IMG\\_01234.%'",
    ] {
        for (version, most) in [("1", 4), ("version = 1", 8)] {
            fleet.expect(&[(&format!("SELECT size FROM files WHERE {condition} AND {version}"), "1234")]).await;
            assert!(fleet.reads() <= most, "{condition} AND {version}");
        }
    }

    // Add a version without digests, as a scan makes it, after a version with digests.
    tree[7].1 = 8;
    fleet.push("a", &tree, false).await;
    let expected = format!("0/img_00007.jpg,{}", digest(7));
    fleet.expect(&[("SELECT path, old_digest FROM file_changes", &expected)]).await;
    assert!(fleet.reads() <= 14);
    fleet.catch_up();
    for digested in [true, false] {
        tree[7].1 += 1;
        fleet.push("a", &tree, digested).await;
        assert!(fleet.catch_up() <= 8, "scans and copies take turns");
    }
    fleet.expect(&[("SELECT size FROM files WHERE name = 'img_00007.jpg'", "10")]).await;

    fleet.write(Op::Delete { key: Dataset::INFO.key("n", "a") }).await;
    fleet.catch_up();
    assert_eq!(fleet.index_rows(), [0; 5]);
}

#[tokio::test]
async fn changes_are_listed_between_any_two_versions() {
    let mut fleet = Fleet::start().await;
    fleet.push("a", &files(&[("same", 1), ("x", 2), ("y", 3)]), true).await;
    fleet.push("a", &files(&[("same", 1), ("x", 4), ("y", 3)]), true).await;
    fleet.push("a", &files(&[("same", 1), ("x", 4), ("y/z", 3)]), true).await;
    let cases = [
        ("SELECT path, change FROM file_changes", "y,removed y/z,added"),
        ("SELECT path, old_size, size FROM file_changes WHERE from_version = 'v1'", "x,2,4 y,3, y/z,,3"),
        ("SELECT change, size FROM file_changes WHERE from_version = 2 AND to_version = 'v1'", "changed,2"),
        ("SELECT to_version, count(*) FROM file_changes WHERE to_version > 0 GROUP BY 1", "2,1 3,2"),
    ];
    fleet.expect(&cases).await;
}

#[tokio::test]
async fn a_missing_manifest_is_an_error_that_names_the_dataset() {
    let mut fleet = Fleet::start().await;
    fleet.push("lost", &files(&[("x", 1)]), true).await;
    fleet.blocks.lock().unwrap().clear();
    fleet.push("a", &files(&[("x", 2)]), true).await;
    fleet.catch_up();
    let error = fleet.ask("SELECT size FROM files WHERE name = 'x'").await.unwrap_err().to_string();
    assert!(error.contains("n/lost@1") && error.contains("dataset != 'lost'"), "{error}");
    fleet.expect(&[("SELECT size FROM files WHERE name = 'x' AND dataset != 'lost'", "2")]).await;
}

#[tokio::test]
async fn a_search_goes_on_after_a_missing_manifest() {
    let mut fleet = Fleet::start().await;
    fleet.push("lost", &files(&[("photo", 1)]), true).await;
    fleet.blocks.lock().unwrap().clear();
    fleet.push("after", &files(&[("photo", 2)]), true).await;
    fleet.push("next", &files(&[("photo", 3)]), true).await;
    let request = Request { text: "photo".into(), only: Some(Only::Files), ..Default::default() };
    let results = fleet.engine.search(request, "ann", RowFilter::All).await.unwrap();
    assert_eq!(Vec::from_iter(results.files.iter().map(|file| &*file.dataset)), ["after", "next"]);
    assert!(matches!(&results.warnings[..], [only] if only.contains("n/lost@1")), "{:?}", results.warnings);
}

// Promise: hubs/freed-space
#[tokio::test]
async fn the_index_shrinks_when_a_dataset_is_deleted() {
    let mut fleet = Fleet::start().await;
    fleet.push("small", &files(&[("x", 1)]), true).await;
    fleet.push("large", &many(), true).await;
    fleet.catch_up();
    let paths = [fleet.index.path.clone(), database::wal_of(&fleet.index.path)];
    let bytes = || paths.iter().map(|path| path.metadata().unwrap().len()).sum::<u64>();
    assert!(bytes() > 400_000);
    fleet.write(Op::Delete { key: Dataset::INFO.key("n", "large") }).await;
    fleet.catch_up();
    assert!(bytes() < 150_000, "{}", bytes());
    assert_eq!(fleet.ask("SELECT dataset FROM files WHERE name = 'x'").await.unwrap(), "small");
}

#[tokio::test]
async fn the_index_does_not_grow_on_a_nearly_full_disk_and_answers_stay_whole() {
    let mut fleet = Fleet::start().await;
    fleet.catch_up();
    fleet.indexer.space.least_free_bytes = u64::MAX;
    fleet.push("large", &many(), true).await;
    let table = Table { path: "customers.csv".into(), ..Table::default() };
    fleet.describe("n", "described", &[Some(&Contents { tables: vec![table], ..Contents::default() })]).await;
    fleet.catch_up();
    assert_eq!(fleet.index_rows()[..4], [0; 4]);
    assert_eq!(fleet.ask("SELECT dataset FROM files WHERE name = 'img_00007.jpg'").await.unwrap(), "large");
    assert_eq!(fleet.search("n", "customers").await.0, 1);
}

#[tokio::test]
async fn a_scan_without_matches_ends_at_the_time_limit() {
    let mut fleet = Fleet::start().await;
    fleet.push("a", &files(&[("x", 1)]), true).await;
    fleet.engine = fleet.engine.with_limits(Limits { time: Duration::ZERO, ..Limits::default() });
    let answer = fleet.ask("SELECT * FROM files WHERE name = 'y'").await;
    assert!(matches!(answer, Err(QueryError::Limit { .. })), "{answer:?}");
}

#[tokio::test]
async fn directories_equal_a_full_scan_and_read_only_the_blocks_that_they_need() {
    let mut fleet = Fleet::start().await;
    let mut tree: Files = (0..10_000).map(|n| (format!("ids/{n:05}/image.jpg"), n)).collect();
    tree.extend((0..5000).map(|n| (format!("flat/{n}"), 1)));
    tree.extend(files(&[("top", 1), ("A/b/c/x", 2), ("a/b/y", 3), ("a-b/é/z", 4), ("ids/05000-b/deep/x", 5)]));
    fleet.push("a", &tree, false).await;
    let sql = "SELECT path, files, directories, bytes FROM directories WHERE depth < 2";
    let expected = ",15005,10011,50000015 A,1,2,2 a,1,1,3 a-b,1,1,4 flat,5000,0,5000 ids,10001,10002,49995005";
    assert_eq!(fleet.ask(sql).await.unwrap().replace('"', ""), expected);
    for (condition, most) in [
        ("depth = 1", 1),
        ("depth < 1.5", 1),
        ("depth IN (0, '1')", 1),
        ("parent = ''", 1),
        ("path = ''", 1),
        ("path LIKE 'fl%'", 1),
        ("path LIKE 'a/%'", 4),
        ("path GLOB 'a*'", 3),
        ("parent LIKE 'A/b'", 4),
        ("path = 'a-b/é' OR parent = 'A'", 3),
        ("path = 'ids/05000'", 4),
        ("parent = 'ids/05000-b'", 5),
        ("path LIKE 'IDS/0500%'", 6),
        ("path LIKE '%/deep'", 100),
        ("depth > 2 AND depth < 'text' AND depth < x'00'", 100),
        ("path = 'A/B' COLLATE NOCASE", 100),
    ] {
        let all = format!("WITH d AS MATERIALIZED (SELECT * FROM directories) SELECT * FROM d WHERE {condition}");
        let expected = fleet.ask(&all).await.unwrap();
        fleet.reads();
        let found = fleet.ask(&format!("SELECT * FROM directories WHERE {condition}")).await.unwrap();
        assert!(found == expected && !found.is_empty(), "{condition}: {found} instead of {expected}");
        let reads = fleet.reads();
        assert!(reads <= most, "{condition}: {reads} blocks");
    }
}

/// A whole description, of one table with the column `email`.
fn people() -> Contents {
    let table = Table { path: "people.csv".into(), columns: vec![Column::new("email", "string")], ..Table::default() };
    Contents { tables: vec![table], ..Contents::default() }
}

/// The datasets that each warning names.
fn named(warnings: &[String]) -> Vec<&str> {
    warnings.iter().map(|warning| warning.split(['(', ')']).nth(1).unwrap()).collect()
}

// `datasets` counts the omitted and uncertain tables and the skipped and unread files. The counts need no right to read
// files. Conditions with `=`, `IN` or `!=` on `namespace` and `dataset` narrow a warning, which names five datasets and
// counts up to 1,000. A search also warns of long READMEs.
//
// The marks of an incomplete description, and their causes:
// - skipped file: damage, a header beyond 8 MiB or 20,000 columns, records nested in a JSON document, or ORC, archives,
//   databases, spreadsheets, backups and the like
// - omitted table: more than 1,000 tables, 2 MiB of names or 50,000 directories
// - uncertain columns: a doubtful header, JSON that was read in part or has maps, Hudi, Paimon, or unknown Delta
//   features
// Promise: catalog/gaps
#[tokio::test]
async fn gaps_are_counted_and_an_answer_warns_of_those_in_its_scope() {
    let whole = people();
    let skipped = vec![Skipped { path: "a.orc".into(), reason: "not read".into() }];
    let cut = Contents { omitted_tables: 2, skipped_files: 1, skipped, ..people() };
    let mut sampled = people();
    sampled.tables[0].unread_files = 7;
    sampled.tables[0].columns_uncertain = true;
    let long = Contents { readme: Some(Readme { truncated: true, ..Readme::default() }), ..people() };
    let mut fleet = Fleet::start().await;
    fleet.describe("m", "whole", &[None, Some(&whole)]).await;
    fleet.describe("n", "cut", &[Some(&cut)]).await;
    fleet.describe("n", "long", &[Some(&long)]).await;
    fleet.describe("n", "new", &[]).await;
    fleet.describe("n", "outdated", &[Some(&whole), None]).await;
    fleet.describe("n", "sampled", &[Some(&sampled)]).await;
    fleet.catch_up();
    let counts =
        "SELECT name, omitted_tables, skipped_files, unread_files, uncertain_tables FROM datasets WHERE lacks_columns";
    let cases = [
        (counts, "cut,2,1,0,0 new,,,, outdated,0,0,0,0 sampled,0,0,7,1"),
        ("SELECT name FROM datasets WHERE columns_problem IS NOT NULL", "cut new outdated sampled"),
        ("SELECT dataset, unread_files FROM tables WHERE columns_uncertain", "sampled,7"),
        ("SELECT path, reason FROM skipped_paths", ",the description has no room for 2 more paths a.orc,not read"),
    ];
    fleet.expect(&cases).await;

    let all = "n/cut, n/new, n/outdated, n/sampled";
    let by_digest = format!("files WHERE digest = '{}' AND dataset = 'cut'", digest(1));
    for (rest, expected) in [
        ("columns WHERE name = 'phone'", all),
        ("columns WHERE namespace = 'm'", ""),
        ("tables WHERE dataset IN ('whole', 'long', 'cut')", "n/cut"),
        (
            "tables LEFT JOIN columns USING (namespace, dataset, path) WHERE dataset != 'new'",
            "n/cut, n/outdated, n/sampled",
        ),
        ("columns WHERE namespace = 'm' AND version > 0", "m/whole@1"),
        ("columns WHERE dataset = 'outdated' AND version = 1", ""),
        (by_digest.as_str(), "n/cut"),
        ("skipped_paths", ""),
        ("datasets", ""),
    ] {
        let answer = fleet.engine.query(&format!("SELECT 1 FROM {rest}"), Format::Csv, &RowFilter::All).await.unwrap();
        assert_eq!(named(&answer.warnings).concat(), expected, "{rest}");
    }

    fleet.reads();
    assert_eq!(named(&fleet.search("", "phone").await.1), [all, "n/long"]);
    assert_eq!(fleet.reads(), 0, "a warning reads no description");
    assert_eq!(fleet.search("m", "email").await, (1, Vec::new()));
}

#[tokio::test]
async fn a_search_warns_of_a_missing_description_and_finds_it_once_it_arrives() {
    let mut fleet = Fleet::start().await;
    fleet.describe("n", "late", &[Some(&people())]).await;
    let blocks = std::mem::take(&mut *fleet.blocks.lock().unwrap());
    fleet.catch_up();
    let (hits, warnings) = fleet.search("", "email").await;
    assert_eq!((hits, named(&warnings)), (0, vec!["n/late"]));
    *fleet.blocks.lock().unwrap() = blocks;
    assert_eq!(fleet.search("", "email").await, (1, Vec::new()));
}

// Promise: catalog/earlier-releases
#[tokio::test]
async fn a_description_of_an_earlier_edition_counts_as_incomplete() {
    let mut fleet = Fleet::start().await;
    fleet.describe("n", "new", &[Some(&people())]).await;
    fleet.describe("n", "old", &[Some(&Contents { edition: Edition(0), ..people() })]).await;
    let cases = [
        ("SELECT name, uncertain_tables FROM datasets WHERE lacks_columns", "old,"),
        ("SELECT name FROM datasets WHERE columns_problem LIKE '%earlier release%'", "old"),
        ("SELECT dataset FROM tables WHERE columns_uncertain", "old"),
    ];
    fleet.expect(&cases).await;
    let (hits, warnings) = fleet.search("", "email").await;
    assert_eq!((hits, named(&warnings)), (2, vec!["n/old"]));
}

// Promise: catalog/incomplete-answers
#[tokio::test]
async fn a_lookup_of_files_warns_of_datasets_that_were_never_scanned() {
    let mut fleet = Fleet::start().await;
    fleet.push("scanned", &files(&[("photo", 1)]), true).await;
    fleet.describe("n", "new", &[]).await;
    fleet.catch_up();
    for (condition, expected) in [
        ("size > 0", "n/new"),
        ("name = 'photo'", "n/new"),
        ("dataset = 'new'", "n/new"),
        ("dataset = 'scanned'", ""),
        ("dataset != 'new'", ""),
        ("namespace = 'm'", ""),
    ] {
        let sql = format!("SELECT path FROM files WHERE {condition}");
        let answer = fleet.engine.query(&sql, Format::Csv, &RowFilter::All).await.unwrap();
        assert_eq!(named(&answer.warnings).concat(), expected, "{condition}");
    }
    let request = Request { text: "photo".into(), only: Some(Only::Files), ..Request::default() };
    let results = fleet.engine.search(request, "ann", RowFilter::All).await.unwrap();
    assert_eq!((results.files.len(), named(&results.warnings)), (1, vec!["n/new"]));
}
