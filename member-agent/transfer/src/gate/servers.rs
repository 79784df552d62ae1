//! Asks the servers whether a target and a nearby place are in the same store. [`super::overlap`] chooses the questions
//! and draws the conclusion.
//!
//! A probe is an empty file that is written through the target's address and looked for through the nearby place's. It
//! goes into Fluvial's own directory of the Storage. If the nearby place's credentials cannot read there, it goes into
//! the directory that both places would share, under a name that listings leave out.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::place::{Place, StoreKind};
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::sftp::Sftp;
use fluvial_stores::backend::{Attributes, PROBE};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use quick_cache::sync::Cache;
use tokio::time::{Instant, timeout};

use super::overlap::{Answers, Pair, Probe, Step, next_step};
use super::types::{Intent, Reach};

/// How long the server of a nearby location may take to answer. It is short, so that a dead server does not delay the
/// copy that replaces it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long passes rely on the result that two places are separate. It expires because a name may move to another
/// server.
const MEMORY: Duration = Duration::from_hours(1);
/// How long passes skip the probe of a server that has not answered.
const SILENCE: Duration = Duration::from_mins(1);

/// The results of earlier checks, which save later passes their requests.
struct EarlierResults {
    /// When a target and a nearby place were found to be separate.
    separate: Cache<(Place, Place), Instant>,
    /// When a server last gave no answer to a probe.
    silent: Cache<String, Instant>,
}

impl Default for EarlierResults {
    fn default() -> Self {
        Self { separate: Cache::new(4096), silent: Cache::new(256) }
    }
}

/// Asks servers whether one target overlaps nearby places: other sources, repositories or copies.
pub(super) struct Prober<'a> {
    pub(super) location: &'a Location,
    pub(super) place: &'a Place,
    /// The URI of Fluvial's own directory in the target's Storage, if it has one.
    pub(super) own_files: Option<&'a str>,
    pub(super) intent: Intent,
}

