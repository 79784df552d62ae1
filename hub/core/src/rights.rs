//! ① This replica's authorization cache: roles, bindings, users, tokens and identity providers.
//!
//! Requests consult only this cache, so authorization costs no round trip. A change takes effect on each hub as soon as
//! that hub applies it. The hub that receives the write responds only once its own cache has the change
//! ([`AuthorizationCache::catch_up`]).
//!
//! Invariants: nothing is granted before the first sync; undecodable objects grant nothing;
//! [`AuthorizationCache::changed`] signals every change.
//!
//! Deliberately absent: the decisions (`fluvial_kinds::access`) and certificates, which the TLS layer verifies.

use std::collections::HashMap;
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Duration;

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::store::Revision;
use fluvial_certs::identity::Identity;
use fluvial_certs::user_token::UserSecret;
use fluvial_kinds::access::Policy;
use fluvial_kinds::kinds::identity::identityprovider::IdentityProvider;
use fluvial_kinds::kinds::identity::rbac;
use fluvial_kinds::kinds::identity::user::{User, UserToken, UserTokenSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Consistency, Store, StoreError};
use futures::future::BoxFuture;
use jiff::Timestamp;
use thiserror::Error;
use tokio::sync::{Notify, watch};

use crate::objects::follow;

/// The key prefix that matches exactly User and UserToken.
const USERS: &str = "/registry/fluvial.io/user";
/// Delay before retrying after a store error.
const RETRY: Duration = Duration::from_millis(500);
/// The longest time for which the response to a write waits until this cache has the change.
const CATCH_UP: Duration = Duration::from_secs(2);

/// Why a bearer token was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TokenProblem {
    #[error("the bearer token matches none issued by this hub")]
    Unknown,
    #[error("the bearer token has expired: request another one")]
    Expired,
}

#[derive(Debug, Default)]
struct AuthCache {
    policy: Policy,
    /// The uid and groups of each user, by name.
    users: HashMap<String, (String, Vec<String>)>,
    /// The users' tokens, by id.
    tokens: HashMap<String, UserTokenSpec>,
    /// The identity providers, by name.
    providers: HashMap<String, IdentityProvider>,
}

impl AuthCache {
    /// Updates the cache with a change in the store. `value` is `None` if the key was deleted. A value that cannot be
    /// decoded also removes its entry.
    fn follow(&mut self, key: &str, value: Option<&[u8]>) {
        rbac::follow(&mut self.policy, key, value);
        if let Some(name) = key.strip_prefix(&User::INFO.prefix()) {
            match value.and_then(|bytes| User::from_bytes(bytes).ok()) {
                Some(user) => self.users.insert(name.to_owned(), (user.metadata.uid, user.spec.groups)),
                None => self.users.remove(name),
            };
        } else if let Some(id) = key.strip_prefix(&UserToken::INFO.prefix()) {
            match value.and_then(|bytes| UserToken::from_bytes(bytes).ok()) {
                Some(token) => self.tokens.insert(id.to_owned(), token.spec),
                None => self.tokens.remove(id),
            };
        } else if let Some(name) = key.strip_prefix(&IdentityProvider::INFO.prefix()) {
            match value.and_then(|bytes| IdentityProvider::from_bytes(bytes).ok()) {
                Some(provider) => self.providers.insert(name.to_owned(), provider),
                None => self.providers.remove(name),
            };
        }
    }
}

/// The authorization cache, shared between clones.
#[derive(Debug, Clone, Default)]
pub struct AuthorizationCache {
    known: Arc<RwLock<AuthCache>>,
    changed: watch::Sender<u64>,
    /// The cache has every change up to this revision.
    revision: watch::Sender<Revision>,
    /// Asks the watching task to update `revision`. This is needed because watches do not wake for commits under other
    /// prefixes.
    revision_wanted: Arc<Notify>,
}

