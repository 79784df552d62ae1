//! The catalog through real SQL tools: psql and drivers on the PostgreSQL port, and DuckDB on the export.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_tests::bed::{bed_bin, free_port, repo_root};
use fluvial_tests::federation::{Api, DEADLINE, Federation, stdout_of};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// A hub with the dataset `photos`, which the user `ann` may view, and `private/salaries`, which she may not.
struct Catalog {
    fleet: Federation,
    port: u16,
    ann: Api,
}

/// Runs `fluvial` with arguments that are separated by spaces.
fn fluvial(api: &Api, line: &str) -> Result<String, String> {
    api.fluvial(&line.split(' ').collect::<Vec<_>>())
}

fn field(user: &Api, name: &str) -> String {
    let kubeconfig = fs::read_to_string(&user.kubeconfig).unwrap();
    kubeconfig.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().to_owned()
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in {text}");
}

#[track_caller]
fn until(expected: &str, mut probe: impl FnMut() -> String) {
    wait_for(DEADLINE, expected, || {
        let found = probe();
        if found.contains(expected) { Ok(()) } else { Err(found) }
    });
}

impl Catalog {
    fn start() -> Self {
        let port = free_port();
        let fleet = Federation::start_with(1, &["a"], &["--postgres-listen", &format!("127.0.0.1:{port}")]);
        let catalog = Self { ann: Api { kubeconfig: fleet.folder().join("ann") }, fleet, port };
        catalog.admin("namespace create private");
        for (namespace, name) in [("default", "photos"), ("private", "salaries")] {
            let source = catalog.fleet.folder().join(name);
            fs::create_dir(&source).unwrap();
            fs::write(source.join("a.jpg"), "a").unwrap();
            fs::write(source.join("ü.jpg"), "bb").unwrap();
            catalog.admin(&format!("dataset create {name} -n {namespace} --mount {} --wait", source.display()));
        }
        catalog.admin(&format!("user create ann --token -f {}", catalog.ann.kubeconfig.display()));
        catalog.kubectl("create rolebinding ann --clusterrole=view --user=ann");
        let authority = STANDARD.decode(field(&catalog.ann, "certificate-authority-data:")).unwrap();
        fs::write(catalog.fleet.folder().join("ca.pem"), authority).unwrap();
        until("photos", || format!("{:?}", catalog.ann.query("select name from datasets")));
        catalog
    }

    #[track_caller]
    fn admin(&self, line: &str) -> String {
        fluvial(&self.fleet.api, line).unwrap()
    }

    fn kubectl(&self, line: &str) {
        self.fleet.api.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap();
    }

    /// Returns a command for an SQL client that connects to the catalog as the user `ann`.
    fn client(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command
            .envs([("PGHOST", "localhost"), ("PGDATABASE", "fluvial"), ("PGUSER", "ann"), ("PGSSLMODE", "verify-full")])
            .envs([("PGPORT", self.port.to_string()), ("PGPASSWORD", field(&self.ann, "token:"))])
            .env("PGSSLROOTCERT", self.fleet.folder().join("ca.pem"))
            .current_dir(repo_root().join("tests/tests/clients/sql_clients"));
        command
    }

    fn psql(&self, sql: &str) -> String {
        let output = self.client("psql").args(["-XAtc", sql]).output().unwrap();
        stdout_of(output).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }
}

#[test]
fn psql_psycopg_and_jdbc_use_the_port() {
    let catalog = Catalog::start();
    psql_lists_describes_and_queries_tables(&catalog);
    jdbc_prepares_statements_and_reads_metadata(&catalog);
    // This check runs last, because it uses up all of the user's SQL sessions.
    psycopg_gets_types_transactions_limits_and_cancellation(&catalog);
}

#[test]
fn asyncpg_adbc_and_connectorx_get_values_with_their_types() {
    let catalog = Catalog::start();
    let output = catalog.client(bed_bin("python-sql-clients")).arg("typed_clients.py").output().unwrap();
    stdout_of(output).unwrap_or_else(|error| panic!("{error}"));
}

