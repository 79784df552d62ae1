//! Three etcd processes with peer and client TLS, and otherwise default settings, including fsync.

use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use fluvial_tests::connection::{Call, Connection, Protocol, client_tls};
use fluvial_tests::federation::DEADLINE;
use fluvial_tests::machines::line::Shape;
use fluvial_tests::wait::wait_for_async;
use http::Method;
use rustls::ClientConfig;
use serde_json::Value;

use crate::common::programs;
use crate::hubs::side::{Api, Side};

const MEMBERS: usize = 3;

/// Three running etcd members. Killed, and their data removed, on drop.
pub(crate) struct Etcd {
    members: fluvial_tests::servers::etcd::Etcd,
    tls: Arc<ClientConfig>,
}

impl Etcd {
    /// Starts the members and waits until they have a leader.
    pub(crate) async fn start() -> Result<Self> {
        Self::start_apart(None).await
    }

    /// Like `start`, with a simulated network line of this `shape` between the members.
    pub(crate) async fn start_apart(shape: Option<Shape>) -> Result<Self> {
        programs::peer("etcd")?;
        let members = fluvial_tests::servers::etcd::Etcd::start_apart(MEMBERS, true, shape);
        let read = |name: &str| std::fs::read(members.file(name));
        let tls = Arc::new(client_tls(&read("ca.pem")?, &read("cert.pem")?, &read("key.pem")?)?);
        let etcd = Self { members, tls };
        etcd.leader().await;
        Ok(etcd)
    }

    /// Restarts a member.
    pub(crate) fn run(&mut self, member: usize) {
        self.members.run(member);
    }

    /// Kills a member with SIGKILL.
    pub(crate) fn kill(&mut self, member: usize) {
        self.members.kill(member);
    }

    /// Returns the leader, once every running member serves a linearizable read.
    pub(crate) async fn leader(&self) -> usize {
        wait_for_async(DEADLINE, "etcd to have a leader", async || {
            let mut leader = None;
            for member in self.members.running() {
                if self.leads(member).await.map_err(|error| format!("{error:#}"))? {
                    leader = Some(member);
                }
            }
            leader.ok_or_else(|| "no leader".to_owned())
        })
        .await
    }

    async fn leads(&self, member: usize) -> Result<bool> {
        let mut connection = Connection::open(&self.address(member), &self.tls, Protocol::Http1).await?;
        let path = "/v3/maintenance/status".to_owned();
        let body = Bytes::from_static(b"{}");
        let call = Call { method: Method::POST, path, content_type: "application/json", body };
        let status: Value = serde_json::from_slice(&connection.succeed(call).await?)?;
        connection.succeed(Api::EtcdJson.read("none")).await?;
        Ok(status["leader"] == status["header"]["member_id"])
    }

    /// HOST:PORT of a member.
    pub(crate) fn address(&self, member: usize) -> String {
        self.members.address(member)
    }

    /// Returns the addresses, leader first, and the TLS settings that benchmark clients need to call etcd with `api`.
    pub(crate) async fn side(&self, api: Api) -> Side {
        let leader = self.leader().await;
        let addresses = (0..MEMBERS).map(|n| self.address((leader + n) % MEMBERS)).collect();
        Side { api, addresses, tls: self.tls.clone() }
    }

    /// The etcd version, for the note beside the results.
    pub(crate) fn version(&self) -> Result<String> {
        Ok(self.members.version())
    }
}
