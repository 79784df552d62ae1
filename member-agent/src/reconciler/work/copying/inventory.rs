//! Takes the inventory of a Storage, so that the hub can adopt its copies: reads and checks the description of each
//! copy, and gives the hub the copy's manifests.
//!
//! Inspecting one copy may take longer than the hub waits for an answer. So an inventory runs in the background, and
//! the hub fetches its results page by page. The inventory ends when the hub stops asking.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::claim::Claim;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::copies::description::{Contents, Description, FoundCopy, InventoryPage};
use fluvial_model::protocol::desired::Endpoint;
use fluvial_proto::v1::TakeInventory;
use fluvial_stores::access::location::Location;
use fluvial_transfer::inspect::inventory::{self, Candidate};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::description::{self, Series};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::descriptions;
use crate::reconciler::report::{self, into_problem, problem};
use crate::reconciler::work::tasks::{Inventory, Requests};
use crate::state::blocks;
use crate::state::ledger::Secrets;

/// How many copies are inspected concurrently.
const CONCURRENCY: usize = 4;
const MAX_INVENTORIES: usize = 8;
/// A page is sent once it has this many copies or bytes, or after this time.
const PAGE_COPIES: usize = 128;
const PAGE_BYTES: usize = 256 << 10;
const PAGE_TIME: Duration = Duration::from_secs(5);
/// How long an inventory waits for the hub to ask for its next page.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// The maximum number of series (sequences of entries that make up a copy's stored description) that are tried for one
/// copy.
const MAX_SERIES: usize = 3;
/// The maximum number of tags in a copy's claim that are passed to the hub.
const MAX_TAGS: usize = 1000;

