//! Scan work: lists a dataset's sources, and gives the hub the manifest of the version that they hold.

use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::KnownDigests;
use fluvial_model::protocol::desired::{Endpoint, ScanWork};
use fluvial_model::protocol::report::{Report, ScanReport, Version};
use fluvial_stores::access::location::Access;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::scan::{Copied, Digests, ScanHistory, Scanned, scan_or_list};
use tokio_util::sync::CancellationToken;

use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::copying::migrate;
use crate::reconciler::work::failover;
use crate::reconciler::work::tasks::ScanTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

/// How long a first scan of buckets runs before it is reported as slow.
const SLOW_AFTER: Duration = Duration::from_millis(250);

impl ScanTasks {
    /// Runs an assigned scan. A first scan of buckets that takes a while says so, which lets mounts begin without it.
    pub(crate) async fn scan_assigned(
        &self,
        id: &str,
        generation: u64,
        work: &ScanWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        // The hub must go on seeing what an earlier attempt has reported, such as a failure.
        let last_report = self.core.ledger.last_report(id).map(|stored| stored.report);
        let has_reported = matches!(last_report, Some(Report::Scan(report)) if report.generation == work.generation);
        let reads_buckets = work.sources.iter().all(|source| source.uri.is_object_store());
        let mut scan = Box::pin(self.scan(Some(id), work, secrets, cancel));
        if has_reported || !reads_buckets || !work.is_first || work.stops_after.is_some() {
            return scan.await;
        }
        if let Ok(result) = tokio::time::timeout(SLOW_AFTER, &mut scan).await {
            return result;
        }
        let request = work.request.clone();
        let slow = ScanReport { generation: work.generation, request, is_slow: true, ..ScanReport::default() };
        // Wait for both, so that this report cannot replace the result.
        let (result, published) = tokio::join!(scan, self.core.publish(id, generation, Report::Scan(slow)));
        published?;
        result
    }

    /// Scans the sources, uploads the manifest to the hub, and returns the report. `assignment` is the assignment's id,
    /// or `None` for a dry run.
    ///
    /// A dry run saves no listing, because the dataset may never exist, or its own scan may be using the listing's
    /// file.
    pub(crate) async fn scan(
        &self,
        assignment: Option<&str>,
        work: &ScanWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let last_report =
            assignment.and_then(|id| self.core.ledger.last_report(id)).map(|last_report| last_report.report);
        let has_failed =
            matches!(last_report, Some(Report::Scan(ScanReport { problem: Some(problem), .. })) if problem.retrying);
        let mut mounts = self.core.open_sources(&work.dataset, &work.sources, secrets)?;
        if work.allow_empty {
            mounts = without_empty_prefixes(work, mounts).await;
        }
        let has_all_sources = mounts.len() == work.sources.len();
        let history = Box::pin(self.history(assignment, work, has_all_sources)).await?;
        // After a failure, check that the sources answer before taking a permit. A scan of an unreachable source would
        // hold the permit for as long as its store retries, and delay other scans.
        if has_failed {
            failover::check_reachable(&mounts).await?;
        }
        let (scanned, top_mode) = {
            let _permit = self.core.scan_permits.take(&work.dataset.namespace, &work.sources).await;
            let scan = scan_or_list(&mounts, &self.core.blocks, history, work.stops_after, cancel.clone());
            // The top directory's mode is read concurrently. An error from that is held back until the scan has ended,
            // because the scan's error explains more.
            let scan_and_top_mode = async {
                tokio::try_join!(scan, async { Ok(fluvial_transfer::records::listing::top_mode(&mounts).await) })
            };
            tokio::select! {
                scanned = Box::pin(scan_and_top_mode) => scanned?,
                error = Box::pin(failover::silence(&mounts)) => return Err(error.into()),
            }
        };
        let generation = work.generation;
        let request = work.request.clone();
        let top_mode = top_mode?.filter(|mode| *mode != fluvial_base::manifest::DIRECTORY_MODE);
        // A scan that only listed the sources has totals but no manifest to upload.
        let complete_scan = match scanned {
            Scanned::Complete(complete_scan) => complete_scan,
            Scanned::Listed(totals) => {
                let listed_totals = Some(report::totals(totals));
                let folders = self.core.find_folders(&work.folders, &work.sources).await?;
                return Ok(Report::Scan(ScanReport {
                    generation,
                    request,
                    listed: listed_totals,
                    top_mode,
                    folders,
                    ..ScanReport::default()
                }));
            }
        };
        // The report names these blocks only by their roots, so the hub must have them before it gets the report.
        blocks::push(&self.core.link, &self.core.blocks, complete_scan.root, &work.dataset.namespace).await?;
        if let Some(carried_digests) = complete_scan.carried {
            blocks::push(&self.core.link, &self.core.blocks, carried_digests.root, &work.dataset.namespace).await?;
        }
        blocks::push_report(&self.core.link, &self.core.blocks, &complete_scan.skipped).await?;
        let totals = report::totals(complete_scan.totals);
        let version = Version { root: complete_scan.root.to_string(), totals, digested: complete_scan.digested };
        Ok(Report::Scan(ScanReport {
            generation,
            request,
            found: Some(version),
            listed: None,
            is_slow: false,
            commit: if let [only_source] = &mounts[..] { only_source.backend.listed_commit() } else { None },
            has_rewrites: complete_scan.has_rewrites,
            listed_as: complete_scan.listed_root.map(|root| root.to_string()),
            known_digests: complete_scan.carried.map(|carried_digests| KnownDigests {
                root: carried_digests.root.to_string(),
                missing: carried_digests.missing,
            }),
            problem: None,
            skipped: complete_scan.skipped.line(),
            files: complete_scan.skipped.non_empty(),
            folders: self.core.find_folders(&work.folders, &work.sources).await?,
            top_mode,
        }))
    }

