//! Peer cache sharing over real TLS: authorization, and handling of corrupt data.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use fluvial_base::cache::NodeUsage;
use fluvial_base::manifest::path::RelativePath;
use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::listen::accept::RunningServer;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_engine::Peers;
use fluvial_engine::contract::Bed;
use fluvial_engine::engine::{Contents, Engine, EngineError};
use fluvial_engine::nodecache::{InFlight, NodeCache, NodeCacheConfig, Tier, Watermarks};
use fluvial_member_agent::network::denied::Denials;
use fluvial_member_agent::network::dial::Dialler;
use fluvial_member_agent::peers::listener::{self, AgentHandler, Port, Rules};
use fluvial_member_agent::peers::peer_cache::{RangeServer, Sharing};
use fluvial_member_agent::peers::relay::reverse::ReverseConnections;
use fluvial_member_agent::state::workers::Workers;
use fluvial_model::caching::peer_cache::Node;
use fluvial_proto::v1;
use fluvial_proto::v1::share_service_server::{ShareService, ShareServiceServer};
use jiff::Timestamp;
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// The name of the dataset's only file. It is large enough to need several fetches, of which the last is a short one.
const FILE: &str = "file";

fn contents() -> Vec<u8> {
    (0..20_500_001u64).map(|n| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect()
}

fn domain() -> TrustDomain {
    TrustDomain::new("test.example").unwrap()
}

fn node(cluster: &str, name: &str) -> Identity {
    Identity::Node { cluster: cluster.to_owned(), name: name.to_owned() }
}

/// A simulated machine with its own source directory, cache and certificate.
struct Machine {
    bed: Bed,
    state: TempDir,
    denied: Denials,
    credentials: Arc<Reloadable>,
    name: String,
}

/// A machine whose identity is issued by `authority`. All have the same file at their sources.
fn machine(authority: &Authority, identity: &Identity) -> Machine {
    let state = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let day = Duration::from_secs(86_400);
    let leaf = authority.issue_for_key(&key, identity, &[], Timestamp::now(), day).unwrap();
    let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
    let credentials = Arc::new(Reloadable::new(bundle, &[ALPN_H2]).unwrap());
    let bed = Bed::new(|_, _, _| unreachable!("the caches are opened here"));
    bed.write(FILE, &contents(), 1_700_000_000);
    let name = identity.path().rsplit('/').next().unwrap().to_owned();
    Machine { bed, denied: Denials::open(state.path()).unwrap(), state, credentials, name }
}

impl Machine {
    fn cache(&self, peers: Option<Arc<dyn Peers>>) -> Arc<NodeCache> {
        let config = NodeCacheConfig {
            index: self.state.path().join("cache.db"),
            tiers: vec![Tier {
                medium: "SSD".to_owned(),
                dir: self.state.path().join("cache"),
                quota_bytes: 1 << 30,
                watermarks: Watermarks::default(),
            }],
            node: NodeUsage { node: self.name.clone(), ..NodeUsage::default() },
            blocks: self.bed.blocks.clone(),
            checker: fluvial_transfer::ranges::RangeChecker::new(&self.bed.blocks, None),
            peers,
            in_flight: InFlight::default(),
            check_interval: fluvial_engine::nodecache::CHECK_INTERVAL,
        };
        Arc::new(NodeCache::open(config).unwrap())
    }

    /// A peer client that reads everything from `other`.
    fn asking(&self, other: &Node) -> Arc<dyn Peers> {
        let dialler = Dialler::new(self.credentials.clone(), domain(), self.denied.clone());
        let nodes = watch::Sender::new(vec![other.clone()]).subscribe();
        let workers = Arc::new(Workers::new(&self.name, nodes));
        Arc::new(Sharing::new("a", dialler, workers))
    }

    async fn serve(&self, service: impl ShareService) -> (RunningServer, Node) {
        let port = Port::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
        let address = port.address.clone();
        let services = Routes::new(ShareServiceServer::new(service)).prepare().into_axum_router();
        let rules =
            Rules { cluster: "a".to_owned(), is_cluster_agent: false, accepts_joins: false, is_pvc_exporter: false };
        let authenticator = listener::authenticator(self.credentials.clone(), domain(), &self.denied);
        let server = port
            .serve(AgentHandler { rules, authenticator, services, awaited: ReverseConnections::default() })
            .unwrap();
        (server, Node { name: self.name.clone(), address, capacity_bytes: 1, ..Node::default() })
    }

    /// Scans this machine's file into a version, prepares `cache` to fetch it on demand, and returns the cache request.
    async fn prepare(&self, cache: &NodeCache, digested: bool) -> fluvial_engine::engine::CacheRequest {
        let request = self.bed.request("set", self.bed.version(&[FILE], digested));
        let request = fluvial_engine::engine::CacheRequest { on_demand: true, ..request };
        cache.prepare(&request).await.unwrap();
        request
    }

    fn lose_source(&self) {
        self.bed.remove(FILE);
    }

    /// Returns the path of the only complete file in this machine's cache.
    fn object(&self) -> PathBuf {
        let shelves = fs::read_dir(self.state.path().join("cache/objects")).unwrap().flatten();
        let objects = shelves.flat_map(|shelf| fs::read_dir(shelf.path()).unwrap().flatten());
        objects.map(|object| object.path()).next().unwrap()
    }
}

/// Reads the whole file incrementally, consuming each piece as soon as it is filled.
async fn read(cache: &NodeCache, request: &fluvial_engine::engine::CacheRequest) -> Result<Vec<u8>, EngineError> {
    use std::os::unix::fs::FileExt;
    let path = RelativePath::parse(FILE).unwrap();
    let open = cache.open(&request.dataset.uid, request.root, &path).await?;
    let mut found = vec![0; usize::try_from(open.size).unwrap()];
    match &open.contents {
        Contents::Complete(file) => file.read_exact_at(&mut found, 0).unwrap(),
        Contents::Filling(file, filling) => {
            let size = found.len();
            for (number, piece) in found.chunks_mut(3 << 20).enumerate() {
                let offset = number as u64 * (3 << 20);
                filling.fill(offset, piece.len() as u64).await?;
                file.read_exact_at(piece, offset).unwrap();
            }
            filling.fill(0, size as u64).await?;
        }
        Contents::Uncached(_) => panic!("the cache has enough space"),
    }
    Ok(found)
}

// A node serves no node of another cluster.
// Agents that connect to each other check each other's identity, without a hub.
#[tokio::test(flavor = "multi_thread")]
async fn ranges_are_served_only_to_nodes_of_the_same_cluster() {
    let now = Timestamp::now();
    let authority = Authority::generate(domain(), now).unwrap();
    let strange = Authority::generate(domain(), now).unwrap();
    let owner = machine(&authority, &node("a", "owner"));
    let cache = owner.cache(None);
    owner.prepare(&cache, true).await;
    let (server, at) = owner.serve(RangeServer::new(cache, 8)).await;

    let friend = machine(&authority, &node("a", "friend"));
    let friends = friend.cache(Some(friend.asking(&at)));
    let request = friend.prepare(&friends, true).await;
    friend.lose_source();
    assert!(
        read(&friends, &request).await.unwrap() == contents(),
        "the file must come from the owner, because the source is gone"
    );

    let revoked = machine(&authority, &node("a", "revoked"));
    let denied = v1::DeniedIdentity { identity: node("a", "revoked").path(), before_ns: i64::MAX };
    owner.denied.add(&v1::Denied { identities: vec![denied] });
    let stranger = machine(&strange, &node("a", "stranger"));
    let neighbour = machine(&authority, &node("b", "neighbour"));
    let user = machine(&authority, &Identity::User { name: "ann".to_owned(), groups: Vec::new() });
    for caller in [revoked, stranger, neighbour, user] {
        let theirs = caller.cache(Some(caller.asking(&at)));
        let request = caller.prepare(&theirs, true).await;
        caller.lose_source();
        let refused = read(&theirs, &request).await;
        assert!(refused.is_err(), "{} got the file", caller.name);
    }
    server.shutdown(Duration::ZERO).await;
}

// Two nodes do not share a file without a digest if they have seen different versions of it.
#[tokio::test(flavor = "multi_thread")]
async fn files_without_digest_are_shared_only_if_versions_match() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let owner = machine(&authority, &node("a", "owner"));
    let cache = owner.cache(None);
    let theirs = owner.prepare(&cache, false).await;
    let (server, at) = owner.serve(RangeServer::new(cache.clone(), 8)).await;
    // Keep the incomplete file open, so that the owner knows its source version.
    let path = RelativePath::parse(FILE).unwrap();
    let _open = cache.open(&theirs.dataset.uid, theirs.root, &path).await.unwrap();

    // The asking node has a file with the same name, size and mtime as the owner's, but with different contents.
    let asker = machine(&authority, &node("a", "asker"));
    let mut other = contents();
    other[7] ^= 1;
    asker.bed.write(FILE, &other, 1_700_000_000);
    let askers = asker.cache(Some(asker.asking(&at)));
    let request = asker.prepare(&askers, false).await;
    assert_eq!(request.root, theirs.root, "the manifest does not distinguish the two versions");
    assert!(read(&askers, &request).await.unwrap() == other, "two versions are never mixed");
    server.shutdown(Duration::ZERO).await;
}

