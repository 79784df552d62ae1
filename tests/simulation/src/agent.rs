//! An agent on a simulated machine, with the real uplink and ledger. A simple worker replaces the reconciler: it
//! reports on assignments, cleans up removed ones and checks the session invariants.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_certs::identity::TrustDomain;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_member_agent::machine::processes::Processes;
use fluvial_member_agent::network::denied::Denials;
use fluvial_member_agent::network::dial::Dialler;
use fluvial_member_agent::state::identity::DataDir;
use fluvial_member_agent::state::ledger::{Assignment, Entry, Error, Ledger};
use fluvial_member_agent::state::rates::Rates;
use fluvial_member_agent::uplink::{Logs, Uplink, UplinkState};
use fluvial_model::protocol::report::{AgentReport, Report};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::promises::Promises;
use crate::shared::SharedState;
use crate::stored::number;

/// The result of starting an agent.
type Started = Arc<Mutex<Option<Result<Ledger, String>>>>;

/// One cluster's agent, running or stopped.
pub struct Agent {
    pub promises: Arc<Mutex<Promises>>,
    started: Started,
}

impl Agent {
    pub fn new(cluster: &str) -> Self {
        Self { promises: Arc::new(Mutex::new(Promises::new(cluster))), started: Started::default() }
    }

    pub fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.locked()
    }

    /// Starts the agent as instance `process` on the data in `dir`.
    pub fn start(&mut self, dir: &Path, process: &str, runtime: &Handle, shared: &Arc<SharedState>) {
        self.started = Started::default();
        let started = Arc::clone(&self.started);
        let promises = Arc::clone(&self.promises);
        let shared = Arc::clone(shared);
        let dir = dir.to_owned();
        let process = process.to_owned();
        runtime.spawn(async move {
            let opened = open(&dir, process).map_err(|error| format!("{error:#}"));
            let ledger = opened.as_ref().map(|opened| opened.ledger.clone()).map_err(Clone::clone);
            *started.locked() = Some(ledger);
            let Ok(Opened { uplink, ledger, state, profile }) = opened else { return };
            tokio::spawn(uplink.run());
            tokio::spawn(forward(state, Arc::clone(&shared), promises.locked().cluster.clone()));
            Worker { ledger, shared, promises, profile }.run().await;
        });
    }

    /// Drops the process state after its machine has stopped.
    pub fn stop(&mut self) {
        self.started = Started::default();
    }

    /// The agent's ledger once the agent has started, or the reason why it could not start.
    pub fn ledger(&self) -> Option<Result<Ledger, String>> {
        self.started.locked().clone()
    }
}

struct Opened {
    uplink: Uplink,
    ledger: Ledger,
    state: watch::Receiver<UplinkState>,
    profile: watch::Sender<AgentReport>,
}

/// Opens the parts of the agent's data directory that sessions need.
fn open(dir: &Path, process: String) -> anyhow::Result<Opened> {
    let home = DataDir::open(dir)?;
    let agent = home.agent()?.ok_or_else(|| anyhow::anyhow!("agent.json is gone"))?;
    let ledger = Ledger::open(dir)?;
    let credentials = Arc::new(Reloadable::new(home.bundle()?, &[ALPN_H2])?);
    let denied = Denials::open(dir)?;
    let dialler = Dialler::new(credentials.clone(), TrustDomain::new(agent.trust_domain.clone())?, denied.clone());
    let profile = AgentReport {
        platform: "host".into(),
        version: "simulated".into(),
        instance: agent.instance.clone(),
        process,
        protocol: fluvial_base::compatibility::PROTOCOL,
        ..AgentReport::default()
    };
    let (profile, reported) = watch::channel(profile);
    let (follow, state) = watch::channel(UplinkState::Connecting);
    let uplink = Uplink {
        dir: home,
        agent,
        pod: None,
        is_behind_hub: false.into(),
        ledger: ledger.clone(),
        credentials,
        denied,
        dialler,
        sharing: watch::Sender::default(),
        rates: Rates::default(),
        channel: watch::Sender::default(),
        state: follow,
        profile: reported,
        files: None,
        inspector: None,
        logs: Logs { processes: Processes::new(dir, "none".into(), None), kubernetes: None },
        cancel: CancellationToken::new(),
    };
    Ok(Opened { uplink, ledger, state, profile })
}

