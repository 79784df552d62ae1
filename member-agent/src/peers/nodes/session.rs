//! A session between the cluster agent and one node.
//!
//! Pods have sessions too. A reader pod receives its dataset and the list of nodes to read from; its cache is not
//! counted in reports. A PVC exporter receives no work, and is announced to the nodes.
//!
//! A session with a caller of another protocol number is frozen: it carries only heartbeats, the deny list and the
//! caller's report about itself. It never ends its full sync, so the caller withdraws nothing.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::compatibility::{self, PROTOCOL};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::reporting::health::Machine;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_model::caching::peer_cache::Node;
use fluvial_model::fleet::liveness::UNREACHABLE_AFTER;
use fluvial_model::protocol::desired::{CacheWork, PinnedVersion, Work};
use fluvial_model::protocol::report::{AgentReport, Report, StoredReport};
use fluvial_proto::clients::RequestStream;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as Inbound;
use fluvial_proto::v1::agent_service_server::AgentService;
use fluvial_proto::v1::hub_message::Message as Outbound;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{NodeState, Nodes};
use crate::machine::csi::Pods as _;
use crate::state::blocks;
use crate::state::ledger::{Assignment, Secrets};
use crate::state::locate::is_on_machines;

/// Outbound queue length per node.
const OUTBOUND: usize = 16;
/// Timeout for the node's hello, which must be its first message.
const HELLO: Duration = Duration::from_secs(10);
/// Send timeout, after which a node is considered dead.
const SEND_TIMEOUT: Duration = Duration::from_secs(15);
/// The minimum interval between peer list updates is this times the number of listed nodes. With 1,000 nodes that is 10
/// s, which keeps all updates together at about 10 MB/s.
const NODE_LIST_DELAY_PER_NODE: Duration = Duration::from_millis(10);
/// Poll interval for changes to the cluster's Secrets.
const SECRETS_INTERVAL: Duration = Duration::from_secs(15);
/// The size limit in bytes of the list of exported PVCs, to which any pod can add. It is a quarter of a node's message
/// size limit.
const MAX_EXPORT_LIST_BYTES: usize = 1 << 20;

/// An authenticated caller from this cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Caller {
    Node(String),
    /// A pod that reads the dataset with this uid.
    Reader(String),
    /// A PVC exporter for this namespace.
    Exporter(String),
}

/// Identifies the caller by its verified certificate. Refuses anyone who is not a node or pod of `cluster`.
fn caller<T>(cluster: &str, request: &Request<T>) -> Result<Caller, Status> {
    let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
    match peer.map(|verified| &verified.identity) {
        Some(Identity::Node { cluster: theirs, name }) if theirs == cluster => Ok(Caller::Node(name.clone())),
        Some(Identity::Reader { cluster: theirs, dataset }) if theirs == cluster => Ok(Caller::Reader(dataset.clone())),
        Some(Identity::Claims { cluster: theirs, namespace }) if theirs == cluster => {
            Ok(Caller::Exporter(namespace.clone()))
        }
        _ => Err(permission_denied(cluster)),
    }
}

/// Returns the calling node's name, rejecting other callers.
fn node<T>(cluster: &str, request: &Request<T>) -> Result<String, Status> {
    match caller(cluster, request)? {
        Caller::Node(name) => Ok(name),
        Caller::Reader(_) | Caller::Exporter(_) => Err(permission_denied(cluster)),
    }
}

fn permission_denied(cluster: &str) -> Status {
    Status::permission_denied(format!("only a node of cluster \"{cluster}\" may call this method"))
}

/// Logs a failure of the ledger, and returns a status that makes the node try again.
fn refused(error: &crate::state::ledger::Error) -> Status {
    tracing::error!(error = error as &dyn std::error::Error, "cannot send assignments to a node");
    Status::unavailable("the cluster's agent cannot use its ledger: try again")
}

