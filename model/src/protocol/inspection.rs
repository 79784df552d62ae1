//! ④ Inspections: work that a hub asks an agent for while a client waits. Unlike an assignment, an inspection is stored
//! nowhere, and ends when the hub stops asking for its result.

use fluvial_kinds::answers::locations::ListRequest;
use serde::{Deserialize, Serialize};

use super::desired::{Endpoint, Work};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Inspection {
    /// Tests a source. Like `ProbeTarget`, this is answered with a `locations::probed::Probed`.
    ProbeSource(Box<Endpoint>),
    ProbeTarget {
        target: Box<Endpoint>,
        writes: bool,
        deletes: bool,
        creates: bool,
    },
    /// Asks only for the endpoint's settings. The agent answers with a `Probed`, and sends no request to the store.
    Settings {
        end: Box<Endpoint>,
        is_target: bool,
    },
    /// Lists one page of a source. The agent answers with a `ListPage`.
    List {
        source: Box<Endpoint>,
        request: ListRequest,
    },
    /// Compares a source with a target. The agent answers with a `Comparison`.
    Compare {
        source: Box<Endpoint>,
        target: Box<Endpoint>,
    },
    /// Opens a backup repository with the password among the endpoint's secrets. The agent answers with an
    /// `Option<FoundSnapshots>`, which is `None` for an empty place, and has no snapshots unless `lists` is set.
    Repository {
        repository: Box<Endpoint>,
        lists: bool,
    },
    /// A scan, the estimate of a pass, or the relay for an estimate. Answered with its final report.
    Work(Box<Work>),
}
