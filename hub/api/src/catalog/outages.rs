//! ②⑧ Shows the outage of a Storage in the SQL rows of its copies as soon as the outage is recorded on the Storage.
//!
//! The planner also writes the outage into each dataset's status, for clients that watch datasets, but that takes
//! minutes with 100,000 datasets. Until the planner has finished, a query's views compute the columns that depend on
//! the outage. At all other times the views read the stored rows.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_raft::database::DATABASE_VFS;
use rusqlite::{Connection, OpenFlags};

use super::query::{CatalogSource, QueryError};

const PENDING: &str = "SELECT name, problem, unreachable_since FROM fv_row_storages s WHERE state = 'Unreachable' \
    AND EXISTS (SELECT 1 FROM fv_row_homes h WHERE h.storage = s.name AND h.state IN ('Ready', 'Incomplete', 'Damaged')) \
    ORDER BY name";
const BUSY: Duration = Duration::from_secs(2);

/// An outage that the statuses of some datasets do not show yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOutage {
    pub storage: String,
    pub message: String,
    /// When the outage began, in RFC 3339.
    pub since: String,
}

/// Reads the outages of Storages and clusters over its own connection. The connection is reused until the catalog's generation changes.
#[derive(Default)]
pub(super) struct Outages(Mutex<Option<(u64, Connection)>>);

impl Outages {
    /// Lists the pending outages. Blocks the thread briefly.
    pub(super) fn pending(&self, source: &dyn CatalogSource) -> Result<Vec<PendingOutage>, QueryError> {
        let outage = |row: &rusqlite::Row<'_>| {
            Ok(PendingOutage { storage: row.get(0)?, message: row.get(1)?, since: row.get(2)? })
        };
        self.read(source, |connection| {
            let outages = connection.prepare_cached(PENDING)?.query_map([], outage)?.collect::<Result<_, _>>()?;
            Ok(outages)
        })
    }

    /// Runs a short query on the stored rows. Blocks the thread briefly.
    pub(super) fn read<T>(
        &self,
        source: &dyn CatalogSource,
        query: impl Fn(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, QueryError> {
        let mut cached_connection = self.0.locked();
        let generation = source.generation();
        let mut read_outages = || {
            let connection = match cached_connection.take() {
                Some((cached_generation, connection)) if cached_generation == generation => connection,
                _ => open(&source.path())?,
            };
            let outages = query(&connection)?;
            *cached_connection = Some((generation, connection));
            Ok(outages)
        };
        read_outages().map_err(|error| QueryError::Open { path: source.path(), source: error })
    }
}

fn open(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags_and_vfs(path, flags, DATABASE_VFS)?;
    connection.busy_timeout(BUSY).map(|()| connection)
}

/// Creates the temporary table `name` with the outages, for the expressions of [`column()`].
pub(super) fn create_table(connection: &Connection, name: &str, outages: &[PendingOutage]) -> rusqlite::Result<()> {
    connection
        .execute_batch(&format!("CREATE TEMP TABLE {name} (storage TEXT PRIMARY KEY, message TEXT, since TEXT)"))?;
    let mut insert = connection.prepare(&format!("INSERT INTO {name} VALUES (?1, ?2, ?3)"))?;
    outages.iter().try_for_each(|outage| insert.execute([&outage.storage, &outage.message, &outage.since]).map(drop))
}

/// Returns the SQL expression that computes `column` from the stored row `t` and the temporary table `outages`. Returns
/// `None` if the column does not depend on outages.
pub(super) fn column(table: &str, column: &str, outages: &str) -> Option<String> {
    let is_down = |row: &str| format!("{row}.storage IN (SELECT storage FROM {outages})");
    let stored_or_outage_field =
        |field: &str| format!("coalesce(t.{column}, (SELECT {field} FROM {outages} o WHERE o.storage = t.storage))");

    // SQL fragments for the copies whose stored rows still say `Ready` although their Storage is down. The second
    // narrows them to the current copies of the dataset `t`.
    let from_unreachable_copies = format!(
        "FROM main.fv_row_copies c WHERE c.namespace = t.namespace AND +c.state = 'Ready' AND {}",
        is_down("c")
    );
    let from_lost_copies = format!("{from_unreachable_copies} AND c.dataset = t.name AND c.current");
    let lost_places = format!("(SELECT count(DISTINCT c.storage || ' ' || c.uri) {from_lost_copies})");
    // After a cutover, one of the locations that hold the dataset has become its source, so it does not count as a
    // copy.
    let is_copy =
        "c.uri NOT IN (SELECT s.uri FROM main.fv_row_sources s WHERE s.namespace = t.namespace AND s.dataset = t.name)";
    let lost_copies = format!("(SELECT count(DISTINCT c.storage || ' ' || c.uri) {from_lost_copies} AND {is_copy})");

    // The outage puts a dataset at risk if fewer copies remain than it wants. If it wants no particular number, it is
    // at risk when at most one location remains.
    let has_new_risk = format!(
        "{lost_places} > 0 AND iif(t.wanted_copies IS NULL, t.places - {lost_places} <= 1, t.copies - {lost_copies} < t.wanted_copies)"
    );
    Some(match (table, column) {
        ("copies" | "homes", "state") => {
            format!(
                "iif({} AND t.kind IS NOT 'orphan' AND t.state NOT IN ('Missing', 'Removing'), 'Unreachable', t.state)",
                is_down("t")
            )
        }
        ("copies", "absent_since") => stored_or_outage_field("since"),
        ("copies", "problem") => stored_or_outage_field("message"),
        ("datasets", "places") => format!("max(0, t.places - {lost_places})"),
        ("datasets", "copies") => format!("max(0, t.copies - {lost_copies})"),
        ("datasets", "at_risk") => format!("t.at_risk OR ({has_new_risk})"),
        ("datasets", "risk") => {
            format!(
                "coalesce(t.risk, iif({has_new_risk}, (SELECT 'the copy in ' || c.storage || ' is unreachable' \
                 {from_lost_copies}), NULL))"
            )
        }
        ("copy_rules", "protected") => {
            format!(
                "max(0, t.protected - (SELECT count(DISTINCT c.dataset) {from_unreachable_copies} \
                 AND c.rule = t.name AND c.current))"
            )
        }
        _ => return None,
    })
}
