//! The versions of a cache assignment. One that cannot be read or filled does not hold up the others.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use fluvial_engine::{CacheRequest, EngineError, Fallback, Loaded};
use fluvial_model::backoff::Backoff;
use fluvial_model::desired::{CacheWork, Endpoint, PinnedVersion, Work};
use fluvial_model::lending::{Access, NOT_LENT};
use fluvial_model::manifest::RelativePath;
use fluvial_model::report::{CachePhase, CacheReport, Problem};
use fluvial_transfer::backend::readonly::ReadOnly;
use fluvial_transfer::listing::OpenMount;

use super::super::folders;
use super::super::report::{self, WorkError};
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::peer_cache::NodesBackend;
use crate::workers::folder_rules;
use crate::{blocks, locate};

const NO_SPACE: &str = "NoSpace";
/// The backoff of a pinned version that is not filled.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(10);

/// What is wrong after a load that has ended without an error.
pub(super) fn lack_of_space(loaded: Loaded) -> Option<Problem> {
    match loaded {
        Loaded::Complete => None,
        Loaded::Partial(message) => Some(Problem { reason: NO_SPACE.to_owned(), message, retrying: false }),
    }
}

impl WorkContext {
    pub(super) fn version_problems(&self) -> MutexGuard<'_, HashMap<String, HashMap<String, Problem>>> {
        self.version_problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares all versions. Returns the main one, and the others that are to be filled.
    pub(super) async fn prepare_cache(
        &self,
        work: &CacheWork,
        secrets: &Secrets,
    ) -> Result<(CacheRequest, Vec<CacheRequest>), WorkError> {
        let current = PinnedVersion {
            root: work.root.clone(),
            sources: work.sources.clone(),
            sources_may_change: work.sources_may_change,
            fallbacks: work.fallbacks.clone(),
            through_nodes: work.sources.is_empty(),
            paths: work.paths.clone(),
            on_demand: work.on_demand,
            ..PinnedVersion::default()
        };
        let (first, rest) =
            work.versions.split_first().filter(|_| work.only_pinned).unwrap_or((&current, &work.versions));
        // After a withdrawal the engine must drop the sources that it has open, so the error comes last.
        let refusal = first.sources.iter().find_map(|source| source.identity_refusal(Access::Read));
        let sources = if refusal.is_some() { Vec::new() } else { self.backends(work, first, secrets)? };
        let fallbacks = if refusal.is_some() { Vec::new() } else { self.fallbacks(work, first, secrets) };
        let main = CacheRequest { fallbacks, ..self.cache_request(work, first, sources)? };
        let (mut others, mut problems) = (Vec::new(), HashMap::new());
        for version in rest {
            // The engine knows a place by its backend, and must not take one for its own fallback.
            let is_same =
                !version.sources.is_empty() && (&version.root, &version.sources) == (&first.root, &first.sources);
            let opened = if is_same { Ok(main.sources.clone()) } else { self.backends(work, version, secrets) };
            let sources = match opened {
                Err(WorkError::Problem(problem)) => {
                    problems.insert(version.root.clone(), problem);
                    Vec::new()
                }
                opened => opened?,
            };
            let fallbacks = if is_same { main.fallbacks.clone() } else { self.fallbacks(work, version, secrets) };
            others.push(CacheRequest { fallbacks, ..self.cache_request(work, version, sources)? });
        }
        self.env.workers.set_desired(work);
        let mounted = self.volumes.fixed_roots(work);
        match self.engine.prepare_versions(&main, &others, &mounted).await {
            Err(error) if report::lacks_blocks(&error) => {
                for request in others.iter().chain([&main]) {
                    blocks::pull(&self.link, &self.blocks, request.root).await?;
                }
                self.engine.prepare_versions(&main, &others, &mounted).await?;
            }
            prepared => prepared?,
        }
        others.retain(|other| {
            !other.on_demand && other.root != main.root && !problems.contains_key(&other.root.to_string())
        });
        self.version_problems().insert(work.dataset.uid.clone(), problems);
        match refusal {
            Some(message) => Err(WorkError::Problem(Problem { reason: NOT_LENT.to_owned(), message, retrying: false })),
            None => Ok((main, others)),
        }
    }