#[tonic::async_trait]
impl AgentService for Nodes {
    type SessionStream = ResponseStream<v1::HubMessage>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if self.shared.ending.is_cancelled() {
            return Err(Status::unavailable("the cluster's agent is shutting down"));
        }
        let caller = caller(&self.shared.cluster, &request)?;
        let node = match &caller {
            Caller::Node(name) => name.clone(),
            Caller::Reader(dataset) => format!("a pod that reads {dataset}"),
            Caller::Exporter(namespace) => format!("a pod with claims of {namespace}"),
        };
        let (out, messages) = mpsc::channel(OUTBOUND);
        let (sent, number, seen, is_frozen, askers) = Default::default();
        let session = Session { nodes: self.clone(), caller, node, out, sent, number, seen, is_frozen, askers };
        self.shared.tasks.spawn(session.run(request.into_inner()));
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }

    async fn renew(&self, _: Request<v1::RenewRequest>) -> Result<Response<v1::RenewResponse>, Status> {
        Err(Status::unimplemented("a node gets its certificate from a hub, and a pod by joining again"))
    }

    /// Forwards the blocks from a node's scan of local folders to the hub, which nodes cannot reach.
    async fn put_blocks(
        &self,
        request: Request<Streaming<v1::Block>>,
    ) -> Result<Response<v1::PutBlocksResponse>, Status> {
        node(&self.shared.cluster, &request)?;
        let mut incoming = request.into_inner();
        let mut blocks = Vec::new();
        let mut bytes = 0;
        while let Some(block) = incoming.message().await? {
            if blocks.len() == blocks::BLOCKS_PER_CALL || bytes >= blocks::BYTES_PER_CALL {
                return Err(Status::invalid_argument("too many blocks in one call"));
            }
            bytes += block.data.len();
            blocks.push(block);
        }
        let put = async |mut hub: blocks::Client| hub.put_blocks(RequestStream::new(tokio_stream::iter(blocks))).await;
        self.shared.link.call("pass blocks on", put).await.map_err(Status::from)
    }

    async fn missing_blocks(&self, request: Request<v1::BlockNames>) -> Result<Response<v1::BlockNames>, Status> {
        node(&self.shared.cluster, &request)?;
        let names = request.into_inner();
        let ask = async |mut hub: blocks::Client| hub.missing_blocks(names).await;
        self.shared.link.call("ask for missing blocks", ask).await.map_err(Status::from)
    }

    async fn find_undescribed(&self, _: Request<v1::DatasetNames>) -> Result<Response<v1::DatasetNames>, Status> {
        Err(Status::unimplemented("only a cluster's agent describes datasets"))
    }

    async fn offer(&self, _: Request<v1::Offering>) -> Result<Response<v1::Taken>, Status> {
        Err(Status::unimplemented("only a cluster's agent can register datasets"))
    }

    async fn offer_operation(
        &self,
        _: Request<v1::OperationOffering>,
    ) -> Result<Response<v1::OperationStanding>, Status> {
        Err(Status::unimplemented("only a cluster's agent can register operations"))
    }

    async fn keep_offers(&self, _: Request<v1::Offered>) -> Result<Response<v1::KeptOffers>, Status> {
        Err(Status::unimplemented("only a cluster's agent can register datasets"))
    }

    async fn report_usage(&self, request: Request<v1::UsageReport>) -> Result<Response<v1::UsageStored>, Status> {
        // A reader pod may report only the usage of its own dataset.
        let only = match caller(&self.shared.cluster, &request)? {
            Caller::Node(_) => None,
            Caller::Reader(dataset) => Some(dataset),
            Caller::Exporter(_) => return Err(permission_denied(&self.shared.cluster)),
        };
        self.shared.meter.receive(request.get_ref(), only.as_deref()).await?;
        Ok(Response::new(v1::UsageStored {}))
    }

    async fn admit_node(&self, _: Request<v1::AdmitNodeRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        Err(Status::unimplemented("only a cluster's agent can admit nodes"))
    }

    async fn find_mounted_paths(
        &self,
        request: Request<v1::MountedPathsRequest>,
    ) -> Result<Response<v1::MountedPaths>, Status> {
        let name = node(&self.shared.cluster, &request)?;
        let Some(kubernetes) = &self.shared.kubernetes else {
            return Err(Status::unimplemented("this agent has no Kubernetes cluster"));
        };
        kubernetes.mounted_paths(&name, request.into_inner()).await.map(Response::new)
    }

    async fn find_range_hashes(
        &self,
        request: Request<v1::RangeHashesRequest>,
    ) -> Result<Response<v1::RangeHashes>, Status> {
        caller(&self.shared.cluster, &request)?;
        Ok(Response::new(
            blocks::range_hashes_for_node(&self.shared.link, &self.shared.blocks, request.into_inner()).await,
        ))
    }

    /// Returns the requested manifest blocks to a node or pod. Blocks that this agent lacks are fetched from the hub.
    async fn get_block(&self, request: Request<v1::BlockRequest>) -> Result<Response<v1::Block>, Status> {
        caller(&self.shared.cluster, &request)?;
        let v1::BlockRequest { hash: name, more: more_names } = request.into_inner();
        let parse_hash = |name: &Bytes| {
            name[..]
                .try_into()
                .map(BlockHash::from_bytes)
                .map_err(|_| Status::invalid_argument("a block's name must be 32 bytes"))
        };
        let more_hashes = more_names.iter().map(parse_hash).collect::<Result<_, _>>()?;
        let fetch_result =
            blocks::fetch_with(&self.shared.link, &self.shared.blocks, parse_hash(&name)?, more_hashes).await;
        let (data, more_blocks) =
            fetch_result.map_err(|error| Status::unavailable(fluvial_base::reporting::causes::chain(&error)))?;
        Ok(Response::new(v1::Block { hash: name, data, more: more_blocks, ..v1::Block::default() }))
    }
}

