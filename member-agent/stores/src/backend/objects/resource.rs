//! The object resources of GCS's JSON API, and a cache of those that a listing brought.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use crate::backend::attributes::Attributes;

/// An object as GCS's JSON API describes it, with only the fields that Fluvial uses. The API writes 64-bit numbers as
/// strings.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Resource {
    pub(super) name: String,
    pub(super) generation: String,
    pub(super) size: String,
    pub(super) updated: String,
    #[serde(skip_serializing)]
    pub(super) storage_class: String,
    /// Set only on an old version of an object.
    #[serde(skip_serializing)]
    pub(super) time_deleted: Option<String>,
    pub(super) crc32c: Option<String>,
    pub(super) metadata: Option<BTreeMap<String, String>>,
    content_type: Option<String>,
    content_encoding: Option<String>,
    cache_control: Option<String>,
    content_disposition: Option<String>,
    content_language: Option<String>,
}

impl Resource {
    pub(super) fn attributes(&self) -> Attributes {
        let header = |name: &str| match name {
            "content-type" => self.content_type.clone(),
            "content-encoding" => self.content_encoding.clone(),
            "cache-control" => self.cache_control.clone(),
            "content-disposition" => self.content_disposition.clone(),
            "content-language" => self.content_language.clone(),
            _ => None,
        };
        Attributes::collect(header, self.metadata.clone().into_iter().flatten())
    }
}

/// Builds the JSON that describes a new object to GCS: its metadata, storage class and content headers.
pub(super) fn describing(attributes: &Attributes, class: Option<&str>) -> serde_json::Value {
    let mut resource = serde_json::json!({ "metadata": attributes.metadata });
    if let Some(class) = class {
        resource["storageClass"] = class.into();
    }
    for (header, value) in attributes.content_headers() {
        // The JSON API names the headers in camel case: `content-type` becomes `contentType`.
        if let Some((first, second)) = header.split_once('-') {
            resource[format!("{first}{}{}", second[..1].to_ascii_uppercase(), &second[1..])] = value.into();
        }
    }
    resource
}

/// Caches the object resources from listings. A download from GCS does not include the object's own content headers and
/// metadata, but a listing does. The cache is a temporary database, which moves to disk beyond 2 MiB. A resource that
/// is missing from it only costs a request.
#[derive(Clone, Default)]
pub(super) struct ResourceCache(Arc<Mutex<Option<Connection>>>);

impl ResourceCache {
    /// Adds resources to the cache. It blocks the thread.
    pub(super) fn keep(&self, resources: &[Resource]) -> rusqlite::Result<()> {
        let mut slot = self.0.locked();
        // The database is opened on first use. The empty path makes SQLite create a temporary one.
        let connection = slot.take().map_or_else(|| Connection::open(""), Ok)?;
        let transaction = slot.insert(connection).transaction()?;
        transaction
            .execute_batch("CREATE TABLE IF NOT EXISTS objects (name TEXT PRIMARY KEY, json TEXT) WITHOUT ROWID")?;
        for resource in resources {
            let row = (&resource.name, serde_json::to_string(resource).ok());
            transaction.prepare_cached("REPLACE INTO objects VALUES (?1, ?2)")?.execute(row)?;
        }
        transaction.commit()
    }

    /// The cached resource of an object, if it is of this generation.
    pub(super) fn get(&self, name: &str, generation: &str) -> Option<Resource> {
        let slot = self.0.locked();
        let mut select = slot.as_ref()?.prepare_cached("SELECT json FROM objects WHERE name = ?1").ok()?;
        let json: String = select.query_row([name], |row| row.get(0)).ok()?;
        serde_json::from_str::<Resource>(&json).ok().filter(|resource| resource.generation == generation)
    }
}
