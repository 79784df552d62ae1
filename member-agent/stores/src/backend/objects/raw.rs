//! Lists the [`raw_keys`] of a bucket, and finds out which of them a store keeps as they are.
//!
//! Stores that are built on file systems refuse some keys, and change others without an error: they store `/a` or
//! `b/../a` as `a`, or stop listing `a/b` once `a` exists. Writing such a key would destroy another object, so each
//! [`Shape`] of key is first tried with a probe.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;

use super::Objects;
use super::checksum::Payload;
use super::key_shapes::{Shape, Support};
use super::names::padded;
use super::s3::listing::shows_restores;
use super::types::{Object, Wanted};
use crate::backend::attributes::Attributes;
use crate::backend::key_ranges::KeyRange;
use crate::backend::raw_keys;
use crate::backend::transport::http::{DOT_SEGMENT, has_dot_segment};
use crate::backend::types::{Found, PROBE, is_hidden};
use crate::error::TransferError;

/// How long the result of a probe is trusted. It expires because the server behind an address may be replaced.
const VALIDITY: Duration = Duration::from_hours(1);

impl Objects {
    /// Makes this backend list raw keys, which no ordinary path can represent, under escaped paths, and decode such
    /// paths.
    ///
    /// Without this call every path is taken literally, so a path that a user gives cannot reach a raw key.
    pub fn allow_raw_keys(&self) {
        self.raw_keys.are_allowed.store(true, Ordering::Relaxed);
    }

    pub fn has_raw_keys(&self) -> bool {
        self.raw_keys.are_allowed.load(Ordering::Relaxed)
    }

    /// Decodes an escaped path into its key below the prefix. Returns `None` for an ordinary path, or if raw keys are
    /// not allowed.
    pub(super) fn raw_key(&self, path: &RelativePath) -> Option<String> {
        if self.has_raw_keys() { raw_keys::key_of(path) } else { None }
    }

    /// Returns up to two entries for a listed object: the one at its ordinary path, and the one at the escaped path of
    /// a raw key. A directory marker has both if raw keys are allowed.
    pub(super) async fn entries_of(&self, object: Object, wanted: Wanted) -> Result<[Option<Found>; 2], TransferError> {
        let Some(path) = self.raw_path(&object) else { return Ok([self.listed(object, wanted).await?, None]) };
        let below = self.client.below(&object.key);
        let name =
            if self.dialect.has_directory_modes { below.strip_suffix('/') } else { Some(below.trim_end_matches('/')) };
        // If the key is a marker for a valid path, list that directory too.
        let mut directory = None;
        if name.and_then(raw_keys::in_tree).is_some() {
            let Object { key, version, modified_ns, .. } = &object;
            let marker =
                Object { key: key.clone(), version: version.clone(), modified_ns: *modified_ns, ..Object::default() };
            directory = self.listed(marker, wanted).await?;
        }
        // An empty object is copied without being read, so it need not be restored.
        let archive = object.archive.clone().filter(|_| object.size > 0);
        Ok([directory, self.listed_file(path, Object { archive, ..object }, wanted).await?])
    }

    /// Returns the escaped path of a selected object whose key is not a valid file path, if raw keys are allowed.
    ///
    /// An object `a` beside `a/b` needs an escaped path too, but only the whole listing shows that, so it is not
    /// recognized here.
    fn raw_path(&self, object: &Object) -> Option<RelativePath> {
        let below = self.client.below(&object.key);
        let is_raw = self.has_raw_keys()
            && !below.is_empty()
            && !object.is_directory
            && raw_keys::in_tree(below).is_none()
            && !is_hidden(below)
            && (self.dialect.has_padded_keys || padded(&object.key).is_none())
            && self.selector.selects_key(below);
        if is_raw { raw_keys::path_of(below) } else { None }
    }

    /// Returns whether this store would preserve the unusual key that `path` encodes, for an object of `size` bytes.
    /// With `may_probe`, it writes test objects; otherwise untested keys count as kept.
    pub async fn support_of(&self, path: &RelativePath, size: u64, may_probe: bool) -> Result<Support, TransferError> {
        let key = self.key(path);
        let refusal = match key.as_str() {
            "." | ".." => Some("no URL can name this key"),
            // A listing of such a store would show the key as a directory that the source does not have.
            _ if key.ends_with("//") && !self.dialect.has_directory_modes => {
                Some("this kind of store does not allow a name that ends with `//`")
            }
            _ => (self.dialect.refuses)(&key),
        };
        if let Some(why) = refusal {
            return Ok(Support::Refused(why.to_owned()));
        }
        for shape in Shape::of(&key, size, raw_keys::shadowed_path(path).is_some()) {
            let support = self.support_of_shape(shape, may_probe).await?;
            if support != Support::Kept {
                return Ok(support);
            }
        }
        Ok(Support::Kept)
    }

    /// Whether an object has the metadata of a copied file. The marker that a copy writes for a directory has no time.
    pub async fn is_copied_key(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let object = unless_refused(self.service.stat(&self.key(path)).await)?;
        Ok(object.is_some_and(|object| object.mtime.is_some() && object.mode.is_some()))
    }

