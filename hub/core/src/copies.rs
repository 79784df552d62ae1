//! ① Describes the copies that stay in Storages when a dataset is deleted.

use fluvial_base::audit::Entry;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::{Dataset, Home};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;

use crate::audit::{AuditAction, Origin};
use crate::stored;

/// If `object` is a dataset, returns one line of text for each of its copies.
pub fn describe_copies(info: &KindInfo, object: &Value) -> Vec<String> {
    if info.kind != Dataset::INFO.kind {
        return Vec::new();
    }
    let homes = object.pointer("/status/homes");
    let homes = homes.and_then(|homes| Vec::<Home>::deserialize(homes).ok()).unwrap_or_default();
    let line = |Home { uri, storage, cluster, bytes, .. }| {
        let (name, size) = (stored::meta(object, "name"), human_bytes(bytes));
        format!("a copy of dataset {name} stays at {uri} ({size}, Storage {storage}, cluster {cluster})")
    };
    homes.into_iter().map(line).collect()
}

/// The lines of [`describe_copies`] as audit entries. These also record the copies of a dataset that is deleted
/// together with its owner or namespace.
pub(crate) fn audit(info: &KindInfo, object: &Value, now: Timestamp) -> Vec<Entry> {
    let entry = |line: String| {
        let namespace = stored::meta(object, "namespace").to_owned();
        let act = AuditAction { namespace, ..AuditAction::of_fleet("keep", "copies", stored::meta(object, "name")) };
        let mut entry = Origin::system("copies").entry(&act, 200, now);
        entry.add(&line);
        entry
    };
    describe_copies(info, object).into_iter().map(entry).collect()
}