fn flip(file: &Path, offset: u64) {
    use std::os::unix::fs::FileExt;
    let file = fs::File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 0x40], offset).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupted_cache_file_is_not_served_to_peers() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    for digested in [true, false] {
        let owner = machine(&authority, &node("a", "owner"));
        let cache = owner.cache(None);
        let theirs = owner.prepare(&cache, digested).await;
        assert!(read(&cache, &theirs).await.unwrap() == contents());
        flip(&owner.object(), 12_000_000);
        let (server, at) = owner.serve(RangeServer::new(cache, 8)).await;
        let asker = machine(&authority, &node("a", "asker"));
        let askers = asker.cache(Some(asker.asking(&at)));
        let request = asker.prepare(&askers, digested).await;
        // Each piece must be correct when read, not just the final file.
        assert!(read(&askers, &request).await.unwrap() == contents());
        server.shutdown(Duration::ZERO).await;
    }
}

/// A node that returns corrupt data.
struct CorruptPeer(Arc<AtomicUsize>);

#[tonic::async_trait]
impl ShareService for CorruptPeer {
    type ReadSharedStream = tokio_stream::Iter<std::vec::IntoIter<Result<v1::SharedChunk, Status>>>;

    async fn describe_share(&self, _: Request<v1::DescribeShareRequest>) -> Result<Response<v1::ShareState>, Status> {
        Ok(Response::new(v1::ShareState::default()))
    }

