//! ② How much of the log a catalog or a snapshot has applied.

use bytes::Bytes;
use fluvial_proto::v1;
use prost::Message as _;

use crate::catalog::schema::StateRow;
use crate::types::{LogId, StoredMembership, log_id_in, log_id_out, stored_membership_in, stored_membership_out};

/// The applied state, decoded from the catalog.
#[derive(Debug, Clone, Default)]
pub struct Position {
    pub revision: u64,
    pub compacted: u64,
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl Position {
    /// Decodes the state row.
    pub fn decode(row: StateRow) -> Result<Self, DamagedPosition> {
        let applied = row
            .applied
            .map(|bytes| v1::RaftLogId::decode(Bytes::from(bytes)).map(log_id_in))
            .transpose()
            .map_err(|_| DamagedPosition)?;
        let membership = match row.membership {
            None => StoredMembership::default(),
            Some(bytes) => v1::RaftStoredMembership::decode(Bytes::from(bytes))
                .ok()
                .and_then(|stored| stored_membership_in(stored).ok())
                .ok_or(DamagedPosition)?,
        };
        Ok(Self { revision: row.revision, compacted: row.compacted, applied, membership })
    }

    /// The state row of this position.
    pub fn encode(&self) -> StateRow {
        StateRow {
            revision: self.revision,
            compacted: self.compacted,
            applied: self.applied.as_ref().map(|id| log_id_out(id).encode_to_vec()),
            membership: Some(stored_membership_out(&self.membership).encode_to_vec()),
        }
    }

    /// The number of log entries that have been applied.
    pub fn entries(&self) -> u64 {
        self.applied.map_or(0, |id| id.index + 1)
    }
}

/// The state row cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("the catalog's record of the applied index is damaged")]
pub struct DamagedPosition;
