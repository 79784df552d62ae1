//! Measures the latency from sending a write to its delivery to each of many watchers.
//!
//! Each write waits until all watchers have received the previous one, so no backlog builds up.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::hubs::load::fresh_name;
use crate::hubs::side::{Api, Side};
use fluvial_tests::connection::Connection;

/// Delivery timeout.
const DELIVERY_LIMIT: Duration = Duration::from_secs(20);

/// An established watch.
struct Watcher {
    api: Api,
    /// Keeps the response stream open.
    _connection: Connection,
    body: Incoming,
    buffer: Vec<u8>,
}

impl Watcher {
    async fn begin(side: &Side, number: usize) -> Result<Self> {
        let mut connection = side.connect(number).await?;
        let call = side.api.watch(&mut connection).await?;
        let answer = connection.begin(call).await?;
        ensure!(answer.status().is_success(), "a watch on {} returned {}", side.api.name(), answer.status());
        let body = answer.into_body();
        let mut watcher = Self { api: side.api, _connection: connection, body, buffer: Vec::new() };
        if side.api.confirms_watch() {
            let (line, _) = timeout(DELIVERY_LIMIT, watcher.line()).await.context("a watch did not start")??;
            side.api.names(&line)?;
        }
        Ok(watcher)
    }

    /// Reads the next line of the watch, and returns it with its time of arrival.
    async fn line(&mut self) -> Result<(Vec<u8>, Instant)> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.drain(..=end).collect();
                return Ok((line, Instant::now()));
            }
            let frame = self.body.frame().await.context("a watch ended")??;
            if let Ok(data) = frame.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }

    /// Forwards each event's object name and arrival time, until the receiver closes.
    async fn forward(mut self, event_sender: mpsc::Sender<(String, Instant)>) -> Result<()> {
        loop {
            let (line, at) = self.line().await?;
            for name in self.api.names(&line)? {
                if event_sender.send((name, at)).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Runs one round, and returns the latencies of all deliveries, sorted.
pub(crate) async fn round(side: &Side, watchers: usize, writes: usize) -> Result<Vec<Duration>> {
    let mut tasks = JoinSet::new();
    // One report per watcher, since only one write is in flight at a time.
    let (event_sender, mut event_receiver) = mpsc::channel(watchers);
    for number in 0..watchers {
        tasks.spawn(Watcher::begin(side, number).await?.forward(event_sender.clone()));
    }
    drop(event_sender);
    let mut writer = side.connect(0).await?;
    let mut times = Vec::with_capacity(watchers * writes);
    for _ in 0..writes {
        let name = fresh_name();
        let call = side.api.write(&name);
        let sent = Instant::now();
        let deliveries = async {
            let mut count = 0;
            while count < watchers {
                let Some((of, at)) = event_receiver.recv().await else { anyhow::bail!("every watch has ended") };
                if of == name {
                    times.push(at - sent);
                    count += 1;
                }
            }
            Ok(())
        };
        let both = async { tokio::try_join!(writer.succeed(call), deliveries) };
        timeout(DELIVERY_LIMIT, both).await.with_context(|| {
            format!("{name} was not delivered to {watchers} watchers of {} in time", side.api.name())
        })??;
    }
    times.sort_unstable();
    Ok(times)
}
