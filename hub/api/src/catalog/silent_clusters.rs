//! ②⑧ Shows the reports of unreachable clusters as `Unreachable` in SQL, as `fluvial_kinds::status::unreachable` does
//! in objects. While all clusters can be reached, the views read the stored rows.

use fluvial_kinds::status::unreachable::SilentClusters;
use rusqlite::Connection;

const FROM_SILENT: &str = "FROM main.fv_row_clusters k WHERE k.state = 'Unreachable'";

/// Whether any cluster is unreachable.
pub(super) fn exist(connection: &Connection) -> rusqlite::Result<bool> {
    connection.prepare_cached(&format!("SELECT 1 {FROM_SILENT}"))?.exists([])
}

/// Lists the unreachable clusters.
pub(super) fn list(connection: &Connection) -> rusqlite::Result<SilentClusters> {
    let mut statement = connection.prepare_cached(&format!("SELECT k.name, k.last_seen {FROM_SILENT}"))?;
    let clusters = statement.query_map([], |row| {
        let last_seen: Option<String> = row.get(1)?;
        Ok((row.get::<_, String>(0)?, last_seen.and_then(|time| time.parse::<jiff::Timestamp>().ok())))
    })?;
    Ok(SilentClusters(clusters.collect::<rusqlite::Result<_>>()?))
}

/// Returns the SQL expression that computes `column` from the stored row `t`. Returns `None` if the column does not
/// depend on the state of the row's cluster.
pub(super) fn column(table: &str, column: &str) -> Option<String> {
    let is_reported = match table {
        "cache_locations" => "t.reported_at IS NOT NULL",
        "mounts" => "t.phase = 'Mounted'",
        "engines" => "1",
        _ => return None,
    };
    let value = match column {
        "phase" | "state" => "'Unreachable'",
        "message" => "'cluster ' || t.cluster || ' is Unreachable'",
        "reported_at" => "(SELECT k.last_seen FROM main.fv_row_clusters k WHERE k.name = t.cluster)",
        _ => return None,
    };
    Some(format!("iif({is_reported} AND t.cluster IN (SELECT k.name {FROM_SILENT}), {value}, t.{column})"))
}
