//! Caches one credential for each identity. All backends of an agent share it, and it is renewed before it expires.
//!
//! A request late in a credential's life starts the renewal and continues with the old credential. Requests wait only
//! if there is no usable credential, and then they all wait for the same exchange. Lifetimes follow the wall clock,
//! which keeps running while a laptop sleeps.

use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::Locked as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use quick_cache::sync::Cache;
use tokio::sync::OwnedMutexGuard;

use super::credential::{Credential, Failure, Kind, Secret};
use super::host::Host;
use crate::access::context::TransferContext;

/// How many identities are cached. An open backend keeps its own credential even if the cache evicts it.
const IDENTITIES: usize = 1024;
/// How long before its expiry a credential is renewed. A short-lived credential is renewed at half of its lifetime
/// instead.
const RENEW_AHEAD: Duration = Duration::from_mins(5);
/// The time before its expiry in which a credential is used only if renewal fails, since it might expire while a
/// request is under way.
///
/// For a short-lived credential it is a tenth of the lifetime instead.
const LAST_RESORT: Duration = Duration::from_secs(30);
/// How often a credential that never expires is read again.
const REREAD: Duration = Duration::from_mins(5);
/// The lifetime assumed for a credential that seems expired on arrival. The local clock may be wrong, so the store is
/// left to decide.
const DOUBTFUL_LIFE: Duration = Duration::from_secs(10);
/// The pauses after failed exchanges.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// The minimum interval between fetches of new credentials that a store's refusals trigger.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

type Fetch = dyn Fn(Host) -> BoxFuture<'static, Result<Credential, Failure>> + Send + Sync;

/// One way to obtain credentials. Two providers are equal if their names and inputs are equal.
#[derive(Clone)]
pub(super) struct Provider {
    fingerprint: blake3::Hash,
    fetch: Arc<Fetch>,
}

impl Provider {
    /// Creates a provider that obtains credentials by calling `fetch` with `input`, and prefixes its errors with
    /// `name`.
    ///
    /// `name` and `input` identify the provider in the cache. `fetch` is a function pointer instead of a closure, so
    /// that it cannot depend on anything else but the host.
    pub(super) fn new<I, F>(name: impl Into<String>, input: I, fetch: fn(Host, I) -> F) -> Self
    where
        I: Hash + Clone + Send + Sync + 'static,
        F: Future<Output = Result<Credential, Failure>> + Send + 'static,
    {
        let name: Arc<str> = name.into().into();
        let fingerprint = fingerprint(&(&name, &input));
        let fetch = move |host| {
            let name = name.clone();
            fetch(host, input.clone()).map(move |result| result.map_err(|failure| failure.of(name))).boxed()
        };
        Self { fingerprint, fetch: Arc::new(fetch) }
    }

    /// Returns a provider that tries this one, a metadata service that may not exist on this machine, and uses
    /// `otherwise` if the service is silent or has no identity.
    ///
    /// Once the service has returned a credential, `otherwise` is never used again.
    pub(super) fn unless_absent(self, otherwise: Self) -> Self {
        let fingerprint = fingerprint(&(&self, &otherwise));
        let service_exists = Arc::new(AtomicBool::new(false));
        let fetch = move |host: Host| {
            let service_fetch = self.fetch(&host);
            let otherwise = otherwise.clone();
            let service_exists = service_exists.clone();
            async move {
                match service_fetch.await {
                    Err(service_failure)
                        if service_failure.kind != Kind::Transient && !service_exists.load(Ordering::Relaxed) =>
                    {
                        let combine_failures = |fallback_failure: Failure| Failure {
                            why: format!("{}; {}", fallback_failure.why, service_failure.why),
                            ..fallback_failure
                        };
                        otherwise.fetch(&host).await.map_err(combine_failures)
                    }
                    result => result.inspect(|_| service_exists.store(true, Ordering::Relaxed)),
                }
            }
            .boxed()
        };
        Self { fingerprint, fetch: Arc::new(fetch) }
    }

