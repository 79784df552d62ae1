//! One type for each kind of work. Its fields are all that this kind may touch: the shared [`Core`], and its own state.
//!
//! The methods are in the files that each type's comment names. [`Dispatcher`] chooses the type for an assignment.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use fluvial_base::reporting::problem::Problem;
use fluvial_engine::engine::Engine;
use fluvial_model::copies::description::FoundCopy;
use fluvial_runtime::Turns;
use fluvial_transfer::records::journal::Journal;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::cache_routes::CacheRoutes;
use super::context::Core;
use super::store_turns::StoreTurns;
use crate::machine::mounts::Mounts;
use crate::machine::processes::Processes;
use crate::machine::volumes::Volumes;
use crate::network::dial::Dialler;
use crate::peers::listener::AgentHandler;
use crate::peers::relay::serve::Relays;
use crate::peers::relay::shared::Shared;
use crate::state::journal_backups::JournalBackups;
use crate::state::memory::{COPIES, MemoryLimit};
use crate::state::rates::Rates;
use crate::state::workers::Workers;

/// Maximum concurrent polls of one store for changes: each holds a few pages of a listing.
const POLLS: usize = 32;
/// Maximum concurrent cache fills; the engine bounds their total memory.
const LOADS: usize = 4;
/// Maximum descriptions of copies that are written at a time; each holds a few MiB.
const DESCRIPTIONS: usize = 4;
/// The maximum number of datasets of one store whose tables are read at a time. The same limit applies separately to
/// computing digests. Each such task holds about 16 MiB of downloads.
const CONTENTS: usize = 4;

/// Reads the tables and the digests of versions (`contents.rs`).
pub(crate) struct ContentsTasks {
    pub(super) core: Arc<Core>,
    pub(super) describe_permits: StoreTurns,
    /// After an upgrade, all datasets may be described again. Those of one store and namespace go one by one, and they
    /// hold up no new version.
    pub(super) renewal_permits: StoreTurns,
    pub(super) digest_permits: StoreTurns,
}

/// Scans the sources of datasets (`scan.rs`).
pub(crate) struct ScanTasks {
    pub(super) core: Arc<Core>,
    /// Tells a scan what the passes of the dataset's mirrors have copied.
    pub(super) journal: Journal,
}

/// Watches or polls sources for changes (`watch.rs`).
pub(crate) struct WatchTasks {
    pub(super) core: Arc<Core>,
    pub(super) poll_permits: StoreTurns,
}

/// Fills, monitors and evicts caches (`cache.rs`, `cache_versions.rs`, `engine_cache.rs`, `fluid.rs`), and runs loads
/// (`../load.rs`).
pub(crate) struct CacheTasks {
    pub(in crate::reconciler) core: Arc<Core>,
    /// The native cache.
    pub(in crate::reconciler) engine: Arc<dyn Engine>,
    /// Which nodes cache each dataset.
    pub(in crate::reconciler) workers: Arc<Workers>,
    /// This machine's mounts. Cache work only asks them whether a dataset still has readers.
    pub(super) mounts: Mounts,
    /// The pods' volumes, which show whether a dataset is in use and which versions are mounted.
    pub(super) volumes: Volumes,
    pub(super) routes: CacheRoutes,
    pub(super) load_permits: Semaphore,
    /// Counts the monitored caches: each holds a clone, so the reference count grows with their number.
    pub(super) followed: Arc<()>,
    /// Why pinned versions are not filled, by dataset uid and root.
    pub(super) version_problems: Mutex<HashMap<String, HashMap<String, Problem>>>,
}

/// Runs external cache engines (`engine.rs`).
pub(crate) struct EngineTasks {
    pub(super) core: Arc<Core>,
    /// Ranks the nodes that may become an engine's workers.
    pub(super) workers: Arc<Workers>,
}

/// Maintains DatasetMounts (`mount.rs`, `engine_mount.rs`).
pub(crate) struct MountTasks {
    pub(super) core: Arc<Core>,
    pub(super) mounts: Mounts,
}

/// Creates, updates, checks and removes copies of datasets (`migrate.rs`, `archived.rs`, `comparison.rs`,
/// `replacements.rs`, `tables.rs`), with their claims (`gates.rs`), kept versions (`kept.rs`) and relays (`relay.rs`,
/// `cache_relay.rs`).
pub(crate) struct CopyTasks {
    pub(super) core: Arc<Core>,
    pub(super) journal: Journal,
    /// Saves journals in the Storages. It is set only if the data directory is lost when the agent's pod ends.
    pub(super) journal_backups: Option<Arc<JournalBackups>>,
    /// The agent's memory limit, of which each copy gets a share.
    pub(super) memory: MemoryLimit,
    /// Rate allocations on Links to other clusters.
    pub(super) rates: Rates,
    /// Connects to other agents.
    pub(super) dialler: Dialler,
    /// Sources served to other agents.
    pub(super) relays: Relays,
    /// Handles other agents' requests and expected reverse connections.
    pub(super) handler: AgentHandler,
    /// The tasks that connect to the agents whose caches read through this one.
    pub(super) connecting: Shared<AbortOnDropHandle<()>>,
    pub(super) copy_permits: Turns,
    pub(super) description_permits: Turns,
}