impl AuthorizationCache {
    /// The RBAC policy. Hold the guard briefly: it blocks updates.
    pub fn policy(&self) -> impl std::ops::Deref<Target = Policy> + '_ {
        struct Guard<'a>(RwLockReadGuard<'a, AuthCache>);
        impl std::ops::Deref for Guard<'_> {
            type Target = Policy;
            fn deref(&self) -> &Policy {
                &self.0.policy
            }
        }
        Guard(self.known.read().ignore_poison())
    }

    /// Checks a bearer token that the hub issued, and returns its user and the time when it expires.
    ///
    /// # Errors
    /// If the token is unknown or expired, or its user was deleted.
    pub fn authenticate(&self, token: &str, now: Timestamp) -> Result<(Identity, Timestamp), TokenProblem> {
        let secret: UserSecret = token.parse().map_err(|_| TokenProblem::Unknown)?;
        let cache = self.known.read().ignore_poison();
        let spec = cache.tokens.get(secret.id()).filter(|spec| secret.has_hash(&spec.secret_hash));
        let spec = spec.ok_or(TokenProblem::Unknown)?;

        // Compare the uid, so that the token does not work for a later user of the same name.
        let user = cache.users.get(&spec.user).filter(|(uid, _)| *uid == spec.user_uid);
        let (_, groups) = user.ok_or(TokenProblem::Unknown)?;
        let until = spec.expires_at.filter(|until| *until > now).ok_or(TokenProblem::Expired)?;
        Ok((Identity::User { name: spec.user.clone(), groups: groups.clone() }, until))
    }

    /// The identity provider of an issuer, if there is exactly one.
    pub fn provider(&self, issuer: &str) -> Option<IdentityProvider> {
        let cache = self.known.read().ignore_poison();
        let mut of_issuer = cache.providers.values().filter(|provider| provider.spec.issuer == issuer);
        match (of_issuer.next(), of_issuer.next()) {
            (Some(only), None) => Some(only.clone()),
            _ => None,
        }
    }

    /// Whether the identity provider with this uid still exists.
    pub fn has_provider(&self, uid: &str) -> bool {
        let cache = self.known.read().ignore_poison();
        cache.providers.values().any(|provider| provider.metadata.uid == uid)
    }

    /// Subscribes to a counter that increases with every change of the cache. It is 0 until the cache is first loaded.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Whether the access rules have been loaded from the store.
    pub fn are_known(&self) -> bool {
        *self.changed.borrow() > 0
    }

    /// Whether the cache holds the objects with this key prefix.
    pub fn holds(prefix: &str) -> bool {
        [&rbac::prefix(), USERS, &IdentityProvider::INFO.prefix()].iter().any(|held| prefix.starts_with(held))
    }

    /// Waits until the cache has every acknowledged write, so that a client's next request sees what it just granted or
    /// revoked. The write itself has succeeded, so this gives up silently after [`CATCH_UP`].
    pub async fn catch_up(&self, store: &dyn Store) {
        let caught_up = async {
            // A linearizable read brings this replica up to date.
            if self.are_known() && store.get(USERS, Consistency::Linearizable).await.is_ok() {
                let newest = store.revision();
                self.revision_wanted.notify_one();
                let _ = self.revision.subscribe().wait_for(|revision| *revision >= newest).await;
            }
        };
        if tokio::time::timeout(CATCH_UP, caught_up).await.is_err() {
            tracing::debug!("the authorization cache is behind a write");
        }
    }

    /// Keeps the cache up to date forever, and loads it again after a store error.
    pub fn run(self, store: Arc<dyn Store>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = self.follow(&*store).await {
                    tracing::debug!(%error, "watch on roles and users failed");
                }
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Fills the cache with the roles, users and identity providers in the store, and then applies their changes until
    /// a watch fails.
    async fn follow(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut cache = AuthCache::default();
        let role_prefix = rbac::prefix();
        let (items, mut role_watch) = follow(store, &role_prefix).await?;
        items.iter().for_each(|kv| cache.follow(&kv.key, Some(&kv.value)));
        let (items, mut user_watch) = follow(store, USERS).await?;
        items.iter().for_each(|kv| cache.follow(&kv.key, Some(&kv.value)));
        let provider_prefix = IdentityProvider::INFO.prefix();
        let (items, mut provider_watch) = follow(store, &provider_prefix).await?;
        items.iter().for_each(|kv| cache.follow(&kv.key, Some(&kv.value)));
        self.change(|old| *old = cache);
        loop {
            // The cache is complete up to the oldest revision that the three watches have reached.
            self.revision.send_replace(role_watch.revision().min(user_watch.revision()).min(provider_watch.revision()));
            let events = tokio::select! {
                // Poll the watches first, because a watch advances its revision only when it is polled.
                biased;
                events = role_watch.next() => events?,
                events = user_watch.next() => events?,
                events = provider_watch.next() => events?,
                () = self.revision_wanted.notified() => continue,
            };
            self.change(|cache| {
                for event in &events {
                    cache.follow(&event.key, event.value.as_ref().map(|kv| kv.value.as_slice()));
                }
            });
        }
    }

    /// Edits the cache and notifies the subscribers of `changed`.
    fn change(&self, edit: impl FnOnce(&mut AuthCache)) {
        edit(&mut self.known.write().ignore_poison());
        self.changed.send_modify(|n| *n += 1);
    }
}

