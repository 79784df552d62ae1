//! ① Endpoints other than objects: join tokens, hub membership and dataset contents.
//!
//! | call | answer |
//! |---|---|
//! | `GET /metrics` | Prometheus metrics ([`fleet::metrics`]) |
//! | `GET /apis/fluvial.io/v1alpha1/attention?namespace=&kind=&name=&check=&limit=` | what needs attention ([`fleet::attention`]) |
//! | `POST /apis/fluvial.io/v1alpha1/tokens` | a join token ([`fleet::tokens`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs` | the hubs ([`fleet::hubs`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/hubs/ID` | the hub leaves the fleet ([`fleet::hubs`]) |
//! | `POST /apis/fluvial.io/v1alpha1/users/NAME/credentials` | a certificate or a token ([`fleet::credentials`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/users/NAME/credentials` | revokes the user's credentials |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/snapshot` | a snapshot of the hub ([`fleet::snapshot`]) |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/snapshot/saved` | records that a client has saved a snapshot ([`fleet::snapshot`]) |
//! | `GET`, `DELETE /apis/fluvial.io/v1alpha1/hubs/recovery` | the recovery after a restore, and its end ([`fleet::snapshot`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs/keys` | the keys that all hubs share, and the progress of their rotations ([`fleet::keys`]) |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/keys/KEY` | a rotation begins, ends or is undone ([`fleet::keys`]) |
//! | `GET …/namespaces/NS/datasets/NAME/about?version=&since=&wait=` | the owner, readers, tables and README ([`datasets::about`]) |
//! | `GET …/namespaces/NS/datasets/NAME/versions?version=` | the dataset's history ([`datasets::versions`]) |
//! | `DELETE …/namespaces/NS/datasets/NAME/versions?path=&dryRun=` | a path is erased from the history ([`datasets::erasure`]) |
//! | `PUT`, `DELETE …/namespaces/NS/datasets/NAME/tags?tag=&version=&force=` | a tag is set or removed ([`datasets::versions`]) |
//! | `PUT`, `DELETE …/namespaces/NS/datasets/NAME/rollback?version=` | a rollback begins or ends ([`datasets::versions`]) |
//! | `GET …/namespaces/NS/datasets/NAME/loss?version=` | what going back to a version loses ([`storages::cutover_plan`]) |
//! | `GET …/lostsources?cluster=&cloud=&to=&after=`, also in a namespace | the datasets with a source there ([`storages::cutover_plan`]) |
//! | `POST`, `GET …/namespaces/NS/datasets/NAME/scan` | the scan before a tag or a diff, and its end ([`datasets::scan`]) |
//! | `GET …/namespaces/NS/datasets/NAME/lineage?version=` | the jobs before and after a version ([`datasets::lineage`]) |
//! | `GET /apis/fluvial.io/v1alpha1/search?text=&namespace=&limit=&only=&allVersions=` | datasets and files ([`datasets::search`]) |
//! | `POST /api/v1/lineage` | an OpenLineage event is recorded ([`datasets::openlineage`]) |
//! | `GET …/namespaces/NS/datasets/NAME/tree?path=&root=&limit=&after=&stat=` | a directory or entry of a version ([`datasets::tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/diff?from=&to=` | what differs between versions ([`datasets::tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/file?path=&root=&cluster=&preview=` | a file's bytes, or its first rows ([`mod@datasets::file`]) |
//! | `POST …/namespaces/NS/datasets/NAME/access?machine=&cluster=&ttlSeconds=&also=` | agents to read from, with keys ([`datasets::direct`]) |
//! | `DELETE …/namespaces/NS/datasets/NAME/copies?storage=&cluster=` | removes the dataset's copies ([`storages::copies`]) |
//! | `POST …/namespaces/NS/datasets/NAME/copies?to=` | gives the copies to another dataset ([`storages::copies`]) |
//! | `GET …/namespaces/NS/datasets/NAME/clusters?machine=&anyState=` | the clusters whose agents run on a machine ([`datasets::machine`]) |
//! | `…/namespaces/NS/datasets/NAME/source/{file,tree,rename,upload,scan}` | writing without a mount ([`datasets::source`]) |
//! | `GET /apis/fluvial.io/v1alpha1/accessgrants/NAME/impact` | what would stop without the grant ([`fleet::grant_impact`]) |
//! | `GET /apis/fluvial.io/v1alpha1/clusters/NAME/health` | the state of the cluster's machines ([`fleet::health`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/adopt?dryRun=&continue=` | adopts the Storage's copies ([`storages::adopt`]) |
//! | `POST …/namespaces/NS/locations` | a sync, rule or listing for folders and URIs ([`locations`]) |
//! | `POST …/namespaces/NS/copyrules/NAME/plan?merge=` | what the rule in the body would do ([`storages::rule_plan`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/check` | whether an agent can write to the Storage ([`storages::storage`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/export` | exports the catalog as Parquet ([`storages::export`]) |
//! | `GET …/namespaces/NS/dataprocesses/NAME/log?follow=` | what a process has written ([`log`]) |
//! | `GET …/namespaces/NS/{datasets,datamigrates,databackups,datarestores,locations}/NAME/report` | a file report ([`datasets::report`]) |
//!
//! Invariants: each call needs the permission listed in [`rights`]; a file's bytes belong to the requested version, or
//! the response is aborted; each call draws on its user's memory and reads manifests for a limited time
//! ([`allowance`]).
//!
//! Deliberately absent: objects (served by the API), and storing file contents: the hub only proxies them.

