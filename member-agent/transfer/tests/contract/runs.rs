//! Runs the backend contract tests once for each backend in `backends::ALL`.

use fluvial_base::storage::backends::{self, Authority, Backend};
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::open::probe;
use fluvial_transfer::copy::copy;

use super::reads::{arrives, make, reads};
use super::{LEAST_ODD, LESS_ODD, ODD, holds, holds_behind};
use crate::support::azurite::{ACCOUNT, Azurite, CONTAINER};
use crate::support::gcs::Gcs;
use crate::support::hdfs::Hdfs;
use crate::support::hf::Hub;
use crate::support::oss::Oss;
use crate::support::s3_servers::S3Server;
use crate::support::sshd::Sshd;
use crate::support::web::{ServerCapabilities, serve, serve_tls};
use crate::support::*;

/// Defines a test for each `SCHEME: FUNCTION` pair. The test calls the function with the backend of that URI scheme.
macro_rules! runs {
    ($($scheme:ident: $run:ident,)*) => {
        const SCHEMES: &[&str] = &[$(stringify!($scheme)),*];
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $scheme() {
                Box::pin($run(backends::find(stringify!($scheme)).unwrap())).await;
            }
        )*
    };
}

runs! {
    file: on_disk,
    s3: on_minio,
    cos: on_minio,
    obs: on_minio,
    oss: on_oss,
    gs: on_gcs,
    azblob: on_azurite,
    abfss: on_azurite,
    sftp: on_openssh,
    hf: on_hub,
    webhdfs: on_hdfs,
    http: on_web_server,
    https: on_web_server,
}

#[test]
fn every_backend_has_a_run() {
    // Persistent volume claims need no run, because the agent resolves a claim to a directory or a relay before opening
    // it.
    for row in backends::ALL.iter().filter(|row| !matches!(row.authority, Authority::Claim)) {
        assert!(SCHEMES.contains(&row.scheme), "add {} to `runs!`", row.scheme);
    }
}

/// Runs all contract tests on a backend. `at` maps a directory name to its location. A read-only backend must have the
/// files of [`make`] in `set`; a writable one must accept the file name `odd`.
async fn meets_contract(row: &Backend, at: impl Fn(&str) -> Location, odd: &str) {
    let bench = Bench::new();
    let set = at("set");
    assert!(set.uri.starts_with(&format!("{}://", row.scheme)), "{}", set.uri);
    assert_eq!(set.open_reader().unwrap().capabilities(), row.capabilities);
    let files = make(&bench.path("set"));
    if row.is_writable() {
        holds(at("some/ place"), odd).await;
        probe(&at("some/ place"), Access::Write).await.unwrap();
        copy(job("fill", local(&bench.path("set")), set.clone()), bench.context()).await.unwrap();
    }
    reads(&set, &at("none"), &files, true).await;
    arrives(set, &files).await;
}

async fn on_disk(row: &Backend) {
    let bench = Bench::new();
    meets_contract(row, |name| local(&bench.path(name)), ODD).await;
}

async fn on_minio(row: &Backend) {
    let minio = Minio::start();
    let at = |name: &str| Location { uri: format!("{}://{BUCKET}/{name}", row.scheme), ..minio.location(name) };
    meets_contract(row, at, ODD).await;
}

/// The contract tests against other S3 servers than MinIO. `./test s3-servers` runs them.
mod s3_servers {
    use super::{ODD, S3Server, backends, meets_contract};

    // On SeaweedFS, `storage check` wrongly reports that listing uploads is not allowed.
    #[tokio::test(flavor = "multi_thread")]
    async fn seaweedfs() {
        let server = S3Server::seaweedfs();
        Box::pin(meets_contract(&backends::S3, |name| server.location(name), ODD)).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn garage() {
        let server = S3Server::garage();
        Box::pin(meets_contract(&backends::S3, |name| server.location(name), ODD)).await;
    }
}

async fn on_oss(row: &Backend) {
    // Without a region OSS uses Signature V1, and with one V4.
    for region in [None, Some("cn-hangzhou")] {
        let oss = Oss::start(region);
        meets_contract(row, |name| oss.location_at(oss.port, name), LEAST_ODD).await;
    }
}

async fn on_gcs(row: &Backend) {
    let gcs = Gcs::start();
    meets_contract(row, |name| gcs.location_at(gcs.port, name), LEAST_ODD).await;
}

async fn on_azurite(row: &Backend) {
    let azurite = Azurite::start();
    // The option `endpoint` takes precedence over this host.
    let host = if row.scheme == "abfss" { format!("@{ACCOUNT}.dfs.core.windows.net") } else { String::new() };
    let at =
        |name: &str| Location { uri: format!("{}://{CONTAINER}{host}/{name}", row.scheme), ..azurite.location(name) };
    meets_contract(row, at, LESS_ODD).await;
}

async fn on_openssh(row: &Backend) {
    // The second server has these SFTP extensions disabled.
    for flags in ["", "-P posix-rename,fsync,hardlink,limits,fstatvfs"] {
        let server = Sshd::start(&bed("sshd"), flags);
        meets_contract(row, |name| server.location(name), ODD).await;
        let mirror = server.location("mirror");
        holds_behind(mirror.clone(), ODD, |_| mirror.open_in_place().unwrap()).await;
    }
}

async fn on_hub(row: &Backend) {
    let hub = Hub::start("org/model");
    let bench = Bench::new();
    let files: Vec<_> =
        make(&bench.path("set")).into_iter().map(|(path, data)| (format!("set/{path}"), data)).collect();
    hub.commit("main", files.iter().map(|(path, data)| (path.as_str(), data.as_slice())));
    hub.state().is_private = true;
    for is_plain_mirror in [false, true] {
        hub.state().is_plain_mirror = is_plain_mirror;
        meets_contract(row, |name| hub.location(&format!("org/model/{name}")), "").await;
    }
    assert!(!hub.state().has_leaked_token);
}

async fn on_hdfs(row: &Backend) {
    let bench = Bench::new();
    let files = make(&bench.path("set"));
    let hdfs = Hdfs::start(&bench.path("set"));
    meets_contract(row, |name| hdfs.location(&format!("data/{name}")), "").await;
    // HDFS takes long to start, so the HDFS-specific tests reuse this server.
    crate::sources::hdfs_fails_over_and_detects_changes(&hdfs, &files).await;
}

async fn on_web_server(row: &Backend) {
    let bench = Bench::new();
    let capabilities = ServerCapabilities { etags: true, ranges: true };
    make(&bench.path("set"));
    let top = match row.scheme {
        "https" => serve_tls(&bench.path(""), capabilities),
        _ => Location::new(serve(&bench.path(""), capabilities)),
    };
    meets_contract(row, |name| Location { uri: format!("{}{name}/", top.uri), ..top.clone() }, "").await;
}
