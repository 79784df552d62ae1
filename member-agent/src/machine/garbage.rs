//! Garbage collection of the manifest blocks of versions that this agent no longer uses.
//!
//! The hub keeps every version that it refers to, so work that needs a deleted block pulls it again.

use std::time::{Duration, Instant};

use fluvial_base::manifest::hash::Root;
use fluvial_base::reporting::causes::chain;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::Report;
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::journal::Journal;

use crate::machine::mounts::Mounts;
use crate::state::stores::Stores;

/// The pause before each collection. During the first, mount processes reconnect and report the versions that they use.
const PAUSE: Duration = Duration::from_mins(10);
/// Once incremental updates of manifests have written this many blocks, the superseded ones are collected without
/// waiting for the daily collection.
const MANY_PATCHED: usize = 500;
const INTERVAL: Duration = Duration::from_hours(24);
/// How long an unused manifest block is kept before it is deleted.
const GRACE: Duration = Duration::from_hours(7 * 24);

/// Deletes unused manifest blocks once a day. In between, it deletes the blocks that incremental updates have
/// superseded, if there are many. Runs until the agent shuts down.
pub(crate) async fn run(stores: Stores, journal: Journal, mounts: Mounts) {
    let mut next_full_pass = Instant::now();
    loop {
        let blocks = stores.blocks.clone();
        // A failure is only logged, because the blocks stay readable and the next round tries again.
        if let Ok(Err(error)) = fluvial_runtime::spawn_blocking(move || blocks.finish_repair()).await {
            tracing::warn!(error = chain(&error), "cannot repair the database of manifest blocks");
        }
        tokio::time::sleep(PAUSE).await;
        let is_full_pass = next_full_pass <= Instant::now();
        if is_full_pass {
            next_full_pass = Instant::now() + INTERVAL;
        } else if stores.blocks.patched_blocks() < MANY_PATCHED {
            continue;
        }

        // Keep the versions that mounts and assignments use, and delete the other blocks.
        let stores = stores.clone();
        let journal = journal.clone();
        let mut roots = mounts.roots();
        let pass = fluvial_runtime::spawn_blocking(move || {
            for entry in stores.ledger.with_prefix("") {
                let report = entry.last_report.as_deref().map(|stored| &stored.report);
                roots.extend(roots_of(&entry.assignment.work, report, &journal)?);
            }
            let superseded_count = stores.blocks.collect_superseded(&roots, Instant::now());
            Ok::<_, TransferError>(
                superseded_count + if is_full_pass { stores.blocks.collect_garbage(&roots, GRACE)? } else { 0 },
            )
        });
        match pass.await {
            Ok(Ok(deleted)) => tracing::debug!(deleted, "deleted unused manifest blocks"),
            Ok(Err(error)) => tracing::warn!(error = chain(&error), "cannot delete unused manifest blocks"),
            Err(_) => return,
        }
    }
}

/// The root hashes of the versions that an assignment needs, or has produced and may not have sent to the hub yet.
fn roots_of(work: &Work, report: Option<&Report>, journal: &Journal) -> Result<Vec<Root>, TransferError> {
    let work = work.underlying();
    // The version that the assignment names.
    let assigned_root = match work {
        Work::Cache(work) => Some(&work.root),
        Work::Mount(work) => Some(&work.root),
        Work::Load(work) => Some(&work.root),
        Work::Contents(work) => Some(&work.root),
        Work::Migrate(work) => work.root.as_ref(),
        Work::Backup(work) => work.root.as_ref(),
        Work::Scan(_)
        | Work::Engine(_)
        | Work::Remove(_)
        | Work::Keep(_)
        | Work::Claim(_)
        | Work::Watch(_)
        | Work::Serve(_)
        | Work::Restore(_)
        | Work::Repository(_)
        | Work::Process(_)
        | Work::Paused(_)
        | Work::Leave(_) => None,
    };
    // A cache needs its pinned versions. It also serves its previous version until it has the manifest of the next.
    let cache_roots = match report {
        Some(Report::Cache(report)) => Some(&report.root),
        _ => None,
    };
    let pinned_versions = if let Work::Cache(work) = work { &work.versions[..] } else { &[] };
    let cache_roots = cache_roots.into_iter().chain(pinned_versions.iter().map(|version| &version.root));
    // A migration needs the versions that its target keeps and, if it mirrors, the previous version.
    let migration_roots = match work {
        Work::Migrate(work) => {
            let previous = work.mirror().and_then(|mirror| mirror.previous_root.as_ref());
            work.kept_roots().chain(previous).collect()
        }
        _ => Vec::new(),
    };
    // The version that a copy has produced and verified, according to its journal.
    let verified_root = work.operation().map(|job| journal.verified_root(job)).transpose()?.flatten();
    Ok(assigned_root
        .into_iter()
        .chain(cache_roots)
        .chain(migration_roots)
        .filter_map(|root| root.parse().ok())
        .chain(verified_root)
        .collect())
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::CacheReport;
    use fluvial_model::protocol::desired::CacheWork;

    use super::*;

    #[test]
    fn cache_keeps_the_version_that_it_serves_and_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(directory.path().join("journal.db")).unwrap();
        let [next, served] = ["1", "2"].map(|digit| digit.repeat(64));
        let work = Work::Cache(CacheWork { root: next.clone(), ..CacheWork::default() });
        let report = Report::Cache(CacheReport { root: served.clone(), ..CacheReport::default() });
        let roots = roots_of(&work, Some(&report), &journal).unwrap();
        assert_eq!(roots, [next, served].map(|root| root.parse().unwrap()));
    }
}
