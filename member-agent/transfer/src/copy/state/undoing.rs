//! The state of a pass that can be undone: where its displaced files are recorded, and what it could not keep.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use fluvial_base::copies::transfer::SetAside;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_stores::error::TransferError;

use crate::copy::job::{CopyJob, Undo};
use crate::records::journal::Journal;

pub(crate) struct Undoing {
    pub(crate) settings: Undo,
    /// The kept versions that must not lose a file, such as tagged ones.
    pub(crate) required_roots: Vec<Root>,
    /// The journal's name for the area of kept files.
    pub(crate) area: String,
    /// The number under which this run records its displaced files.
    pub(crate) run: u32,
    /// Whether nothing is kept, because the plan has shown that there is no room for it.
    pub(crate) lacks_room: AtomicBool,
    unkept: Mutex<SetAside>,
}

impl Undoing {
    /// Returns `None` unless the job asks for a pass that can be undone.
    pub(crate) fn begin(job: &CopyJob, journal: &Journal) -> Result<Option<Self>, TransferError> {
        let Some((keep, settings)) = job.keep.as_ref().zip(job.undo.clone()) else { return Ok(None) };
        let area = keep.area.redacted();
        let last_run = journal.displacing_runs(&area, settings.recorded_run)?.pop().unwrap_or(settings.recorded_run);
        Ok(Some(Self {
            required_roots: keep.roots.iter().filter(|root| !settings.roots.contains(root)).copied().collect(),
            settings,
            area,
            run: last_run.saturating_add(1),
            lacks_room: AtomicBool::new(false),
            unkept: Mutex::default(),
        }))
    }

    /// Counts a file that is replaced or removed without being kept.
    pub(crate) fn count_unkept(&self, why: String) {
        let mut unkept = self.unkept.locked();
        if unkept.unkept == 0 {
            unkept.why_unkept = why;
        }
        unkept.unkept += 1;
    }

    /// The count of the files that were not kept, without the displaced files.
    pub(crate) fn unkept(&self) -> SetAside {
        self.unkept.locked().clone()
    }
}