    /// Allows for a metadata service that is still starting: for `period` from now, a missing answer is a transient
    /// failure, and does not mean that the service is absent.
    pub(super) fn starting_within(self, period: Duration) -> Self {
        let fingerprint = fingerprint(&(&self, period));
        let end = tokio::time::Instant::now() + period;
        let excused = move |failure: Failure| match failure.kind {
            Kind::Unanswered if tokio::time::Instant::now() < end => Failure::transient(failure.why),
            _ => failure,
        };
        let fetch = move |host: Host| self.fetch(&host).map(move |result| result.map_err(excused)).boxed();
        Self { fingerprint, fetch: Arc::new(fetch) }
    }

    /// The last provider of a chain. It always fails, with advice on how to give the agent an identity.
    pub(super) fn none(advice: &'static str) -> Self {
        const PUBLIC: &str = "for a public bucket, use --no-sign-request, or leave out `credentials=agent`";
        Self::new("the agent has no identity", advice, |_, advice| async move {
            Err(Failure::refused(format!("{advice}; {PUBLIC}")))
        })
    }

    /// Obtains a new credential, bypassing the cache.
    pub(super) fn fetch(&self, host: &Host) -> BoxFuture<'static, Result<Credential, Failure>> {
        (self.fetch)(host.clone())
    }
}

impl Hash for Provider {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

/// Hashes a value with BLAKE3, for use as a key of the credential cache. The hash must resist collisions, since one
/// would give a user another user's token.
fn fingerprint(value: &impl Hash) -> blake3::Hash {
    struct Digest(blake3::Hasher);
    impl Hasher for Digest {
        fn write(&mut self, bytes: &[u8]) {
            self.0.update(bytes);
        }

        fn finish(&self) -> u64 {
            self.0.finalize().as_bytes().first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
        }
    }
    let mut digest = Digest(blake3::Hasher::new());
    value.hash(&mut digest);
    digest.0.finalize()
}

/// Where a location's credentials come from.
#[derive(Clone, Hash)]
pub(super) enum Source {
    Fixed(Secret),
    Renewed(Provider),
}

impl Source {
    /// Obtains this source's credential without the cache, as the input of an exchange for another credential.
    pub(super) async fn fetch(self, host: &Host) -> Result<Credential, Failure> {
        match self {
            Self::Fixed(secret) => Ok(Credential::new(secret, None)),
            Self::Renewed(provider) => provider.fetch(host).await,
        }
    }
}

/// A credential in use.
struct Lease {
    secret: Arc<Secret>,
    obtained: SystemTime,
    /// The credential's lifetime; `None` if it never expires.
    life: Option<Duration>,
}

/// What a request does next.
enum Step {
    Use(Arc<Secret>),
    UseAndRenew(Arc<Secret>),
    Wait,
    Fail(Failure),
}

#[derive(Default)]
struct State {
    lease: Option<Lease>,
    /// Set if the last exchange failed: the failure, its time, and the number of failures before it.
    failed: Option<(Failure, SystemTime, u32)>,
    /// When a credential was last dropped because a store refused it.
    refused: Option<Instant>,
}

impl State {
    /// Decides whether a request at `now` uses the cached credential, also starts its renewal, waits for a new one, or
    /// fails because the last exchange has just failed.
    fn step(&self, now: SystemTime) -> Step {
        // If the clock was set back, the age is unknown and counts as infinite.
        let since = |time: SystemTime| now.duration_since(time).unwrap_or(Duration::MAX);
        let recent_failure =
            self.failed.as_ref().filter(|(_, failed_at, failures)| since(*failed_at) < BACKOFF.delay_after(*failures));
        if let Some(Lease { secret, obtained, life }) = &self.lease {
            let age = since(*obtained);
            // Stop using a credential shortly before it expires, unless its renewal has failed.
            let margin =
                |life: Duration| if self.failed.is_some() { Duration::ZERO } else { LAST_RESORT.min(life / 10) };
            if life.is_none_or(|life| age < life - margin(life)) {
                let renewal_age = life.map_or(REREAD, |life| life - RENEW_AHEAD.min(life / 2));
                return if age >= renewal_age && recent_failure.is_none() {
                    Step::UseAndRenew(secret.clone())
                } else {
                    Step::Use(secret.clone())
                };
            }
        }
        recent_failure.map_or(Step::Wait, |(failure, ..)| Step::Fail(failure.clone()))
    }