/// Which assignments are checked for updates to send.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Changes,
    /// The changed assignments and all scans, because a different node may now be responsible for scanning a folder.
    ChangesAndScans,
    /// All assignments, because their Secrets may have changed.
    All,
}

struct Session {
    nodes: Nodes,
    caller: Caller,
    /// The node name, or a description of the pod.
    node: String,
    out: mpsc::Sender<Result<v1::HubMessage, Status>>,
    /// The generation and secrets last sent, by assignment id. `None` for the secrets marks an assignment that could
    /// not be sent in this session; the node may still have it from an earlier one.
    sent: HashMap<String, (u64, Option<Secrets>)>,
    number: u64,
    /// The ledger cursor up to which changes have been sent.
    seen: u64,
    /// Whether the caller has another protocol number.
    is_frozen: bool,
    /// The channels that wait for the node's description of its machine.
    askers: Vec<mpsc::Sender<Machine>>,
}

impl Session {
    /// Serves the session, sends the caller the error that has ended it, if any, and then deregisters the caller.
    async fn run(mut self, inbound: Streaming<v1::AgentMessage>) {
        let ended = Box::pin(self.serve(inbound)).await;
        if let Err(status) = ended {
            tracing::info!(node = self.node, why = status.message(), "node session ended");
            // An error is ignored, because the end of the stream also tells the node that the session is over.
            let _ = self.out.send_timeout(Err(status), Duration::from_secs(1)).await;
        }
        self.leave().await;
    }

    /// Greets a node or pod, sends it all its assignments, and then keeps it up to date until the session ends.
    async fn serve(&mut self, mut inbound: Streaming<v1::AgentMessage>) -> Result<(), Status> {
        // Receive the hello, and register the caller.
        let first_message = tokio::time::timeout(HELLO, inbound.message()).await;
        let Ok(Ok(Some(v1::AgentMessage { message: Some(Inbound::Hello(hello)) }))) = first_message else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };
        let report = read_report(&hello.agent_report)?;
        let shared = self.nodes.shared.clone();
        if hello.newest_epoch > 0 && shared.ledger.position().epoch == 0 {
            // This agent's ledger is still empty, while the node has assignments from earlier. Refuse the session, so
            // that the node keeps serving them.
            return Err(Status::unavailable("the cluster's agent has not heard from a hub since it started"));
        }
        if let Some(mismatch) = compatibility::mismatch("the cluster's agent", &self.node, report.protocol) {
            tracing::warn!(node = self.node, "a session carries no work: {mismatch}");
        }
        self.is_frozen = report.protocol != PROTOCOL;
        self.enter(report)?;

