//! Carries any number of requests at once over one stream, and matches the responses to them.
//!
//! If a server has open requests and answers none of them for [`SILENCE`], the channel is closed and they all fail.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufWriter};
use tokio::sync::{mpsc, oneshot};

use super::error::{Error, Result};
use super::wire::{Answer, Call, Request, Response, VERSION};
use crate::backend::transport::http::Watchdog;

const SILENCE: Duration = Duration::from_secs(60);
/// How many requests may wait to be sent.
const QUEUE: usize = 16;
/// The largest packet that is accepted: four times the limit of OpenSSH.
const MAX_PACKET: u32 = 1 << 20;

type Queued = (Request, oneshot::Sender<Response>);

/// A handle for sending SFTP requests over one stream. The stream is closed when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Channel {
    queue: mpsc::Sender<Queued>,
    failure: Arc<OnceLock<Error>>,
}

impl Channel {
    /// Negotiates the SFTP version, and starts the task that serves `stream`. Returns the channel and the server's
    /// greeting. `transport` is kept alive as long as the stream.
    pub(super) async fn start(
        mut stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        transport: impl Send + 'static,
    ) -> Result<(Self, Response)> {
        stream.write_all(&Request::new(Call::Init).finish(VERSION)).await?;
        stream.flush().await?;
        let greeting = receive(&mut stream).await?.of_type(Answer::Version)?;
        if greeting.id != VERSION {
            return Err(Error::Unusable(format!("the server speaks SFTP version {}, not {VERSION}", greeting.id)));
        }
        let (queue, mut queued) = mpsc::channel(QUEUE);
        let channel = Self { queue, failure: Arc::default() };
        let failure = channel.failure.clone();
        fluvial_runtime::spawn(async move {
            let waiting = Mutex::default();
            if let Err(error) = carry(stream, &mut queued, &waiting).await {
                failure.get_or_init(|| error);
            }
            // The queue is dropped first, so that a caller who retries finds the channel closed.
            drop((queued, waiting, transport));
        });
        Ok((channel, greeting))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    /// Sends a request, and waits for a response of the `expected` type.
    pub(super) async fn call(&self, request: Request, expected: Answer) -> Result<Response> {
        self.send(request, expected).await?.await
    }

    /// Queues a request behind the earlier ones, and returns a future for its response.
    pub(super) async fn send(
        &self,
        request: Request,
        expected: Answer,
    ) -> Result<impl Future<Output = Result<Response>>> {
        let lost =
            move || self.failure.get().cloned().unwrap_or_else(|| Error::Lost("the connection was closed".into()));
        let (sender, response) = oneshot::channel();
        self.queue.send((request, sender)).await.map_err(|_| lost())?;
        Ok(async move { response.await.map_err(|_| lost())?.of_type(expected) })
    }
}

/// Reads one length-prefixed packet from the server.
async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Result<Response> {
    let length = stream.read_u32().await?;
    if length > MAX_PACKET {
        let why = "the server sent something other than SFTP; see that the user's shell prints nothing at login";
        return Err(Error::Unusable(why.to_owned()));
    }
    let mut packet = vec![0; length as usize];
    stream.read_exact(&mut packet).await?;
    Response::new(packet.into())
}

/// Sends the queued requests and delivers their responses, until the queue closes, the stream fails or the server stays
/// silent for too long.
async fn carry(
    stream: impl AsyncRead + AsyncWrite,
    request_queue: &mut mpsc::Receiver<Queued>,
    responders: &Mutex<HashMap<u32, oneshot::Sender<Response>>>,
) -> Result<()> {
    let (mut reader, writer) = tokio::io::split(stream);
    let watchdog = Watchdog::default();
    let open_requests = || responders.locked();
    let send_requests = async {
        let mut writer = BufWriter::new(writer);
        let mut id = 0_u32;
        while let Some((request, sender)) = request_queue.recv().await {
            id = id.wrapping_add(1);
            // Idle time does not count as silence, so restart the timeout with the first open request.
            if open_requests().is_empty() {
                watchdog.progress();
            }
            open_requests().insert(id, sender);
            writer.write_all(&request.finish(id)).await?;
            if request_queue.is_empty() {
                writer.flush().await?;
            }
        }
        Ok(())
    };
    let deliver_responses = async {
        loop {
            let response = receive(&mut reader).await?;
            if let Some(sender) = open_requests().remove(&response.id) {
                watchdog.progress();
                // A failed send is ignored, because it only means that the caller has stopped waiting.
                let _ = sender.send(response);
            }
        }
    };
    // Ends when the server has been silent for too long while requests are open.
    let detect_silence = async {
        watchdog.stalled(SILENCE).await;
        while open_requests().is_empty() {
            watchdog.stalled(SILENCE).await;
        }
    };
    tokio::select! {
        sent = send_requests => sent,
        failed = deliver_responses => Result::<Infallible>::map(failed, drop),
        () = detect_silence => Err(Error::Lost(format!("timed out after {} s without an answer", SILENCE.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    async fn started() -> (Channel, DuplexStream) {
        let (client, mut server) = duplex(1024);
        server.write_all(&[0, 0, 0, 5, 2, 0, 0, 0, 3]).await.unwrap();
        let (channel, _) = Channel::start(client, ()).await.unwrap();
        receive(&mut server).await.unwrap();
        (channel, server)
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_wait_for_each_other_and_may_be_answered_in_any_order() {
        let (channel, mut server) = started().await;
        let call = || channel.call(Request::new(Call::Remove), Answer::Status);
        let serve = async {
            let first = receive(&mut server).await.unwrap().id;
            let second = receive(&mut server).await.unwrap().id;
            for (id, code) in [(second, 2), (first, 0)] {
                server.write_all(&[0, 0, 0, 9, 101, 0, 0, 0, id as u8, 0, 0, 0, code]).await.unwrap();
            }
        };
        assert!(matches!(futures::join!(call(), call(), serve), (Ok(_), Err(Error::NotFound), ())));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_a_channel_only_while_a_request_is_open() {
        let (channel, _server) = started().await;
        tokio::time::sleep(SILENCE.mul_f64(3.5)).await;
        let start = tokio::time::Instant::now();
        let answer = channel.call(Request::new(Call::Remove), Answer::Status).await;
        assert!(matches!(answer, Err(Error::Lost(why)) if why.contains("timed out")));
        assert!(channel.is_closed() && start.elapsed() == SILENCE);
    }
}
