//! The latency of writes to the hub, while it is idle and during a copy. The client is next to the hub.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use fluvial_tests::connection::kubeconfig_tls;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::deployment::Deployment;
use super::settings::{AREA, Run};
use crate::common::figures::{Case, Unit, milliseconds, percentile};
use crate::hubs::load::fresh_name;
use crate::hubs::side::{Api, Side};

/// The pause between two writes to the hub, so that they take little CPU time from the copy.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the idle hub is measured.
const IDLE: Duration = Duration::from_secs(10);

/// The sorted latencies of each round.
#[derive(Default)]
pub(super) struct Latencies {
    idle: Vec<Vec<Duration>>,
    busy: Vec<Vec<Duration>>,
}

impl Latencies {
    /// Measures one round: first the idle hub, and then the hub during `copy`.
    pub(super) fn around<T>(&mut self, ours: &Deployment<'_>, copy: impl FnOnce() -> Result<T>) -> Result<T> {
        let tls = Arc::new(kubeconfig_tls(&ours.federation.api.kubeconfig)?);
        let hub = Side { api: Api::Fluvial, addresses: vec![ours.hub_address().to_owned()], tls };
        let runtime = Handle::current();
        self.idle.push(runtime.block_on(write_until(hub.clone(), tokio::time::sleep(IDLE)))?);
        let (copying, ended) = oneshot::channel::<()>();
        let writer = runtime.spawn(write_until(hub, ended));
        let copied = copy()?;
        drop(copying);
        self.busy.push(runtime.block_on(writer)??);
        Ok(copied)
    }

    pub(super) fn print(&self, run: &mut Run<'_>) -> Result<()> {
        for rank in [50, 99] {
            let of = |rounds: &[Vec<Duration>]| -> Vec<f64> {
                rounds.iter().map(|times| milliseconds(percentile(times, rank))).collect()
            };
            run.report.add(Case {
                area: AREA,
                case: format!("{}-write-p{rank}", run.name),
                unit: Unit::Milliseconds,
                ours: &of(&self.busy),
                peer: &of(&self.idle),
                peer_name: "the idle hub",
                bar: None,
                note: format!("{} writes during the copies", self.busy.iter().map(Vec::len).sum::<usize>()),
            })?;
        }
        Ok(())
    }
}

/// Writes one object after another, and returns the sorted latencies. A write that has begun is always counted.
async fn write_until(hub: Side, end: impl Future) -> Result<Vec<Duration>> {
    let mut connection = hub.connect(0).await?;
    let mut end = std::pin::pin!(end);
    let mut times = Vec::new();
    loop {
        let started = Instant::now();
        connection.succeed(hub.api.write(&fresh_name())).await?;
        times.push(started.elapsed());
        if tokio::time::timeout(PAUSE, &mut end).await.is_ok() {
            times.sort_unstable();
            return Ok(times);
        }
    }
}