    /// Returns the reason if requests cannot reach a listed raw key. That happens only to a key with `.` or `..` as a
    /// component.
    pub async fn why_unreachable(&self, path: &RelativePath) -> Option<&'static str> {
        let key = self.key(path);
        let is_unreachable =
            has_dot_segment(&key) && matches!(self.service.stat(&key).await, Err(TransferError::BadEntry { .. }));
        is_unreachable.then_some(DOT_SEGMENT)
    }

    /// Whether a request for a key with `.` or `..` as a component reaches exactly that key.
    pub(super) async fn keeps_dot_segments(&self) -> Result<bool, TransferError> {
        Ok(self.support_of_shape(Shape::Dots, true).await? == Support::Kept)
    }

    /// Returns how the store treats keys of this shape, from a recent test or else a new one. Without `may_probe`, no
    /// test is run, and an untested shape counts as kept.
    async fn support_of_shape(&self, shape: Shape, may_probe: bool) -> Result<Support, TransferError> {
        // AWS itself, which `shows_restores` identifies, keeps every key. Keys with `.` or `..` are still tested,
        // because a proxy may change them.
        if shape != Shape::Dots && self.dialect.s3_api.is_some() && shows_restores(&self.client) {
            return Ok(Support::Kept);
        }
        let probed = || self.raw_keys.probed.0.locked();
        let entry = (format!("{}/{}", self.client.route.url, self.client.prefix), shape);
        let recent = probed().get(&entry).filter(|(time, _)| time.elapsed() < VALIDITY).cloned();
        if let Some((_, support)) = recent {
            return Ok(support);
        } else if !may_probe {
            return Ok(Support::Kept);
        }
        let support = Box::pin(self.probe_shape(shape)).await?;
        probed().retain(|_, (time, _)| time.elapsed() < VALIDITY);
        probed().insert(entry, (Instant::now(), support.clone()));
        Ok(support)
    }

    /// Tests how the store treats keys of this shape: writes test objects, checks that they are listed unchanged, and
    /// deletes them.
    async fn probe_shape(&self, shape: Shape) -> Result<Support, TransferError> {
        let prefix = &self.client.prefix;
        let name = format!("{PROBE}{:016x}", shape as u64 + 1);
        let shape_description = shape.description();
        let probe_keys: Vec<_> =
            shape.probes().iter().map(|probe| format!("{prefix}{}", probe.replace('@', &name))).collect();
        // The delete is tried first, so that credentials which cannot delete leave nothing behind.
        match self.service.delete(&format!("{prefix}{name}")).await {
            // Without the right to delete, no probe can be made. Assume that markers are kept: writing one replaces no
            // other object, and the verification at the end of the pass shows whether the store has kept it.
            Err(TransferError::Denied { .. } | TransferError::Refused { .. }) if shape == Shape::Marker => {
                return Ok(Support::Kept);
            }
            Err(TransferError::Denied { .. } | TransferError::Refused { .. }) => {
                return Ok(Support::Refused(format!(
                    "the test whether the target keeps {shape_description} needs the right to delete"
                )));
            }
            deleted => deleted?,
        }

        // Write the test objects, and list what the store has made of them.
        let data = if shape == Shape::Marker { Bytes::new() } else { Bytes::from_static(b"1") };
        let size = data.len() as u64;
        let payload = Payload::of(data, None);
        for key in &probe_keys {
            unless_refused(self.service.put(key, &Attributes::default(), &payload).await)?;
        }
        let key_prefix = if shape == Shape::LeadingSlash { format!("/{name}") } else { format!("{prefix}{name}") };
        let listed_objects = unless_refused(self.objects_beginning_with(&key_prefix).await)?.unwrap_or_default();
        // Delete the unexpected keys too, because a store may have changed the probes' keys or made directories for
        // them.
        let unexpected_keys =
            listed_objects.iter().rev().map(|object| &object.key).filter(|key| !probe_keys.contains(key));
        let keys_to_delete: Vec<&String> = probe_keys.iter().rev().chain(unexpected_keys).collect();
        for key in keys_to_delete {
            unless_refused(self.service.delete(key).await)?;
        }

        let is_listed = |key: &String| {
            listed_objects.iter().any(|object| object.key == *key && object.size == size && !object.is_directory)
        };
        Ok(if probe_keys.iter().all(is_listed) {
            Support::Kept
        } else if shape == Shape::Marker && listed_objects.iter().any(|object| object.is_directory) {
            Support::AsDirectory
        } else {
            Support::Refused(format!("the target's store does not keep {shape_description}"))
        })
    }

    async fn objects_beginning_with(&self, start: &str) -> Result<Vec<Object>, TransferError> {
        let mut range = KeyRange::all(start);
        let mut objects = Vec::new();
        loop {
            let page = self.page(range.clone(), self.dialect.page).await?;
            objects.extend(page.objects);
            if page.next.is_empty() {
                return Ok(objects);
            }
            range.token = page.next;
        }
    }
}

/// Turns the refusal of a request into `None`. An outage or a full store says nothing about the key, and remains an
/// error.
fn unless_refused<T>(result: Result<T, TransferError>) -> Result<Option<T>, TransferError> {
    match result {
        Err(error) if error.is_transient() || matches!(error, TransferError::NoSpace { .. }) => Err(error),
        result => Ok(result.ok()),
    }
}
