//! The gate that every replacement and removal in a user's store passes. Only it makes a [`Permit`], and only after it has
//! found that the place is nobody else's source, repository or copy, and that its claim is this work's.
//!
//! The hub names the neighbours, and has refused those whose names overlap. The gate looks at what they are: [`folders`]
//! after links and bind mounts, [`servers`] by a probe. [`claims`] reads and writes the records.
//!
//! Invariant: a pass that has nothing to change makes no request here.

pub(crate) mod claims;
pub mod folders;
mod servers;
mod types;

use fluvial_base::claim::Token;
use fluvial_base::place::{Place, StoreKind};

pub use self::claims::Comparison;
use self::claims::Records;
pub use self::types::{Intent, Neighbour, Reach};
use crate::description::{Fetch, Update};
use crate::journal::Journal;
use crate::location::Location;
use crate::{BlockStore, TransferError};

/// What stands between work and its target.
#[derive(Clone)]
pub struct Gate {
    target: Location,
    neighbours: Vec<Neighbour>,
    /// What a refusal for an overlap says to do.
    advice: String,
    records: Option<Records>,
}

/// The proof that a place may be changed.
pub struct Permit {
    gate: Gate,
}

impl Gate {
    /// The gate of a place that has no neighbours and no claim.
    #[must_use]
    pub const fn new(target: Location) -> Self {
        Self { target, neighbours: Vec::new(), advice: String::new(), records: None }
    }

    #[must_use]
    pub fn beside(self, neighbours: Vec<Neighbour>, advice: &str) -> Self {
        Self { neighbours, advice: advice.to_owned(), ..self }
    }

    /// The target is a copy in the Storage at the URI `storage`.
    #[must_use]
    pub fn claimed(self, storage: &str, token: Token, journal: Journal) -> Self {
        let storage = Location { uri: storage.to_owned(), ..self.target.clone() };
        Self { records: Some(Records { storage, token, journal }), ..self }
    }

    /// Checks the place, and records the claim if the work is about to write.
    ///
    /// # Errors
    /// [`TransferError::Overlap`] and [`TransferError::NotOwner`], after which nothing has changed; or if the store fails.
    pub async fn open(&self, intent: Intent) -> Result<Permit, TransferError> {
        let always = self.records.as_ref().is_some_and(|records| records.token.always);
        let is_idle = intent == Intent::Nothing && !always;
        let overlapping = match self.target.place() {
            Some(target) if target.kind == StoreKind::Folder => folders::overlapping(&target, &self.neighbours).await,
            Some(target) if !is_idle => Box::pin(self.overlapping_on_server(&target, intent)).await?,
            _ => None,
        };
        if let Some(Neighbour { owner, .. }) = overlapping {
            let message = format!("{} overlaps {owner}; {}", self.target.redacted(), self.advice);
            return Err(TransferError::Overlap { message });
        }
        match &self.records {
            Some(records) if is_idle => records.check_journal(&self.target)?,
            Some(records) => Box::pin(records.acquire(&self.target, intent)).await?,
            None => {}
        }
        Ok(Permit { gate: self.clone() })
    }

    async fn overlapping_on_server(&self, target: &Place, intent: Intent) -> Result<Option<&Neighbour>, TransferError> {
        let own_files = self.records.as_ref().and_then(Records::directory);
        let prober = servers::Prober { location: &self.target, place: target, own_files: own_files.as_deref(), intent };
        for neighbour in &self.neighbours {
            if prober.overlaps(&neighbour.reach).await? {
                return Ok(Some(neighbour));
            }
        }
        Ok(None)
    }

    /// Compares the claim with the token, and records the token's if that is newer. No file of the copy changes.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn compare(&self) -> Result<Comparison, TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.compare(&self.target)).await,
            None => Ok(Comparison::Agrees),
        }
    }

    /// Saves the rows of a job in the copy's Storage, if that has the copy's claim. No file of the copy changes.
    ///
    /// # Errors
    /// If the store or the journal fails.
    pub async fn save_journal(&self, job: &str) -> Result<(), TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.save_journal(&self.target, job)).await,
            None => Ok(()),
        }
    }

    /// Restores what [`Self::save_journal`] has saved, unless the journal knows the job. Returns whether it did.
    ///
    /// # Errors
    /// If the store fails for now, or the journal. A damaged backup is passed over with a warning.
    pub async fn restore_journal(&self, job: &str) -> Result<bool, TransferError> {
        match &self.records {
            Some(records) => Box::pin(records.restore_journal(job)).await,
            None => Ok(false),
        }
    }

    /// Writes an entry of the copy's description, unless the claim disagrees. No file of the copy changes.
    ///
    /// # Errors
    /// If the store fails, or a block cannot be fetched.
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
    /// The place that may be changed.
    #[must_use]
    pub const fn target(&self) -> &Location {
        &self.gate.target
    }

    /// The same permit for a directory of Fluvial's own that belongs to the copy.
    #[must_use]
    pub fn for_area(&self, uri: &str) -> Self {
        Self { gate: Gate::new(Location { uri: uri.to_owned(), ..self.gate.target.clone() }) }
    }

    /// Gives up the description and the claim of a copy that has been removed.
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