        // Subscribe before anything is sent, so that no change is missed while the first messages go out.
        let mut ledger_changes = shared.ledger.changes();
        let mut node_list = shared.sharing.subscribe();
        let mut unmet_rules = shared.workers.as_ref().map(|workers| workers.subscribe_unmet());
        let mut denials = shared.denied.changed();
        // This makes the loop below send the current denials immediately.
        denials.mark_changed();
        let mut machine_questions = shared.machine_questions.subscribe();
        let position = shared.ledger.position();
        // Pass on the hub's epoch, because nodes compare the generations of assignments only within one epoch.
        self.publish(Outbound::Welcome(v1::Welcome {
            epoch: position.epoch,
            full: true,
            hubs: Vec::new(),
            recovering: false,
            protocol: PROTOCOL,
        }))
        .await?;
        tracing::info!(node = self.node, "session established with a node");
        if !self.is_frozen {
            // Send the peer list before any cache assignment.
            self.send_node_list(&mut node_list).await?;
            self.assign(Scope::All).await?;
            // The node drops every assignment that a full sync has not mentioned, so name those that could not be sent.
            let withheld_ids = self.withheld();
            self.publish(Outbound::Synced(v1::Synced { revision: position.cursor, kept: withheld_ids })).await?;
        } else if self.is_node() {
            self.nodes.remerge_reports(self.nodes.caches_and_loads()).await.map_err(|error| refused(&error))?;
        }
        let mut node_list_sent_at = Instant::now();

