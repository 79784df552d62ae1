//! The checks before work touches a place: the gate of its target, and whether a dataset's folders are the ones that it had.

use std::path::Path;

use fluvial_model::desired::{ClaimWork, DescribeWork, Endpoint, MigrateWork, Work};
use fluvial_model::folders::{self, Found};
use fluvial_model::guard::{self, FolderCheck, Guard};
use fluvial_model::lending::Access;
use fluvial_model::manifest::Root;
use fluvial_model::place::SourceFolder;
use fluvial_model::report::{ClaimReport, Problem, Report};
use fluvial_model::uri::Uri;
use fluvial_transfer::description::Update;
use fluvial_transfer::gate::folders::identify;
use fluvial_transfer::gate::{Comparison, Neighbour, Reach};
use fluvial_transfer::{Gate, Intent, Location};
use futures::{FutureExt as _, TryFutureExt as _};

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::{blocks, locate};

/// The ways in which a neighbour can be looked at.
fn reaches(neighbour: &guard::Neighbour, secrets: &Secrets) -> Vec<Reach> {
    let opened = neighbour.endpoint.as_ref().and_then(|it| locate::location_for(Access::Read, it, secrets).ok());
    // A folder that several machines have may be at another path here.
    let is_folder = neighbour.endpoint.as_ref().is_some_and(|endpoint| endpoint.uri.is_folder());
    let named = neighbour.place.clone().filter(|_| opened.is_none() || is_folder);
    opened.map(Reach::Open).into_iter().chain(named.map(Reach::Named)).collect()
}

/// What a hub from before guards would say: the pass must not write into the folders that it reads.
fn guard_of_sources(work: &MigrateWork) -> Guard {
    let folders = work.sources.iter().filter(|it| it.uri.is_folder() && !it.is_home && work.relay.is_none());
    let neighbour = |source: &Endpoint| guard::Neighbour {
        owner: format!("the dataset's source {}", source.uri),
        endpoint: Some(source.clone()),
        place: None,
    };
    let neighbours = folders.filter(|_| work.updates_mirror()).map(neighbour).collect();
    Guard { neighbours, advice: "choose another --path".to_owned(), claim: None }
}

impl WorkContext {
    pub(super) fn gate(&self, target: Location, guard: Option<&Guard>, secrets: &Secrets) -> Gate {
        let Some(guard) = guard else { return Gate::new(target) };
        let neighbours = guard.neighbours.iter().flat_map(|neighbour| {
            reaches(neighbour, secrets).into_iter().map(|reach| Neighbour { owner: neighbour.owner.clone(), reach })
        });
        let gate = Gate::new(target).beside(neighbours.collect(), &guard.advice);
        match &guard.claim {
            Some((storage, token)) => gate.claimed(&storage.to_string(), token.clone(), self.journal.clone()),
            None => gate,
        }
    }

    pub(super) fn gate_of_pass(&self, work: &MigrateWork, secrets: &Secrets) -> Result<Gate, WorkError> {
        let guard = work.guard.as_deref().cloned().unwrap_or_else(|| guard_of_sources(work));
        Ok(self.gate(locate::location(&work.target, secrets)?, Some(&guard), secrets))
    }

    pub(super) async fn claim(&self, work: &ClaimWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let gate = self.gate(locate::location(&work.target, secrets)?, Some(&work.guard), secrets);
        // A long description must not hold up scans, nor the claims that passes wait for.
        let permits = if work.describe.is_some() { &self.descriptions } else { &self.scans };
        let _permit = permits.acquire().await.map_err(|_| WorkError::Cancelled)?;
        if work.checks_removal {
            gate.open(Intent::Remove).await?;
            return Ok(Report::Claim(ClaimReport::default()));
        }
        let comparison = match &work.describe {
            Some(describe) => self.describe_copy(&gate, describe).await?,
            None => gate.compare().await?,
        };
        Ok(Report::Claim(match comparison {
            Comparison::Agrees => ClaimReport::default(),
            Comparison::Missing => ClaimReport { is_missing: true, ..ClaimReport::default() },
            Comparison::Behind => ClaimReport { is_behind: true, ..ClaimReport::default() },
            Comparison::Conflicts { message, has_known_files } => {
                let problem = Problem { reason: Problem::NOT_OWNER.to_owned(), message, retrying: false };
                ClaimReport { has_known_files, problem: Some(problem), ..ClaimReport::default() }
            }
        }))
    }