    /// Gathers what earlier scans and syncs know about the sources, so that this scan needs fewer requests.
    async fn history(
        &self,
        assignment: Option<&str>,
        work: &ScanWork,
        has_all_sources: bool,
    ) -> Result<ScanHistory, WorkError> {
        let current_root = self.core.pulled_all(work.current_root.as_slice(), work.changes.is_some()).await?.pop();
        // The version tags of files in an engine's mount change whenever the engine is mounted again, so a saved
        // listing of them is of no use.
        let has_stable_tags = !work.sources.iter().any(|source| source.uri.is_engine());
        // The saved listing is named after the dataset and its sources, so that changed sources get a new one.
        let describe_source = |source: &Endpoint| {
            let metadata = source.options.get("metadata").map(|value| format!(" {value}")).unwrap_or_default();
            format!("{} {} {}{metadata}", source.path, source.uri, source.server())
        };
        let source_descriptions: Vec<_> = work.sources.iter().map(describe_source).collect();
        let listing_file =
            self.core.blocks.scan_listing(&format!("{} {}", work.dataset.uid, source_descriptions.join(" ")))?;
        // The saved listing refers to the sources by number. If an empty source has been left out, the numbers no
        // longer match, so the scan must list everything.
        let changes = if has_all_sources { work.changes.clone() } else { None };
        let changes = changes.and_then(|(root, prefixes)| Some((root.parse().ok()?, prefixes)));
        let mirror_jobs = self.journal.jobs_beginning_with(&migrate::mirror_jobs(&work.dataset))?;
        // After a cutover, the source is a former mirror, and the job that wrote it knows its files.
        let writer_job = work.sources.first().map(|source| migrate::mirror_job(&work.dataset, source));
        let writer_job = writer_job.filter(|writer_job| mirror_jobs.contains(writer_job));
        let copied = Some(Copied { journal: self.journal.clone(), jobs: mirror_jobs, writer: writer_job });
        let listing_file = (has_stable_tags && assignment.is_some()).then_some(listing_file);
        let digests = if listing_file.is_some() { Box::pin(self.known_digests(work)).await } else { None };
        Ok(ScanHistory {
            listing: listing_file,
            current: current_root,
            changes,
            copied,
            generation: work.generation,
            digests,
            is_first: work.is_first,
        })
    }

    /// Fetches the earlier manifest whose digests the scan can reuse, and returns it with its generation. `None` if
    /// there is none or it cannot be fetched; the scan then continues without it.
    async fn known_digests(&self, work: &ScanWork) -> Option<(Digests, i64)> {
        let (KnownDigests { root, missing }, generation) = work.known_digests.as_ref()?;
        if work.current_root.as_ref() != Some(root)
            && let Err(error) = self.core.pulled_all(std::slice::from_ref(root), work.changes.is_some()).await
        {
            tracing::warn!(root, ?error, "cannot fetch a manifest, so the scan does not keep its digests");
            return None;
        }
        Some((Digests { root: root.parse().ok()?, missing: *missing }, *generation))
    }

    /// Waits for a node to scan a host directory that this agent cannot access, and returns the node's report.
    /// Unfinished reports are published meanwhile.
    pub(crate) async fn scan_elsewhere(&self, id: &str, generation: u64, work: &ScanWork) -> Result<Report, WorkError> {
        let nodes = &self.core.env.nodes;
        let mut node_changes = nodes.changed();
        loop {
            node_changes.borrow_and_update();
            let Some(node) = nodes.scanner(work) else {
                let message =
                    "no node that the Dataset's nodeAffinity allows is connected to list the host directory".to_owned();
                return Err(WorkError::Problem(Problem { reason: Reason::NodeAway, message, retrying: true }));
            };
            if let Some(problem) = nodes.needs_upgrade(|name| name == node) {
                return Err(WorkError::Problem(problem));
            }
            if let Some(Report::Scan(mut report)) = nodes.last_report(&node, id, generation) {
                if let Some(problem) = &mut report.problem {
                    problem.message = format!("on node {node}: {}", problem.message);
                }
                match report {
                    ScanReport { problem: Some(problem), .. } if !problem.retrying => {
                        return Err(WorkError::Problem(problem));
                    }
                    ScanReport { found: Some(_), .. } => return Ok(Report::Scan(report)),
                    _ => self.core.publish(id, generation, Report::Scan(report)).await?,
                }
            }
            if node_changes.changed().await.is_err() {
                return Err(WorkError::Cancelled);
            }
        }
    }
}

/// Leaves out the sources that are bucket prefixes without any objects yet. A source whose bucket or folder is missing
/// is kept, so that the scan fails.
async fn without_empty_prefixes(work: &ScanWork, mounts: Vec<OpenMount>) -> Vec<OpenMount> {
    let mut remaining = Vec::new();
    for (source, mount) in work.sources.iter().zip(mounts) {
        let is_prefix = source.uri.takes_mount_writes() && !source.uri.is_local();
        if !(is_prefix && matches!(mount.backend.probe(Access::Read).await, Err(TransferError::NotFound { .. }))) {
            remaining.push(mount);
        }
    }
    remaining
}