/// Writes backups, restores them, and maintains their repositories (`backup.rs`).
pub(crate) struct BackupTasks {
    pub(super) core: Arc<Core>,
    /// The tasks for copies. A restore runs as an ordinary copy, and a backup counts against the limit on concurrent
    /// copies.
    pub(super) copies: Arc<CopyTasks>,
}

/// Runs the jobs of DataProcess operations (`process.rs`).
pub(crate) struct JobTasks {
    pub(super) core: Arc<Core>,
    /// Jobs on this machine.
    pub(super) processes: Processes,
    pub(super) mounts: Mounts,
}

/// An inventory of a Storage that waits for the hub's next request. Dropping it ends its task.
pub(super) struct Inventory {
    pub(super) found: mpsc::Receiver<Result<FoundCopy, Problem>>,
    pub(super) next_page: u32,
}

/// Serves the requests that are not assignments: reads, writes and checks of Storages (`reads.rs`), and inventories
/// (`inventory.rs`).
pub(crate) struct Requests {
    pub(super) core: Arc<Core>,
    pub(super) journal: Journal,
    /// The unfinished inventories, by the id that the hub gave them.
    pub(super) inventories: Mutex<HashMap<String, Inventory>>,
}

impl Requests {
    pub(crate) fn new(core: Arc<Core>, journal: Journal) -> Self {
        Self { core, journal, inventories: Mutex::default() }
    }
}

/// The parts of the agent that only some kinds of work use. [`Dispatcher::new`] hands each to the kinds that need it.
pub(crate) struct Components {
    pub journal: Journal,
    pub journal_backups: Option<Arc<JournalBackups>>,
    pub workers: Arc<Workers>,
    pub mounts: Mounts,
    pub volumes: Volumes,
    pub processes: Processes,
    pub memory: MemoryLimit,
    pub rates: Rates,
    pub dialler: Dialler,
    pub relays: Relays,
    pub handler: AgentHandler,
}

/// Passes each assignment to its kind of work, retries failed attempts and cleans up (`../work.rs`).
pub struct Dispatcher {
    pub(in crate::reconciler) core: Arc<Core>,
    pub(super) scans: ScanTasks,
    pub(super) contents: ContentsTasks,
    pub(super) watches: WatchTasks,
    pub(in crate::reconciler) caches: CacheTasks,
    pub(super) engines: EngineTasks,
    pub(super) mounts: MountTasks,
    pub(super) copies: Arc<CopyTasks>,
    pub(super) backups: BackupTasks,
    pub(super) jobs: JobTasks,
}

impl Dispatcher {
    pub(crate) fn new(core: Arc<Core>, components: Components) -> Self {
        let Components { journal, workers, mounts, dialler, relays, handler, .. } = components;
        let routes = CacheRoutes::new(core.clone(), &dialler, handler.awaited.clone(), relays.clone());
        let copies = Arc::new(CopyTasks {
            core: core.clone(),
            journal: journal.clone(),
            journal_backups: components.journal_backups,
            memory: components.memory,
            rates: components.rates,
            dialler,
            relays,
            handler,
            connecting: Shared::default(),
            copy_permits: Turns::new(COPIES),
            description_permits: Turns::new(DESCRIPTIONS),
        });
        let caches = CacheTasks {
            core: core.clone(),
            engine: core.env.cache.clone(),
            workers: workers.clone(),
            mounts: mounts.clone(),
            volumes: components.volumes,
            routes,
            load_permits: Semaphore::new(LOADS),
            followed: Arc::default(),
            version_problems: Mutex::default(),
        };
        Self {
            scans: ScanTasks { core: core.clone(), journal },
            contents: ContentsTasks {
                core: core.clone(),
                describe_permits: StoreTurns::new(CONTENTS),
                renewal_permits: StoreTurns::new(StoreTurns::FEWEST),
                digest_permits: StoreTurns::new(CONTENTS),
            },
            watches: WatchTasks { core: core.clone(), poll_permits: StoreTurns::new(POLLS) },
            caches,
            engines: EngineTasks { core: core.clone(), workers },
            mounts: MountTasks { core: core.clone(), mounts: mounts.clone() },
            backups: BackupTasks { core: core.clone(), copies: copies.clone() },
            copies,
            jobs: JobTasks { core: core.clone(), processes: components.processes, mounts },
            core,
        }
    }
}
