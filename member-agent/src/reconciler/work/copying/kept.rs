//! Old versions that are kept beside a copy, in a directory called its area: which versions a pass must keep, importing
//! versions into an area, and maintaining an area.

use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::{self, KeepWork, MigrateWork};
use fluvial_model::protocol::report::{Inventory, KeepReport, MigratePhase, PassResult, Report, Version};
use fluvial_stores::access::location::{Access, Location};
use fluvial_transfer::copy::Undo;
use fluvial_transfer::gate::Intent;
use fluvial_transfer::kept::{Keep, maintain};
use fluvial_transfer::kept::{covered_by, import};

use crate::reconciler::report::{self, WorkError, blocking};
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// Returns how a pass keeps what it replaces or removes, or `None` if it cannot be undone.
pub(crate) fn undo_of(work: &MigrateWork) -> Result<Option<Undo>, WorkError> {
    let Some(undo) = work.undo() else { return Ok(None) };
    let required_roots = work.keep().map_or(&[][..], |keep| &keep.roots);
    let roots = undo.roots.iter().filter(|root| !required_roots.contains(root)).map(|root| root.parse());
    let roots = roots.collect::<Result<_, _>>()?;
    let desired::Undo { recorded_run, kept_bytes, room, may_lose_foreign, .. } = *undo;
    Ok(Some(Undo { roots, recorded_run, kept_bytes, room, may_lose_foreign }))
}

impl CopyTasks {
    /// Returns the earlier versions that a pass to `target` must keep or check, with the directory that stores them, or
    /// `None` if the pass keeps none.
    ///
    /// Their manifests are pulled from the hub. `is_partial` says whether the pass covers only a few changed paths.
    pub(crate) async fn kept_by(
        &self,
        work: &MigrateWork,
        target: &Location,
        is_partial: bool,
    ) -> Result<Option<Keep>, WorkError> {
        let Some(area) = work.area() else { return Ok(None) };
        let area = Location { uri: area.to_string(), ..target.clone() };
        let roots = Vec::from_iter(work.kept_roots().cloned());
        Ok(Some(Keep { area, roots: self.core.pulled_all(&roots, is_partial).await? }))
    }

    /// Writes the files of kept versions into the directory for old versions beside a mirror. They are read from
    /// another copy, possibly through a relay.
    pub(crate) async fn import_kept(&self, work: &MigrateWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let target = self.core.location(&work.target, secrets)?;
        let is_partial = false;
        let versions_to_keep = self.kept_by(work, &target, is_partial).await?;
        let base_root = self.core.pulled(work.root.as_deref()).await?;
        let _permit = self.copy_permits.take(&work.dataset.namespace).await;
        let (sources, _) = self.limited(work, self.sources(work, secrets)?.1).await;
        let (Some(Keep { area, roots }), Some(base_root), [source]) = (versions_to_keep, base_root, &sources[..])
        else {
            let message = "an import needs a version, a mirror and one source";
            return Err(WorkError::permanent(Reason::Invalid, message));
        };
        // Probe first, so that an unreachable source is not mistaken for one that has lost the files.
        source.backend.probe(Access::Read).await?;
        // Check the target's preconditions, which yields the permit to write into the directory of kept versions.
        let permit = self.gate_of_pass(work, secrets)?.open(Intent::Change).await?.for_area(&area.uri);
        let mut inventory = Inventory::default();
        for root in roots {
            let area_inventory =
                report::inventory(&import(&permit, root, base_root, &*source.backend, &self.core.blocks).await?);
            inventory.bytes = area_inventory.bytes;
            inventory.versions.extend(area_inventory.versions);
        }
        let result = PassResult { inventory: Some(inventory), ..PassResult::default() };
        Ok(report::of_pass(work, MigratePhase::Done, result))
    }

    /// Finds the candidate versions whose files are all in the copy's current version, and reports each with a manifest
    /// that has digests. It reads only manifests.
    async fn find_covered(&self, work: &KeepWork) -> Result<Report, WorkError> {
        let _permit = self.core.scan_permits.shared.take(&work.dataset.namespace).await;
        let current_root = work.root.parse()?;
        let mut covered_versions = Vec::new();
        blocks::pull(&self.core.link, &self.core.blocks, current_root).await?;
        let is_partial = false;
        for root in self.core.pulled_all(&work.candidates, is_partial).await? {
            let store = self.core.blocks.clone();
            let Some(manifest) = blocking(move || covered_by(root, current_root, &store)).await?? else { continue };
            blocks::push(&self.core.link, &self.core.blocks, manifest.root, &work.dataset.namespace).await?;
            let version =
                Version { root: manifest.root.to_string(), totals: report::totals(manifest.totals), digested: true };
            covered_versions.push((root.to_string(), version));
        }
        Ok(Report::Keep(KeepReport { inventory: Some(Inventory::default()), covered: covered_versions, problem: None }))
    }

    /// Maintains the directory of kept versions beside a copy: imports missing files, collects garbage, and reports
    /// what it holds.
    ///
    /// If the work lists candidate versions, it only reports which of them the copy already covers.
    pub(crate) async fn maintain_area(&self, work: &KeepWork, secrets: &Secrets) -> Result<Report, WorkError> {
        if !work.candidates.is_empty() {
            return self.find_covered(work).await;
        }
        let area = self.core.location(&work.area, secrets)?;
        let is_partial = false;
        let kept_roots = self.core.pulled_all(&work.roots, is_partial).await?;
        let current_root = work.root.parse()?;
        let mut import_sources = Vec::new();
        for endpoint in &work.imports {
            import_sources.extend(
                self.core.open_kept(&work.dataset, &locate::mount(endpoint, secrets, &self.core.env.transfer)?)?,
            );
        }
        if !import_sources.is_empty() {
            blocks::pull(&self.core.link, &self.core.blocks, current_root).await?;
        }
        // Syncs wait while the garbage of kept versions is collected, so a collection must not queue behind copies.
        // Only maintenance that imports files takes a copy's permit.
        let permits = if import_sources.is_empty() { &self.core.scan_permits.shared } else { &self.copy_permits };
        let _permit = permits.take(&work.dataset.namespace).await;
        // The directory of kept versions (`area`) has no ownership claim of its own, so the claim of its copy is
        // checked.
        let claim = work.preconditions.as_ref().and_then(|preconditions| preconditions.claim.as_ref());
        let copy_uri = claim.and_then(|(storage, token)| storage.join(&token.claim.path).ok());
        let copy_location =
            Location { uri: copy_uri.map_or_else(|| area.uri.clone(), |uri| uri.to_string()), ..area.clone() };
        let gate = self.gate(copy_location, work.preconditions.as_deref(), secrets);
        gate.check_descriptions().await?;
        let copy_permit = gate.open(Intent::Change).await?;
        let permit = copy_permit.for_area(&area.uri);
        let displaced = (&self.journal, work.recorded_run);
        let inventory =
            maintain(&permit, &kept_roots, current_root, &import_sources, &self.core.blocks, displaced).await?;
        if inventory.bytes == 0 {
            copy_permit.remove_inner_description().await?;
        }
        Ok(Report::Keep(KeepReport { inventory: Some(report::inventory(&inventory)), ..KeepReport::default() }))
    }
}
