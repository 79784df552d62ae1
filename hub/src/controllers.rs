//! ⑧ The leader's controllers that send requests to agents or read manifests. All other controllers are in the
//! planner, which knows only the store.
//!
//! [`write_check`] finds out whether a Storage can be written to. [`health_check`] finds out whether a Storage still
//! answers and still has its copies, and runs [`catch_up`] for copies that are newer than a restored hub.
//! [`orphan_check`] finds out whether the copies of deleted datasets still exist. All three
//! controllers run in the loop of [`storage_loop`]. [`unchanged_files`] finds out which files versions share,
//! and runs [`awaited_inputs`] for reported runs that have read a version before its scan.

mod awaited_inputs;
mod catch_up;
mod health_check;
mod orphan_check;
mod storage_cache;
mod storage_loop;
mod store;
mod unchanged_files;
mod write_check;

use futures::future::BoxFuture;

use self::health_check::HealthCheck;
use self::orphan_check::OrphanCheck;
use self::write_check::WriteCheck;
use crate::routes::RoutesState;

/// Runs the write checks of Storages whenever this hub leads.
pub(crate) fn run_write_checks(state: RoutesState) -> BoxFuture<'static, ()> {
    storage_loop::run::<WriteCheck>(state)
}

/// Runs the health checks of Storages whenever this hub leads.
pub(crate) fn run_health_checks(state: RoutesState) -> BoxFuture<'static, ()> {
    storage_loop::run::<HealthCheck>(state)
}

/// Runs the checks of orphaned copies whenever this hub leads.
pub(crate) fn run_orphan_checks(state: RoutesState) -> BoxFuture<'static, ()> {
    storage_loop::run::<OrphanCheck>(state)
}

/// Compares the files of versions whenever this hub leads.
pub(crate) fn run_version_comparisons(state: RoutesState) -> BoxFuture<'static, ()> {
    Box::pin(unchanged_files::run(state))
}
