//! ② Reads the datasets and their current versions from the catalog.

use std::sync::Arc;

use fluvial_base::store::Revision;
use fluvial_kinds::catalog::files::VersionName;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::CatalogReader;
use rusqlite::{OptionalExtension as _, Row};

const SELECT: &str =
    "SELECT namespace, name, version, files_root, described_version, contents_root, lacks_columns FROM datasets";

/// A dataset's namespace and name.
pub(super) type DatasetName = (String, String);

/// A dataset's name, with the number and root of its current version if it has been scanned.
pub(super) struct Head {
    pub name: DatasetName,
    pub number: Option<u64>,
    pub root: Option<String>,
    /// The number of the version whose tables have been described, and the root of that description.
    pub contents: Option<(u64, String)>,
    /// Whether the current version may have columns that this description lacks.
    pub lacks_columns: bool,
}

impl Head {
    /// Returns the full name (namespace, dataset and number) of this dataset's version `number`.
    pub fn version(&self, number: Option<u64>) -> Arc<VersionName> {
        let (namespace, dataset) = self.name.clone();
        Arc::new(VersionName { namespace, dataset, number })
    }
}

/// Converts a row with the columns of `SELECT` into a dataset's name and current version.
fn head(row: &Row<'_>) -> rusqlite::Result<Head> {
    let number = row.get::<_, Option<i64>>(2)?.map(i64::unsigned_abs);
    let contents = row.get::<_, Option<i64>>(4)?.map(i64::unsigned_abs).zip(row.get(5)?);
    Ok(Head { name: (row.get(0)?, row.get(1)?), number, root: row.get(3)?, contents, lacks_columns: row.get(6)? })
}

/// Reads the name and current version of one dataset. Returns `None` if the dataset does not exist.
pub(super) fn get(catalog: &CatalogReader, (namespace, name): &DatasetName) -> rusqlite::Result<Option<Head>> {
    let sql = format!("{SELECT} WHERE namespace = ?1 AND name = ?2");
    catalog.tables().prepare_cached(&sql)?.query_row([namespace, name], head).optional()
}

/// The whole stored object of a dataset. `None` if it does not exist or cannot be decoded.
pub(super) fn dataset(catalog: &CatalogReader, (namespace, name): &DatasetName) -> rusqlite::Result<Option<Dataset>> {
    Ok(catalog.value(&Dataset::INFO.key(namespace, name))?.and_then(|value| Dataset::from_bytes(&value).ok()))
}

/// Reads the name and current version of every dataset that is called `name`, in any namespace.
pub(super) fn named(catalog: &CatalogReader, name: &str) -> rusqlite::Result<Vec<Head>> {
    catalog.tables().prepare_cached(&format!("{SELECT} WHERE name = ?1"))?.query_map([name], head)?.collect()
}

/// The next page of datasets after the given dataset, ordered by namespace and name.
pub(super) fn after(catalog: &CatalogReader, (namespace, name): &DatasetName) -> rusqlite::Result<Vec<Head>> {
    // Query the rest of this namespace first, and then the later namespaces. A single comparison of row values would
    // make SQLite read the namespace from its start.
    for condition in ["namespace = ?1 AND name > ?2", "namespace > ?1 AND ?2 IS NOT NULL"] {
        let sql = format!("{SELECT} WHERE {condition} ORDER BY namespace, name LIMIT 256");
        let page: Vec<Head> =
            catalog.tables().prepare_cached(&sql)?.query_map([namespace, name], head)?.collect::<Result<_, _>>()?;
        if !page.is_empty() {
            return Ok(page);
        }
    }
    Ok(Vec::new())
}

/// The datasets that were written or deleted after a revision. `None` if the store's history does not reach back that
/// far.
pub(super) fn changed(catalog: &CatalogReader, after: Revision) -> rusqlite::Result<Option<Vec<DatasetName>>> {
    let prefix = Dataset::INFO.prefix();
    let name = |key: &String| {
        let (namespace, name) = key.strip_prefix(&prefix)?.split_once('/')?;
        Some((namespace.to_owned(), name.to_owned()))
    };
    Ok(catalog.changed_keys(&prefix, after)?.map(|keys| keys.iter().filter_map(name).collect()))
}
