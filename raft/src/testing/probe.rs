//! Lets a simulation inspect a node's Raft state and catalog. Compiled only with debug assertions.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::catalog::position;
use crate::node::RaftStore;
use crate::simulation::{At, Probe, StateDigest};
use crate::store::Store as _;

impl RaftStore {
    /// Returns this node's internal Raft state, for a simulation to check.
    pub fn probe(&self) -> Probe {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let fatal_error = metrics.running_state.as_ref().err().map(ToString::to_string);
        Probe {
            is_leader: metrics.state == ServerState::Leader,
            vote: metrics.vote.into(),
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(At::from),
            applied: metrics.last_applied.map(At::from),
            snapshot: metrics.snapshot.map(At::from),
            purged: metrics.purged.map(At::from),
            voters: metrics.membership_config.membership().voter_ids().collect(),
            failed: self.failure().map(|failure| failure.reason).or(fatal_error),
        }
    }

    /// A checksum over every cell of the catalog's objects, history and state, with the number of applied log entries.
    /// A simulation uses it to compare replicas.
    pub fn state_digest(&self) -> Result<StateDigest, crate::store::StoreError> {
        self.inner.shared.read(|db| {
            let mut digest = 0;
            for table in ["fv_objects", "fv_history", "fv_state"] {
                let mut statement = db
                    .prepare(&format!("SELECT * FROM {table} ORDER BY 1, 2"))
                    .map_err(crate::store::StoreError::storage)?;
                let columns = statement.column_count();
                let mut rows = statement.query([]).map_err(crate::store::StoreError::storage)?;
                while let Some(row) = rows.next().map_err(crate::store::StoreError::storage)? {
                    for column in 0..columns {
                        let value = row.get_ref(column).map_err(crate::store::StoreError::storage)?;
                        digest = crc32c::crc32c_append(digest, format!("{value:?}").as_bytes());
                    }
                }
            }
            let row = crate::catalog::schema::read_state(db).map_err(crate::store::StoreError::storage)?;
            let catalog_position = position::Position::decode(row).map_err(crate::store::StoreError::storage)?;
            Ok(StateDigest { entries: catalog_position.entries(), digest })
        })
    }
}
