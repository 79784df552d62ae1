//! Sums up the bytes and requests that the steps of a plan will take. The hub puts prices on them.

use fluvial_base::copies::transfer::{Payload, Traffic};
use fluvial_stores::backend::objects::Objects;

use crate::copy::state::pass::Pass;
use crate::records::listing::Listed;

/// Accumulates the traffic that the steps of a plan will cause.
pub(crate) struct Estimate<'a> {
    pass: &'a Pass,
    traffic: Traffic,
}

impl<'a> Estimate<'a> {
    pub(crate) fn new(pass: &'a Pass) -> Self {
        Self { pass, traffic: Traffic { read: vec![Payload::default(); pass.sources.len()], ..Traffic::default() } }
    }

    /// Completes and returns the estimate, including the bytes that incur a retrieval fee at each source.
    ///
    /// A listing knows only the total size of the objects with such a fee, so the estimate assumes that those are read
    /// first.
    pub(crate) fn finish(mut self) -> Traffic {
        let sources = self.pass.sources.iter().zip(&self.traffic.read);
        let copied = self.traffic.copied.bytes;
        let charged = sources.map(|(source, read)| {
            source.backend.as_bucket().map_or(0, |bucket| bucket.charged_bytes().min(read.bytes + copied))
        });
        self.traffic.retrieved = charged.collect();
        if self.traffic.retrieved.iter().all(|bytes| *bytes == 0) {
            self.traffic.retrieved.clear();
        }
        let mut buckets = self.pass.sources.iter().filter_map(|source| Objects::behind(&*source.backend));
        Traffic { has_classes: buckets.any(Objects::has_listed_classes), ..self.traffic }
    }

    /// The bytes and requests that it takes to transfer a file in parts.
    fn in_parts(&self, row: &Listed) -> Payload {
        Payload::of_file(row.size(), self.pass.part_size(row.size()))
    }

    /// Counts a file that is read at the source.
    pub(crate) fn read(&mut self, row: &Listed) {
        let file = self.in_parts(row);
        if let Some(source) = self.traffic.read.get_mut(row.mount) {
            *source += file;
        }
    }

    /// Counts a file that the source must restore from an archive class before it can be read.
    pub(crate) fn archived(&mut self, row: &Listed) {
        self.traffic.archived.resize(self.pass.sources.len(), Payload::default());
        if let Some(source) = self.traffic.archived.get_mut(row.mount) {
            *source += Payload { bytes: row.size(), requests: 1 };
        }
    }

    /// Counts a file that is read at the target, to compare it with the source's.
    pub(crate) fn compare(&mut self, row: &Listed) {
        self.traffic.compared += Payload { bytes: row.size(), requests: row.size().div_ceil(self.pass.job.part_size) };
    }

    /// Counts a file whose contents the target already has under another name.
    pub(crate) fn reuse(&mut self, row: &Listed) {
        self.traffic.reused += Payload { bytes: row.size(), requests: 1 };
    }

    /// Counts a file that the previous copy has. It needs no transfer if the target can copy it from there.
    pub(crate) fn take_from_previous(&mut self, row: &Listed) {
        let Pass { target, previous, .. } = self.pass;
        if target.capabilities().is_local || previous.as_ref().is_some_and(|mount| target.copies_from(&*mount.backend))
        {
            self.reuse(row);
        } else {
            self.transfer(row);
        }
    }

    /// Counts a file that goes from the source to the target: as a server-side copy where that is possible, and
    /// otherwise as a read and a write.
    pub(crate) fn transfer(&mut self, row: &Listed) {
        let Pass { job, sources, target, .. } = self.pass;
        let file = self.in_parts(row);
        let is_same_store = || sources.get(row.mount).is_some_and(|source| target.copies_from(&*source.backend));
        // A new copy can take a file with a known digest from the same store in a single request.
        if row.entry.digest().is_some() && !job.mode.is_in_place() && is_same_store() {
            self.traffic.copied += Payload { requests: 1, ..file };
        } else if self.pass.proving_store(row).is_some() {
            // The store can copy the file server-side, part by part, and verify it itself.
            self.traffic.copied += file;
        } else {
            self.read(row);
            self.traffic.written += file;
        }
    }
}
