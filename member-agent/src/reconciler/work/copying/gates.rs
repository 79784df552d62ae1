//! Builds the *gate* of a target: the check that must pass before work changes the target. Also verifies the claims
//! that record who owns a copy.

use fluvial_base::manifest::hash::Root;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::sources::loans::Access;
use fluvial_model::protocol::desired::{ClaimWork, DescribeWork, Endpoint, MigrateWork};
use fluvial_model::protocol::preconditions::{self, Preconditions};
use fluvial_model::protocol::report::{ClaimReport, Report};
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::Location;
use fluvial_transfer::gate::{Comparison, Gate, Intent, NearbyPlace, Reach};
use fluvial_transfer::records::description::Update;
use futures::{FutureExt as _, TryFutureExt as _};

use crate::reconciler::report::WorkError;
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// Returns the ways to test whether another location overlaps a copy's target: by opening the location, by comparing
/// its name, or both.
fn reaches(nearby: &preconditions::NearbyPlace, secrets: &Secrets, context: &TransferContext) -> Vec<Reach> {
    let opened = nearby
        .endpoint
        .as_ref()
        .and_then(|endpoint| locate::location_for(Access::Read, endpoint, secrets, context).ok());
    // A folder that several machines share may have another path on this machine, so it is also compared by name.
    let is_folder = nearby.endpoint.as_ref().is_some_and(|endpoint| endpoint.uri.is_folder());
    let named = if opened.is_none() || is_folder { nearby.place.clone() } else { None };
    opened.map(Reach::Open).into_iter().chain(named.map(Reach::Named)).collect()
}

/// Builds the preconditions for a pass to which the hub has attached none. A pass that updates a copy in place must
/// not write into the folders that it reads.
fn default_preconditions(work: &MigrateWork) -> Preconditions {
    let folders =
        work.sources.iter().filter(|source| source.uri.is_folder() && !source.is_folder_copy && work.relay.is_none());
    let nearby = |source: &Endpoint| preconditions::NearbyPlace {
        owner: format!("the dataset's source {}", source.uri),
        endpoint: Some(source.clone()),
        place: None,
    };
    let nearby_places = if work.updates_mirror() { folders.map(nearby).collect() } else { Vec::new() };
    Preconditions { nearby_places, advice: "choose another --path".to_owned(), claim: None }
}

impl CopyTasks {
    /// Builds the gate, the check that must pass before `target` is changed.
    ///
    /// With preconditions, it checks that the target overlaps none of the listed locations, and verifies its ownership
    /// claim if there is one.
    pub(crate) fn gate(&self, target: Location, preconditions: Option<&Preconditions>, secrets: &Secrets) -> Gate {
        let Some(preconditions) = preconditions else { return Gate::new(target) };
        let nearby_places = preconditions.nearby_places.iter().flat_map(|nearby| {
            reaches(nearby, secrets, &self.core.env.transfer)
                .into_iter()
                .map(|reach| NearbyPlace { owner: nearby.owner.clone(), reach })
        });
        let gate = Gate::new(target).beside(nearby_places.collect(), &preconditions.advice);
        match &preconditions.claim {
            Some((storage, token)) => gate.claimed(&storage.to_string(), token.clone(), self.journal.clone()),
            None => gate,
        }
    }

    /// Builds the check that must pass before a copy changes its target, from the hub's preconditions or the default
    /// ones.
    pub(crate) fn gate_of_pass(&self, work: &MigrateWork, secrets: &Secrets) -> Result<Gate, WorkError> {
        let preconditions = work.preconditions.as_deref().cloned().unwrap_or_else(|| default_preconditions(work));
        Ok(self.gate(self.core.location(&work.target, secrets)?, Some(&preconditions), secrets))
    }

    /// Compares a copy's claim (the stored record of its owner) with what the hub expects, and reports the outcome.
    ///
    /// Depending on the work, it also updates the copy's description, or only checks that the copy may be removed.
    pub(crate) async fn claim(&self, work: &ClaimWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let gate = self.gate(self.core.location(&work.target, secrets)?, Some(&work.preconditions), secrets);
        // Writing a copy's description can take long, so that work has its own permits. With the scans' permits it
        // would hold up scans and other claim work, which passes wait for.
        let permits = if work.describe.is_some() { &self.description_permits } else { &self.core.scan_permits.shared };
        let _permit = permits.take(&work.dataset.namespace).await;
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
                let problem = Problem { reason: Reason::NotOwner, message, retrying: false };
                ClaimReport { has_known_files, problem: Some(problem), ..ClaimReport::default() }
            }
        }))
    }

    /// Updates the description that is stored with a copy. Manifest blocks that this agent lacks are fetched from the
    /// hub.
    async fn describe_copy(&self, gate: &Gate, work: &DescribeWork) -> Result<Comparison, WorkError> {
        let parse = |roots: &[String]| roots.iter().map(|root| root.parse()).collect::<Result<Vec<Root>, _>>();
        let roots = parse(&work.roots)?;
        let written_roots = parse(&work.written_roots)?;
        let update = Update { text: work.text.clone(), series: work.series, number: work.number, roots, written_roots };
        let fetch = |hash| {
            async move {
                // Read the local store first: `blocks::fetch` would also keep a local block from garbage collection for
                // days.
                let get = self.core.blocks.getter();
                match fluvial_runtime::spawn_blocking(move || get(&hash)).await {
                    Ok(Some(block)) => Ok(block),
                    _ => blocks::fetch(&self.core.link, &self.core.blocks, hash).map_err(blocks::not_fetched).await,
                }
            }
            .boxed()
        };
        Ok(gate.describe(&update, &self.core.blocks, &fetch).await?)
    }
}