impl Prober<'_> {
    /// Whether the target overlaps the other source, repository or copy that `reach` names. It asks the servers the
    /// questions that `next_step` chooses, and caches a result that the two are separate.
    pub(super) async fn overlaps(&self, reach: &Reach) -> Result<bool, TransferError> {
        let (other_place, other_location) = match reach {
            Reach::Open(location) => (location.place(), Some(location)),
            Reach::Named(place) => (Some(place.clone()), None),
        };
        let Some(other_place) = other_place else { return Ok(false) };
        let earlier_results = self.location.context.state::<EarlierResults>();
        let places = (self.place.clone(), other_place.clone());
        let pair = Pair {
            intent: self.intent,
            kind: other_place.kind,
            by_name: self.place.overlap(&other_place),
            is_nested: self.place.is_nested_with(&other_place),
            has_keys: other_location.is_some(),
            was_separate: earlier_results.separate.get(&places).is_some_and(|since| since.elapsed() < MEMORY),
            was_silent: earlier_results.silent.get(&other_place.server).is_some_and(|since| since.elapsed() < SILENCE),
        };
        let mut answers = Answers::default();
        loop {
            match next_step(&pair, &answers) {
                Step::SendProbe => {
                    answers.probe = Some(self.probe(&other_place, other_location, &earlier_results).await?);
                }
                Step::CompareAddresses => {
                    answers.has_same_address = Some(have_one_address(self.place, &other_place).await);
                }
                Step::ResolveLinks => {
                    answers.is_nested_after_links = Some(self.is_nested_after_links(&other_place).await?);
                }
                Step::Overlapping => return Ok(true),
                Step::Separate => return Ok(false),
                Step::RememberSeparate => {
                    earlier_results.separate.insert(places, Instant::now());
                    return Ok(false);
                }
            }
        }
    }

    /// Tests whether the target and `other` are in one store: writes an empty file through the target's address, looks
    /// for it through `other`'s, and removes it again.
    ///
    /// `other_location` has the credentials for `other`. A server that does not answer is noted in `earlier_results`.
    async fn probe(
        &self,
        other: &Place,
        other_location: Option<&Location>,
        earlier_results: &EarlierResults,
    ) -> Result<Probe, TransferError> {
        let Some(other_location) = other_location else { return Ok(Probe::Inconclusive) };
        // Try Fluvial's own directory first, and then the directory that both would share.
        let own_files = self.own_files.and_then(|uri| Place::new(uri, "")).map(|place| place.path);
        let shared_directory = if self.place.contains_path(other) { &other.path } else { &self.place.path };
        for directory in own_files.iter().chain([shared_directory]) {
            let name = format!("{PROBE}{:016x}", rand::random::<u64>());
            let Ok(name) = RelativePath::parse(&name) else { continue };
            let Ok(other_backend) = with_path(other_location, directory).open() else { return Ok(Probe::Inconclusive) };
            let target_backend = with_path(self.location, directory).open_in_place()?;
            // Try a delete first, and skip this directory if that is denied. Otherwise every check would leave a probe
            // behind.
            if matches!(target_backend.remove(&name).await, Err(TransferError::Denied { .. })) {
                continue;
            }
            let empty_file = File { size: 0, mtime_ns: 0, mode: 0o644, digest: None };
            match target_backend.put(&name, &empty_file, &Attributes::default(), Bytes::new()).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => continue,
                Ok(_) => {}
            }
            let lookup = timeout(PROBE_TIMEOUT, other_backend.stat(&name)).await;
            target_backend.remove(&name).await?;
            match lookup {
                Ok(Ok(_)) => return Ok(Probe::Seen),
                Ok(Err(TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. })) => {
                    return Ok(Probe::NotSeen);
                }
                // The credentials work, but not in this directory, so try the next one.
                Ok(Err(TransferError::Denied { .. })) if can_list(other_location).await => {}
                Ok(Err(error)) if !error.is_transient() => return Ok(Probe::Inconclusive),
                _ => {
                    earlier_results.silent.insert(other.server.clone(), Instant::now());
                    return Ok(Probe::Inconclusive);
                }
            }
        }
        Ok(Probe::Inconclusive)
    }

    /// Whether two directories of one SSH server overlap once the server has resolved their paths.
    async fn is_nested_after_links(&self, other: &Place) -> Result<bool, TransferError> {
        Ok(self.resolved(&self.place.path).await?.is_nested_with(&self.resolved(&other.path).await?))
    }

    /// Asks the target's SSH server to resolve the links in a path.
    async fn resolved(&self, path: &str) -> Result<Place, TransferError> {
        let location = with_path(self.location, path);
        let (_, after_scheme) = location.split()?;
        let path = Sftp::open(&location, after_scheme)?.real_path().await?;
        Ok(Place { path, ..self.place.clone() })
    }
}

/// Whether a location can be read with its own credentials. If so, a denial at another path is caused by that path.
async fn can_list(keys: &Location) -> bool {
    matches!(timeout(PROBE_TIMEOUT, probe(keys, Access::Read)).await, Ok(Ok(())))
}

/// Returns `location` with its path replaced by `path`, and without its filters. The server, bucket and credentials
/// stay the same.
fn with_path(location: &Location, path: &str) -> Location {
    let (scheme, rest) = location.uri.split_once("://").unwrap_or_default();
    let authority = rest.split('/').next().unwrap_or_default();
    Location { uri: format!("{scheme}://{authority}{path}"), selection: Box::default(), ..location.clone() }
}

/// Whether two places have the same server name, or names that resolve to a common address. Clouds serve many accounts
/// from one address, so the server of a bucket is resolved only if its name includes a port.
async fn have_one_address(one: &Place, other: &Place) -> bool {
    async fn addresses(place: &Place) -> Vec<SocketAddr> {
        let host = place.server.split('/').next().unwrap_or_default();
        let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
        let host = match place.kind {
            _ if has_port => host.to_owned(),
            StoreKind::Sftp => format!("{host}:22"),
            _ => return Vec::new(),
        };
        let lookup = timeout(PROBE_TIMEOUT, tokio::net::lookup_host(host)).await;
        lookup.ok().and_then(Result::ok).map(Iterator::collect).unwrap_or_default()
    }
    if !one.server.is_empty() && one.server == other.server {
        return true;
    }
    // A server name may end in `/ACCOUNT`. Different accounts are separate even at one address.
    let account = |place: &Place| place.server.split_once('/').map(|(_, account)| account.to_owned());
    let (first_addresses, other_addresses) = tokio::join!(addresses(one), addresses(other));
    account(one) == account(other) && first_addresses.iter().any(|address| other_addresses.contains(address))
}
