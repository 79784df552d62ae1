//! ⑤ The requests to one other node, and whether it is alive.
//!
//! A node sends heartbeats while it fetches a range, so a slow source is no reason to give up on it. One from which
//! nothing arrives for most of a second counts as silent, until it answers a ping in the background.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_engine::{Served, SharedRange};
use fluvial_proto::clients::ShareServiceClient;
use fluvial_proto::v1;
use futures::FutureExt as _;
use tokio::sync::Semaphore;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Silence is counted in ticks, so that a pause of this process is not taken for one of the other.
const TICK: Duration = Duration::from_millis(100);
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long a silent node is pinged. By then the node list has lost a dead one.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// The most requests at a time to the node as an owner, and as many for cached bytes. Together they are fewer than the
/// streams of a connection, so that neither kind waits for the other.
const REQUESTS: usize = 24;

/// What a node is asked as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AskedAs {
    /// It fetches what it lacks.
    Owner,
    /// It sends only cached bytes.
    Holder,
    /// Like `Holder`, for bytes that the source has lost. It is asked even while it is silent.
    LastHolder,
}

impl AskedAs {
    /// How many ticks of silence end a request, and how long it may take in all.
    const fn patience(self) -> (u32, Duration) {
        match self {
            Self::Owner => (8, Duration::from_secs(60)),
            Self::Holder => (8, Duration::from_secs(10)),
            Self::LastHolder => (50, Duration::from_secs(30)),
        }
    }
}

/// Whether an error comes from the connection or from a node that serves nobody, and not from the range.
pub(super) fn is_unresponsive(status: &Status) -> bool {
    [Code::Unavailable, Code::Unknown, Code::Internal, Code::DeadlineExceeded, Code::PermissionDenied]
        .contains(&status.code())
}

/// Another node, at one address.
pub(super) struct Neighbour {
    name: String,
    pub(super) address: String,
    pub(super) channel: Channel,
    /// The number of messages that have arrived, for any request.
    heard: AtomicU64,
    is_silent: AtomicBool,
    owner_turns: Semaphore,
    holder_turns: Semaphore,
}

impl Neighbour {
    pub(super) fn new(name: &str, address: &str, channel: Channel) -> Self {
        Self {
            name: name.to_owned(),
            address: address.to_owned(),
            channel,
            heard: AtomicU64::new(0),
            is_silent: AtomicBool::new(false),
            owner_turns: Semaphore::new(REQUESTS),
            holder_turns: Semaphore::new(REQUESTS),
        }
    }

    pub(super) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// Requests a range, which must lie in its file.
    pub(super) async fn read(self: Arc<Self>, range: &SharedRange, asked_as: AskedAs) -> Result<Served, Status> {
        let turns = if asked_as == AskedAs::Owner { &self.owner_turns } else { &self.holder_turns };
        let _turn = turns.acquire().await;
        if asked_as != AskedAs::LastHolder && self.is_silent() {
            return Err(Status::unavailable("it is not responding"));
        }
        let request = v1::ReadSharedRequest {
            uid: range.uid.clone(),
            root: range.root.to_string(),
            path: range.path.to_string(),
            tag: range.tag.clone().unwrap_or_default(),
            offset: range.offset,
            length: range.length,
            size: range.size,
            mtime_ns: range.mtime_ns,
            digest: range.digest.map(|digest| Bytes::copy_from_slice(digest.as_bytes())).unwrap_or_default(),
            cached_only: asked_as != AskedAs::Owner,
        };
        let (ticks, timeout) = asked_as.patience();
        let outcome = tokio::select! {
            biased;
            outcome = self.receive(request.clone()).boxed() => outcome,
            () = self.until_quiet(ticks) => {
                Err(Status::deadline_exceeded(format!("no answer within {:?}", TICK * ticks)))
            }
            () = tokio::time::sleep(timeout) => Err(Status::aborted(format!("no data within {timeout:?}"))),
        };
        if let Err(status) = &outcome
            && is_unresponsive(status)
            && !self.is_silent.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(node = self.name, why = status.message(), "a node is passed over until it answers again");
            let ping = v1::ReadSharedRequest { length: 0, cached_only: true, ..request };
            fluvial_runtime::spawn(self.clone().ping_until_alive(ping));
        }
        outcome
    }

    async fn until_quiet(&self, ticks: u32) {
        let mut heard = self.heard.load(Ordering::Relaxed);
        let mut quiet_ticks = 0;
        while quiet_ticks < ticks {
            tokio::time::sleep(TICK).await;
            let before = std::mem::replace(&mut heard, self.heard.load(Ordering::Relaxed));
            quiet_ticks = if heard == before { quiet_ticks + 1 } else { 0 };
        }
    }

    async fn ping_until_alive(self: Arc<Self>, ping: v1::ReadSharedRequest) {
        let answered = async {
            while self.receive(ping.clone()).boxed().await.is_err_and(|status| is_unresponsive(&status)) {
                tokio::time::sleep(PING_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(MAX_SILENCE, answered).await;
        self.is_silent.store(false, Ordering::Relaxed);
    }

    /// Sends a request, and collects its chunks.
    async fn receive(&self, request: v1::ReadSharedRequest) -> Result<Served, Status> {
        let length = usize::try_from(request.length).unwrap_or(usize::MAX);
        let mut client = ShareServiceClient::new(self.channel.clone());
        let mut chunks = client.read_shared(request).await?.into_inner();
        let mut data = BytesMut::new();
        let mut tag = None;
        loop {
            self.heard.fetch_add(1, Ordering::Relaxed);
            let Some(chunk) = chunks.message().await? else { break };
            if data.len() + chunk.data.len() > length {
                return Err(Status::data_loss("received more bytes than were asked for"));
            }
            if !chunk.data.is_empty() {
                data.reserve(length - data.len());
                data.extend_from_slice(&chunk.data);
            }
            if !chunk.tag.is_empty() {
                tag = Some(chunk.tag);
            }
        }
        if data.len() < length {
            return Err(Status::aborted("received fewer bytes than were asked for"));
        }
        Ok(Served { data: data.freeze(), tag })
    }
}