    /// Stores the result of an exchange, and returns the secret to use. After a failure, that is the previous secret if
    /// it is still valid.
    fn record(&mut self, result: Result<Credential, Failure>, now: SystemTime) -> Result<Arc<Secret>, Failure> {
        match result {
            Ok(Credential { secret, expires }) => {
                let secret = Arc::new(secret);
                let life = expires.map(|end| end.duration_since(now).unwrap_or(DOUBTFUL_LIFE));
                self.lease = Some(Lease { secret: secret.clone(), obtained: now, life });
                self.failed = None;
                Ok(secret)
            }
            Err(failure) => {
                // Drop keys without an expiry once they cannot be read again, or keys that were removed from the agent
                // would stay in use for ever.
                self.lease.take_if(|lease| lease.life.is_none() && failure.kind == Kind::Refused);
                let earlier = self.failed.as_ref().map_or(0, |(.., earlier)| earlier.saturating_add(1));
                self.failed = Some((failure.clone(), now, earlier));
                if let Step::Use(old) = self.step(now) { Ok(old) } else { Err(failure) }
            }
        }
    }
}

/// The current credential of one identity.
pub(super) struct Slot {
    pub(super) fingerprint: blake3::Hash,
    provider: Provider,
    host: Host,
    state: Mutex<State>,
    /// Held during an exchange.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The slots of recently used identities, by their fingerprints.
struct Slots(Cache<blake3::Hash, Arc<Slot>>);

impl Default for Slots {
    fn default() -> Self {
        Self(Cache::new(IDENTITIES))
    }
}

impl Slot {
    /// Returns the slot that all locations with this identity and this context share.
    pub(super) fn shared(provider: Provider, host: Host, context: &TransferContext) -> Arc<Self> {
        let slots = context.state::<Slots>();
        let fingerprint = fingerprint(&(&provider, &host));
        let new = || Arc::new(Self { fingerprint, provider, host, state: Mutex::default(), turn: Arc::default() });
        let Ok(slot) = slots.0.get_or_insert_with(&fingerprint, || Ok::<_, Infallible>(new()));
        slot
    }