        // From now on, send each change as it happens, and handle the caller's messages.
        let mut secrets_poll = tokio::time::interval_at(Instant::now() + SECRETS_INTERVAL, SECRETS_INTERVAL);
        let silence_timeout = tokio::time::sleep(UNREACHABLE_AFTER);
        tokio::pin!(silence_timeout);
        loop {
            tokio::select! {
                () = shared.ending.cancelled() => return Err(Status::unavailable("the cluster's agent is shutting down")),
                received = inbound.message() => {
                    let Ok(Some(received)) = received else { return Ok(()) };
                    silence_timeout.as_mut().reset(Instant::now() + UNREACHABLE_AFTER);
                    if let Some(received) = received.message {
                        self.receive(received).await?;
                    }
                }
                () = &mut silence_timeout => return Err(Status::deadline_exceeded("the node stopped responding")),
                Ok(()) = ledger_changes.changed(), if !self.is_frozen => {
                    self.assign(Scope::Changes).await?;
                }
                // The cluster's Secrets change without any change to the ledger, so they are polled.
                _ = secrets_poll.tick(), if !self.is_frozen && shared.kubernetes.is_some() => {
                    self.assign(Scope::All).await?;
                }
                Ok(()) = node_list_due(&mut node_list, node_list_sent_at), if !self.is_frozen => {
                    self.send_node_list(&mut node_list).await?;
                    node_list_sent_at = Instant::now();
                    self.assign(Scope::ChangesAndScans).await?;
                }
                Some(Ok(())) = async { Some(unmet_rules.as_mut()?.changed().await) }, if !self.is_frozen => {
                    self.assign(Scope::ChangesAndScans).await?;
                }
                Ok(asker) = machine_questions.recv(), if !self.is_frozen && self.is_node() => {
                    self.askers.retain(|earlier| !earlier.is_closed());
                    self.askers.push(asker);
                    let question = Some(v1::ask::Question::DescribeMachine(v1::DescribeMachine {}));
                    self.publish(Outbound::Ask(v1::Ask { id: 0, question })).await?;
                }
                Ok(()) = denials.changed() => {
                    self.publish(Outbound::Denied(shared.denied.to_wire())).await?;
                }
            }
        }
    }

    /// The ids of the assignments that could not be sent in this session.
    fn withheld(&self) -> Vec<String> {
        self.sent.iter().filter(|(_, (_, secrets))| secrets.is_none()).map(|(id, _)| id.clone()).collect()
    }

    fn is_node(&self) -> bool {
        matches!(self.caller, Caller::Node(_))
    }

    /// Registers the caller. Fails if another machine uses the node's name, or too many PVCs are exported.
    fn enter(&mut self, report: AgentReport) -> Result<(), Status> {
        let mut table = self.nodes.table();
        table.sessions += 1;
        self.number = table.sessions;
        match &self.caller {
            Caller::Reader(uid) => {
                table.readers.insert(self.number, uid.clone());
                return Ok(());
            }
            Caller::Exporter(namespace) => {
                let claims = report.claims.iter().map(|claim| format!("{namespace}/{claim}")).collect();
                // A frozen exporter is listed too, so that a read from it fails with the advice to upgrade.
                let exporter =
                    Node { name: report.address.clone(), address: report.address, claims, ..Node::default() };
                let bytes_in_list =
                    |node: &Node| node.address.len() + node.claims.iter().map(String::len).sum::<usize>();
                let list_bytes: usize = table.exporters.values().chain([&exporter]).map(bytes_in_list).sum();
                if list_bytes > MAX_EXPORT_LIST_BYTES {
                    let message = "the cluster's pods export more claims than fit in the node list";
                    return Err(Status::resource_exhausted(message));
                }
                table.exporters.insert(self.number, exporter);
            }
            Caller::Node(name) => {
                if table.nodes.get(name).is_some_and(|state| state.report.instance != report.instance) {
                    return Err(Status::already_exists(format!(
                        "another machine is node \"{name}\" of this cluster: give each node a unique name"
                    )));
                }
                let state = NodeState { session: self.number, report, reports: HashMap::new() };
                table.nodes.insert(name.clone(), state);
                table.disconnected.remove(name);
                table.find_holders();
            }
        }
        drop(table);
        self.nodes.share();
        self.nodes.shared.changed.send_modify(|changes| *changes += 1);
        Ok(())
    }

    /// Deregisters the caller, unless a newer session has replaced this one.
    async fn leave(&self) {
        let affected_ids = {
            let mut table = self.nodes.table();
            if table.readers.remove(&self.number).is_some() {
                drop(table);
                self.nodes.shared.changed.send_modify(|changes| *changes += 1);
                return;
            }
            if table.exporters.remove(&self.number).is_some() {
                drop(table);
                self.nodes.share();
                return;
            }
            if table.nodes.get(&self.node).is_none_or(|state| state.session != self.number) {
                return;
            }
            table.record_disconnection(&self.node);
            table.nodes.remove(&self.node).map(|state| state.reports.into_keys().collect::<Vec<_>>())
        };
        self.nodes.share();
        let affected_ids = if self.is_frozen {
            self.nodes.caches_and_loads()
        } else {
            [affected_ids.unwrap_or_default(), self.nodes.loads()].concat()
        };
        if let Err(error) = self.nodes.remerge_reports(affected_ids).await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to record a node's disconnection");
        }
    }

    async fn publish(&self, message: Outbound) -> Result<(), Status> {
        let message = Ok(v1::HubMessage { message: Some(message) });
        self.out
            .send_timeout(message, SEND_TIMEOUT)
            .await
            .map_err(|_| Status::deadline_exceeded("the node is not accepting messages"))
    }

    /// Sends the caller the part of the peer list that it may see.
    async fn send_node_list(&self, sharing: &mut watch::Receiver<Vec<Node>>) -> Result<(), Status> {
        // Pods must not see other namespaces' PVCs.
        let is_visible = |node: &&Node| match self.caller {
            Caller::Node(_) => true,
            Caller::Reader(_) => node.claims.is_empty(),
            Caller::Exporter(_) => false,
        };
        let nodes = serde_json::to_vec(&sharing.borrow_and_update().iter().filter(is_visible).collect::<Vec<_>>());
        let nodes = nodes.map_err(|error| Status::internal(error.to_string()))?;
        self.publish(Outbound::Nodes(nodes.into())).await
    }

    /// Returns the form of an assignment that this session's node or pod should receive, or `None` if it should not
    /// have it.
    fn part(&self, assignment: &Assignment) -> Option<Assignment> {
        // A non-caching cluster agent keeps an unassigned cache until it has no readers, so its nodes keep it too.
        let is_kept = !self.nodes.shared.caches && matches!(assignment.work, Work::Cache(_) | Work::Engine(_));
        if assignment.unassigned && !is_kept {
            return None;
        }
        match &self.caller {
            Caller::Node(name) => {
                involves_node(&assignment.work, name, &self.nodes).then(|| node_assignment(assignment))
            }
            Caller::Reader(uid) => reader_assignment(assignment, uid),
            Caller::Exporter(_) => None,
        }
    }

    /// Sends the node or pod the assignments in `scope` that have changed, and withdraws those that it should no longer
    /// have.
    async fn assign(&mut self, scope: Scope) -> Result<(), Status> {
        let ledger = self.nodes.shared.ledger.clone();
        let mut changes = ledger.changed_since(if scope == Scope::All { 0 } else { self.seen });
        self.seen = changes.sequence;
        if scope == Scope::ChangesAndScans {
            changes.entries.extend(ledger.with_prefix("scan/"));
        }

        // Sort the assignments into those to withdraw and those to send.
        let is_forgotten = |id: &&String| changes.forgotten && ledger.entry(id).is_none();
        let mut ids_to_withdraw: Vec<String> = self.sent.keys().filter(is_forgotten).cloned().collect();
        let mut assignments_to_send = Vec::new();
        for entry in changes.entries {
            match self.part(&entry.assignment) {
                Some(part) => assignments_to_send.push(part),
                None => ids_to_withdraw.push(entry.assignment.id.clone()),
            }
        }
        for id in ids_to_withdraw {
            if let Some((generation, _)) = self.sent.remove(&id) {
                self.publish(Outbound::Withdraw(v1::Withdraw { id, generation })).await?;
            }
        }
        for Assignment { id, generation, work, mut secrets, .. } in assignments_to_send {
            // Record the id even if nothing is sent below. The node may have the assignment from an earlier session,
            // and must then keep it until it is withdrawn.
            self.sent.entry(id.clone()).or_insert((generation, None));
            // After a restart of this agent, the secret values are missing until the hub has sent them again.
            if secrets.are_lost() {
                continue;
            }
            // An engine's template holds commands that the node would run, so only the cluster's own is passed on.
            if self.nodes.shared.kubernetes.as_ref().is_some_and(|kubernetes| kubernetes.has_foreign_template(&work)) {
                continue;
            }
            // Add the values of the cluster's own Secrets.
            if self.is_node()
                && let Some(kubernetes) = &self.nodes.shared.kubernetes
                && let Err(problem) = kubernetes.complete(&work, &mut secrets).await
            {
                // The node keeps the assignment that it got before. This one is tried again when the Secrets are next
                // polled.
                tracing::warn!(id, node = self.node, reason = problem.reason.as_str(), "{}", problem.message);
                continue;
            }
            // Send the assignment, unless this generation with these secrets was sent already.
            let generation_and_secrets = (generation, Some(secrets.clone()));
            if self.sent.get(&id) == Some(&generation_and_secrets) {
                continue;
            }
            let work = work.to_json().map(String::into_bytes).map_err(|error| Status::internal(error.to_string()))?;
            let assign =
                v1::Assign { id: id.clone(), generation, work: work.into(), secrets: secrets.0.into_iter().collect() };
            if !assign.fits_in_a_message() {
                tracing::warn!(
                    id,
                    node = self.node,
                    "an assignment is not sent: with its Secrets it has more than 4 MiB"
                );
                continue;
            }
            self.sent.insert(id, generation_and_secrets);
            self.publish(Outbound::Assign(assign)).await?;
        }
        Ok(())
    }

    /// Handles one message from a node or pod. The reports of a pod are acknowledged, but not stored.
    async fn receive(&mut self, message: Inbound) -> Result<(), Status> {
        match message {
            Inbound::Heartbeat(heartbeat) => self.publish(Outbound::Heartbeat(heartbeat)).await?,
            Inbound::AgentReport(_) if !self.is_node() => {}
            // Without an acknowledgement, the caller sends the report again after its upgrade.
            Inbound::Report(_) if self.is_frozen => {}
            Inbound::Report(v1::WorkReport { id, generation, .. }) if !self.is_node() => {
                self.publish(Outbound::ReportStored(v1::Ack { id, generation, refused: String::new() })).await?;
            }
            Inbound::AgentReport(report) => {
                let report = read_report(&report)?;
                if let Some(state) = self.nodes.table().nodes.get_mut(&self.node) {
                    state.report = report;
                }
                self.nodes.share();
                self.nodes.shared.changed.send_modify(|changes| *changes += 1);
            }
            Inbound::Report(v1::WorkReport { id, generation, sequence, report }) => {
                let report = Report::from_json(&report)
                    .map_err(|error| Status::invalid_argument(format!("a report cannot be read: {error}")))?;
                if let Some(state) = self.nodes.table().nodes.get_mut(&self.node) {
                    state.reports.insert(id.clone(), StoredReport { generation, sequence, report });
                }
                self.nodes.remerge_reports(vec![id.clone()]).await.map_err(|error| refused(&error))?;
                let stored = v1::Ack { id, generation, refused: String::new() };
                self.publish(Outbound::ReportStored(stored)).await?;
            }
            Inbound::Ack(ack) if !ack.refused.is_empty() => {
                tracing::warn!(node = self.node, id = ack.id, why = ack.refused, "a node refused an assignment");
            }
            Inbound::Reply(reply) => {
                // Ignore a reply that does not describe a machine, such as that of a busy node.
                if let Ok(machine) = serde_json::from_slice::<Machine>(&reply.data) {
                    let machine = Machine { name: self.node.clone(), ..machine.received_at(jiff::Timestamp::now()) };
                    for asker in self.askers.drain(..) {
                        let _ = asker.try_send(machine.clone());
                    }
                }
            }
            Inbound::Ack(_) => {}
            Inbound::Hello(_) => return Err(Status::invalid_argument("a second hello")),
        }
        Ok(())
    }
}

