//! ① Endpoints other than objects: join tokens, hub membership and dataset contents.
//!
//! | call | answer |
//! |---|---|
//! | `GET /metrics` | Prometheus metrics ([`metrics`]) |
//! | `POST /apis/fluvial.io/v1alpha1/tokens` | a join token ([`tokens`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs` | the hubs ([`hubs`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/hubs/ID` | the hub leaves the fleet ([`hubs`]) |
//! | `POST /apis/fluvial.io/v1alpha1/users/NAME/credentials` | a certificate or a token ([`credentials`]) |
//! | `DELETE /apis/fluvial.io/v1alpha1/users/NAME/credentials` | revokes the user's credentials |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/snapshot` | a snapshot of the hub ([`snapshot`]) |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/snapshot/saved` | records that a client has saved a snapshot ([`snapshot`]) |
//! | `GET`, `DELETE /apis/fluvial.io/v1alpha1/hubs/recovery` | the recovery after a restore, and its end ([`snapshot`]) |
//! | `GET /apis/fluvial.io/v1alpha1/hubs/keys` | the keys that all hubs share, and the progress of their rotations ([`keys`]) |
//! | `POST /apis/fluvial.io/v1alpha1/hubs/keys/KEY` | a rotation begins, ends or is undone ([`keys`]) |
//! | `GET …/namespaces/NS/datasets/NAME/about?version=&since=&wait=` | the owner, readers, tables and README ([`about`]) |
//! | `GET …/namespaces/NS/datasets/NAME/versions?version=` | the dataset's history ([`versions`]) |
//! | `DELETE …/namespaces/NS/datasets/NAME/versions?path=&dryRun=` | a path is erased from the history ([`erasure`]) |
//! | `PUT`, `DELETE …/namespaces/NS/datasets/NAME/tags?tag=&version=&force=` | a tag is set or removed ([`versions`]) |
//! | `PUT`, `DELETE …/namespaces/NS/datasets/NAME/rollback?version=` | a rollback begins or ends ([`versions`]) |
//! | `GET …/namespaces/NS/datasets/NAME/loss?version=` | what going back to a version loses ([`cutover_plan`]) |
//! | `GET …/lostsources?cluster=&cloud=&to=&after=`, also in a namespace | the datasets with a source there ([`cutover_plan`]) |
//! | `POST`, `GET …/namespaces/NS/datasets/NAME/scan` | the scan before a tag or a diff, and its end ([`scan`]) |
//! | `GET …/namespaces/NS/datasets/NAME/lineage?version=` | the jobs before and after a version ([`lineage`]) |
//! | `GET /apis/fluvial.io/v1alpha1/search?text=&namespace=&limit=&only=&allVersions=` | datasets and files ([`search`]) |
//! | `POST /api/v1/lineage` | an OpenLineage event is recorded ([`openlineage`]) |
//! | `GET …/namespaces/NS/datasets/NAME/tree?path=&root=&limit=&after=&stat=` | a directory or entry of a version ([`tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/diff?from=&to=` | what differs between versions ([`tree`]) |
//! | `GET …/namespaces/NS/datasets/NAME/file?path=&root=&cluster=` | a file's bytes ([`mod@file`]) |
//! | `POST …/namespaces/NS/datasets/NAME/access?machine=&cluster=&ttlSeconds=` | agents to read from, with keys ([`direct`]) |
//! | `DELETE …/namespaces/NS/datasets/NAME/copies?storage=&cluster=` | removes the dataset's copies ([`copies`]) |
//! | `POST …/namespaces/NS/datasets/NAME/copies?to=` | gives the copies to another dataset ([`copies`]) |
//! | `GET …/namespaces/NS/datasets/NAME/clusters?machine=&anyState=` | the clusters whose agents run on a machine ([`machine`]) |
//! | `…/namespaces/NS/datasets/NAME/source/{file,tree,rename,upload,scan}` | writing without a mount ([`source`]) |
//! | `GET /apis/fluvial.io/v1alpha1/accessgrants/NAME/impact` | what would stop without the grant ([`grant_impact`]) |
//! | `GET /apis/fluvial.io/v1alpha1/clusters/NAME/health` | the state of the cluster's machines ([`health`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/adopt?dryRun=&continue=` | adopts the Storage's copies ([`adopt`]) |
//! | `POST …/namespaces/NS/locations` | a sync, rule or listing for folders and URIs ([`locations`]) |
//! | `POST …/namespaces/NS/copyrules/NAME/plan?merge=` | what the rule in the body would do ([`rule_plan`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/check` | whether an agent can write to the Storage ([`storage`]) |
//! | `POST /apis/fluvial.io/v1alpha1/storages/NAME/export` | exports the catalog as Parquet ([`export`]) |
//! | `GET …/namespaces/NS/dataprocesses/NAME/log?follow=` | what a process has written ([`log`]) |
//! | `GET …/namespaces/NS/{datasets,datamigrates,databackups,datarestores,locations}/NAME/report` | a file report ([`report`]) |
//!
//! Invariants: each call needs the permission listed in [`rights`]; a file's bytes belong to the requested version, or
//! the response is aborted.
//!
//! Deliberately absent: objects (served by the API), and storing file contents: the hub only proxies them.