    /// Removes the cached credentials that were obtained with this host's environment variables. Backends that are
    /// opened from now on obtain new ones.
    pub(super) fn forget_all(host: &Host, context: &TransferContext) {
        context.state::<Slots>().0.retain(|_, slot| slot.host.environment != host.environment);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    fn step(&self) -> Step {
        self.state().step(SystemTime::now())
    }

    /// Returns a valid secret. A renewal that is due runs in the background; the caller waits only if there is no
    /// usable secret.
    pub(super) async fn current(self: &Arc<Self>) -> Result<Arc<Secret>, Failure> {
        match self.step() {
            Step::Use(secret) => Ok(secret),
            Step::Fail(failure) => Err(failure),
            Step::UseAndRenew(secret) => {
                if let Ok(turn) = self.turn.clone().try_lock_owned() {
                    tokio::spawn(self.clone().renew(turn));
                }
                Ok(secret)
            }
            Step::Wait => {
                // The exchange runs in its own task, so that it still serves other requests if this one is abandoned.
                let renewal = tokio::spawn(self.clone().renew(self.turn.clone().lock_owned().await));
                renewal.await.unwrap_or_else(|_| Err(Failure::transient("the exchange of credentials was cut short")))
            }
        }
    }

    /// Renews the credential, unless the previous holder of the lock has just done so or has just failed.
    async fn renew(self: Arc<Self>, _turn: OwnedMutexGuard<()>) -> Result<Arc<Secret>, Failure> {
        match self.step() {
            Step::Use(secret) => return Ok(secret),
            Step::Fail(failure) => return Err(failure),
            Step::UseAndRenew(_) | Step::Wait => {}
        }
        let result = self.provider.fetch(&self.host).await;
        let mut state = self.state();
        if let (Err(failure), None) = (&result, &state.failed) {
            tracing::warn!(error = failure.why, "cannot obtain credentials");
        }
        state.record(result, SystemTime::now())
    }

    /// Forgets a secret that a store has refused, and returns whether the next request will get a different one.
    ///
    /// If a secret was already forgotten within `REFUSAL_PAUSE`, this one is kept and the result is false.
    pub(super) fn refused(&self, secret: &Arc<Secret>) -> bool {
        let mut state = self.state();
        if state.lease.as_ref().is_some_and(|lease| Arc::ptr_eq(&lease.secret, secret)) {
            if state.refused.is_some_and(|at| at.elapsed() < REFUSAL_PAUSE) {
                return false;
            }
            state.lease = None;
            state.refused = Some(Instant::now());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Makes 100 requests a second for ten minutes, with a token service that is down in the seconds of `outage`.
    /// Returns the numbers of exchanges, of requests that waited, and of requests that failed.
    fn simulate(life: u64, outage: Range<u64>) -> (u32, u32, u32) {
        let mut state = State::default();
        let mut end = SystemTime::UNIX_EPOCH;
        let mut exchanges = 0;
        let mut waits = 0;
        let mut failures = 0;
        for tick in 0..60_000 {
            let now = SystemTime::UNIX_EPOCH + Duration::from_millis(tick * 10);
            let step = state.step(now);
            match step {
                Step::Use(_) | Step::UseAndRenew(_) => assert!(now < end, "an expired token was used"),
                Step::Wait => waits += 1,
                Step::Fail(_) => failures += 1,
            }
            if matches!(step, Step::Wait | Step::UseAndRenew(_)) {
                exchanges += 1;
                let result = if outage.contains(&(tick / 100)) {
                    Err(Failure::transient("down"))
                } else {
                    end = now + Duration::from_secs(life);
                    Ok(Credential { secret: Secret::Bearer(String::new()), expires: Some(end) })
                };
                failures += u32::from(state.record(result, now).is_err());
            }
        }
        (exchanges, waits, failures)
    }

    #[test]
    fn a_token_of_a_minute_is_renewed_twice_a_minute_and_only_the_first_request_waits() {
        assert_eq!(simulate(60, 0..0), (20, 1, 0));
        assert_eq!(simulate(3600, 0..0), (1, 1, 0));
    }

    #[test]
    fn the_old_token_serves_through_an_outage_until_it_ends() {
        assert!(matches!(simulate(60, 25..56), (..40, 1, 0)));
        assert!(matches!(simulate(60, 25..70), (..40, _, 1000..1300)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_early_silence_of_a_starting_service_is_transient() {
        let period = Duration::from_secs(60);
        for (is_silent, early) in [(true, Kind::Transient), (false, Kind::Refused)] {
            let service = Provider::new("service", is_silent, |_, is_silent| async move {
                Err(Failure { kind: if is_silent { Kind::Unanswered } else { Kind::Refused }, why: String::new() })
            });
            let chain = service.starting_within(period).unless_absent(Provider::none("log in"));
            for kind in [early, Kind::Refused] {
                assert_eq!(chain.fetch(&Host::default()).await.err().map(|failure| failure.kind), Some(kind));
                tokio::time::advance(period).await;
            }
        }
    }

    #[tokio::test]
    async fn a_metadata_service_that_has_answered_is_never_replaced() {
        static UP: AtomicBool = AtomicBool::new(false);
        let service = Provider::new("service", (), |_, ()| async {
            let token = UP.load(Ordering::Relaxed).then(|| Credential::new(Secret::Bearer(String::new()), None));
            token.ok_or(Failure { kind: Kind::Unanswered, why: "silent".to_owned() })
        });
        let chain = service.unless_absent(Provider::none("log in"));
        for (up, kind) in [(false, Some(Kind::Refused)), (true, None), (false, Some(Kind::Unanswered))] {
            UP.store(up, Ordering::Relaxed);
            assert_eq!(chain.fetch(&Host::default()).await.err().map(|failure| failure.kind), kind);
        }
    }
}
