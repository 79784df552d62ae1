//! The client side of a join, shared by hubs, members and nodes.
//!
//! Repeating a request is safe: for ten minutes, the hub grants the same identity to the same token and key.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::v1::join_service_client::JoinServiceClient;
use crate::v1::{JoinRequest, JoinResponse};

/// How long the hub may take to answer, over all attempts: longer than an election.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Delays before repeating a request, enough for a hub that is starting or electing a leader.
pub const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2)];

/// Why a join request failed.
#[derive(Debug)]
pub struct JoinFailure(Box<Status>);

impl JoinFailure {
    pub fn code(&self) -> Code {
        self.0.code()
    }

    /// Whether the hub rejected the request. Otherwise the outcome is unknown, and repeating it may succeed.
    pub fn is_refusal(&self) -> bool {
        use Code::{Aborted, Cancelled, DeadlineExceeded, Unavailable, Unknown};
        !matches!(self.code(), Unavailable | DeadlineExceeded | Cancelled | Unknown | Aborted)
    }
}

impl fmt::Display for JoinFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.0.message())
    }
}

impl Error for JoinFailure {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        // A transport error's message repeats its first cause, so that cause is skipped.
        let cause = self.0.source()?;
        if cause.to_string() == self.0.message() { cause.source() } else { Some(cause) }
    }
}

/// Sends the request, and repeats it after each of `retry_delays` while its outcome is unknown.
///
/// # Errors
/// A refusal, or the last failure.
pub async fn request(
    channel: Channel,
    request: JoinRequest,
    retry_delays: &[Duration],
) -> Result<JoinResponse, JoinFailure> {
    let mut client = JoinServiceClient::new(channel);
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut delays = retry_delays.iter();
    let mut previous_failure = None;
    loop {
        let failure = match tokio::time::timeout_at(deadline, Box::pin(client.join(request.clone()))).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => JoinFailure(Box::new(status)),
            Err(_) => {
                // After the deadline, the previous attempt's failure is reported if there is one, as it says more.
                let timeout = Status::deadline_exceeded(format!("no answer within {TIMEOUT:?}"));
                return Err(previous_failure.unwrap_or_else(|| JoinFailure(Box::new(timeout))));
            }
        };
        match delays.next() {
            Some(delay) if !failure.is_refusal() => tokio::time::sleep(*delay).await,
            _ => return Err(failure),
        }
        previous_failure = Some(failure);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use fluvial_base::reporting::causes;
    use tonic::transport::server::TcpIncoming;
    use tonic::transport::{Endpoint, Server};
    use tonic::{Request, Response};

    use super::*;
    use crate::v1::join_service_server::{JoinService, JoinServiceServer};

    /// Fails with each code in turn, then admits the caller.
    struct Failing(Mutex<std::vec::IntoIter<Code>>);

    #[tonic::async_trait]
    impl JoinService for Failing {
        async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
            match self.0.lock().unwrap().next() {
                Some(code) => Err(Status::new(code, "the reason")),
                None => Ok(Response::new(JoinResponse::default())),
            }
        }
    }

    fn listen() -> (TcpIncoming, Channel) {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = format!("http://{}", incoming.local_addr().unwrap());
        (incoming, Endpoint::from_shared(address).unwrap().connect_lazy())
    }

    async fn join_after(failures: Vec<Code>) -> Result<JoinResponse, JoinFailure> {
        let (incoming, channel) = listen();
        let service = JoinServiceServer::new(Failing(Mutex::new(failures.into_iter())));
        tokio::spawn(Server::builder().serve_with_incoming(service, incoming));
        request(channel, JoinRequest::default(), &[Duration::ZERO; 2]).await
    }

    #[tokio::test]
    async fn only_unknown_outcomes_are_retried() {
        join_after(vec![Code::Unavailable, Code::Aborted]).await.unwrap();
        assert!(!join_after(vec![Code::Unavailable; 3]).await.unwrap_err().is_refusal());
        let refused = join_after(vec![Code::Unauthenticated]).await.unwrap_err();
        assert!(refused.is_refusal());
        assert_eq!(causes::chain(&refused), "the reason");
    }

    #[tokio::test]
    async fn connection_failure_names_its_cause_once() {
        let (incoming, channel) = listen();
        drop(incoming);
        let failure = request(channel, JoinRequest::default(), &[]).await.unwrap_err();
        assert!(!failure.is_refusal());
        assert_eq!(causes::chain(&failure).matches("Connection refused").count(), 1, "{}", causes::chain(&failure));
    }
}