    async fn describe_copy(&self, gate: &Gate, work: &DescribeWork) -> Result<Comparison, WorkError> {
        let parse = |roots: &[String]| roots.iter().map(|root| root.parse()).collect::<Result<Vec<Root>, _>>();
        let (roots, written_roots) = (parse(&work.roots)?, parse(&work.written_roots)?);
        let update = Update { text: work.text.clone(), series: work.series, number: work.number, roots, written_roots };
        let fetch = |hash| {
            async move {
                // Fetching a block that is here would keep it for days.
                let get = self.blocks.getter();
                match fluvial_runtime::spawn_blocking(move || get(&hash)).await {
                    Ok(Some(block)) => Ok(block),
                    _ => blocks::fetch(&self.link, &self.blocks, hash).map_err(blocks::not_fetched).await,
                }
            }
            .boxed()
        };
        Ok(gate.describe(&update, &self.blocks, &fetch).await?)
    }

    /// Refuses to take a folder for a dataset's source if it is on another machine or file system than it was.
    pub(super) async fn check_folders(&self, work: &Work) -> Result<(), WorkError> {
        let Some(check) = work.folders().filter(|check| !check.is_empty()) else { return Ok(()) };
        let is_known = |source: &&Endpoint| check.known.iter().any(|known| known.uri == source.uri.to_string());
        let uris = work.sources().iter().filter(is_known).map(|source| source.uri.clone()).collect();
        self.identify_folders(check, uris).await.map(drop)
    }

    /// Where the folders among a dataset's sources are on this machine. They are checked again, or a volume that was unmounted
    /// during the work would be recorded as a move.
    pub(super) async fn find_folders(
        &self,
        check: &FolderCheck,
        sources: &[Endpoint],
    ) -> Result<Vec<SourceFolder>, WorkError> {
        let is_folder = |source: &&Endpoint| source.uri.is_folder() && !source.is_home;
        let uris = sources.iter().filter(is_folder).map(|source| source.uri.clone()).collect();
        self.identify_folders(check, uris).await
    }

    async fn identify_folders(&self, check: &FolderCheck, uris: Vec<Uri>) -> Result<Vec<SourceFolder>, WorkError> {
        if uris.is_empty() || !self.env.caches {
            return Ok(Vec::new());
        }
        let check = check.clone();
        let found = fluvial_runtime::spawn_blocking(move || {
            uris.iter().map(|uri| identify_checked(&check, uri)).collect::<Result<Vec<_>, _>>()
        });
        found.await.map_err(|_| WorkError::Cancelled)?.map_err(|message| {
            WorkError::Problem(Problem { reason: Problem::SOURCE_UNREADABLE.to_owned(), message, retrying: false })
        })
    }
}

/// The folder at `uri`, or why it is not the one that was recorded.
fn identify_checked(check: &FolderCheck, uri: &Uri) -> Result<SourceFolder, String> {
    let (folder, real) = identify(&Path::new("/").join(uri.path()));
    let folder = SourceFolder { uri: uri.to_string(), machine: fluvial_mount::machine::id(), ..folder };
    let mismatch = check.known.iter().find(|known| known.uri == folder.uri).and_then(|known| {
        let has_entries = std::fs::read_dir(&real).is_ok_and(|mut entries| entries.next().is_some());
        folders::mismatch(check, known, Found { folder: &folder, real_path: &real.to_string_lossy(), has_entries })
    });
    mismatch.map_or(Ok(folder), Err)
}