fn psql_lists_describes_and_queries_tables(catalog: &Catalog) {
    for (sql, expected) in [
        ("\\dt", "public|datasets|table"),
        ("\\d", "public|versions|table"),
        ("\\d+", "public|datasets|table|fluvial|permanent"),
        ("\\dt public.data*", "datasets"),
        ("\\d datasets", "created_at|timestamp with time zone"),
        (
            "\\d+ public.datasets",
            fluvial_kinds::catalog::TABLES.iter().find(|table| table.name == "datasets").unwrap().columns[1]
                .description,
        ),
        ("\\l+", "fluvial|fluvial|UTF8"),
        ("\\dn+", "public"),
        ("\\du", "ann"),
        ("select current_user; select group_concat(name) || '.' from datasets", "photos."),
        ("select dataset, size from files where name = 'ü.jpg'", "photos|2"),
        ("select name from datasets where created_at > now() - interval '1 hour'", "photos"),
    ] {
        let output = catalog.psql(sql);
        assert_has(&output, expected);
        assert!(!output.contains("salaries"), "{output}");
    }
    // Run the outer join with which SQLAlchemy lists types.
    let types = "select typname, pg_catalog.pg_collation.collname from pg_catalog.pg_type \
        left outer join pg_catalog.pg_collation on typcollation = pg_catalog.pg_collation.oid";
    assert_has(&catalog.psql(types), "int8|");
    // The kinds of statement that Grafana's query builder and macros send.
    let path = "string_to_array(current_setting('search_path'), ',')";
    let columns = format!(
        "select data_type from information_schema.columns where quote_ident(column_name) = 'files' \
         and array_length(parse_ident('datasets'), 1) = 1 and table_name = (parse_ident('public.datasets'))[2] \
         and table_schema in (select trim(s[i]) from generate_series(1, array_upper({path}, 1)) as i, {path} s)"
    );
    for (sql, expected) in [
        ("-- ping", ""),
        ("select name from datasets where name = any('{photos,x}') and files = any('{2}')", "photos"),
        ("select current_setting('server_version_num')::int/100", "1400"),
        ("select extversion from pg_extension where extname = 'timescaledb'", ""),
        ("select table_type from information_schema.tables where table_name = 'files'", "BASE TABLE"),
        (&columns, "bigint"),
        ("select floor(extract(epoch from '1970-01-01T00:02:30Z')/60)*60 as \"time\"", "120"),
    ] {
        assert_eq!(catalog.psql(sql).trim(), expected, "{sql}");
    }
}

fn psycopg_gets_types_transactions_limits_and_cancellation(catalog: &Catalog) {
    let output = catalog.client(bed_bin("python-sql-clients")).arg("psycopg_client.py").output().unwrap();
    stdout_of(output).unwrap_or_else(|error| panic!("{error}"));
}

