//! Detects that a route to another agent (a *line*) has gone silent, and then ends all connections that use it.
//!
//! Timeouts of HTTP/2 pings cannot do that: on a slow line, the answer to a ping queues behind megabytes of data, and
//! on a dead one each connection would find out by itself. So pings only make the other agent send something, and any
//! byte on any connection shows that the line works.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// How often a connection that receives nothing asks for a sign of life.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(5);
/// A line is cut if none of its connections has received a byte for this long.
const LINE_SILENCE: Duration = Duration::from_secs(15);
/// One connection is dead if it has received nothing for this long, whatever the others do.
const CONNECTION_SILENCE: Duration = Duration::from_secs(60);

/// One route to another agent: the direct one, or the one through a hub. Clones share state.
#[derive(Clone)]
pub(super) struct Line(Arc<Mutex<State>>);

struct State {
    last_heard: Instant,
    /// How often the line was cut. A connection from before the last cut is dead.
    cuts: u64,
    /// Whether the line was cut because of silence, and no connection has been made since.
    is_cut: bool,
}

impl Line {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State { last_heard: Instant::now(), cuts: 0, is_cut: false })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.locked()
    }

    pub(super) fn is_cut(&self) -> bool {
        self.state().is_cut
    }

    /// Wraps a new connection so that its reads fail after a long silence, and marks this route as working again.
    pub(super) fn watch<T>(&self, inner: T) -> Watched<T> {
        let now = Instant::now();
        let mut state = self.state();
        state.last_heard = now;
        state.is_cut = false;
        let timer = Box::pin(tokio::time::sleep(LINE_SILENCE));
        Watched { inner, line: self.clone(), cuts: state.cuts, last_heard: now, timer }
    }
}

/// A connection whose reads fail once it or its line has been silent for too long.
pub(super) struct Watched<T> {
    inner: T,
    line: Line,
    cuts: u64,
    last_heard: Instant,
    timer: Pin<Box<Sleep>>,
}

impl<T> Watched<T> {
    /// Returns when to check for silence again, or an error if the connection or its line (the route to the other
    /// agent) has been silent for too long.
    ///
    /// A silent line is marked as cut, which fails all its connections.
    fn deadline(&self) -> io::Result<Instant> {
        let silent = |time| io::Error::new(io::ErrorKind::TimedOut, format!("the other agent was silent for {time:?}"));
        let now = Instant::now();
        let mut line = self.line.state();
        if line.cuts == self.cuts && now >= line.last_heard + LINE_SILENCE {
            line.cuts += 1;
            line.is_cut = true;
        }
        if line.cuts != self.cuts {
            return Err(silent(LINE_SILENCE));
        }
        if now >= self.last_heard + CONNECTION_SILENCE {
            return Err(silent(CONNECTION_SILENCE));
        }
        Ok((line.last_heard + LINE_SILENCE).min(self.last_heard + CONNECTION_SILENCE))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Watched<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(read) = Pin::new(&mut self.inner).poll_read(context, buffer) {
            self.last_heard = Instant::now();
            self.line.state().last_heard = self.last_heard;
            return Poll::Ready(read);
        }
        // No data is ready. Whenever the timer fires, fail if the silence is too long, or else set the timer again.
        loop {
            ready!(self.timer.as_mut().poll(context));
            let deadline = self.deadline()?;
            self.timer.as_mut().reset(deadline);
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Watched<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;

    /// After how many seconds a connection fails whose other end sends `bytes`, one every ten seconds.
    async fn lifetime(line: &Line, bytes: u32) -> u64 {
        let started = Instant::now();
        let (mut theirs, ours): (DuplexStream, _) = tokio::io::duplex(1);
        let mut ours = line.watch(ours);
        let send = async {
            for _ in 0..bytes {
                tokio::time::sleep(Duration::from_secs(10)).await;
                theirs.write_all(b"x").await.unwrap();
            }
            std::future::pending().await
        };
        let mut sink = tokio::io::sink();
        tokio::select! {
            () = send => {}
            ended = tokio::io::copy(&mut ours, &mut sink) => assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut),
        }
        started.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn connections_end_together_once_their_line_is_silent_and_not_while_it_is_slow() {
        let line = Line::new();
        let lifetimes = futures::future::join_all([0, 8, 10].map(|bytes| lifetime(&line, bytes))).await;
        assert_eq!(lifetimes, [60, 115, 115]);
        assert!(line.is_cut());

        assert_eq!(lifetime(&line, 2).await, 35);
    }
}
