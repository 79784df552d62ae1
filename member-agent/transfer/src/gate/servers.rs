//! Whether two addresses lead to one store. The store is asked: a probe is written through one, and looked for through the other.
//!
//! The probe goes among Fluvial's own files in the Storage. Only if the neighbour's keys cannot look there does it go where both
//! places would meet, under a name that listings leave out.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::{File, RelativePath};
use fluvial_base::place::{Overlap, Place, StoreKind};
use quick_cache::sync::Cache;
use tokio::time::{Instant, timeout};

use super::types::{Intent, Reach};
use crate::TransferError;
use crate::backend::sftp::Sftp;
use crate::backend::{Attributes, PROBE};
use crate::location::{Access, Location};
use crate::open::probe;

/// How long a neighbour's server may take. One that is gone must not hold up the copy that replaces it.
const LOOK_LIMIT: Duration = Duration::from_secs(10);
/// How long passes rely on an answer that two servers differ. A name may be given to another server.
const MEMORY: Duration = Duration::from_hours(1);

/// When a target and a neighbour were found to be on different servers.
static DIFFERENT: LazyLock<Cache<(Place, Place), Instant>> = LazyLock::new(|| Cache::new(4096));
/// How long passes do not wait again for a server that has not answered.
const SILENCE: Duration = Duration::from_mins(1);
/// When a neighbour's server last gave no answer to a probe.
static SILENT: LazyLock<Cache<String, Instant>> = LazyLock::new(|| Cache::new(256));

/// Compares one target with its neighbours.
pub(super) struct Prober<'a> {
    pub(super) location: &'a Location,
    pub(super) place: &'a Place,
    /// The URI of Fluvial's own directory in the target's Storage, if it has one.
    pub(super) own_files: Option<&'a str>,
    pub(super) intent: Intent,
}

impl Prober<'_> {
    pub(super) async fn overlaps(&self, reach: &Reach) -> Result<bool, TransferError> {
        let (other, keys) = match reach {
            Reach::Open(location) => (location.place(), Some(location)),
            Reach::Named(place) => (Some(place.clone()), None),
        };
        let Some(other) = other else { return Ok(false) };
        match self.place.overlap(&other) {
            Overlap::Possible => {}
            known => return Ok(known == Overlap::Yes),
        }
        let pair = (self.place.clone(), other.clone());
        if self.intent != Intent::Remove && DIFFERENT.get(&pair).is_some_and(|since| since.elapsed() < MEMORY) {
            return Ok(false);
        }
        let is_nested = self.place.is_nested_with(&other);
        let is_silent =
            self.intent != Intent::Remove && SILENT.get(&other.server).is_some_and(|since| since.elapsed() < SILENCE);
        let answer = match keys.filter(|_| is_nested && self.intent != Intent::Plan && !is_silent) {
            Some(keys) => self.probe(&other, keys).await?,
            None => None,
        };
        let overlaps = match answer {
            Some(true) => true,
            Some(false) if other.kind == StoreKind::Bucket => false,
            _ if !have_one_address(self.place, &other).await => false,
            _ => (is_nested && answer.is_none()) || self.is_linked(&other).await?,
        };
        if !overlaps && self.intent != Intent::Plan && !is_silent {
            DIFFERENT.insert(pair, Instant::now());
        }
        Ok(overlaps)
    }

    /// Whether the neighbour's address shows what is written through the target's; `None` if its keys cannot tell.
    async fn probe(&self, other: &Place, keys: &Location) -> Result<Option<bool>, TransferError> {
        let own_files = self.own_files.and_then(|uri| Place::new(uri, "")).map(|place| place.path);
        let common = if self.place.contains_path(other) { &other.path } else { &self.place.path };
        for directory in own_files.iter().chain([common]) {
            let name = format!("{PROBE}{:016x}", rand::random::<u64>());
            let Ok(name) = RelativePath::parse(&name) else { continue };
            let Ok(theirs) = at(keys, directory).open() else { return Ok(None) };
            let ours = at(self.location, directory).open_in_place()?;
            match ours
                .put(
                    &name,
                    &File { size: 0, mtime_ns: 0, mode: 0o644, digest: None },
                    &Attributes::default(),
                    Bytes::new(),
                )
                .await
            {
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => continue,
                Ok(_) => {}
            }
            let seen = timeout(LOOK_LIMIT, theirs.stat(&name)).await;
            ours.remove(&name).await?;
            match seen {
                Ok(Ok(_)) => return Ok(Some(true)),
                Ok(Err(TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. })) => return Ok(Some(false)),
                Ok(Err(TransferError::Denied { .. })) if can_list(keys).await => {}
                Ok(Err(error)) if !error.is_transient() => return Ok(None),
                _ => {
                    SILENT.insert(other.server.clone(), Instant::now());
                    return Ok(None);
                }
            }
        }
        Ok(None)
    }

    /// Whether two directories of one SSH server overlap once the server has resolved their paths.
    async fn is_linked(&self, other: &Place) -> Result<bool, TransferError> {
        if other.kind != StoreKind::Sftp {
            return Ok(false);
        }
        Ok(self.resolved(&self.place.path).await?.is_nested_with(&self.resolved(&other.path).await?))
    }

    async fn resolved(&self, path: &str) -> Result<Place, TransferError> {
        let location = at(self.location, path);
        let path = Sftp::open(&location, location.split()?.1)?.real_path().await?;
        Ok(Place { path, ..self.place.clone() })
    }
}

/// Whether keys work at their own location, so that a denial elsewhere is about the path.
async fn can_list(keys: &Location) -> bool {
    matches!(timeout(LOOK_LIMIT, probe(keys, Access::Read)).await, Ok(Ok(())))
}

/// Another path on the server and in the bucket of a location.
fn at(location: &Location, path: &str) -> Location {
    let (scheme, rest) = location.uri.split_once("://").unwrap_or_default();
    let authority = rest.split('/').next().unwrap_or_default();
    Location { uri: format!("{scheme}://{authority}{path}"), selection: Box::default(), ..location.clone() }
}

/// Whether two servers are one by their addresses. Clouds serve many accounts from one, so for buckets only a server with a port
/// of its own counts.
async fn have_one_address(one: &Place, other: &Place) -> bool {
    async fn addresses(place: &Place) -> Vec<SocketAddr> {
        let host = place.server.split('/').next().unwrap_or_default();
        let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
        let host = match place.kind {
            _ if has_port => host.to_owned(),
            StoreKind::Sftp => format!("{host}:22"),
            _ => return Vec::new(),
        };
        let found = timeout(LOOK_LIMIT, tokio::net::lookup_host(host)).await;
        found.ok().and_then(Result::ok).map(Iterator::collect).unwrap_or_default()
    }
    if !one.server.is_empty() && one.server == other.server {
        return true;
    }
    let account = |place: &Place| place.server.split_once('/').map(|(_, account)| account.to_owned());
    let (ours, theirs) = tokio::join!(addresses(one), addresses(other));
    account(one) == account(other) && ours.iter().any(|address| theirs.contains(address))
}
