//! ② Typed access to stored objects, for the hub's own components.
//!
//! Invariants: `resourceVersion` is never stored but taken from the value's revision; the vault encrypts Secrets on
//! write and decrypts them on read; every write is conditional on the revision it was computed from.
//!
//! Nothing here is an `async fn`: its state would be part of every caller's future, and each change would recompile all
//! callers.

use std::sync::Arc;

use fluvial_base::store::{KeyValue, Revision, Txn, TxnOutcome};
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::{DecodeError, Resource};
use fluvial_raft::store::{Consistency, ListRequest, Store, StoreError, Watch, check_key};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use thiserror::Error;

use crate::vault::{Vault, VaultError};

/// Why an object could not be read or written.
#[derive(Debug, Error)]
pub enum ObjectError {
    #[error("reading or writing {key}")]
    Store {
        key: String,
        #[source]
        source: StoreError,
    },
    #[error("the object stored at {key} cannot be read")]
    Decode {
        key: String,
        #[source]
        source: DecodeError,
    },
    #[error("decrypting the secret at {key}")]
    Vault {
        key: String,
        #[source]
        source: VaultError,
    },
    #[error("the object for {key} cannot be written as JSON")]
    Encode {
        key: String,
        #[source]
        source: serde_json::Error,
    },
}

impl ObjectError {
    /// Whether the cause is the object itself, so that the same call would fail again while others succeed.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Store { source, .. } => matches!(source, StoreError::TooLarge { .. } | StoreError::Malformed { .. }),
            Self::Decode { .. } | Self::Vault { .. } | Self::Encode { .. } => true,
        }
    }
}

/// The number of objects in one page of a store read. An object takes a few KB.
pub const PAGE: usize = 1000;

/// An object and the revision it was read at.
#[derive(Debug, Clone, PartialEq)]
pub struct Stored<T> {
    pub object: T,
    pub revision: Revision,
}

/// Reads and writes typed objects.
#[derive(Clone)]
pub struct Objects {
    pub store: Arc<dyn Store>,
    pub vault: Arc<Vault>,
}