mod about;
pub(crate) mod adopt;
pub(crate) mod agents;
mod copies;
mod credentials;
mod cutover_plan;
mod direct;
mod erasure;
mod export;
mod file;
mod grant_impact;
mod handler;
mod health;
mod hubs;
mod keys;
mod lineage;
mod locations;
mod log;
mod lookup;
mod machine;
mod metrics;
mod openlineage;
mod report;
mod rights;
mod rule_plan;
mod scan;
mod search;
mod snapshot;
mod source;
mod state;
pub(crate) mod storage;
mod tokens;
mod tree;
mod turns;
mod upload;
mod versions;
mod wrong_files;

use axum::Router;
use axum::routing::{MethodRouter, delete, get, post, put};
use fluvial_model::kinds::{DataBackup, DataRestore};

use self::handler::boxed;
pub use self::state::{MetricSources, ViewsState};

/// The router for these endpoints, with `rest` as its fallback.
pub fn router(state: ViewsState, rest: Router) -> Router {
    let routed = routes().into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    let routed = routed.route_layer(axum::Extension(rest.clone()));
    routed.route_layer(axum::middleware::from_fn(rights::check)).with_state(state).fallback_service(rest)
}

/// Lists every route, so that tests can check the authorization of each.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    let mut routes = hub_routes();
    routes.extend(dataset_routes());
    routes.extend(place_routes());
    routes.extend(report_routes());
    routes
}

/// The routes that concern the whole fleet: its hubs, users, keys, metrics and catalog.
fn hub_routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    vec![
        ("/metrics", get(boxed(metrics::scrape))),
        ("/api/v1/lineage", post(boxed(openlineage::accept))),
        ("/apis/fluvial.io/v1alpha1/search", get(boxed(search::find))),
        ("/apis/fluvial.io/v1alpha1/tokens", post(boxed(tokens::create))),
        ("/apis/fluvial.io/v1alpha1/hubs", get(boxed(hubs::list))),
        ("/apis/fluvial.io/v1alpha1/hubs/{id}", delete(boxed(hubs::leave))),
        (
            "/apis/fluvial.io/v1alpha1/users/{name}/credentials",
            post(boxed(credentials::create)).delete(boxed(credentials::revoke)),
        ),
        ("/apis/fluvial.io/v1alpha1/hubs/snapshot", post(boxed(snapshot::save))),
        ("/apis/fluvial.io/v1alpha1/hubs/snapshot/saved", post(boxed(snapshot::record))),
        ("/apis/fluvial.io/v1alpha1/hubs/keys", get(boxed(keys::show))),
        ("/apis/fluvial.io/v1alpha1/hubs/keys/{key}", post(boxed(keys::change))),
        ("/apis/fluvial.io/v1alpha1/hubs/recovery", get(boxed(snapshot::recovery)).delete(boxed(snapshot::settle))),
    ]
}

/// The routes for the versions, files and sources of datasets.
fn dataset_routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    vec![
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/versions",
            get(boxed(versions::list)).delete(boxed(erasure::erase)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/tags",
            put(boxed(versions::tag)).delete(boxed(versions::untag)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/rollback",
            put(boxed(versions::roll_back)).delete(boxed(versions::release)),
        ),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/loss", get(boxed(cutover_plan::loss))),
        ("/apis/fluvial.io/v1alpha1/lostsources", get(boxed(cutover_plan::lost_sources))),
        ("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/lostsources", get(boxed(cutover_plan::lost_sources))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/scan",
            post(boxed(scan::request)).get(boxed(scan::wait)),
        ),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/lineage", get(boxed(lineage::show))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/about", get(boxed(about::show))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/tree", get(boxed(tree::list))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/diff", get(boxed(tree::diff))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/file", get(boxed(file::read))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/access", post(boxed(direct::create))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/clusters", get(boxed(machine::clusters))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/file",
            get(boxed(source::read)).put(boxed(source::put)).delete(boxed(source::remove)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/tree",
            get(boxed(source::list)).put(boxed(source::make_directory)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/rename",
            post(boxed(source::rename)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/upload",
            delete(boxed(source::abort)),
        ),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/source/scan", post(boxed(source::scan))),
    ]
}

/// The routes for the places that hold data, and for the copies in them.
fn place_routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    vec![
        ("/apis/fluvial.io/v1alpha1/accessgrants/{name}/impact", get(boxed(grant_impact::show))),
        ("/apis/fluvial.io/v1alpha1/clusters/{name}/health", get(boxed(health::show))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/adopt", post(boxed(adopt::adopt))),
        ("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/copyrules/{name}/plan", post(boxed(rule_plan::create))),
        ("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations", post(boxed(locations::create))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/check", post(boxed(storage::check))),
        ("/apis/fluvial.io/v1alpha1/storages/{name}/export", post(boxed(export::create))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/copies",
            delete(boxed(copies::remove)).post(boxed(copies::transfer)),
        ),
    ]
}

/// The routes for the logs of jobs, and for the reports that list files.
fn report_routes() -> Vec<(&'static str, MethodRouter<ViewsState>)> {
    vec![
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/dataprocesses/{name}/log", get(boxed(log::read))),
        ("/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datasets/{name}/report", get(boxed(report::of_dataset))),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/datamigrates/{name}/report",
            get(boxed(report::of_migration)),
        ),
        (
            "/apis/data.fluid.io/v1alpha1/namespaces/{namespace}/databackups/{name}/report",
            get(boxed(report::of_operation::<DataBackup>)),
        ),
        (
            "/apis/fluvial.io/v1alpha1/namespaces/{namespace}/datarestores/{name}/report",
            get(boxed(report::of_operation::<DataRestore>)),
        ),
        ("/apis/fluvial.io/v1alpha1/namespaces/{namespace}/locations/{name}/report", get(boxed(report::of_locations))),
    ]
}
