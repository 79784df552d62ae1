//! A temporary instance of Debian's PostgreSQL, with a copy of the catalog's tables and indexes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::table::ColumnType;
use fluvial_kinds::catalog::TABLES;
use nix::unistd::{Uid, User, chown};
use tempfile::TempDir;

use crate::bed::free_port;
use crate::federation::Process;
use crate::wait::wait_for;

/// PostgreSQL refuses to run as root.
const USER: &str = "postgres";

/// A running server. Stopped, and its data removed, on drop.
pub struct Postgres {
    bin: PathBuf,
    port: u16,
    _process: Process,
    pub folder: TempDir,
}

/// The `bin` directory of the newest Debian PostgreSQL package.
fn bin() -> Result<PathBuf> {
    let found = fs::read_dir("/usr/lib/postgresql").map(|all| all.flatten().map(|entry| entry.path().join("bin")));
    let found = found.map(|all| all.filter(|bin| bin.join("pgbench").is_file()).max()).unwrap_or_default();
    found.context("PostgreSQL is missing: run `tests/bed/install postgresql`")
}

/// Builds a command that runs as `postgres` if the caller is root.
fn command(program: &Path) -> Command {
    if !Uid::effective().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid", USER, "--regid", USER, "--clear-groups"]).arg(program);
    command
}

fn done(what: &str, command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {what}"))?;
    if !output.status.success() {
        bail!("{what} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Postgres {
    /// Starts a server with default settings.
    pub fn start() -> Result<Self> {
        let bin = bin()?;
        let folder = tempfile::Builder::new().prefix("bench-postgres-").tempdir()?;
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755))?;
        let data = folder.path().join("data");
        fs::create_dir(&data)?;
        if Uid::effective().is_root() {
            let user = User::from_name(USER)?.with_context(|| format!("there is no user {USER}"))?;
            chown(&data, Some(user.uid), Some(user.gid))?;
        }
        done(
            "initdb",
            command(&bin.join("initdb")).args(["--auth", "trust", "--username", USER, "--pgdata"]).arg(&data),
        )?;
        let port = free_port();
        let mut server = command(&bin.join("postgres"));
        server.args([
            "-p",
            &port.to_string(),
            "-c",
            "listen_addresses=127.0.0.1",
            "-c",
            "unix_socket_directories=",
            "-D",
        ]);
        let process = Process::start(server.arg(&data), &folder.path().join("log"));
        let postgres = Self { bin, port, _process: process, folder };
        wait_for(std::time::Duration::from_secs(60), "PostgreSQL", || {
            postgres.sql("select 1").map_err(|e| e.to_string())
        });
        Ok(postgres)
    }

    /// The URL of its default database.
    pub fn url(&self) -> String {
        format!("postgres://{USER}@127.0.0.1:{}/postgres?sslmode=disable", self.port)
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin.join(program));
        command.args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "-U", USER]).stdin(Stdio::null());
        command
    }

    /// Runs a statement and returns its output.
    pub fn sql(&self, sql: &str) -> Result<String> {
        done("psql", self.client("psql").args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql]))
    }

    /// Creates one of the catalog's tables, without its indexes.
    pub fn create(&self, table: &str) -> Result<()> {
        let table = TABLES.iter().find(|known| known.name == table).context("not a catalog table")?;
        let columns = table.columns.iter().map(|column| {
            let kind = match column.kind {
                ColumnType::Text | ColumnType::Time => "text",
                ColumnType::Integer => "bigint",
                ColumnType::Real => "double precision",
            };
            format!("{} {kind}", column.name)
        });
        let columns: Vec<String> = columns.collect();
        self.sql(&format!("create table {} ({})", table.name, columns.join(", "))).map(drop)
    }

    /// Loads a CSV file with a header row.
    pub fn load(&self, table: &str, csv: &Path) -> Result<()> {
        self.sql(&format!("\\copy {table} from '{}' with (format csv, header true)", csv.display())).map(drop)
    }

    /// Creates the catalog's indexes on a table, and gathers the statistics that PostgreSQL's planner needs.
    pub fn index(&self, table: &str) -> Result<()> {
        let known = TABLES.iter().find(|known| known.name == table).context("not a catalog table")?;
        for columns in known.indexes {
            self.sql(&format!("create index on {table} ({})", columns.join(", ")))?;
        }
        self.sql(&format!("vacuum analyze {table}")).map(drop)
    }

    /// The server version.
    pub fn version(&self) -> Result<String> {
        Ok(self.sql("show server_version")?.trim().to_owned())
    }

    /// Runs a `pgbench` script `times` times with one client, and returns the latencies in milliseconds.
    pub fn bench(&self, script: &str, times: usize) -> Result<Vec<f64>> {
        let work = tempfile::tempdir_in(self.folder.path())?;
        let file = work.path().join("script");
        fs::write(&file, script)?;
        let mut pgbench = self.client("pgbench");
        pgbench
            .args(["-n", "-c", "1", "-t", &times.to_string(), "-l", "-f"])
            .arg(&file)
            .arg(USER)
            .current_dir(work.path());
        done("pgbench", &mut pgbench)?;
        let mut taken = Vec::new();
        for entry in
            fs::read_dir(work.path())?.flatten().filter(|e| e.file_name().to_string_lossy().starts_with("pgbench_log"))
        {
            // Each line of pgbench's log has the client, the transaction and the microseconds, followed by other
            // fields.
            let text = fs::read_to_string(entry.path())?;
            taken.extend(
                text.lines().filter_map(|line| line.split(' ').nth(2)?.parse::<f64>().ok()).map(|us| us / 1000.0),
            );
        }
        ensure!(taken.len() == times, "pgbench logged {} of {times} transactions", taken.len());
        Ok(taken)
    }
}
