//! The access orders of prepared datasets, in memory.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;

use super::access_order::AccessOrder;
use super::index::Index;
use crate::engine::EngineError;

/// The orders of prepared datasets, by uid.
#[derive(Default)]
pub(in crate::nodecache) struct AccessOrders(Mutex<HashMap<String, AccessOrder>>);

impl AccessOrders {
    pub(in crate::nodecache) fn all(&self) -> MutexGuard<'_, HashMap<String, AccessOrder>> {
        self.0.locked()
    }

    /// Updates a dataset's order for a newly prepared version, loading it from the index if needed.
    pub(in crate::nodecache) fn prepared(&self, uid: &str, index: &Index) -> Result<(), EngineError> {
        let in_memory = self.all().remove(uid);
        let mut order = match in_memory {
            Some(order) => order,
            None => index.order(uid)?.map(|text| AccessOrder::read(&text)).unwrap_or_default(),
        };
        // Drop the files that the new version lacks. If the lookup fails, the file is kept.
        order.keep(|path| index.has_path(uid, path).unwrap_or(true));
        self.all().insert(uid.to_owned(), order);
        Ok(())
    }

    /// Adds a missed byte range of a file of `size` bytes to the dataset's access order, if it has one.
    pub(in crate::nodecache) fn record_miss(&self, uid: &str, path: &str, (offset, length): (u64, u64), size: u64) {
        if let Some(order) = self.all().get_mut(uid) {
            order.record_miss(path, offset, length, size);
        }
    }
}