/// Waits until the peer list has changed and the rate limit allows resending it.
async fn node_list_due(
    list: &mut watch::Receiver<Vec<Node>>,
    last_sent: Instant,
) -> Result<(), watch::error::RecvError> {
    let count = u32::try_from(list.borrow().len()).unwrap_or(u32::MAX);
    tokio::time::sleep_until(last_sent + NODE_LIST_DELAY_PER_NODE * count).await;
    list.changed().await
}

fn read_report(json: &[u8]) -> Result<AgentReport, Status> {
    AgentReport::from_json(json)
        .map_err(|error| Status::invalid_argument(format!("the node's report cannot be read: {error}")))
}

/// Builds a reader pod's copy of the cache assignment for dataset `uid`: its versions, without sources or credentials,
/// because the pod reads from the nodes. It keeps the quota, which the owners of ranges depend on. `None` for
/// any other assignment.
fn reader_assignment(assignment: &Assignment, uid: &str) -> Option<Assignment> {
    match &assignment.work {
        Work::Cache(cache) if cache.dataset.uid == uid => {
            let replicas = cache.replicas.filter(|replicas| *replicas > 0);
            let without_sources = |version: &PinnedVersion| PinnedVersion {
                sources: Vec::new(),
                fallbacks: Vec::new(),
                relayed: None,
                cheaper_cache: None,
                through_nodes: true,
                paths: Vec::new(),
                on_demand: true,
                ..version.clone()
            };
            let reader_work = CacheWork {
                versions: cache.versions.iter().map(without_sources).collect(),
                sources: Vec::new(),
                fallbacks: Vec::new(),
                paths: Vec::new(),
                pinned: false,
                on_demand: true,
                replicas,
                external: None,
                write_targets: Vec::new(),
                read_only_paths: Vec::new(),
                hold: None,
                relayed: None,
                cheaper_cache: None,
                ..cache.clone()
            };
            Some(node_assignment(&Assignment {
                work: Work::Cache(reader_work),
                secrets: Secrets::default(),
                ..assignment.clone()
            }))
        }
        _ => None,
    }
}

