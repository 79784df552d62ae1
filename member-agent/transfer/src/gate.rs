//! The safety check before anything in a user's store is replaced or removed. Only the gate creates a [`Permit`]. It
//! first checks that the target is not somebody else's source, repository or copy, and that the target's claim belongs
//! to this work.
//!
//! The hub sends a list of nearby places, and has already refused a target whose name overlaps one of them. The gate
//! finds the overlaps that names do not show: [`folders`] resolves links and bind mounts, and [`servers`] sends a
//! probe. [`claims`] reads and writes the records of ownership.
//!
//! Invariant: a pass that has nothing to change makes no request here, unless it syncs between locations.

pub(crate) mod claims;
pub mod disks;
pub mod folders;
mod overlap;
mod servers;
mod types;

use fluvial_base::copies::claim::Token;
use fluvial_base::storage::place::{Place, StoreKind};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

pub use self::claims::Comparison;
use self::claims::Records;
pub use self::types::{Intent, NearbyPlace, Reach};
use crate::records::blocks::BlockStore;
use crate::records::description::{Fetch, Update};
use crate::records::journal::Journal;

/// Checks that a target belongs to this work and overlaps no other source, repository or copy, before the work may
/// change it.
#[derive(Clone)]
pub struct Gate {
    target: Location,
    nearby_places: Vec<NearbyPlace>,
    /// The advice that is appended to the error if the target overlaps a nearby place.
    advice: String,
    records: Option<Records>,
}

/// Proof that the [`Gate`] has checked a target, so that its files may be replaced or removed.
pub struct Permit {
    gate: Gate,
}

impl Gate {
    /// Creates a gate for `target` that checks nothing yet. `beside` and `claimed` add the checks.
    pub const fn new(target: Location) -> Self {
        Self { target, nearby_places: Vec::new(), advice: String::new(), records: None }
    }

    /// Makes the gate refuse a target that overlaps one of `nearby_places`: other sources, repositories or copies.
    /// `advice` is appended to that error.
    #[must_use]
    pub fn beside(self, nearby_places: Vec<NearbyPlace>, advice: &str) -> Self {
        Self { nearby_places, advice: advice.to_owned(), ..self }
    }

    /// Makes the gate check the target's claim (its record of ownership) against the hub's `token`. The target is a
    /// copy in the Storage at the URI `storage`.
    #[must_use]
    pub fn claimed(self, storage: &str, token: Token, journal: Journal) -> Self {
        let storage = Location { uri: storage.to_owned(), ..self.target.clone() };
        Self { records: Some(Records { storage, token, journal }), ..self }
    }

    /// Returns access to the target's ownership records if the work is a sync between locations (folders or URIs), and
    /// `None` for other work.
    pub(crate) fn of_location(&self) -> Option<&Records> {
        self.records.as_ref().filter(|records| records.token.location.is_some())
    }

    /// Checks that the target overlaps nothing nearby and belongs to this work, and returns the permit to change it. If
    /// `intent` is to write, the claim of ownership is recorded too.
    ///
    /// # Errors
    /// Fails with [`TransferError::Overlap`] or [`TransferError::NotOwner`] before anything has changed. Also fails if
    /// the store does.
    pub async fn open(&self, intent: Intent) -> Result<Permit, TransferError> {
        // A pass with nothing to change skips the checks that need requests, unless the token demands them.
        let always = self.records.as_ref().is_some_and(|records| records.token.always);
        let is_idle = intent == Intent::Nothing && !always;
        let overlapping = match self.target.place() {
            Some(target) if target.kind == StoreKind::Folder => {
                folders::overlapping(&target, &self.nearby_places, &self.target.context).await
            }
            Some(target) if !is_idle => Box::pin(self.overlapping_on_server(&target, intent)).await?,
            _ => None,
        };
        if let Some(NearbyPlace { owner, .. }) = overlapping {
            let message = format!("{} overlaps {owner}; {}", self.target.redacted(), self.advice);
            return Err(TransferError::Overlap { message });
        }
        if intent == Intent::Remove {
            // The folder below a mount point is not the copy, whose files would stay.
            self.check_disk().await.map_err(|error| match error {
                TransferError::BadLocation { .. } => TransferError::NotOwner { message: error.to_string() },
                error => error,
            })?;
        }
        match &self.records {
            Some(records) if is_idle => records.check_journal(&self.target)?,
            Some(records) => Box::pin(records.acquire(&self.target, intent)).await?,
            None => {}
        }
        Ok(Permit { gate: self.clone() })
    }