fn jdbc_prepares_statements_and_reads_metadata(catalog: &Catalog) {
    let driver = fs::canonicalize(bed_bin("jdbc")).unwrap().with_file_name("assembly/*");
    let output =
        catalog.client("java").args(["-XX:TieredStopAtLevel=1", "-cp"]).arg(driver).arg("JdbcClient.java").output();
    stdout_of(output.unwrap()).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn psql_is_warned_of_an_incomplete_answer() {
    let catalog = Catalog::start();
    catalog.admin("dataset annotate photos --read-contents false");
    catalog.admin("dataset annotate salaries -n private --read-contents false");
    catalog.admin("dataset share photos --with ann");
    let warning =
        "WARNING:  the answer may be incomplete, because not all columns of 1 dataset are known (default/photos)";
    until(warning, || {
        let output = catalog.client("psql").args(["-XAtc", "select name from columns"]).output().unwrap();
        String::from_utf8_lossy(&output.stderr).into_owned()
    });
}

// A change of roles takes effect on a hub before that hub answers, also for open watches and SQL cursors.
#[test]
fn sessions_need_tls_and_follow_their_token_and_rights() {
    let catalog = Catalog::start();
    let refusal =
        |name, value| stdout_of(catalog.client("psql").env(name, value).arg("-Xl").output().unwrap()).unwrap_err();
    assert_has(&refusal("PGSSLMODE", "disable"), "requires TLS");
    assert_has(&refusal("PGPASSWORD", "wrong"), "password authentication failed");

    let open = || {
        let mut psql = catalog.client("sh");
        psql.args(["-c", "exec psql -XAt 2>&1"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    };
    let ask = |psql: &mut std::process::Child| {
        writeln!(psql.stdin.as_mut().unwrap(), "select count(*) || ' datasets' from datasets;").unwrap();
        BufReader::new(psql.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap()
    };
    let mut psql = open();
    assert_eq!(ask(&mut psql), "1 datasets");
    let mut cursor = open();
    writeln!(cursor.stdin.as_mut().unwrap(), "declare c cursor with hold for select name from datasets;").unwrap();
    let mut answers = BufReader::new(cursor.stdout.take().unwrap()).lines();
    assert_eq!(answers.next().unwrap().unwrap(), "DECLARE CURSOR");
    catalog.kubectl("delete rolebinding ann");
    until("0 datasets", || ask(&mut psql));
    writeln!(cursor.stdin.take().unwrap(), "fetch all from c;").unwrap();
    assert_has(&answers.next().unwrap().unwrap(), "you have lost rights");
    cursor.wait().unwrap();
    catalog.admin("user revoke ann");
    until("FATAL", || ask(&mut psql));
    assert!(!psql.wait().unwrap().success());

    let audited = "select count(distinct user) || ' users' from audit where verb = 'query' and code = 401";
    until("2 users", || format!("{:?}", catalog.fleet.api.query(audited)));
}

/// The rows of a query that DuckDB runs in an export's directory.
fn duckdb(export: &Path, sql: &str) -> Value {
    let script = "import duckdb, json, sys; print(json.dumps(duckdb.sql(sys.argv[1]).fetchall()))";
    let output = Command::new(bed_bin("python-sdk")).args(["-c", script, sql]).current_dir(export).output();
    serde_json::from_str(&stdout_of(output.unwrap()).unwrap()).unwrap()
}

#[test]
fn duckdb_reads_an_export_with_its_callers_rows() {
    let catalog = Catalog::start();
    let storage = catalog.fleet.folder().join("lake");
    let ann = &catalog.ann;
    fs::create_dir(&storage).unwrap();
    catalog.admin(&format!("storage create lake --cluster a --uri {}", storage.display()));
    fs::remove_file(catalog.fleet.folder().join("photos/a.jpg")).unwrap();
    catalog.admin("dataset rescan photos");

    catalog.admin("catalog export --to lake --name all --all-versions");
    let export = storage.join("_catalog/all");
    let sizes = "select dataset, version, sum(size) from 'files/*.parquet' \
                 where abs(epoch(modified_at) - epoch(now())) < 3600 group by all order by all";
    assert_eq!(duckdb(&export, sizes), json!([["photos", 1, 3], ["photos", 2, 2], ["salaries", 1, 3]]));
    let summary: Value = serde_json::from_slice(&fs::read(export.join("_SUCCESS")).unwrap()).unwrap();
    let tables = summary["tables"].as_object().unwrap();
    assert_eq!(tables.len(), fluvial_kinds::catalog::TABLES.len() - 1);
    let counts: Vec<String> = tables.keys().map(|name| format!("(select count(*) from '{name}/*.parquet')")).collect();
    let expected: Value = tables.values().map(|table| table["rows"].clone()).collect();
    assert_eq!(duckdb(&export, &format!("select {}", counts.join(", ")))[0], expected);

    let export_as_ann = |name: &str| fluvial(ann, &format!("catalog export --to lake --name {name}"));
    assert_has(&export_as_ann("hers").unwrap_err(), "forbidden");
    catalog
        .kubectl("create clusterrole export --verb=create --resource=storages.fluvial.io/export --resource-name=lake");
    catalog.kubectl("create clusterrolebinding export --clusterrole=export --user=ann");
    wait_for(DEADLINE, "ann's export", || export_as_ann("hers"));
    assert_eq!(duckdb(&storage.join("_catalog/hers"), sizes), json!([["photos", 2, 2]]));
    assert_has(&export_as_ann("all").unwrap_err(), "already exists");
    assert_has(&export_as_ann("../up").unwrap_err(), "letters, digits");

    let foreign = storage.join("_catalog/taken/files/part-00000.parquet");
    fs::create_dir_all(foreign.parent().unwrap()).unwrap();
    fs::write(&foreign, "not ours").unwrap();
    assert_has(&export_as_ann("taken").unwrap_err(), "is incomplete");
    assert_eq!(fs::read(foreign).unwrap(), b"not ours");
    assert!(!storage.join("_catalog/taken/_SUCCESS").exists());
}

#[test]
fn the_catalog_is_exported_to_a_bucket() {
    let catalog = Catalog::start();
    let minio = Minio::start();
    minio.create_bucket("lake");
    let mut create = catalog.fleet.api.command();
    create.args(["storage", "create", "lake", "--cluster=a", "--uri=s3://lake/p"]);
    create.args([format!("--option=endpoint={}", minio.endpoint), format!("--option=region={}", Minio::REGION)]);
    for (name, value) in [("access_key_id", &minio.access_key), ("secret_access_key", &minio.secret_key)] {
        create.env(name, value).arg(format!("--secret-option={name}=env:{name}"));
    }
    stdout_of(create.output().unwrap()).unwrap();
    let export = "catalog export --to lake --name one";
    assert_has(&catalog.admin(export), "s3://lake/p/_catalog/one");
    assert_has(&fluvial(&catalog.fleet.api, export).unwrap_err(), "already exists");
    let part = minio.get_object("lake", "p/_catalog/one/files/part-00000.parquet");
    fs::write(catalog.fleet.folder().join("part.parquet"), part).unwrap();
    assert_eq!(duckdb(catalog.fleet.folder(), "select count(*) from 'part.parquet'"), json!([[4]]));
}
