//! Asks the [`Gate`] whether a pass may change its target, and finds what the pass inherits from earlier copies there.

use fluvial_stores::error::TransferError;

use super::job::CopyReport;
use super::state::run::Run;
use super::succession::Succession;
use crate::gate::{Gate, Intent, Permit};

/// A pass's right to change its target.
pub(super) struct Ownership {
    gate: Gate,
    /// Takes over the files of an earlier copy at the target, and publishes this copy's files for a later one.
    succession: Option<Box<Succession>>,
    permit: Option<Permit>,
}

impl Ownership {
    /// Checks that the target is on its disk and does not belong to other work, without claiming it yet. Also looks for
    /// an earlier copy there whose files this pass can take over.
    pub(super) async fn check(Run { job, ctx, .. }: &Run) -> Result<Self, TransferError> {
        let gate = ctx.gate.clone().unwrap_or_else(|| Gate::new(job.target.clone()));
        gate.open(Intent::Nothing).await?;
        gate.check_disk().await?;
        let succession = Box::pin(Succession::find(job, &gate, &ctx.journal)).await?.map(Box::new);
        Ok(Self { gate, succession, permit: None })
    }

    /// Whether the pass takes over the files of an earlier copy, so that [`Self::inherit`] changes the job's journal.
    pub(super) fn inherits(&self) -> bool {
        self.succession.as_ref().is_some_and(|succession| succession.inherits())
    }

    /// Takes over the files of an earlier copy at the target, if there is one to continue.
    pub(super) async fn inherit(&self, run: &mut Run) -> Result<(), TransferError> {
        match &self.succession {
            Some(succession) => Box::pin(succession.inherit(&mut run.job, &run.ctx.blocks)).await,
            None => Ok(()),
        }
    }

    /// Checks that the target could be claimed for `intent`. It is for a pass that only plans, and so needs no permit.
    pub(super) async fn check_plan(&self, intent: Intent) -> Result<(), TransferError> {
        self.gate.open(intent).await.map(drop)
    }

    /// Checks that the descriptions inside the target are not those of an earlier copy with restore points.
    pub(super) async fn check_descriptions(&self) -> Result<(), TransferError> {
        self.gate.check_descriptions().await
    }

    /// Claims the target before the first change. Later calls return the same permit.
    pub(super) async fn claim(&mut self, intent: Intent) -> Result<&Permit, TransferError> {
        let permit = match self.permit.take() {
            Some(permit) => permit,
            None => {
                let permit = self.gate.open(intent).await?;
                self.gate.remember_disk().await?;
                if let Some(succession) = &mut self.succession {
                    Box::pin(succession.confirm(intent == Intent::Change)).await?;
                }
                permit
            }
        };
        Ok(self.permit.insert(permit))
    }

    /// Ends the pass. After a full pass that built a manifest, publishes the list of the copy's files, so that another
    /// dataset or fleet can continue the copy.
    ///
    /// `report` is `None` if the pass failed. `is_partial` says that it listed only some paths.
    pub(super) async fn end(
        self,
        run: &Run,
        report: Option<&CopyReport>,
        is_partial: bool,
    ) -> Result<(), TransferError> {
        match self.succession {
            Some(succession) if run.job.dry_run => succession.end_plan().await,
            // Publishing takes time in proportion to the whole copy, so a pass over a few paths leaves it to the next
            // full pass.
            Some(mut succession) if !is_partial && report.is_some_and(|report| report.listed_root.is_some()) => {
                Box::pin(succession.publish()).await
            }
            _ => Ok(()),
        }
    }
}