/// Records changes of the uplink's state.
async fn forward(mut state: watch::Receiver<UplinkState>, shared: Arc<SharedState>, cluster: String) {
    while state.changed().await.is_ok() {
        let now = state.borrow_and_update().clone();
        shared.trace.record(format_args!("the agent of {cluster}: {now:?}"));
        shared.figures.count(match now {
            UplinkState::Connected { .. } | UplinkState::NeedsUpgrade { .. } => "sessions",
            UplinkState::Conflict { .. } => "sessions refused for another agent",
            UplinkState::Revoked { .. } => "sessions refused for a certificate",
            UplinkState::Connecting | UplinkState::Stopped => "sessions lost",
        });
    }
}

struct Worker {
    ledger: Ledger,
    shared: Arc<SharedState>,
    promises: Arc<Mutex<Promises>>,
    profile: watch::Sender<AgentReport>,
}

impl Worker {
    async fn run(self) {
        loop {
            // After a disk error, the next round retries.
            if let Err(error) = self.once().await {
                self.shared.trace.record(format_args!("a ledger refuses: {:#}", anyhow::Error::from(error)));
            }
            tokio::time::sleep(Duration::from_millis(1 + self.shared.below(150))).await;
        }
    }

    async fn once(&self) -> Result<(), Error> {
        // No await here, so that the ledger and the expectations are read atomically.
        let entries = self.ledger.changed_since(0).entries;
        let assignments: Vec<Assignment> = entries.iter().map(|entry| Assignment::clone(&entry.assignment)).collect();
        let cursor = self.ledger.position().cursor;
        let kept = self.promises.locked().check_invariants(&assignments, cursor);
        if let Err(broken) = kept {
            self.shared.violated(broken);
        }
        self.note_stored(&entries);
        let skip = usize::try_from(self.shared.below((assignments.len() as u64).max(1))).unwrap_or(0);
        if let Some(one) = assignments.into_iter().nth(skip) {
            self.work(one).await?;
        }
        if self.shared.below(200) == 0 && !self.shared.stopping() {
            let version = self.shared.value().to_string();
            self.profile.send_modify(|profile| profile.version = version);
        }
        Ok(())
    }

    /// Records which reports a hub has confirmed as stored.
    fn note_stored(&self, entries: &[Entry]) {
        let unsent = self.ledger.unsent(usize::MAX, &HashSet::new());
        for Entry { assignment, last_report, .. } in entries {
            let Some(last) = last_report.as_ref() else { continue };
            if unsent.iter().any(|unsent| unsent.id == assignment.id) {
                continue;
            }
            // A confirmed report must stay in the store, even if the agent has a newer report by now.
            let mut promises = self.promises.locked();
            let newest = promises.stored.entry(assignment.id.clone()).or_default();
            *newest = number(last).max(*newest);
        }
    }

    async fn work(&self, Assignment { id, generation, unassigned, .. }: Assignment) -> Result<(), Error> {
        if unassigned {
            // Simulate a slow cleanup.
            if self.shared.below(4) == 0 {
                {
                    let mut promises = self.promises.locked();
                    promises.forgotten.insert(id.clone(), generation);
                }
                self.ledger.call(move |ledger| ledger.forget(&id, generation)).await?;
            }
            return Ok(());
        }
        let last = self.ledger.last_report(&id).filter(|last| last.generation == generation);
        // Send no report after the final one, so that a later report cannot hide the loss of the final one.
        let over = last
            .as_ref()
            .is_some_and(|last| matches!(&last.report, Report::Cache(reported) if reported.phase == CachePhase::Ready));
        if last.is_none() || !(over || self.shared.stopping()) {
            let phase = if self.shared.below(3) == 0 { CachePhase::Ready } else { CachePhase::Filling };
            let cached_bytes = self.shared.value();
            let report = Report::Cache(CacheReport { phase, cached_bytes, ..CacheReport::default() });
            self.ledger.call(move |ledger| ledger.report(&id, generation, &report)).await?;
            self.shared.figures.count("reports");
        }
        Ok(())
    }
}
