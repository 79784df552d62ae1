//! The dataset versions of a cache assignment. A version that cannot be read or filled does not hold up the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::{CacheRequest, EngineError, Fallback, Loaded};
use fluvial_kinds::sources::loans::Access;
use fluvial_model::protocol::desired::{self, CacheWork, Endpoint, PinnedVersion, Work, place_id, write_probe_id};
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;

use crate::peers::peer_cache::NodesBackend;
use crate::reconciler::folders;
use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::cache_routes::Place;
use crate::reconciler::work::tasks::CacheTasks;
use crate::state::ledger::Secrets;
use crate::state::workers::folder_rules;
use crate::state::{blocks, locate};

/// Bounds of the delay before a pinned version that could not be filled is tried again.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(10);

/// The problem to report if a load ended without an error, but did not fit into the cache.
pub(crate) fn lack_of_space(loaded: Loaded) -> Option<Problem> {
    match loaded {
        Loaded::Complete => None,
        Loaded::Partial(message) => Some(Problem { reason: Reason::NoSpace, message, retrying: false }),
    }
}

impl CacheTasks {
    /// Locks the problems of pinned versions, which are keyed by the dataset's uid and then by the version's root.
    pub(crate) fn version_problems(&self) -> MutexGuard<'_, HashMap<String, HashMap<String, Problem>>> {
        self.version_problems.locked()
    }

    /// Prepares all versions of the assignment in the engine. Returns the request for the main version, and the
    /// requests for the other versions that are to be filled.
    pub(crate) async fn prepare_cache(
        &self,
        generation: u64,
        work: &CacheWork,
        secrets: &Secrets,
    ) -> Result<(CacheRequest, Vec<CacheRequest>), WorkError> {
        let current_version = PinnedVersion {
            root: work.root.clone(),
            sources: work.sources.clone(),
            sources_may_change: work.sources_may_change,
            reads_copy: work.reads_copy,
            fallbacks: work.fallbacks.clone(),
            relayed: work.relayed.clone(),
            cheaper_cache: work.cheaper_cache.clone(),
            through_nodes: work.sources.is_empty() && work.relayed.is_none(),
            paths: work.paths.clone(),
            on_demand: work.on_demand,
            ..PinnedVersion::default()
        };
        // The main version is the current one, or the first pinned one if only pinned versions are cached.
        let (main_version, other_versions) = match work.versions.split_first() {
            Some(split) if work.only_pinned => split,
            _ => (&current_version, work.versions.as_slice()),
        };
        // Start the relays, and the probes that tell the hub which sources are reachable.
        let places_to_probe = std::iter::once(main_version)
            .chain(other_versions)
            .filter_map(|version| self.to_probe(work, version, secrets));
        self.routes.start(
            generation,
            work,
            BTreeMap::from_iter(places_to_probe.chain(self.write_probe(work, secrets))),
        )?;
        // If a source may no longer use the agent's cloud identity, the engine must close the sources that it has open.
        // So prepare the version without sources first, and return the error at the end.
        let refusal = main_version.sources.iter().find_map(|source| source.identity_refusal(Access::Read));
        let sources = if refusal.is_some() { Vec::new() } else { self.backends(work, main_version, secrets)? };
        let fallbacks = if refusal.is_some() { Vec::new() } else { self.fallbacks(work, main_version, secrets) };
        let main_request = CacheRequest { fallbacks, ..self.cache_request(work, main_version, sources)? };
        let mut other_requests = Vec::new();
        let mut problems = HashMap::new();
        for version in other_versions {
            // A pinned version that equals the main one shares its backends. The engine distinguishes sources by their
            // backends, and would otherwise use a source as a fallback for itself.
            let has_sources = !version.sources.is_empty() || version.relayed.is_some();
            let is_same_as_main = has_sources
                && (&version.root, &version.sources, &version.relayed)
                    == (&main_version.root, &main_version.sources, &main_version.relayed);
            let opened_sources =
                if is_same_as_main { Ok(main_request.sources.clone()) } else { self.backends(work, version, secrets) };
            // A pinned version whose sources cannot be opened must not fail the others, so its problem is only noted.
            let sources = match opened_sources {
                Err(WorkError::Problem(problem)) => {
                    problems.insert(version.root.clone(), problem);
                    Vec::new()
                }
                opened_sources => opened_sources?,
            };
            let fallbacks =
                if is_same_as_main { main_request.fallbacks.clone() } else { self.fallbacks(work, version, secrets) };
            other_requests.push(CacheRequest { fallbacks, ..self.cache_request(work, version, sources)? });
        }
        self.workers.set_desired(work);
        let mounted_roots = self.volumes.fixed_roots(work);
        // The manifests are usually here already, so they are fetched from the hub only if the engine misses a block.
        match self.engine.prepare_versions(&main_request, &other_requests, &mounted_roots).await {
            Err(error) if report::lacks_blocks(&error) => {
                for request in other_requests.iter().chain([&main_request]) {
                    blocks::pull(&self.core.link, &self.core.blocks, request.root).await?;
                }
                self.engine.prepare_versions(&main_request, &other_requests, &mounted_roots).await?;
            }
            prepared => prepared?,
        }
        // Only versions that are prefetched, differ from the main one and have readable sources remain to be filled.
        other_requests.retain(|other| {
            !other.on_demand && other.root != main_request.root && !problems.contains_key(&other.root.to_string())
        });
        self.version_problems().insert(work.dataset.uid.clone(), problems);
        match refusal {
            Some(message) => Err(WorkError::permanent(Reason::IdentityNotLent, message)),
            None => Ok((main_request, other_requests)),
        }
    }

    /// Returns the id of a probe and the version's sources to probe, if the hub wants to know whether the cluster
    /// reaches them. Also returns `None` if the sources cannot be opened.
    fn to_probe(&self, work: &CacheWork, version: &PinnedVersion, secrets: &Secrets) -> Option<(String, Place)> {
        let id = work.probes.get(&place_id(&version.sources))?;
        let mut alternatives = vec![self.core.open_sources(&work.dataset, &version.sources, secrets).ok()?];
        // For an earlier version, only copies count as fallbacks. The dataset's own sources may have changed since, so
        // reaching them does not show that the whole version can be read.
        let is_current = !work.only_pinned && version.root == work.root;
        let mut version = PinnedVersion { cheaper_cache: None, ..version.clone() };
        version.fallbacks.retain(|fallback| fallback.is_copy || is_current);
        alternatives.extend(self.fallbacks(work, &version, secrets).into_iter().map(|fallback| fallback.sources));
        Some((id.clone(), Place { alternatives, is_replaced: version.relayed.is_some() }))
    }

    /// Returns the id of a probe and the buckets that pods write to, if the hub wants to know whether the cluster
    /// reaches them.
    fn write_probe(&self, work: &CacheWork, secrets: &Secrets) -> Option<(String, Place)> {
        let targets = work.places().find(|place| work.probes.contains(&write_probe_id(place)))?;
        let alternatives = vec![self.core.open_sources(&work.dataset, targets, secrets).ok()?];
        Some((write_probe_id(targets), Place { alternatives, is_replaced: work.write_targets.is_empty() }))
    }

    /// Opens what a version is read from: a relay, its sources, or the cluster's other nodes if this node cannot read
    /// the sources itself.
    fn backends(
        &self,
        work: &CacheWork,
        version: &PinnedVersion,
        secrets: &Secrets,
    ) -> Result<Vec<OpenMount>, WorkError> {
        if let Some(relayed) = &version.relayed {
            return self.routes.open(relayed);
        }
        let lacks_folders =
            self.core.env.caches && self.workers.fails_any(&folder_rules(&work.dataset, &version.sources));
        if !version.through_nodes && !lacks_folders {
            let sources = self.core.open_sources(&work.dataset, &version.sources, secrets)?;
            return self.behind_cheaper_cache(work, version, sources);
        }
        let backend = NodesBackend::new(
            self.core.env.share.clone(),
            self.core.blocks.clone(),
            &work.dataset,
            version.root.parse()?,
        );
        Ok(vec![OpenMount { path: RelativePath::root(), backend: Arc::new(ReadOnly(backend)) }])
    }

    /// Opens the alternative sources that a version is read from if its own fail. An alternative that this agent cannot
    /// open is logged and left out.
    fn fallbacks(&self, work: &CacheWork, version: &PinnedVersion, secrets: &Secrets) -> Vec<Fallback> {
        let open_sources = |sources: &[Endpoint]| -> Result<Vec<OpenMount>, WorkError> {
            let work_with_these_sources = Work::Cache(CacheWork { sources: sources.to_vec(), ..CacheWork::default() });
            match folders::refused(&work_with_these_sources, self.core.env.folder.as_deref(), self.core.env.caches) {
                Some(problem) => Err(WorkError::Problem(problem)),
                None => self.core.open_sources(&work.dataset, sources, secrets),
            }
        };
        let mut opened_fallbacks = Vec::new();
        // Behind a cheaper cache, the sources themselves are the first fallback.
        let sources_alone = version.cheaper_cache.is_some().then(|| desired::Fallback {
            sources: version.sources.clone(),
            may_change: version.sources_may_change,
            is_copy: version.reads_copy,
        });
        for fallback in sources_alone.iter().chain(&version.fallbacks) {
            match open_sources(&fallback.sources) {
                Ok(sources) => opened_fallbacks.push(Fallback {
                    sources,
                    may_change: fallback.may_change,
                    is_copy: fallback.is_copy,
                }),
                Err(WorkError::Problem(problem)) => {
                    tracing::warn!(dataset = work.dataset.name, "a fallback is left out: {}", problem.message);
                }
                Err(WorkError::Cancelled) => {}
            }
        }
        opened_fallbacks
    }

    /// Builds the engine's request for one version, without fallbacks. Prefetching is turned off if this machine does
    /// not cache, or if an external engine caches the dataset.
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
            reads_copy: version.reads_copy,
            is_priced: work.is_priced,
            fallbacks: Vec::new(),
            paths: version.paths.iter().map(|path| locate::path(path)).collect::<Result<_, _>>()?,
            pinned: work.pinned,
            on_demand: version.on_demand || !self.core.env.caches || work.external.is_some(),
        })
    }

    /// Tries once to fill each version. Afterwards, `versions` holds the failed ones that are worth another attempt.
    pub(crate) async fn fill_versions(&self, versions: &mut Vec<CacheRequest>) -> Result<(), WorkError> {
        for request in std::mem::take(versions) {
            let _permit = self.load_permits.acquire().await.map_err(|_| WorkError::Cancelled)?;
            let problem = match self.engine.load(&request).await.map_err(WorkError::from) {
                Err(WorkError::Problem(problem)) => Some(problem),
                loaded => lack_of_space(loaded?),
            };
            let mut problems_by_dataset = self.version_problems();
            let problems = problems_by_dataset.entry(request.dataset.uid.clone()).or_default();
            let root = request.root.to_string();
            problems.remove(&root);
            if let Some(problem) = problem {
                if problem.retrying || may_pass(&problem) {
                    versions.push(request);
                }
                problems.insert(root, problem);
            }
        }
        Ok(())
    }

    /// Repeats [`Self::fill_versions`], with backoff, until no version is left to retry.
    pub(crate) async fn retry_versions(&self, mut versions: Vec<CacheRequest>) -> Result<(), WorkError> {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        while !versions.is_empty() {
            tokio::time::sleep(backoff.next_delay()).await;
            self.fill_versions(&mut versions).await?;
        }
        Ok(())
    }

    /// Returns the engine's status of a cache, and adds the recorded problem to each version that is not ready. A
    /// permanent problem, other than lack of space, marks its version as failed.
    pub(in crate::reconciler) async fn cache_status(&self, uid: &str) -> Result<Option<CacheReport>, EngineError> {
        let mut status = self.engine.status(uid).await?;
        let problems = self.version_problems();
        for version in
            status.iter_mut().flat_map(|all| &mut all.versions).filter(|version| version.phase != CachePhase::Ready)
        {
            version.problem = problems.get(uid).and_then(|problems| problems.get(&version.root)).cloned();
            if version.problem.as_ref().is_some_and(|problem| !problem.retrying && problem.reason != Reason::NoSpace) {
                version.phase = CachePhase::Failed;
            }
        }
        Ok(status)
    }
}

/// Whether a cache's problem may go away by itself, so that the cache is tried again. A corrupt download is not
/// retried, because every attempt would pay for the same download again.
pub(crate) fn may_pass(problem: &Problem) -> bool {
    [Reason::NotFound, Reason::AccessDenied, Reason::NoSpace].contains(&problem.reason)
}
