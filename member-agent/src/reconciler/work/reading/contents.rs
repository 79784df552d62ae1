//! Contents work: describes the tables of a version or computes its digests, and gives the hub the result's blocks.

use fluvial_base::manifest::hash::Root;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_contents::{Budget, Error, Request, Sources, add_digests, describe};
use fluvial_model::protocol::desired::{ContentsTask, ContentsWork};
use fluvial_model::protocol::report::{ContentsReport, Report};
use fluvial_transfer::records::blocks::BlockStore;
use tokio_util::sync::CancellationToken;

use crate::reconciler::report::WorkError;
use crate::reconciler::work::tasks::ContentsTasks;
use crate::state::ledger::Secrets;
use crate::state::{blocks, headers};

impl ContentsTasks {
    /// Describes the tables of a version or computes its digests, in a blocking thread, and uploads the result's blocks
    /// to the hub.
    pub(crate) async fn read(&self, work: &ContentsWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let core = &self.core;
        let (permits, budget) = match work.task {
            ContentsTask::Describe if work.is_renewal => (&self.renewal_permits, Budget::PER_VERSION),
            ContentsTask::Describe => (&self.describe_permits, Budget::PER_VERSION),
            ContentsTask::Digests => (&self.digest_permits, Budget::UNLIMITED),
        };
        let permit = permits.take(&work.dataset.namespace, &work.sources).await;
        let root: Root = work.root.parse()?;
        blocks::pull_unless_intact(&core.link, &core.blocks, &[root]).await?;
        let mounts = core.open_sources(&work.dataset, &work.sources, secrets)?;
        // The thread below must end when this task is dropped.
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let sources = Sources::new(mounts, budget, cancel);
        // A description's blocks are deleted once the hub has them, so that they do not outlast the dataset here.
        let scratch = core.blocks.scratch()?;
        let (cache, results) = match work.task {
            ContentsTask::Describe => (
                headers::cache_file(&core.blocks, &work.dataset)
                    .map_err(|error| WorkError::new(Reason::Internal, &error, true))?,
                BlockStore::open(scratch.path())?,
            ),
            ContentsTask::Digests => {
                (core.blocks.scan_listing(&format!("{} {:?}", work.dataset.uid, work.task))?, core.blocks.clone())
            }
        };
        let store = core.blocks.clone();
        let thread_results = results.clone();
        let thread_work = work.clone();
        let thread = fluvial_runtime::spawn_blocking(move || {
            let _permit = permit;
            let request = Request { root, blocks: &store, cache: &cache, basis: &thread_work.basis };
            run(&thread_work, &request, &sources, &thread_results)
        });
        let outcome = thread.await.map_err(|error| WorkError::new(Reason::Internal, &error, false))?;
        let (result_root, report) = outcome.map_err(|error| match error {
            Error::Transfer(error) => error.into(),
            Error::Cancelled => WorkError::Cancelled,
            error => WorkError::new(Reason::Internal, &error, true),
        })?;
        blocks::push(&core.link, &results, result_root, &work.dataset.namespace).await?;
        Ok(Report::Contents(ContentsReport { result_root: Some(result_root.to_string()), ..report }))
    }
}

/// Computes the digests of a version or describes its tables, as the work asks. A description is stored in `results`.
/// Returns the root of the stored result, and the other fields of the report.
fn run(
    work: &ContentsWork,
    request: &Request<'_>,
    sources: &Sources,
    results: &BlockStore,
) -> Result<(Root, ContentsReport), Error> {
    if work.task == ContentsTask::Digests {
        let digested = add_digests(request, sources)?;
        return Ok((
            digested.root,
            ContentsReport { missing: digested.missing, example: digested.example, ..empty_report(work) },
        ));
    }
    let contents = describe(request, &work.request, sources)?;
    let Budget { requests, bytes } = Budget::PER_VERSION;
    tracing::debug!(
        dataset = work.dataset.name,
        requests = requests - sources.left().requests,
        bytes = bytes - sources.left().bytes,
        "described a version"
    );
    let root = results.in_batches(|put| Ok::<_, Error>(contents.write(|_, block| put(block))?))?;
    Ok((root, ContentsReport { gaps: contents.gaps(), ..empty_report(work) }))
}

/// A report that names the version and the request, and has no result yet.
fn empty_report(work: &ContentsWork) -> ContentsReport {
    ContentsReport { root: work.root.clone(), request: work.request.clone(), ..ContentsReport::default() }
}

/// Builds the failure report of contents work.
pub(crate) fn failed(work: &ContentsWork, problem: Problem) -> Report {
    Report::Contents(ContentsReport { problem: Some(problem), ..empty_report(work) })
}
