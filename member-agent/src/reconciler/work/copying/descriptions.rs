//! Reads the description of a copy from its Storage, for an adoption or for a sync that inherits from that copy.

use fluvial_base::copies::claim::Predecessor;
use fluvial_base::manifest::hash::Root;
use fluvial_base::reporting::causes::chain;
use fluvial_model::copies::description::Description;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_model::protocol::report::{MigratePhase, PassResult, Report};
use fluvial_stores::access::location::Location;
use fluvial_transfer::inspect::inventory::check_manifests;
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::description;

use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

/// Parses what a series of entries has stored.
pub(super) fn parse(stored: &description::Stored) -> Result<Description, String> {
    let text = stored.text.as_ref().ok_or_else(|| stored.damage.clone().unwrap_or_else(|| "it is gone".to_owned()))?;
    serde_json::from_str(text).map_err(|error| error.to_string())
}

/// Checks that `store` has all manifests of a description, with the totals that it states. Returns their roots,
/// starting with the copy's own.
pub(super) async fn checked_roots(description: &Description, store: &BlockStore) -> Result<Vec<Root>, String> {
    let names = description.roots();
    let roots: Vec<Root> = names.iter().filter_map(|root| root.parse().ok()).collect();
    let (to_check, store) = (roots.clone(), store.clone());
    let checked = fluvial_runtime::spawn_blocking(move || check_manifests(&to_check, &store)).await;
    let totals = checked.map_err(|_| "the agent is shutting down")??;
    names.iter().zip(totals).try_for_each(|(root, totals)| description.check_totals(root, totals))?;
    Ok(roots)
}

impl CopyTasks {
    /// The report of a pass that has stopped at an earlier copy. It has that copy's description, unless there is no
    /// valid one.
    pub(super) async fn report_predecessor(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
        predecessor: Predecessor,
    ) -> Result<Report, WorkError> {
        let description = self.read_predecessor(work, secrets, &predecessor.owner).await?;
        let description = description.map(|description| serde_json::json!(description).to_string());
        let result = PassResult { predecessor: Some(Predecessor { description, ..predecessor }), ..Default::default() };
        Ok(report::of_pass(work, MigratePhase::Failed, result))
    }

    /// Reads the last description that `owner` has written for the pass's target, and sends its manifests to the hub.
    ///
    /// An owner whose first pass was interrupted has written none. The one that it inherited from is then still there.
    async fn read_predecessor(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
        owner: &str,
    ) -> Result<Option<Description>, WorkError> {
        let claim = work.preconditions.as_ref().and_then(|preconditions| preconditions.claim.as_ref());
        let Some((storage, token)) = claim else { return Ok(None) };
        let target = self.core.location(&work.target, secrets)?;
        let storage = Location { uri: storage.to_string(), ..target };
        let scratch = self.core.blocks.scratch()?;
        let store = BlockStore::open(scratch.path())?;
        let read = async {
            let mut series = description::newest(&storage, &token.claim, owner).await?;
            if series.is_none() {
                series = description::newest_of_others(&storage, &token.claim).await?;
            }
            let Some(series) = series else { return Ok(None) };
            description::read(&storage, &description::key(&token.claim.path), &series, &store).await.map(Some)
        };
        let stored = match Box::pin(read).await {
            Ok(None) => return Ok(None),
            Ok(Some(stored)) => Ok(stored),
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => Err(chain(&error)),
        };
        let check = async {
            let description = parse(&stored?)?.checked_except_path()?;
            Ok::<_, String>((checked_roots(&description, &store).await?, description))
        };
        let (roots, mut description) = match Box::pin(check).await {
            Ok(checked) => checked,
            Err(why) => {
                tracing::warn!(why, "cannot inherit the restore points of the earlier copy at the target");
                return Ok(None);
            }
        };
        for root in roots {
            Box::pin(blocks::push(&self.core.link, &store, root, &work.dataset.namespace)).await?;
        }
        // The rest of the history would only make the report larger.
        let roots = description.roots();
        description.versions.retain(|version| roots.contains(&version.root));
        description.rollback = None;
        Ok(Some(description))
    }
}
