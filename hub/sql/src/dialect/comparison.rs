//! A differential test: runs the same queries on the same rows in this dialect and in a real PostgreSQL.
//!
//! `FLUVIAL_SQL_SEED` chooses other rows and queries.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use fluvial_base::helpers::quoting::sql_literal;
use fluvial_kinds::catalog::TABLES;
use jiff::tz::TimeZone;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::tests::{answer, catalog, context};
use super::translator::{Context, Rules};
use crate::types::Type;

const GENERATED: usize = 1200;
const ZONES: [&str; 3] = ["UTC", "Europe/Berlin", "America/St_Johns"];
const FAILED: &str = "ERROR ";
/// The user and group id under which PostgreSQL runs if the test runs as root, which PostgreSQL refuses.
const NOBODY: u32 = 65_534;

struct Generator {
    rules: Vec<(&'static str, Vec<&'static str>)>,
    random: StdRng,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let rules = include_str!("comparison/grammar.txt").split("\n\n").skip(1).map(|rule| {
            let (name, choices) = rule.split_once(":\n").unwrap();
            (name, choices.lines().flat_map(|line| line.split(" ; ")).collect())
        });
        Self { rules: rules.collect(), random: StdRng::seed_from_u64(seed) }
    }

    /// Generates random text from the grammar rule `name`, expanding each `$RULE$` in it. At depth 0, the rule with the
    /// lower-case name is used if there is one, to end the recursion.
    fn expand(&mut self, name: &str, depth: u8) -> String {
        let rule = |name: &str| self.rules.iter().find(|(known, _)| *known == name);
        let leaf_rule = if depth == 0 { rule(&name.to_lowercase()) } else { None };
        let (_, choices) = leaf_rule.or(rule(name)).expect(name);
        let pieces = choices.choose(&mut self.random).unwrap().split('$').enumerate();
        pieces
            .map(|(at, piece)| if at % 2 == 0 { piece.into() } else { self.expand(piece, depth.saturating_sub(1)) })
            .collect()
    }
}

/// PostgreSQL's answer to each query, in the query's time zone. The server runs in single-user mode, so it needs no
/// port and exits at the end of its input.
fn ask_postgres(insert_statements: &str, queries: &[(String, &str)]) -> Vec<String> {
    let bin_folders =
        fs::read_dir("/usr/lib/postgresql").into_iter().flatten().map(|entry| entry.unwrap().path().join("bin"));
    let bin = bin_folders.filter(|bin| bin.join("initdb").exists()).max().expect("run `tests/bed/install postgresql`");
    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let folder = folder.path();
    fs::set_permissions(folder, Permissions::from_mode(0o777)).unwrap();

    // Write a script that creates and fills the tables, and saves each query's answer or error in a file named after
    // the query's index.
    let mut script = Vec::new();
    for table in TABLES.iter().filter(|table| insert_statements.contains(&format!("into {} ", table.name))) {
        let columns: Vec<_> =
            table.columns.iter().map(|column| format!("\"{}\" {}", column.name, Type::from(column.kind))).collect();
        script.push(format!("create table {} ({})", table.name, columns.join(", ")));
    }
    script.push(format!(
        "{insert_statements} create procedure ask(query text, file text) language plpgsql as $$ begin \
         execute format('copy (%s) to %L (format csv, header, delimiter %L, null %L, quote %L)', query, file, '|', 'NULL', chr(1)); \
         exception when others then execute format('copy (select %L) to %L', '{FAILED}' || sqlstate || ' ' || sqlerrm, file); end $$"
    ));
    for (index, (sql, zone)) in queries.iter().enumerate() {
        script.push(format!("set timezone = '{zone}'; call ask({}, '{}/{index}')", sql_literal(sql), folder.display()));
    }
    fs::write(folder.join("script"), script.join("\n") + "\n").unwrap();

    // Create a database, run the script in it, and read the answers.
    for (program, arguments) in [
        ("initdb", "-D data --no-sync --auth trust --encoding UTF8 --locale C --lc-ctype C.UTF-8"),
        ("postgres", "--single -D data -F -c jit=off postgres"),
    ] {
        let mut command = Command::new(bin.join(program));
        if fs::metadata(folder).unwrap().uid() == 0 {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.args(arguments.split(' ')).current_dir(folder).stdin(File::open(folder.join("script")).unwrap());
        let output = command.output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !log.contains("ERROR"), "{program}: {log}");
    }
    let read_answer = |index: usize| fs::read_to_string(folder.join(index.to_string())).unwrap().replace('\u{1}', "");
    (0..queries.len()).map(|index| read_answer(index).strip_suffix('\n').unwrap().to_owned()).collect()
}

/// Compares two answers, allowing one difference: this dialect computes fractions as doubles, so last digits and
/// trailing zeros may differ.
fn is_equal(found: &str, expected: &str) -> bool {
    let [found, expected] = [found, expected].map(|text| text.split(['|', '\n']).collect::<Vec<_>>());
    // Numbers may differ by a relative 1e-11, but only if the expected one is fractional or above 1e15.
    let is_close = |one: &str, other: &str| match (one.parse::<f64>(), other.parse::<f64>()) {
        (Ok(x), Ok(y)) => {
            x == y || ((other.contains('.') || y.abs() > 1e15) && (x - y).abs() <= 1e-11 * y.abs().max(1.0))
        }
        _ => false,
    };
    found.len() == expected.len()
        && found.iter().zip(expected).all(|(one, other)| *one == other || is_close(one, other))
}

#[test]
fn each_answer_is_postgresqls_or_an_error_that_says_what_to_write() {
    let seed = std::env::var("FLUVIAL_SQL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut generator = Generator::new(seed);
    let rows: String = (0..16).map(|index| generator.expand("row", 9).replace('#', &format!("{index:02}"))).collect();
    let questions: Vec<String> = include_str!("comparison/questions.sql").lines().skip(1).map(Into::into).collect();
    let generated_queries = (0..GENERATED).map(|index| generator.expand("query", 2 + (index % 2) as u8));
    let queries: Vec<_> = questions.iter().cloned().chain(generated_queries).zip(ZONES.into_iter().cycle()).collect();
    let database = catalog(&rows);
    let mut faults = Vec::new();
    let mut equal_count = 0;
    for (index, ((sql, zone), expected)) in queries.iter().zip(ask_postgres(&rows, &queries)).enumerate() {
        let context = Context { zone: TimeZone::get(zone).unwrap(), ..context(Rules::Postgres) };
        match answer(&database, sql, &context) {
            Ok(actual) if is_equal(&actual, &expected) => equal_count += 1,
            // A generated query may be refused, provided that the error says what to write instead.
            Err(error) if index >= questions.len() && error.message.contains(": write ") => {}
            // PostgreSQL reported an integer overflow. The manual documents that this dialect does not.
            Ok(_) if expected.starts_with(&format!("{FAILED}22003")) => {}
            outcome => {
                let actual = outcome.unwrap_or_else(|error| error.message);
                let first_difference = actual.lines().zip(expected.lines()).find(|(one, other)| !is_equal(one, other));
                let (actual, expected) = first_difference.unwrap_or((&actual, &expected));
                faults.push(format!("{sql} in {zone}\n  Fluvial:    {actual}\n  PostgreSQL: {expected}"));
            }
        }
    }
    assert!(faults.is_empty(), "seed {seed}:\n{}", faults.join("\n"));
    assert!(equal_count * 100 >= queries.len() * 95, "only {equal_count} of {} were answered", queries.len());
}