pub(crate) mod agents;
mod allowance;
mod datasets;
mod document;
mod fleet;
mod handler;
pub(crate) mod health;
mod lineage_queues;
mod locations;
mod log;
mod lookup;
mod rights;
mod state;
pub(crate) mod storages;
mod turns;
mod upload;
mod wrong_files;

use std::sync::Arc;

use axum::Router;
use axum::routing::{MethodRouter, delete, get, post, put};
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;

use self::handler::boxed;
pub use self::state::{MetricSources, RoutesState};

/// Builds the router for these endpoints, with an authorization check before each. `rest` is the REST API for objects:
/// it serves all other paths, and handlers can call it as an extension.
pub fn router(state: RoutesState, rest: Router) -> Router {
    let routed = routes().into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    let routed = routed.route_layer(axum::Extension(rest.clone()));
    let rest = rest.layer(axum::middleware::from_fn_with_state(Arc::new(state.clone()), datasets::downstream::warn));
    routed.route_layer(axum::middleware::from_fn(rights::check)).with_state(state).fallback_service(rest)
}

/// Lists every route, so that tests can check the authorization of each.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<RoutesState>)> {
    let mut routes = hub_routes();
    routes.extend(dataset_routes());
    routes.extend(place_routes());
    routes.extend(report_routes());
    routes
}

/// The routes that concern the whole fleet: its hubs, users, keys, metrics and catalog.
fn hub_routes() -> Vec<(&'static str, MethodRouter<RoutesState>)> {
    vec![
        ("/metrics", get(boxed(fleet::metrics::scrape))),
        (
            "/api/v1/lineage",
            post(boxed(datasets::openlineage::accept))
                .layer(axum::middleware::map_response(datasets::openlineage::busy_as_unavailable)),
        ),
        ("/apis/fluvial.io/v1alpha1/attention", get(boxed(fleet::attention::list))),
        ("/apis/fluvial.io/v1alpha1/search", get(boxed(datasets::search::find))),
        ("/apis/fluvial.io/v1alpha1/tokens", post(boxed(fleet::tokens::create))),
        ("/apis/fluvial.io/v1alpha1/hubs", get(boxed(fleet::hubs::list))),
        ("/apis/fluvial.io/v1alpha1/hubs/{id}", delete(boxed(fleet::hubs::leave))),
        (
            "/apis/fluvial.io/v1alpha1/users/{name}/credentials",
            post(boxed(fleet::credentials::create)).delete(boxed(fleet::credentials::revoke)),
        ),
        ("/apis/fluvial.io/v1alpha1/hubs/snapshot", post(boxed(fleet::snapshot::save))),
        ("/apis/fluvial.io/v1alpha1/hubs/snapshot/saved", post(boxed(fleet::snapshot::record))),
        ("/apis/fluvial.io/v1alpha1/hubs/keys", get(boxed(fleet::keys::show))),
        ("/apis/fluvial.io/v1alpha1/hubs/keys/{key}", post(boxed(fleet::keys::change))),
        (
            "/apis/fluvial.io/v1alpha1/hubs/recovery",
            get(boxed(fleet::snapshot::recovery)).delete(boxed(fleet::snapshot::settle)),
        ),
    ]
}