    /// Fails with [`TransferError::Predecessor`] if the target fills its Storage, and has the description of an earlier
    /// copy that the hub does not know. Elsewhere, [`Self::open`] finds such a copy by its claim.
    pub async fn check_descriptions(&self) -> Result<(), TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.check_descriptions()).await,
            None => Ok(()),
        }
    }

    /// Fails if the target is a copy in a folder whose file system is not mounted, unless the work takes it over.
    pub(crate) async fn check_disk(&self) -> Result<(), TransferError> {
        let Some(records) = self.records.as_ref().filter(|records| !records.token.take_over) else { return Ok(()) };
        let (journal, target) = (records.journal.clone(), self.target.clone());
        blocking(move || disks::check(&journal, &target)).await
    }

    /// Records the file system that a copy in a folder is on now, for [`Self::check_disk`].
    pub(crate) async fn remember_disk(&self) -> Result<(), TransferError> {
        let Some(records) = &self.records else { return Ok(()) };
        let (journal, target) = (records.journal.clone(), self.target.clone());
        blocking(move || disks::remember(&journal, &target)).await
    }

    /// Returns the first nearby place that overlaps a target on a server. It may write probe files to find out.
    async fn overlapping_on_server(
        &self,
        target: &Place,
        intent: Intent,
    ) -> Result<Option<&NearbyPlace>, TransferError> {
        let own_files = self.records.as_ref().and_then(Records::directory);
        let prober = servers::Prober { location: &self.target, place: target, own_files: own_files.as_deref(), intent };
        for nearby in &self.nearby_places {
            if prober.overlaps(&nearby.reach).await? {
                return Ok(Some(nearby));
            }
        }
        Ok(None)
    }

    /// Compares the stored claim with the token from the hub, and stores the token's claim if it is newer. No file of
    /// the copy changes.
    pub async fn compare(&self) -> Result<Comparison, TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.compare(&self.target)).await,
            None => Ok(Comparison::Agrees),
        }
    }

    /// Backs up a job's journal rows in the copy's Storage, provided that the Storage has the copy's claim. No file of
    /// the copy changes.
    pub async fn save_journal(&self, job: &str) -> Result<(), TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.save_journal(&self.target, job)).await,
            None => Ok(()),
        }
    }

    /// Restores the rows that [`Self::save_journal`] has saved, unless the journal already knows the job. Returns
    /// whether rows were restored.
    ///
    /// # Errors
    /// Fails on a temporary error of the store, or an error of the journal. A damaged backup is skipped with a warning.
    pub async fn restore_journal(&self, job: &str) -> Result<bool, TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.restore_journal(job)).await,
            None => Ok(false),
        }
    }

    /// Writes `update` to the copy's description in its Storage, unless the stored claim of ownership disagrees with
    /// the hub's. Returns how the claims compare. No file of the copy changes.
    pub async fn describe(
        &self,
        update: &Update,
        blocks: &BlockStore,
        fetch: Fetch<'_>,
    ) -> Result<Comparison, TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.describe(&self.target, update, blocks, fetch)).await,
            None => Ok(Comparison::Missing),
        }
    }
}

impl Permit {
    /// The location that this permit allows to be changed.
    pub const fn target(&self) -> &Location {
        &self.gate.target
    }

    /// Extends the permit to a directory that Fluvial keeps for this copy, such as the one with the saved files of its
    /// kept versions.
    pub fn for_area(&self, uri: &str) -> Self {
        Self { gate: Gate::new(Location { uri: uri.to_owned(), ..self.gate.target.clone() }) }
    }

    /// Removes the description from a copy that fills its Storage, which has one only while it keeps files.
    pub async fn remove_inner_description(&self) -> Result<(), TransferError> {
        match &self.gate.records {
            Some(records) => Box::pin(records.remove_inner_description()).await,
            None => Ok(()),
        }
    }

    /// Gives up ownership of a copy whose files have been removed, by deleting its description and its claim from the
    /// Storage.
    ///
    /// # Errors
    /// If the store fails; the call can be repeated.
    pub async fn release(self) -> Result<(), TransferError> {
        match &self.gate.records {
            Some(records) => Box::pin(records.release(&self.gate.target)).await,
            None => Ok(()),
        }
    }
}
