//! The versions that homes keep: what a pass is to keep, imports, and the maintenance of an area.

use fluvial_model::desired::{KeepWork, MigrateWork};
use fluvial_model::kinds::Progress;
use fluvial_model::manifest::Root;
use fluvial_model::report::{Inventory, KeepReport, MigratePhase, MigrateReport, PassResult, Problem, Report, Version};
use fluvial_transfer::kept::{Keep, covered_by, import, maintain};
use fluvial_transfer::{Access, Intent, Location};

use super::super::report::{self, WorkError};
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::{blocks, locate};

impl WorkContext {
    /// Roots whose blocks are on this machine. Work that `is_partial` does not check again those that were here before.
    pub(super) async fn pulled_all(&self, roots: &[String], is_partial: bool) -> Result<Vec<Root>, WorkError> {
        let roots = roots.iter().map(|root| root.parse()).collect::<Result<Vec<Root>, _>>()?;
        if is_partial {
            blocks::pull_once(&self.link, &self.blocks, &roots).await?;
        } else {
            blocks::pull_unless_intact(&self.link, &self.blocks, &roots).await?;
        }
        Ok(roots)
    }

    /// The versions that a pass over `target` keeps or checks, with their blocks on this machine.
    pub(super) async fn kept_by(
        &self,
        work: &MigrateWork,
        target: &Location,
        is_partial: bool,
    ) -> Result<Option<Keep>, WorkError> {
        let Some(keep) = work.keep() else { return Ok(None) };
        let area = Location { uri: keep.area.to_string(), ..target.clone() };
        Ok(Some(Keep { area, roots: self.pulled_all(&keep.roots, is_partial).await? }))
    }

    /// Writes a version's files into the area of a mirror, from a copy that may be behind a relay.
    pub(super) async fn import_kept(&self, work: &MigrateWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let target = locate::location(&work.target, secrets)?;
        let (keep, base) = (self.kept_by(work, &target, false).await?, self.pulled(work.root.as_deref()).await?);
        let _permit = self.copies.acquire().await.map_err(|_| WorkError::Cancelled)?;
        let (sources, _) = self.limited(&work.operation, self.sources(work, secrets)?.1).await;
        let (Some(Keep { area, roots }), Some(base), [source]) = (keep, base, &sources[..]) else {
            let message = "an import needs a version, a mirror and one source".to_owned();
            return Err(WorkError::Problem(Problem { reason: "Invalid".to_owned(), message, retrying: false }));
        };
        // A source that is not there must not count as one that has lost the files.
        source.backend.probe(Access::Read).await?;
        let permit = self.gate_of_pass(work, secrets)?.open(Intent::Change).await?.for_area(&area.uri);
        let mut inventory = Inventory::default();
        for root in roots {
            let found = report::inventory(&import(&permit, root, base, &*source.backend, &self.blocks).await?);
            inventory.bytes = found.bytes;
            inventory.versions.extend(found.versions);
        }
        Ok(Report::Migrate(MigrateReport {
            pass: work.pass_number(),
            result: Some(Box::new(PassResult { inventory: Some(inventory), ..PassResult::default() })),
            ..MigrateReport::unfinished(MigratePhase::Done, Progress::default(), None)
        }))
    }

    /// Finds the candidates of which the home has every file. It reads only manifests.
    async fn find_covered(&self, work: &KeepWork) -> Result<Report, WorkError> {
        let _permit = self.scans.acquire().await.map_err(|_| WorkError::Cancelled)?;
        let (base, mut covered) = (work.root.parse()?, Vec::new());
        blocks::pull(&self.link, &self.blocks, base).await?;
        for root in self.pulled_all(&work.candidates, false).await? {
            let store = self.blocks.clone();
            let found = fluvial_runtime::spawn_blocking(move || covered_by(root, base, &store)).await;
            let Some(built) = found.map_err(|_| WorkError::Cancelled)?? else { continue };
            blocks::push(&self.link, &self.blocks, built.root).await?;
            let version =
                Version { root: built.root.to_string(), totals: report::totals(built.totals), digested: true };
            covered.push((root.to_string(), version));
        }
        Ok(Report::Keep(KeepReport { inventory: Some(Inventory::default()), covered, problem: None }))
    }

    pub(super) async fn maintain_area(&self, work: &KeepWork, secrets: &Secrets) -> Result<Report, WorkError> {
        if !work.candidates.is_empty() {
            return self.find_covered(work).await;
        }
        let (area, roots) = (locate::location(&work.area, secrets)?, self.pulled_all(&work.roots, false).await?);
        let (root, mut imports) = (work.root.parse()?, Vec::new());
        for endpoint in &work.imports {
            imports.extend(self.open_kept(&work.dataset, &locate::mount(endpoint, secrets)?)?);
        }
        if !imports.is_empty() {
            blocks::pull(&self.link, &self.blocks, root).await?;
        }
        // Syncs wait for a collection, so it must not wait for copies to end.
        let permits = if imports.is_empty() { &self.scans } else { &self.copies };
        let _permit = permits.acquire().await.map_err(|_| WorkError::Cancelled)?;
        // The claim is that of the copy, to which the area belongs.
        let claim = work.guard.as_ref().and_then(|guard| guard.claim.as_ref());
        let copy = claim.and_then(|(storage, token)| storage.join(&token.claim.path).ok());
        let copy = Location { uri: copy.map_or_else(|| area.uri.clone(), |uri| uri.to_string()), ..area.clone() };
        let permit = self.gate(copy, work.guard.as_deref(), secrets).open(Intent::Change).await?.for_area(&area.uri);
        let inventory = maintain(&permit, &roots, root, &imports, &self.blocks).await?;
        Ok(Report::Keep(KeepReport { inventory: Some(report::inventory(&inventory)), ..KeepReport::default() }))
    }
}
