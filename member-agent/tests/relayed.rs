//! What a relay forwards of its source, and that agents with different protocols do not work together.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::compatibility::{HEADER, PROTOCOL};
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_certs::authority::Authority;
use fluvial_certs::identity::Identity;
use fluvial_macros::dyn_async;
use fluvial_member_agent::peers::relay::backend::RelayBackend;
use fluvial_member_agent::peers::relay::serve::{Relays, StaticExports};
use fluvial_proto::clients::RelayServiceClient;
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayServiceServer;
use fluvial_stores::backend::readonly::{ReadOnly, Source};
use fluvial_stores::backend::skipped::SkipLog;
use fluvial_stores::backend::{Attributes, Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use crate::reverse::{Agent, OPERATION, direct, domain};

const ADVICE: &str = "the object is archived; restore it in the store first";

/// A bucket in which an object's name is its size. `cold` is archived, and all other names are denied.
#[derive(Default)]
struct Bucket(SkipLog);

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

fn archived() -> Vec<ReportedFile> {
    (0..250).map(|number| ReportedFile::new(format!("cold\n{number}"), FileReason::Archived, ADVICE)).collect()
}

fn labelled() -> Attributes {
    Attributes {
        content_type: Some("text/csv".into()),
        tags: [("a".into(), "b".into())].into(),
        ..Attributes::default()
    }
}

#[dyn_async]
impl Source for Bucket {
    fn name(&self) -> &str {
        "bucket"
    }

    async fn probe(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        assert_eq!(detail, Detail::Tags);
        found.send(self.stat(&path("3")).await?).await.unwrap();
        self.0.extend(archived());
        Ok(())
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.0.take()
    }

    async fn directory_mode(&self, _: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(Some(0o750))
    }

    async fn attributes(&self, _: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(labelled())
    }

    async fn stat(&self, at: &RelativePath) -> Result<Found, TransferError> {
        let op = "stat";
        let backend = String::new();
        let path = at.to_string();
        let size = match path.parse() {
            Ok(size) => size,
            _ if path != "cold" => return Err(TransferError::Denied { op, backend, path, cause: String::new() }),
            _ => {
                return Err(TransferError::Refused {
                    op,
                    backend,
                    path,
                    code: "InvalidObjectState".into(),
                    advice: ADVICE,
                });
            }
        };
        let entry = Entry::File(File { size, mtime_ns: 1, mode: 0o600, digest: None });
        Ok(Found { path: at.clone(), entry, tag: Tag("v1".into()) })
    }

    async fn read(&self, _: &RelativePath, _: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        Ok((offset..offset + length).map(|at| (at % 251) as u8).collect())
    }
}

/// Runs `check` with a relay to an agent. The agent serves `routes` if they are given, and otherwise a [`Bucket`].
async fn relayed(routes: Option<Routes>, check: impl AsyncFnOnce(RelayBackend)) {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let mut source = Agent::new(&authority, "source");
    let target = Agent::new(&authority, "target");
    if let Some(routes) = routes {
        source.handler.services = routes.prepare().into_axum_router();
    }
    let _served = source.relays.serve(OPERATION, "target", vec![Arc::new(ReadOnly(Bucket::default()))]);
    let (_server, address) = source.listen().await;
    let connections =
        target.handler.awaited.connections(&target.dialler, &direct("source", &address), OPERATION).unwrap();
    check(RelayBackend::new(connections, "the source".to_owned(), 0).with_scheme("s3")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_forwards_skipped_files_attributes_digests_and_errors() {
    relayed(None, async |relay| {
        let (sender, mut receiver) = mpsc::channel(9);
        relay.list(Detail::Tags, sender).await.unwrap();
        let tag = receiver.recv().await.unwrap().tag;
        assert_eq!(relay.take_skipped(), archived());
        assert_eq!(relay.directory_mode(&path("d")).await.unwrap(), Some(0o750));
        assert_eq!(relay.attributes(&path("3")).await.unwrap(), labelled());
        for size in [0, 3, 2_500_000] {
            let name = path(&size.to_string());
            let direct = Bucket::default().read_listed(&name, &tag, size).await.unwrap();
            assert!(relay.read_listed(&name, &tag, size).await.unwrap() == direct, "{size}");
            assert_eq!(relay.remote_digest(&name, &tag, size).await.unwrap(), Some(Digest::of(&direct.2)));
            let stale = relay.read_listed(&name, &Tag("v0".into()), size).await;
            assert!(matches!(stale, Err(TransferError::Changed { .. })));
        }
        assert!(matches!(relay.stat(&path("closed")).await, Err(TransferError::Denied { .. })));
        let cold = relay.read_listed(&path("cold"), &tag, 1).await;
        assert!(
            matches!(cold, Err(TransferError::Refused { code, advice: ADVICE, .. }) if code == "InvalidObjectState")
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_of_the_relay_is_not_that_of_a_file() {
    let nothing = fluvial_member_agent::peers::relay::serve::Claims {
        folder: "claims".into(),
        given: [].into(),
        is_writable: false,
    };
    let routes = Routes::new(RelayServiceServer::new(Relays::new(1, StaticExports::Claims(nothing))));
    relayed(Some(routes), async |relay| {
        let refused = relay.stat(&path("3")).await;
        assert!(matches!(refused, Err(TransferError::CredentialsRefused { .. })), "{refused:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_with_another_protocol_is_told_which_side_to_upgrade() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let source = Agent::new(&authority, "source");
    let target = Agent::new(&authority, "target");
    let (_server, address) = source.listen().await;
    let channel = target.dialler.channel(&address, &Identity::Cluster { name: "source".to_owned() }).unwrap();
    // Unlike the agent's client, the generated one states no number by itself.
    let mut client = v1::relay_service_client::RelayServiceClient::new(channel);
    for (number, advice) in [(None, "upgrade the calling agent"), (Some(PROTOCOL + 1), "upgrade the serving agent")] {
        let mut request = Request::new(v1::RelayStatRequest::default());
        if let Some(number) = number {
            request.metadata_mut().insert(HEADER, number.into());
        }
        let refused = Box::pin(client.stat(request)).await.unwrap_err();
        assert!(refused.code() == Code::Unavailable && refused.message().ends_with(advice), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_the_answer_nor_the_error_of_a_server_that_states_no_protocol_is_believed() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("claim")).unwrap();
    let given = ["claim".to_owned()].into();
    let claims = fluvial_member_agent::peers::relay::serve::Claims {
        folder: folder.path().to_owned(),
        given,
        is_writable: false,
    };
    // The number is stated by the agent's listener, which this server lacks.
    let routes = Routes::new(RelayServiceServer::new(Relays::new(1, StaticExports::Claims(claims))));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    let server = tokio::spawn(tonic::transport::Server::builder().add_routes(routes).serve_with_incoming(incoming));
    let mut client = RelayServiceClient::new(endpoint.connect_lazy());
    for path in ["", "missing"] {
        let request = v1::RelayStatRequest { operation: "claim".into(), path: path.into(), ..Default::default() };
        let refused = client.stat(request).await.unwrap_err();
        assert!(refused.message().ends_with("upgrade the serving agent"), "{refused}");
    }
    server.abort();
}