/// The assignment as it is sent to a node. The fields that only the cluster's agent acts on are cleared.
fn node_assignment(assignment: &Assignment) -> Assignment {
    let mut own = assignment.clone();
    if let Work::Cache(cache) = &mut own.work {
        cache.unreadable.clear();
        cache.probes.clear();
        cache.outdated.clear();
        cache.read_only_reason.clear();
        cache.notices.clear();
        cache.released = false;
        cache.versions.iter_mut().for_each(|version| version.released = false);
    }
    own
}

/// Whether the work involves this node.
fn involves_node(work: &Work, node: &str, nodes: &Nodes) -> bool {
    match work.underlying() {
        Work::Cache(_) | Work::Engine(_) => true,
        // Fluid performs the loads of the datasets that it serves.
        Work::Load(load) => !load.served_by_fluid,
        Work::Mount(mount) => mount.node == node,
        Work::Scan(scan) => is_on_machines(scan) && nodes.scanner(scan).is_some_and(|scanner| scanner == node),
        Work::Migrate(_)
        | Work::Contents(_)
        | Work::Process(_)
        | Work::Paused(_)
        | Work::Remove(_)
        | Work::Keep(_)
        | Work::Claim(_)
        | Work::Watch(_)
        | Work::Serve(_)
        | Work::Leave(_)
        | Work::Backup(_)
        | Work::Restore(_)
        | Work::Repository(_) => false,
    }
}

#[cfg(test)]
mod tests;
