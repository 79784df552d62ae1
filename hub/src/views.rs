//! ① What users ask beside objects: join tokens, the fleet of hubs, and what is in a dataset.
//!
//! | call | answer |
//! |---|---|
//! | `GET /metrics` | Prometheus metrics ([`metrics`]) |
//! | `POST /apis/fluvial.io/v1alpha1/tokens` | a join token ([`tokens`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs` | the hubs ([`hubs`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/hubs/ID` | the hub leaves the fleet ([`hubs`]) |
//! | `POST /apis/fluvial.io/v1alpha1/users/NAME/credentials` | a certificate or a token ([`credentials`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/users/NAME/credentials` | what the user has is good for nothing any more |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/snapshot` | a snapshot of the hub ([`snapshot`]) |
//! | `GET`, `DELETE /apis/fluvial.io/v1alpha1/hubs/recovery` | the recovery after a restore, and its end ([`snapshot`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs/keys` | the keys that all hubs share, and how far their rotations are ([`keys`]) |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/keys/KEY` | a rotation begins, ends or is undone ([`keys`]) |
//! | `GET …/namespaces/NS/datasets/NAME/tree?path=&root=&limit=&after=&stat=` | a directory or entry of a version ([`tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/diff?from=&to=` | what differs between versions ([`tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/file?path=&root=&cluster=` | a file's bytes ([`mod@file`]) |
//! | `POST …/namespaces/NS/datasets/NAME/access?machine=&cluster=&ttlSeconds=` | agents to read from, with keys ([`direct`]) |
//! | `DELETE …/namespaces/NS/datasets/NAME/copies?storage=&cluster=` | its copies in Storages are removed ([`copies`]) |
//! | `POST …/namespaces/NS/datasets/NAME/copies?to=` | its copies pass to another dataset ([`copies`]) |
//! | `GET …/namespaces/NS/datasets/NAME/clusters?machine=` | the clusters that can mount on a machine ([`machine`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/check` | whether its cluster can write to it ([`storage`]) |
//! | `GET …/namespaces/NS/dataprocesses/NAME/log?follow=` | what a process has written ([`log`]) |
//!
//! Invariants: each call needs the right that [`rights`] says; a file's bytes are those of the version that was asked for,
//! or the answer breaks off.
//!
//! Deliberately absent: objects (the API's), and bytes kept on the hub: files pass through.

mod agents;
mod copies;
mod credentials;
mod direct;
mod file;
mod hubs;
mod keys;
mod log;
mod machine;
mod metrics;
mod rights;
mod snapshot;
mod storage;
mod tokens;
mod tree;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::{MethodRouter, delete, get, post};
use fluvial_model::kinds::Dataset;
use fluvial_model::manifest::{RelativePath, Root};
use fluvial_model::names::printable;
use fluvial_model::resource::Resource as _;
use fluvial_raft::Consistency;
use tokio::sync::Semaphore;

pub use self::metrics::MetricSources;
use crate::blocks::Blocks;
use crate::enrol::Issuer;
use crate::objects::Objects;
use crate::peers::Peers;
use crate::sessions::Registry;
use crate::snapshot::save::Saver;
use crate::status::{ApiError, Subject};

/// Trees that are read at a time: each holds a thread of the blocking pool (512), and disks gain nothing from more.
const MAX_TREES: usize = 16;
/// How long a tree read waits for a permit.
const TREE_PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by these handlers.
#[derive(Clone)]
pub struct ViewsState {
    pub objects: Objects,
    pub issuer: Issuer,
    pub blocks: Blocks,
    pub registry: Arc<Registry>,
    pub peers: Arc<Peers>,
    /// Where this hub is reached, `host:port`.
    pub advertise: String,
    pub saver: Arc<Saver>,
    metrics: Arc<MetricSources>,
    permits: Arc<Semaphore>,
}

impl ViewsState {
    #[must_use]
    pub fn new(
        issuer: Issuer,
        blocks: Blocks,
        registry: Arc<Registry>,
        peers: Arc<Peers>,
        advertise: String,
        saver: Arc<Saver>,
        metrics: Arc<MetricSources>,
    ) -> Self {
        let objects = issuer.objects.clone();
        Self {
            objects,
            issuer,
            blocks,
            registry,
            peers,
            advertise,
            saver,
            metrics,
            permits: Arc::new(Semaphore::new(MAX_TREES)),
        }
    }
}

/// The router for these endpoints, with `rest` as its fallback.
pub fn router(state: ViewsState, rest: Router) -> Router {
    let routed = routes().into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    routed.route_layer(axum::middleware::from_fn(rights::check)).with_state(state).fallback_service(rest)
}

/// Lists every route, so that tests can check the authorization of each.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    vec![
        ("/metrics", get(metrics::scrape)),
        ("/apis/fluvial.io/v1alpha1/tokens", post(tokens::create)),
        ("/apis/fluvial.io/v1alpha1/hubs", get(hubs::list)),
        ("/apis/fluvial.io/v1alpha1/hubs/{id}", delete(hubs::leave)),
        ("/apis/fluvial.io/v1alpha1/users/{name}/credentials", post(credentials::create).delete(credentials::revoke)),
        ("/apis/fluvial.io/v1alpha1/hubs/snapshot", post(snapshot::save)),
        ("/apis/fluvial.io/v1alpha1/hubs/keys", get(keys::show)),
        ("/apis/fluvial.io/v1alpha1/hubs/keys/{key}", post(keys::change)),
        ("/apis/fluvial.io/v1alpha1/hubs/recovery", get(snapshot::recovery).delete(snapshot::settle)),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/tree", get(tree::list)),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/diff", get(tree::diff)),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/file", get(file::read)),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/access", post(direct::create)),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/clusters", get(machine::clusters)),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/check", post(storage::check)),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/copies",
            delete(copies::remove).post(copies::transfer),
        ),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/dataprocesses/{name}/log", get(log::read)),
    ]
}

fn subject(name: &str) -> Subject {
    Subject::new(&Dataset::INFO, name)
}

async fn dataset(objects: &Objects, namespace: &str, name: &str) -> Result<Dataset, ApiError> {
    let found = objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
    found.map(|stored| stored.object).ok_or_else(|| ApiError::NotFound(subject(name)))
}

/// The version that was asked for, or the dataset's current one.
fn version(dataset: &Dataset, asked: Option<&str>) -> Result<Root, ApiError> {
    let current = || dataset.status.as_ref().and_then(|status| status.root.as_deref());
    match asked.filter(|text| !text.is_empty()).or_else(current) {
        Some(text) => {
            text.parse().map_err(|error| ApiError::BadRequest(format!("root \"{}\": {error}", printable(text))))
        }
        None => Err(ApiError::Unavailable {
            message: format!("dataset \"{}\" was not scanned yet: its content is not known", dataset.metadata.name),
            retry_after_seconds: 1,
        }),
    }
}

/// A path of a dataset; slashes at its ends do not matter, and empty is the dataset itself.
fn path(text: Option<&str>) -> Result<RelativePath, ApiError> {
    match text.unwrap_or_default().trim_matches('/') {
        "" => Ok(RelativePath::root()),
        text => RelativePath::parse(text).map_err(|error| ApiError::BadRequest(format!("path: {error}"))),
    }
}
