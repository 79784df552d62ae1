//! Downloads from a node whose files no longer match the version.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::hash::Root;
use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::listen::accept::RunningServer;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_engine::contract::Bed;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::protocol::desired::{CacheWork, Work};
use fluvial_proto::v1::share_service_server::{ShareService, ShareServiceServer};
use fluvial_proto::v1::{DescribeShareRequest, ReadSharedRequest, ShareState, SharedChunk};
use futures::stream;
use jiff::Timestamp;
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{Downloader, Error};
use crate::network::denied::Denials;
use crate::network::dial::Dialler;
use crate::peers::listener::{self, AgentHandler, Port, Rules};
use crate::peers::peer_cache::Sharing;
use crate::peers::relay::reverse::ReverseConnections;
use crate::state::blocks::HubLink;
use crate::state::ledger::{Assignment, Ledger, Secrets};
use crate::state::stores::Stores;
use crate::state::usage::Meter;
use crate::state::workers::Workers;

/// The contents of the files in the two versions. They have the same length, so only a digest tells them apart.
const OLD: &[u8] = b"old";
const NEW: &[u8] = b"new";

fn dataset() -> DatasetKey {
    DatasetKey { namespace: "default".into(), name: "set".into(), uid: "uid-set".into() }
}

fn assign(ledger: &Ledger, generation: u64, root: Root) {
    let work = Work::Cache(CacheWork { dataset: dataset(), root: root.to_string(), ..CacheWork::default() });
    let assignment = Assignment { id: work.id(), generation, work, secrets: Secrets::default(), unassigned: false };
    ledger.assign(&assignment, true).unwrap();
}

/// A node that answers every read with [`NEW`]. At the first read, the pod is assigned the new version.
struct ChangedNode {
    ledger: Ledger,
    new: Root,
}

#[tonic::async_trait]
impl ShareService for ChangedNode {
    type ReadSharedStream = stream::Iter<std::vec::IntoIter<Result<SharedChunk, Status>>>;

    async fn describe_share(&self, _: Request<DescribeShareRequest>) -> Result<Response<ShareState>, Status> {
        Ok(Response::new(ShareState::default()))
    }

    async fn read_shared(&self, _: Request<ReadSharedRequest>) -> Result<Response<Self::ReadSharedStream>, Status> {
        assign(&self.ledger, 2, self.new);
        Ok(Response::new(stream::iter(vec![Ok(SharedChunk { data: Bytes::from_static(NEW), tag: String::new() })])))
    }
}

/// A pod that is assigned the version `old`, with `file` and `gone`. The version `new` has only `file`.
struct Pod {
    downloader: Downloader,
    folder: TempDir,
    old: Root,
    new: Root,
    server: RunningServer,
    _directories: (Bed, TempDir),
}

async fn start_pod() -> Pod {
    let bed = Bed::new(|_, _, _| unreachable!("a download opens no cache"));
    bed.write("file", OLD, 1);
    bed.write("gone", OLD, 1);
    let old = bed.version(&["file", "gone"], true);
    bed.write("file", NEW, 1);
    let new = bed.version(&["file"], true);

    let state = tempfile::tempdir().unwrap();
    let ledger = Ledger::open(state.path()).unwrap();
    assign(&ledger, 1, old);

    let domain = || TrustDomain::new("test.example").unwrap();
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let credentials = |identity: Identity| {
        let key = KeyPair::generate().unwrap();
        let leaf = authority.issue_for_key(&key, &identity, &[], Timestamp::now(), Duration::from_hours(1)).unwrap();
        let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
        Arc::new(Reloadable::new(bundle, &[ALPN_H2]).unwrap())
    };
    let of_node = credentials(Identity::Node { cluster: "a".into(), name: "one".into() });
    let of_pod = credentials(Identity::Reader { cluster: "a".into(), dataset: dataset().uid });
    let denied = Denials::open(state.path()).unwrap();

    let port = Port::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
    let node = Node { name: "one".into(), address: port.address.clone(), capacity_bytes: 1, ..Node::default() };
    let service = ShareServiceServer::new(ChangedNode { ledger: ledger.clone(), new });
    let handler = AgentHandler {
        rules: Rules { cluster: "a".into(), is_cluster_agent: false, accepts_joins: false, is_pvc_exporter: false },
        authenticator: listener::authenticator(of_node, domain(), &denied),
        services: Routes::new(service).prepare().into_axum_router(),
        awaited: ReverseConnections::default(),
    };
    let server = port.serve(handler).unwrap();

    let workers = Arc::new(Workers::new("pod", watch::Sender::new(vec![node]).subscribe()));
    let sharing = Arc::new(Sharing::new("a", Dialler::new(of_pod, domain(), denied), workers));
    let link = HubLink::new(watch::Sender::new(None).subscribe(), || false);
    let meter = Meter::new(state.path(), link.clone(), false, None);
    let stores = Stores { ledger, blocks: bed.blocks.clone(), link, meter };
    let downloader = Downloader { dataset: dataset(), stores, sharing };
    Pod { downloader, folder: tempfile::tempdir().unwrap(), old, new, server, _directories: (bed, state) }
}

// A pod's download never succeeds with a file whose digest is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_another_digest_fails_the_download() {
    let pod = start_pod().await;
    let ended = pod.downloader.download_version(pod.old, pod.folder.path(), &[]).await;
    assert!(matches!(ended, Err(Error::Differs(_))), "{ended:?}");
    pod.server.shutdown(Duration::ZERO).await;
}

// A pod's download never succeeds with a file whose digest is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn a_download_begins_again_with_a_new_version_and_leaves_nothing_of_the_old_one() {
    let pod = start_pod().await;
    let folder = pod.folder.path();
    let downloaded = pod.downloader.download(folder, &[]).await.unwrap();
    assert_eq!((downloaded.root, downloaded.files), (pod.new, 1));
    let names: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["file"]);
    assert_eq!(fs::read(folder.join("file")).unwrap(), NEW);
    pod.server.shutdown(Duration::ZERO).await;
}