impl Requests {
    /// Answers the hub's request for the next page of an inventory. The request for page 0 starts the inventory.
    pub(crate) async fn inventory_page(self: &Arc<Self>, request: TakeInventory) -> Result<InventoryPage, Problem> {
        let id = request.id.clone();
        let page_number = request.page;
        let running_inventory =
            self.inventories.locked().remove(&id).filter(|inventory| inventory.next_page == page_number);
        let mut found_copies = match running_inventory {
            Some(inventory) => inventory.found,
            None if page_number == 0 => self.begin_inventory(request).await?,
            None => return Err(problem(Reason::Expired, "the inventory was interrupted: run the command again")),
        };
        // Collect copies until the page is full, its time is up, or the inventory has ended.
        let mut page = InventoryPage::default();
        let mut page_bytes = 0;
        let deadline = Instant::now() + PAGE_TIME;
        while page.copies.len() < PAGE_COPIES && page_bytes < PAGE_BYTES {
            let Ok(next_copy) = tokio::time::timeout_at(deadline, found_copies.recv()).await else { break };
            let Some(copy) = next_copy.transpose()? else { return Ok(InventoryPage { is_last: true, ..page }) };
            page_bytes += serde_json::json!(copy).to_string().len();
            page.copies.push(copy);
        }
        self.inventories.locked().insert(id.clone(), Inventory { found: found_copies, next_page: page_number + 1 });
        // End the inventory if the hub does not ask for the next page in time.
        let requests = Arc::downgrade(self);
        fluvial_runtime::spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if let Some(requests) = requests.upgrade() {
                requests
                    .inventories
                    .locked()
                    .retain(|other_id, inventory| *other_id != id || inventory.next_page != page_number + 1);
            }
        });
        Ok(page)
    }

    /// Starts inspecting the copies of a Storage in the background, and returns the channel of results. Dropping the
    /// receiver ends the inventory.
    async fn begin_inventory(
        self: &Arc<Self>,
        TakeInventory { endpoint, secrets, dry_run, .. }: TakeInventory,
    ) -> Result<mpsc::Receiver<Result<FoundCopy, Problem>>, Problem> {
        if self.inventories.locked().len() >= MAX_INVENTORIES {
            return Err(problem(
                Reason::Unreachable,
                "the agent is taking the inventory of too many Storages at once; try again",
            ));
        }
        let endpoint = Endpoint::from_json(&endpoint)
            .map_err(|error| problem(Reason::Invalid, format!("invalid storage from the hub: {error}")))?;
        let mut secrets = Secrets(secrets.into_iter().collect());
        Box::pin(self.admit_target(DatasetKey::default(), &endpoint, &mut secrets)).await.map_err(into_problem)?;
        let storage = self.core.location(&endpoint, &secrets).map_err(into_problem)?;
        let requests = self.clone();
        let (sender, receiver) = mpsc::channel(CONCURRENCY);
        fluvial_runtime::spawn(async move {
            let inventory = async {
                let candidates = inventory::candidates(&storage).await.map_err(into_problem)?;
                let inspect = |candidate| Box::pin(requests.inspect_copy(&storage, candidate, dry_run));
                let mut copies = futures::stream::iter(candidates).map(inspect).buffered(CONCURRENCY);
                while let Some(copy) = copies.next().await {
                    // If the receiver is gone, the `select!` below ends the inventory.
                    let _ = sender.send(Ok(copy)).await;
                }
                Ok::<(), Problem>(())
            };
            tokio::select! {
                () = sender.closed() => {}
                outcome = Box::pin(inventory) => if let Err(problem) = outcome {
                    let _ = sender.send(Err(problem)).await;
                },
            }
        });
        Ok(receiver)
    }

    /// Reads a copy's claim (the record of its owner) and its description, falling back to older series of descriptions
    /// if one is invalid.
    ///
    /// A failure is returned as part of the result, so that the inventory continues.
    async fn inspect_copy(&self, storage: &Location, candidate: Candidate, dry_run: bool) -> FoundCopy {
        // Such a copy has no claim to show that it has become a source since, so it is never adopted.
        if candidate.fills_storage() {
            let why = "a copy that fills its Storage cannot be adopted; its files can be read in place, and a sync to the \
                       same target inherits its restore points";
            return FoundCopy { path: "/".to_owned(), claim: None, contents: Err(why.to_owned()) };
        }
        let path = candidate.path.clone().unwrap_or_else(|| format!("(description {})", candidate.key));
        let (mut claim, series) = match candidate.inspect(storage).await {
            Ok(claim_and_series) => claim_and_series,
            Err(error) => return FoundCopy { path, claim: None, contents: Err(chain(&error)) },
        };
        claim.iter_mut().for_each(|claim| claim.tags.truncate(MAX_TAGS));
        let mut first_failure = None;
        for series in series.iter().take(MAX_SERIES) {
            match self.read_series(storage, &candidate, claim.as_ref(), series, dry_run).await {
                Ok(mut contents) => {
                    let fallback_warning =
                        first_failure.map(|why| format!("an older description was used, because {why}"));
                    contents.warning = fallback_warning.or(contents.warning);
                    return FoundCopy {
                        path: contents.description.copy.path.clone(),
                        claim,
                        contents: Ok(Box::new(contents)),
                    };
                }
                Err(why) => _ = first_failure.get_or_insert(why),
            }
        }
        let why = first_failure.unwrap_or_else(|| {
            "it has a claim but no description: create its dataset, and sync to this path with --take-over".to_owned()
        });
        FoundCopy { path, claim, contents: Err(why) }
    }

    /// Reads one series (stored history) of a copy's description, checks it against the copy's files, and uploads its
    /// manifests to the hub unless this is a dry run.
    ///
    /// Its blocks go into a scratch store, so that blocks which this agent happens to have cannot make an incomplete
    /// manifest look complete.
    async fn read_series(
        &self,
        storage: &Location,
        candidate: &Candidate,
        claim: Option<&Claim>,
        series: &Series,
        dry_run: bool,
    ) -> Result<Contents, String> {
        let failure_text = |error: fluvial_stores::error::TransferError| chain(&error);
        let invalid_description = |why: String| format!("its description is not valid: {why}");
        let scratch = self.core.blocks.scratch().map_err(failure_text)?;
        let store = BlockStore::open(scratch.path()).map_err(failure_text)?;
        let stored_series = description::read(storage, &candidate.key, series, &store).await.map_err(failure_text)?;
        let parsed_description =
            descriptions::parse(&stored_series).and_then(Description::checked).map_err(invalid_description)?;
        let is_of_another_path = description::key(&parsed_description.copy.path) != candidate.key;
        if is_of_another_path || claim.is_some_and(|claim| !parsed_description.matches(claim)) {
            return Err("its description is that of another copy".to_owned());
        }
        let roots = descriptions::checked_roots(&parsed_description, &store).await.map_err(invalid_description)?;
        // Compare the files in the Storage with the manifests: first the current version's, then those of kept
        // versions.
        let Some((root, kept_roots)) = roots.split_first() else {
            return Err(invalid_description("it has no manifest".to_owned()));
        };
        let place = (parsed_description.copy.path.as_str(), parsed_description.copy.area.as_str());
        let findings =
            Box::pin(inventory::compare(storage, place, *root, kept_roots, &store)).await.map_err(failure_text)?;
        if claim.is_none() && findings.differing.is_some() {
            return Err("it has no claim and lacks files, as a copy does that was removed".to_owned());
        }
        if !dry_run {
            for root in &roots {
                Box::pin(blocks::push(&self.core.link, &store, *root, "")).await.map_err(|error| chain(&error))?;
            }
        }
        Ok(Contents {
            warning: stored_series
                .damage
                .map(|why| format!("the changes after {:.0} are lost, because {why}", parsed_description.time)),
            description: parsed_description,
            differing: findings.differing,
            inventory: report::inventory(&findings.inventory),
        })
    }
}
