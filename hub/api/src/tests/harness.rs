//! A hub's API over a store of its own, in this process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fluvial_certs::identity::Identity;
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::defaults::{ensure_defaults, ensure_roles};
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::vault::{KEY_BYTES, Vault};
use fluvial_kinds::catalog::PROJECTION;
use fluvial_raft::node::RaftStore;
use fluvial_raft::testing::single_node;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, Request};
use serde_json::{Value, json};
use tower::ServiceExt as _;
use zeroize::Zeroizing;

use super::super::*;
use crate::catalog::{CatalogSource, FileIndex, Limits, QueryEngine};
use crate::watches::Watches;

/// Timeout for every wait.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Catalog(pub RaftStore);

impl CatalogSource for Catalog {
    fn path(&self) -> PathBuf {
        self.0.catalog_path()
    }

    fn generation(&self) -> u64 {
        self.0.catalog_generation()
    }
}

/// The API and its backing store.
pub struct Hub {
    pub store: RaftStore,
    pub state: ApiState,
    pub router: Router,
    pub rights: AuthorizationCache,
    following: tokio::task::JoinHandle<()>,
    _dir: tempfile::TempDir,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub code: u16,
    pub headers: HeaderMap,
    pub body: Value,
    pub text: String,
}

impl Reply {
    /// Returns the `message` of the Kubernetes Status in the body, or an empty string if there is none.
    pub fn message(&self) -> &str {
        self.body["message"].as_str().unwrap_or_default()
    }

    /// Asserts the status code and returns the body.
    #[track_caller]
    pub fn ok(self, code: u16) -> Value {
        assert_eq!(self.code, code, "{}", self.text);
        self.body
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.following.abort();
    }
}

impl Hub {
    /// A fresh hub with the `default` namespace.
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = single_node::start(dir.path(), PROJECTION).await;
        let objects =
            Objects { store: Arc::new(store.clone()), vault: Arc::new(Vault::new(&Zeroizing::new([9; KEY_BYTES]))) };
        ensure_defaults(&objects, &SystemClock).await.unwrap();
        let source = Arc::new(Catalog(store.clone()));
        let files = FileIndex::new(dir.path().join("files.db"), source.clone(), |_| None);
        let catalog = Arc::new(QueryEngine::open(source, Limits::default()).with_files(files));
        let state = ApiState {
            objects,
            clock: Arc::new(SystemClock),
            catalog,
            watches: Watches::default(),
            namespaces: Default::default(),
            deleted_with_dataset: Default::default(),
            check_runtimes: fluvial_hub_planner::check_runtimes,
            memory: Default::default(),
        };
        let rights = AuthorizationCache::default();
        let following = tokio::spawn(rights.clone().run(Arc::new(store.clone())));
        let mut changed = rights.changed();
        tokio::time::timeout(TIMEOUT, changed.wait_for(|times| *times > 0)).await.unwrap().unwrap();
        Self { store, router: router(state.clone()), state, rights, following, _dir: dir }
    }

    /// A fresh hub with the default roles.
    pub async fn with_roles() -> Self {
        let hub = Self::start().await;
        ensure_roles(&hub.state.objects, &SystemClock).await.unwrap();
        hub
    }

    /// Makes the authorization cache lag, as on a busy hub.
    pub fn delay_authorization_cache(&mut self) {
        let mut run = Box::pin(self.rights.clone().run(Arc::new(self.store.clone())));
        let delayed = tokio::spawn(async move {
            while futures::poll!(&mut run).is_pending() {
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
        });
        std::mem::replace(&mut self.following, delayed).abort();
    }

    /// Waits until the cached access rules satisfy `condition`.
    pub async fn settled(&self, condition: impl Fn(&AuthorizationCache) -> bool) {
        let mut changed = self.rights.changed();
        let met = async {
            while !condition(&self.rights) {
                changed.changed().await.unwrap();
            }
        };
        tokio::time::timeout(TIMEOUT, met).await.expect("the permissions did not take effect");
    }

    /// Sends a prepared request to the API's router and returns the response.
    pub async fn send(&self, mut request: Request<Body>) -> Reply {
        request.extensions_mut().insert(self.rights.clone());
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let bytes = tokio::time::timeout(TIMEOUT, axum::body::to_bytes(body, usize::MAX)).await.unwrap().unwrap();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let body = serde_json::from_str(&text).unwrap_or(Value::Null);
        Reply { code: parts.status.as_u16(), headers: parts.headers, body, text }
    }

    /// Sends a request as a user.
    pub async fn call(&self, method: &str, path: &str, content_type: &str, body: impl Into<Body>) -> Reply {
        self.send(request(method, path, content_type, body)).await
    }

    pub async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, "", Body::empty()).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Reply {
        self.call("POST", path, "application/json", body.to_string()).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Reply {
        self.call("PUT", path, "application/json", body.to_string()).await
    }

    pub async fn merge(&self, path: &str, body: &Value) -> Reply {
        self.call("PATCH", path, "application/merge-patch+json", body.to_string()).await
    }

    pub async fn delete(&self, path: &str) -> Reply {
        self.call("DELETE", path, "", Body::empty()).await
    }

    /// Creates the Cluster `onprem`, its Storage `disk` and the Dataset `d`.
    pub async fn populate(&self) {
        self.post(CLUSTERS, &json!({ "metadata": { "name": "onprem" } })).await.ok(201);
        let spec = json!({ "uri": "file:///srv/data", "cluster": "onprem" });
        self.post(STORAGES, &json!({ "metadata": { "name": "disk" }, "spec": spec })).await.ok(201);
        self.post(DATASETS, &dataset("d")).await.ok(201);
    }
}

pub const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
pub const MIGRATES: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datamigrates";
pub const CLUSTERS: &str = "/apis/fluvial.io/v1alpha1/clusters";
pub const STORAGES: &str = "/apis/fluvial.io/v1alpha1/storages";
pub const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub const NAMESPACES: &str = "/api/v1/namespaces";
pub const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

pub fn user() -> Caller {
    Caller(Some(Identity::User { name: "ann".into(), groups: vec!["system:masters".into()] }))
}

pub fn request(method: &str, path: &str, content_type: &str, body: impl Into<Body>) -> Request<Body> {
    let mut builder = Request::builder().method(method).uri(path).extension(user());
    if !content_type.is_empty() {
        builder = builder.header(CONTENT_TYPE, content_type);
    }
    builder.body(body.into()).unwrap()
}

pub fn accepting(path: &str, accept: &str) -> Request<Body> {
    Request::builder().uri(path).extension(user()).header(ACCEPT, accept).body(Body::empty()).unwrap()
}

/// Returns the JSON of a Dataset called `name`, as a user would submit it.
pub fn dataset(name: &str) -> Value {
    json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": { "name": name },
        "spec": { "mounts": [{ "mountPoint": "file:///srv/in", "path": "/" }] },
    })
}
