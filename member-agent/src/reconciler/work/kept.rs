//! The versions that homes keep: what a pass is to keep, and the maintenance of an area.

use fluvial_model::desired::{KeepWork, MigrateWork};
use fluvial_model::manifest::Root;
use fluvial_model::report::{KeepReport, Report};
use fluvial_transfer::kept::{Keep, maintain};
use fluvial_transfer::{Intent, Location};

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

    pub(super) async fn maintain_area(&self, work: &KeepWork, secrets: &Secrets) -> Result<Report, WorkError> {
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
        Ok(Report::Keep(KeepReport { inventory: Some(report::inventory(&inventory)), problem: None }))
    }
}