impl Objects {
    /// Reads one object.
    pub fn get<'a, R: Resource>(
        &'a self,
        namespace: &str,
        name: &str,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Option<Stored<R>>, ObjectError>> + use<'a, R> {
        self.read(R::INFO.key(namespace, name), consistency).map(|found| found?.map(|kv| self.decode(&kv)).transpose())
    }

    /// Reads one object without its revision, for callers that do not write it back.
    pub fn find<'a, R: Resource>(
        &'a self,
        namespace: &str,
        name: &str,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Option<R>, ObjectError>> + use<'a, R> {
        self.get::<R>(namespace, name, consistency).map(|found| found.map(|found| found.map(|stored| stored.object)))
    }

    /// Reads the raw value at `key`. An invalid key counts as not found.
    fn read(&self, key: String, consistency: Consistency) -> BoxFuture<'_, Result<Option<KeyValue>, ObjectError>> {
        Box::pin(async move {
            // Names come from references in other objects, and nothing can be stored under an invalid key.
            if check_key(&key).is_err() {
                return Ok(None);
            }
            self.store.get(&key, consistency).await.map_err(|source| ObjectError::Store { key, source })
        })
    }

    /// Lists all objects of a kind.
    pub fn list<R: Resource>(
        &self,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Vec<Stored<R>>, ObjectError>> {
        let prefix = R::INFO.prefix();
        let request = ListRequest { prefix: prefix.clone(), consistency, ..ListRequest::default() };
        self.store.list(request).map(|listing| {
            let listing = listing.map_err(|source| ObjectError::Store { key: prefix, source })?;
            listing.items.iter().map(|kv| self.decode(kv)).collect()
        })
    }

    /// Lists all objects of a kind without their revisions.
    pub fn all<R: Resource>(&self, consistency: Consistency) -> impl Future<Output = Result<Vec<R>, ObjectError>> {
        let objects = |listed: Vec<Stored<R>>| listed.into_iter().map(|stored| stored.object).collect::<Vec<R>>();
        self.list::<R>(consistency).map(move |listed| listed.map(objects))
    }

    /// Submits a transaction. If the outcome is a conflict, the caller reads the objects again.
    ///
    /// # Errors
    /// If the store does not answer. The outcome may be unknown: see [`StoreError::UnknownOutcome`].
    pub fn txn(&self, txn: Txn) -> impl Future<Output = Result<TxnOutcome, ObjectError>> {
        let key = txn.ops.first().map(|op| op.key().to_owned()).unwrap_or_default();
        self.store.txn(txn).map(|outcome| outcome.map_err(|source| ObjectError::Store { key, source }))
    }

    /// Encodes an object for the store: as JSON without its `resourceVersion`, and encrypted if it is a Secret.
    pub fn encode<R: Resource>(&self, object: &R) -> Result<Vec<u8>, ObjectError> {
        let key = object.key();
        let mut object = object.clone();
        object.meta_mut().resource_version.clear();
        let bytes = object.to_bytes().map_err(|source| ObjectError::Encode { key: key.clone(), source })?;
        if R::INFO.secret {
            return self.vault.seal(&key, &bytes).map_err(|source| ObjectError::Vault { key, source });
        }
        Ok(bytes)
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// If the value is not an object of this kind.
    pub fn decode<R: Resource>(&self, kv: &KeyValue) -> Result<Stored<R>, ObjectError> {
        let key = || kv.key.clone();
        let mut object = if R::INFO.secret {
            let plain =
                self.vault.open(&kv.key, &kv.value).map_err(|source| ObjectError::Vault { key: key(), source })?;
            R::from_bytes(&plain)
        } else {
            R::from_bytes(&kv.value)
        }
        .map_err(|source| ObjectError::Decode { key: key(), source })?;
        object.meta_mut().resource_version = kv.mod_revision.to_string();
        Ok(Stored { object, revision: kv.mod_revision })
    }

    /// Reads the decoded text of one key of a Secret. Returns `None` if the Secret or the key is missing, or if the
    /// value is not base64-encoded UTF-8.
    pub fn secret_value<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, ObjectError>> {
        Box::pin(async move {
            use base64::Engine as _;
            let found = self.get::<Secret>(namespace, name, Consistency::Stale).await?;
            Ok(found.and_then(|secret| {
                let text = secret.object.data.get(key)?;
                let bytes = base64::engine::general_purpose::STANDARD.decode(text).ok()?;
                String::from_utf8(bytes).ok()
            }))
        })
    }
}

/// Calls `visit` with each page of the values under `prefix`. All pages show the same revision, which is returned.
pub fn visit_all<'a>(
    store: &'a dyn Store,
    prefix: &'a str,
    consistency: Consistency,
    mut visit: impl FnMut(Vec<KeyValue>) + Send + 'a,
) -> BoxFuture<'a, Result<Revision, StoreError>> {
    Box::pin(async move {
        let mut request = ListRequest { prefix: prefix.to_owned(), consistency, ..ListRequest::page(PAGE) };
        loop {
            let page = store.list(request.clone()).await?;
            request.after = page.items.last().map(|kv| kv.key.clone());
            request.revision = Some(page.revision);
            // This replica has applied the first page's revision, so later pages need no linearizable read.
            request.consistency = Consistency::Stale;
            visit(page.items);
            if !page.more {
                return Ok(page.revision);
            }
        }
    })
}

/// Reads the objects under `prefix` that `is_wanted` accepts. The read is linearizable, and skips undecodable values.
pub fn select<'a, R: Resource + 'a>(
    objects: &'a Objects,
    prefix: &'a str,
    is_wanted: impl Fn(&R) -> bool + Send + Sync + 'a,
) -> BoxFuture<'a, Result<Vec<R>, StoreError>> {
    Box::pin(async move {
        let mut found = Vec::new();
        visit_all(&*objects.store, prefix, Consistency::Linearizable, |page| {
            found.extend(page.iter().filter_map(|kv| Some(objects.decode::<R>(kv).ok()?.object)).filter(&is_wanted));
        })
        .await?;
        Ok(found)
    })
}

/// Lists a prefix from the local replica and watches it from that revision.
pub fn follow<'a>(store: &'a dyn Store, prefix: &'a str) -> BoxFuture<'a, Result<(Vec<KeyValue>, Watch), StoreError>> {
    Box::pin(async move {
        let mut items = Vec::new();
        let at = visit_all(store, prefix, Consistency::Stale, |page| items.extend(page)).await?;
        Ok((items, store.watch(prefix, at).await?))
    })
}