    async fn read_shared(
        &self,
        request: Request<v1::ReadSharedRequest>,
    ) -> Result<Response<Self::ReadSharedStream>, Status> {
        self.0.fetch_add(1, Ordering::SeqCst);
        let length = usize::try_from(request.get_ref().length).unwrap();
        let chunks: Vec<_> = vec![7; length]
            .chunks(1 << 20)
            .map(|chunk| Ok(v1::SharedChunk { data: chunk.to_vec().into(), tag: String::new() }))
            .collect();
        Ok(Response::new(tokio_stream::iter(chunks)))
    }
}

// A node does not cache wrong bytes from a peer, and stops asking that peer.
#[tokio::test(flavor = "multi_thread")]
async fn node_returning_corrupt_data_is_excluded() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let liar = machine(&authority, &node("a", "liar"));
    let asked = Arc::new(AtomicUsize::new(0));
    let (server, at) = liar.serve(CorruptPeer(asked.clone())).await;
    let asker = machine(&authority, &node("a", "asker"));
    let cache = asker.cache(Some(asker.asking(&at)));
    asker.bed.write("second", &contents()[..9_000_000], 1_700_000_001);
    let root = asker.bed.version(&[FILE, "second"], true);
    let request = fluvial_engine::engine::CacheRequest { paths: Vec::new(), ..asker.bed.request("set", root) };
    cache.prepare(&request).await.unwrap();

    // Cached data is verified regardless of where it came from.
    let loaded = cache.load(&request).await.unwrap();

    assert_eq!(loaded, fluvial_engine::engine::Loaded::Complete);
    let found = read(&cache, &request).await.unwrap();
    assert!(found == contents());
    let before = asked.load(Ordering::SeqCst);
    assert!(before > 0, "the peer should have been asked");
    asker.bed.write("third", &contents()[..9_000_000], 1_700_000_002);
    let root = asker.bed.version(&[FILE, "second", "third"], true);
    let request = asker.bed.request("set", root);
    cache.prepare(&request).await.unwrap();
    cache.load(&request).await.unwrap();
    assert_eq!(asked.load(Ordering::SeqCst), before, "the peer must not be asked again");
    server.shutdown(Duration::ZERO).await;
}

// A sidecar's certificate gives access to only one dataset.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_reads_only_the_dataset_of_its_certificate() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let owner = machine(&authority, &node("a", "owner"));
    let cache = owner.cache(None);
    owner.prepare(&cache, true).await;
    let (server, at) = owner.serve(RangeServer::new(cache, 8)).await;
    for (dataset, is_served) in [("uid-set", true), ("uid-other", false)] {
        let sidecar = machine(&authority, &Identity::Reader { cluster: "a".to_owned(), dataset: dataset.to_owned() });
        let theirs = sidecar.cache(Some(sidecar.asking(&at)));
        let request = sidecar.prepare(&theirs, true).await;
        sidecar.lose_source();
        assert_eq!(read(&theirs, &request).await.is_ok(), is_served, "{dataset}");
    }
    server.shutdown(Duration::ZERO).await;
}