    fn backends(
        &self,
        work: &CacheWork,
        version: &PinnedVersion,
        secrets: &Secrets,
    ) -> Result<Vec<OpenMount>, WorkError> {
        let lacks_folders =
            self.env.caches && self.env.workers.fails_any(&folder_rules(&work.dataset, &version.sources));
        if !version.through_nodes && !lacks_folders {
            return self.open(&work.dataset, &locate::mounts(&version.sources, secrets)?);
        }
        let backend =
            NodesBackend::new(self.env.share.clone(), self.blocks.clone(), &work.dataset, version.root.parse()?);
        Ok(vec![OpenMount { path: RelativePath::root(), backend: Arc::new(ReadOnly(backend)) }])
    }

    /// The version's fallbacks that can be opened here.
    fn fallbacks(&self, work: &CacheWork, version: &PinnedVersion, secrets: &Secrets) -> Vec<Fallback> {
        let open = |sources: &[Endpoint]| -> Result<Vec<OpenMount>, WorkError> {
            let alone = Work::Cache(CacheWork { sources: sources.to_vec(), ..CacheWork::default() });
            match folders::refused(&alone, self.env.folder.as_deref(), self.env.caches) {
                Some(problem) => Err(WorkError::Problem(problem)),
                None => self.open(&work.dataset, &locate::mounts(sources, secrets)?),
            }
        };
        let mut opened = Vec::new();
        for fallback in &version.fallbacks {
            match open(&fallback.sources) {
                Ok(sources) => opened.push(Fallback { sources, may_change: fallback.may_change }),
                Err(WorkError::Problem(problem)) => {
                    tracing::warn!(dataset = work.dataset.name, "a fallback is left out: {}", problem.message);
                }
                Err(WorkError::Cancelled) => {}
            }
        }
        opened
    }

    fn cache_request(
        &self,
        work: &CacheWork,
        version: &PinnedVersion,
        sources: Vec<OpenMount>,
    ) -> Result<CacheRequest, WorkError> {
        Ok(CacheRequest {
            dataset: work.dataset.clone(),
            root: version.root.parse()?,
            aliases: version.aliases.iter().map(|alias| alias.parse()).collect::<Result<_, _>>()?,
            sources,
            sources_may_change: version.sources_may_change && !version.through_nodes,
            fallbacks: Vec::new(),
            paths: version.paths.iter().map(|path| locate::path(path)).collect::<Result<_, _>>()?,
            pinned: work.pinned,
            on_demand: version.on_demand || !self.env.caches || work.external.is_some(),
        })
    }

    /// Makes one attempt at each version, and keeps those that are worth another.
    pub(super) async fn fill_versions(&self, versions: &mut Vec<CacheRequest>) -> Result<(), WorkError> {
        for request in std::mem::take(versions) {
            let _permit = self.loads.acquire().await.map_err(|_| WorkError::Cancelled)?;
            let problem = match self.engine.load(&request).await.map_err(WorkError::from) {
                Err(WorkError::Problem(problem)) => Some(problem),
                loaded => lack_of_space(loaded?),
            };
            let mut all = self.version_problems();
            let (problems, root) = (all.entry(request.dataset.uid.clone()).or_default(), request.root.to_string());
            problems.remove(&root);
            if let Some(problem) = problem {
                versions.extend((problem.retrying || may_pass(&problem)).then_some(request));
                problems.insert(root, problem);
            }
        }
        Ok(())
    }

    /// Repeats [`Self::fill_versions`] until none is left.
    pub(super) async fn retry_versions(&self, mut versions: Vec<CacheRequest>) -> Result<(), WorkError> {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        while !versions.is_empty() {
            tokio::time::sleep(backoff.next_delay()).await;
            self.fill_versions(&mut versions).await?;
        }
        Ok(())
    }

    /// The engine's status, with the problems of pinned versions.
    pub(in crate::reconciler) async fn cache_status(&self, uid: &str) -> Result<Option<CacheReport>, EngineError> {
        let mut status = self.engine.status(uid).await?;
        let problems = self.version_problems();
        for held in status.iter_mut().flat_map(|all| &mut all.versions).filter(|held| held.phase != CachePhase::Ready) {
            held.problem = problems.get(uid).and_then(|problems| problems.get(&held.root)).cloned();
            if held.problem.as_ref().is_some_and(|problem| !problem.retrying && problem.reason != NO_SPACE) {
                held.phase = CachePhase::Failed;
            }
        }
        Ok(status)
    }
}

/// Whether a cache that has failed is tried again. Not after a corrupt download, which each attempt would pay for again.
pub(super) fn may_pass(problem: &Problem) -> bool {
    ["NotFound", "AccessDenied", NO_SPACE].contains(&problem.reason.as_str())
}