/// The routes for the versions, files and sources of datasets.
fn dataset_routes() -> Vec<(&'static str, MethodRouter<RoutesState>)> {
    vec![
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/versions",
            get(boxed(datasets::versions::list)).delete(boxed(datasets::erasure::erase)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/tags",
            put(boxed(datasets::versions::tag)).delete(boxed(datasets::versions::untag)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/rollback",
            put(boxed(datasets::versions::roll_back)).delete(boxed(datasets::versions::release)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/loss",
            get(boxed(storages::cutover_plan::loss)),
        ),
        ("/apis/fluvial.io/v1alpha1/lostsources", get(boxed(storages::cutover_plan::lost_sources))),
        (
            "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/lostsources",
            get(boxed(storages::cutover_plan::lost_sources)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/scan",
            post(boxed(datasets::scan::request)).get(boxed(datasets::scan::wait)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/lineage",
            get(boxed(datasets::lineage::show)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/about",
            get(boxed(datasets::about::show)),
        ),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/tree", get(boxed(datasets::tree::list))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/diff", get(boxed(datasets::tree::diff))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/file", get(boxed(datasets::file::read))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/access",
            post(boxed(datasets::direct::create)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/clusters",
            get(boxed(datasets::machine::clusters)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/file",
            get(boxed(datasets::source::read))
                .put(boxed(datasets::source::put))
                .delete(boxed(datasets::source::remove)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/tree",
            get(boxed(datasets::source::list)).put(boxed(datasets::source::make_directory)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/rename",
            post(boxed(datasets::source::rename)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/upload",
            delete(boxed(datasets::source::abort)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/scan",
            post(boxed(datasets::source::scan)),
        ),
    ]
}

/// The routes for where data is kept: clusters, Storages, folders and URIs, the grants to use them, and the copies in
/// them.
fn place_routes() -> Vec<(&'static str, MethodRouter<RoutesState>)> {
    vec![
        ("/apis/fluvial.io/v1alpha1/accessgrants/{name}/impact", get(boxed(fleet::grant_impact::show))),
        ("/apis/fluvial.io/v1alpha1/clusters/{name}/health", get(boxed(fleet::health::show))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/adopt", post(boxed(storages::adopt::adopt))),
        (
            "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/copyrules/{name}/plan",
            post(boxed(storages::rule_plan::create)),
        ),
        ("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations", post(boxed(locations::create))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/check", post(boxed(storages::storage::check))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/export", post(boxed(storages::export::create))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/copies",
            delete(boxed(storages::copies::remove)).post(boxed(storages::copies::transfer)),
        ),
    ]
}

/// The routes for the logs of jobs, and for the reports that list files.
fn report_routes() -> Vec<(&'static str, MethodRouter<RoutesState>)> {
    vec![
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/dataprocesses/{name}/log", get(boxed(log::read))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/report",
            get(boxed(datasets::report::of_dataset)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datamigrates/{name}/report",
            get(boxed(datasets::report::of_migration)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/databackups/{name}/report",
            get(boxed(datasets::report::of_operation::<DataBackup>)),
        ),
        (
            "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/datarestores/{name}/report",
            get(boxed(datasets::report::of_operation::<DataRestore>)),
        ),
        (
            "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations/{name}/report",
            get(boxed(datasets::report::of_locations)),
        ),
    ]
}