#[cfg(test)]
mod tests {
    use fluvial_certs::user_token::USER_SECRET_BYTES;
    use fluvial_kinds::kinds::identity::user::UserSpec;
    use secrecy::ExposeSecret as _;

    use super::*;

    fn store<R: fluvial_kinds::resource::Resource>(rights: &AuthorizationCache, object: &R) {
        let bytes = serde_json::to_vec(object).unwrap();
        rights.change(|known| known.follow(&object.key(), Some(&bytes)));
    }

    #[test]
    fn token_has_its_users_current_groups_until_either_is_gone() {
        let rights = AuthorizationCache::default();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let secret = UserSecret::mint(&[7; USER_SECRET_BYTES]);
        let text = secret.text().expose_secret().to_owned();
        let expires_at = Timestamp::from_second(1_800_000_060).ok();
        let spec =
            UserTokenSpec { user: "ann".into(), user_uid: "u1".into(), secret_hash: secret.secret_hash(), expires_at };
        let token = UserToken::new("", secret.id(), spec);
        let mut ann = User::new("", "ann", UserSpec { groups: vec!["team".into()] });
        ann.metadata.uid = "u1".into();

        store(&rights, &token);
        assert_eq!(rights.authenticate(&text, now), Err(TokenProblem::Unknown), "the user is not there");
        store(&rights, &ann);
        let expected = Identity::User { name: "ann".into(), groups: vec!["team".into()] };
        assert_eq!(rights.authenticate(&text, now), Ok((expected, expires_at.unwrap())));
        let late = Timestamp::from_second(1_800_000_060).unwrap();
        assert_eq!(rights.authenticate(&text, late), Err(TokenProblem::Expired));
        let other = UserSecret::mint(&[8; USER_SECRET_BYTES]);
        assert_eq!(rights.authenticate(other.text().expose_secret(), now), Err(TokenProblem::Unknown));
        // The id alone, with another secret.
        let mut forged = [8; USER_SECRET_BYTES];
        forged[..8].fill(7);
        let forged = UserSecret::mint(&forged);
        assert_eq!(forged.id(), secret.id());
        assert_eq!(rights.authenticate(forged.text().expose_secret(), now), Err(TokenProblem::Unknown));
        // Another user of the same name.
        ann.metadata.uid = "u2".into();
        store(&rights, &ann);
        assert_eq!(rights.authenticate(&text, now), Err(TokenProblem::Unknown));
    }
}
