//! ② The fleet's metadata in etcd: its id, live hubs, leader and compaction point.

use std::collections::BTreeMap;

use etcd_client::KeyValue;
use fluvial_base::store::Revision;
use serde::{Deserialize, Serialize};

use crate::wire::{Key, revision};

/// A hub that is up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HubEntry {
    pub id: u64,
    /// The address at which other hubs reach this hub, as `HOST:PORT`.
    pub address: String,
    /// The hub's protocol number; 0 if it states none.
    #[serde(default)]
    pub protocol: u32,
}

/// The leader, as recorded in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub id: u64,
    /// The key's create revision, which serves as the term.
    pub created: Revision,
    pub lease: i64,
}

/// The fleet's metadata in etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    /// The fleet that owns the prefix.
    pub fleet: Option<String>,
    pub compacted: Revision,
    pub hubs: BTreeMap<u64, HubEntry>,
    pub leader: Option<Leader>,
    /// The revision at which the metadata was read. Older events are ignored.
    pub at: Revision,
}

impl Meta {
    /// Applies the write of a metadata key, or its deletion if `kv` is `None`. Other keys are ignored.
    pub fn change(&mut self, key: &Key<'_>, kv: Option<&KeyValue>) {
        match key {
            Key::Fleet => self.fleet = kv.map(|kv| String::from_utf8_lossy(kv.value()).into_owned()),
            Key::Compacted => {
                self.compacted = kv.map_or(Revision(0), |kv| number(kv.value()).map_or(Revision(0), Revision))
            }
            Key::Hub(id) => match kv.and_then(|kv| serde_json::from_slice(kv.value()).ok()) {
                Some(entry) => drop(self.hubs.insert(*id, entry)),
                None => drop(self.hubs.remove(id)),
            },
            Key::Leader => {
                self.leader = kv.and_then(|kv| {
                    let id = number(kv.value())?;
                    Some(Leader { id, created: revision(kv.create_revision()), lease: kv.lease() })
                });
            }
            Key::Data(_) | Key::Audit | Key::Other => {}
        }
    }
}

/// Parses a number that is stored in decimal digits.
pub(crate) fn number(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}
