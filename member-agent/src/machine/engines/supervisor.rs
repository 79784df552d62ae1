//! Reconciles one dataset's engine on this node: render, install, start, probe, report.
//!
//! Invariants: a component restarts only if it died or its revision changed; a configuration that cannot be rendered
//! does not affect running components; no report contains a secret.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::causes::chain;
use fluvial_model::engines::definition::{Definition, Usage};
use fluvial_model::engines::{
    self, Component, ComponentReport, EngineMount, EngineWork, Exits, Node, NodeReport, Plan, Role,
};
use fluvial_mount::device;
use fluvial_stores::access::protected::{self, Protected, real_path};
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::{Installation, Launcher};
use super::directory::{EngineDirectory, Identity};
use super::probe::Prober;
use super::process;
use super::registry::{Engines, Instance, Serving, State};
use crate::state::locate::is_below;

/// The interval between health probes while the engine has no problem.
const STEADY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between health probes while the engine is starting or has a problem.
const STARTING_INTERVAL: Duration = Duration::from_millis(400);
/// How long a node that is not a worker keeps its client after the last use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
const FIRST_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The maximum number of characters that a report quotes from a component's log.
const MAX_QUOTE_CHARS: usize = 400;
/// How long a component may be unready before a report quotes its log.
const QUOTE_AFTER: Duration = Duration::from_secs(5);

/// The restart history of a component.
struct Restart {
    at: Instant,
    /// How long after `at` the component may be started again.
    delay: Duration,
    backoff: Backoff,
    /// The last line in the component's log when it last exited.
    cause: Option<String>,
}

/// Keeps an engine running on this node, as one generation of its assignment specifies.
pub struct Supervisor<'a> {
    engines: &'a Engines,
    work: &'a EngineWork,
    secrets: &'a BTreeMap<String, String>,
    /// The root that the engine's host directories are restricted to, if any.
    allowed_folder: Option<&'a Path>,
    definition: &'static Definition,
    installation: Installation,
    instance: Arc<Instance>,
    readers: watch::Receiver<usize>,
    last_used: Option<Instant>,
    directory: EngineDirectory,
    identity: Identity,
    prober: Prober,
    plan: Option<Arc<Plan>>,
    restarts: BTreeMap<Role, Restart>,
    unready_since: BTreeMap<Role, Instant>,
    report: NodeReport,
}

impl<'a> Supervisor<'a> {
    /// Prepares the engine's directory on the node of this name.
    ///
    /// # Errors
    /// If the engine is not enabled here, or the directory cannot be created.
    pub fn new(
        engines: &'a Engines,
        node: &str,
        work: &'a EngineWork,
        secrets: &'a BTreeMap<String, String>,
        allowed_folder: Option<&'a Path>,
    ) -> Result<Self, String> {
        let instance = engines.instance(&work.dataset.uid);
        // A failure is also published in the engine's state, where those who wait for the engine see it.
        let fail = |problem: String| {
            instance.state.send_modify(|state| state.serving = Err(problem.clone()));
            problem
        };
        // Look up the engine. As processes it must be enabled on this node; for pods, the cluster's agent has decided
        // that.
        let installation = match engines.config.launcher {
            Launcher::Processes => engines.config.enabled.get(&work.engine).cloned(),
            Launcher::Pods => {
                let template = work.topology.as_ref().and_then(|topology| topology.template.clone());
                Some(Installation { program: None, template })
            }
        };
        let Some((definition, installation)) = engines::definition(&work.engine).zip(installation) else {
            return Err(fail(format!(
                "engine {} is not enabled on node {node}: see the agent's --engine",
                work.engine
            )));
        };

        // Create the engine's directory, or reuse the existing one.
        let directory = engines.directory(&work.dataset.uid);
        let prepare_failure = |error| fail(format!("prepare {}: {error}", directory.0.display()));
        let identity = directory.create().map_err(prepare_failure)?;
        let prober = Prober::new().map_err(prepare_failure)?;
        engines.data_changed.send_replace(());
        // Components outlive the agent, so some may be installed already. None counts as ready before it is probed.
        let installed_component =
            |role| Some(ComponentReport { role, revision: directory.revision(role)?, ready: false });
        let report = NodeReport {
            node: node.to_owned(),
            revision: work.revision(),
            host: engines.config.host.clone().unwrap_or_else(|| "127.0.0.1".to_owned()),
            port: identity.port,
            directory: directory.0.display().to_string(),
            components: Role::ALL.into_iter().filter_map(installed_component).collect(),
            exits: directory.exits(),
            ..NodeReport::default()
        };
        // Count a client that is already installed as just used, because its readers may attach again in a moment. That
        // does not apply if it ran only because this node was a worker.
        let was_worker = instance.state.borrow().workers.contains(&report.node);
        let last_used = (!was_worker && !report.components.is_empty()).then(Instant::now);
        Ok(Self {
            engines,
            work,
            secrets,
            allowed_folder,
            definition,
            installation,
            readers: instance.readers.subscribe(),
            instance,
            last_used,
            directory,
            identity,
            prober,
            plan: None,
            restarts: BTreeMap::new(),
            unready_since: BTreeMap::new(),
            report,
        })
    }

    /// Reconciles once, and returns this node's state.
    pub async fn reconcile(&mut self) -> NodeReport {
        // An engine that holds objects counts as in use, because objects that were stored on this node exist nowhere
        // else.
        let has_objects =
            self.report.usage.as_ref().is_some_and(|usage| usage.objects.is_some() && usage.cached_bytes > 0);
        // It is also in use if a reader is attached, or has attached or detached since the last reconcile.
        let readers_changed = self.readers.has_changed().unwrap_or(false);
        let has_readers = *self.readers.borrow_and_update() > 0;
        if has_objects || readers_changed || has_readers {
            self.last_used = Some(Instant::now());
        }

        // Run the engine if this node is one of its workers or has used it recently.
        let workers = self.work.topology.as_ref().map(|topology| topology.workers.clone()).unwrap_or_default();
        let is_needed =
            workers.contains(&self.report.node) || self.last_used.is_some_and(|at| at.elapsed() < IDLE_TIMEOUT);
        let serving = self.serve(is_needed).await.map_err(|problem| self.redact(problem));
        let usage = if serving.is_ok() { self.usage().await.or(self.report.usage.take()) } else { None };

        // Publish the outcome in the report and to the readers on this node.
        self.report.problem = if is_needed { serving.clone().err() } else { None };
        self.report.usage.clone_from(&usage);
        self.report.in_use = self.engines.config.launcher == Launcher::Pods && *self.readers.borrow() > 0;
        let state = State { serving, usage, workers };
        self.instance.state.send_if_modified(|current| std::mem::replace(current, state.clone()) != state);
        self.report.clone()
    }

    /// Waits until the next reconcile is due: for one probe interval or, if no component runs on this node, until a
    /// reader attaches or detaches.
    pub async fn wait(&mut self) {
        if self.plan.as_ref().is_some_and(|plan| plan.components.is_empty()) && self.report.problem.is_none() {
            // Cannot fail: `self` owns the sender.
            let _ = self.readers.changed().await;
        } else {
            tokio::time::sleep(if self.report.problem.is_none() { STEADY_INTERVAL } else { STARTING_INTERVAL }).await;
        }
    }

    /// Installs the plan if necessary, then starts and probes its components. Returns where the engine serves, or why
    /// it does not serve yet.
    async fn serve(&mut self, is_needed: bool) -> Result<Serving, String> {
        // The installed plan is still valid if it has components exactly when the engine is needed here.
        let plan = match self.plan.clone().filter(|plan| plan.components.is_empty() != is_needed) {
            Some(plan) => plan,
            None => self.install(is_needed).await?,
        };

        // Until the engine serves, probe its master, and tell the waiting components whether it is ready.
        let was_serving = self.instance.state.borrow().serving.is_ok();
        let mut problem = (!is_needed).then(|| "the engine's client is starting on this node".to_owned());
        let mut master_probe = Ok(());
        if let Some(probe) = &plan.master
            && !was_serving
        {
            master_probe = self.prober.ask(probe, &self.directory.mount_point()).await.map(drop);
            self.directory.set_master_ready(master_probe.is_ok()).map_err(|error| chain(&error))?;
        }
        if master_probe.is_err() && plan.components.iter().all(|component| component.role != Role::Master) {
            problem = Some("waiting for the master".to_owned());
        }

        // Start and probe every component, and fail with the first problem.
        for (index, component) in plan.components.iter().enumerate() {
            let readiness = self.check(component).await;
            self.report.components[index].ready = readiness.is_ok();
            problem = problem.or(readiness.err());
        }
        problem.map_or(Ok(()), Err)?;

        // Before the engine begins to serve, each startup probe must return its expected text.
        let directory = self.directory.mount_point();
        if !was_serving {
            for (probe, expected) in &plan.startup {
                if !self.prober.ask(probe, &directory).await.is_ok_and(|answer| answer.contains(expected)) {
                    let log = self.quote_log(Role::Master).map(|line| format!("; the master's last log line: {line}"));
                    return Err(format!("waiting for sources and workers{}", log.unwrap_or_default()));
                }
            }
        }
        let devices = device::devices_below(&directory).map_err(|error| error.to_string())?;
        Ok(Serving { access: self.definition.access, directory, devices, control_file: plan.control_file })
    }

    /// Renders the plan of what to run on this node, and returns it with its cache directory. The plan is empty unless
    /// `is_needed`. Fails if it uses a folder that the dataset may not use.
    fn render(&self, is_needed: bool) -> Result<(Plan, PathBuf), String> {
        let node = Node {
            name: &self.report.node,
            host: &self.report.host,
            has_peers: self.engines.config.host.is_some(),
            port: self.report.port,
            directory: &self.report.directory,
            program: self.installation.program.as_deref().unwrap_or(self.definition.program),
            template: self.installation.template.as_ref(),
            topology: self.work.topology.as_ref().ok_or("the engine's workers are being chosen")?,
            secrets: self.secrets,
        };
        let plan = if is_needed { (self.definition.render)(self.work, &node)? } else { Plan::default() };

        // The plan's folders must lie below the allowed root, and outside the directories that are always protected.
        if let Some(allowed_root) = self.allowed_folder
            && let Some(folder) = plan.folders.iter().find(|folder| !is_below(Path::new(folder), allowed_root))
        {
            return Err(format!(
                "{folder} is not below {}, the only directory that datasets may use",
                allowed_root.display()
            ));
        }
        if let Some(folder) = plan.folders.iter().find(|folder| Protected::all().covers(&real_path(Path::new(folder))))
        {
            return Err(format!("{folder} cannot be used: {}", protected::REASON));
        }

        // If a source's access to folders is restricted, those restrictions apply too.
        for EngineMount { endpoint, .. } in
            self.work.mounts.iter().filter(|mount| !mount.endpoint.folder_access.is_unrestricted())
        {
            // Check the mount's own folder. If the engine mounts the source itself, check all folders of the plan,
            // because they then come from the user's options or Secrets.
            for folder in
                plan.folders.iter().filter(|folder| endpoint.uri.is_engine() || *folder == endpoint.uri.path())
            {
                let refusal = |why: &str| format!("a directory in the engine's sources or options is refused: {why}");
                protected::check(&endpoint.folder_access, Path::new(folder)).map_err(refusal)?;
                if Protected::against(&endpoint.folder_access).overlap(&real_path(Path::new(folder))).is_some() {
                    return Err(refusal(protected::REASON));
                }
            }
        }
        Ok((plan, node.cache(self.work).into()))
    }

    /// Renders a new plan, stops the components whose revision it changes, and writes its files. Returns the plan.
    async fn install(&mut self, is_needed: bool) -> Result<Arc<Plan>, String> {
        let (plan, cache) = self.render(is_needed)?;
        let plan = Arc::new(plan);
        let salt = self.identity.salt.clone();
        let directory = self.directory.clone();
        let report = |component: &Component| ComponentReport {
            role: component.role,
            revision: plan.revision(component, &salt),
            ready: false,
        };
        let components: Vec<_> = plan.components.iter().map(report).collect();
        let configure_error = |error: io::Error| format!("configure the engine: {}", chain(&error));
        for role in Role::ALL.into_iter().rev() {
            let planned_component = components.iter().find(|component| component.role == role);
            if directory.revision(role) != planned_component.map(|component| component.revision.clone()) {
                self.instance.state.send_modify(|state| state.serving = State::default().serving);
                self.stop(role).await.map_err(configure_error)?;
            }
        }
        let plan_to_write = plan.clone();
        let install_result =
            fluvial_runtime::spawn_blocking(move || directory.install(&plan_to_write, &salt, &cache)).await;
        install_result.map_err(io::Error::from).flatten().map_err(configure_error)?;
        self.directory.remove_old_secrets(&plan, self.secrets).map_err(configure_error)?;
        self.report.components = components;
        self.report.folders = plan.folders.clone();
        self.restarts.clear();
        self.unready_since.clear();
        Ok(self.plan.insert(plan).clone())
    }

    async fn stop(&self, role: Role) -> io::Result<()> {
        if role == Role::Client {
            self.directory.unmount()?;
        }
        process::stop(&self.directory, role).await;
        Ok(())
    }

    /// Starts a component if necessary, and probes whether it is ready. The error says why it is not.
    async fn check(&mut self, component: &Component) -> Result<(), String> {
        let role = component.role;
        let mut readiness = Ok(());
        if self.engines.config.launcher == Launcher::Processes {
            readiness = self.keep_running(component).await;
        }
        if let Some(probe) = &component.readiness
            && readiness.is_ok()
        {
            readiness = self.prober.ask(probe, &self.directory.mount_point()).await.map(drop);
        }
        let Err(error) = readiness else {
            self.unready_since.remove(&role);
            return Ok(());
        };

        // Explain the failure with the component's log if it has exited, or has been unready for a while.
        if let Some(cause) = self.restarts.get(&role).and_then(|restart| restart.cause.as_ref()) {
            return Err(format!("the {} exited and is being restarted; its last log line: {cause}", role.as_str()));
        }
        let is_long_unready = self.unready_since.entry(role).or_insert_with(Instant::now).elapsed() > QUOTE_AFTER;
        let line = if is_long_unready { self.quote_log(role) } else { None };
        let log = line.map(|line| format!("; its last log line: {line}"));
        Err(format!("the {} is not ready: {error}{}", role.as_str(), log.unwrap_or_default()))
    }

    /// Counts and logs an unexpected exit of a component.
    fn record_exit(&mut self, role: Role, last_line: &str) {
        let EngineWork { engine, dataset, .. } = self.work;
        let count = self.report.exits.as_ref().map_or(0, |exits| exits.count).saturating_add(1);
        let exits =
            Exits { count, time: jiff::Timestamp::now(), role, cause: format!("its last log line: {last_line}") };
        let dataset = format!("{}/{}", dataset.namespace, dataset.name);
        let log = self.directory.file(role, "log");
        tracing::warn!(dataset, restarts = count, log = %log.display(), "{}", exits.describe(engine, &self.report.node));
        self.engines.count_restarts(engine, 1);
        // Ignore a failure, such as a full disk. It loses only the count, and must not keep the component from
        // restarting.
        let _ = self.directory.save_exits(&exits);
        self.report.exits = Some(exits);
    }

    /// Succeeds if a component's process is running. Otherwise records its exit, starts it once its backoff has passed,
    /// and returns an error that says it is starting.
    async fn keep_running(&mut self, component: &Component) -> io::Result<()> {
        let role = component.role;
        process::rotate_log(&self.directory, role)?;
        if process::is_running(&self.directory, role) {
            // Forget the restart history once the component has stayed up for a while.
            self.restarts
                .retain(|restarted_role, restart| *restarted_role != role || restart.at.elapsed() < MAX_BACKOFF * 2);
            return Ok(());
        }

        // A pid file without a running process means that the component has exited. Clean up after it, and record the
        // exit.
        let has_exited = self.directory.file(role, "pid").exists();
        let cause = has_exited.then(|| self.quote_log(role).unwrap_or_else(|| "none".to_owned()));
        self.stop(role).await?;
        if let Some(cause) = &cause {
            self.record_exit(role, cause);
        }

        // The first start is immediate, and later ones wait for the backoff.
        let backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        let first_start = Restart { at: Instant::now(), delay: Duration::ZERO, backoff, cause: None };
        let restart = self.restarts.entry(role).or_insert(first_start);
        restart.cause = cause.or(restart.cause.take());
        if restart.at.elapsed() >= restart.delay {
            restart.at = Instant::now();
            restart.delay = restart.backoff.next_delay();
            process::start(&self.directory, component)?;
        }
        Err(io::Error::other("it is starting"))
    }

    /// Probes the engine for its cache usage. `None` if a probe fails.
    async fn usage(&self) -> Option<Usage> {
        let mut answers = Vec::new();
        for probe in &self.plan.as_ref()?.usage {
            answers.push(self.prober.ask(probe, &self.directory.mount_point()).await.ok()?);
        }
        (self.definition.usage)(&answers)
    }

    /// The last line of a component's log, without secrets and shortened for a report.
    fn quote_log(&self, role: Role) -> Option<String> {
        Some(self.redact(process::last_log_line(&self.directory, role)?).chars().take(MAX_QUOTE_CHARS).collect())
    }

    fn redact(&self, text: String) -> String {
        engines::log::redact(text, self.secrets.values().map(String::as_str))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fluvial_base::cache::DatasetKey;
    use fluvial_model::engines::Topology;

    use super::*;
    use crate::machine::engines::Config;

    // When no work needs a Secret any more, the agent erases it from its disk.
    #[tokio::test]
    async fn reconciling_erases_the_secrets_that_the_assignment_no_longer_has() {
        let folder = tempfile::tempdir().unwrap();
        let engines = Engines::new(folder.path(), Config { launcher: Launcher::Pods, ..Config::default() });
        // The node is not a worker and has no readers, so nothing is started or probed.
        let work = EngineWork {
            dataset: DatasetKey { uid: "uid".into(), ..DatasetKey::default() },
            engine: "alluxio".into(),
            topology: Some(Topology::default()),
            ..EngineWork::default()
        };
        let secrets = BTreeMap::from([("id".to_owned(), "new".to_owned())]);
        let mut supervisor = Supervisor::new(&engines, "node", &work, &secrets, None).unwrap();
        let files = ["old", "new"].map(|value| {
            let secret = supervisor.directory.0.join("secrets").join(value);
            fs::create_dir(&secret).unwrap();
            fs::write(secret.join("key"), value).unwrap();
            secret.join("key")
        });
        Box::pin(supervisor.reconcile()).await;
        assert_eq!(files.map(|file| file.exists()), [false, true]);
    }
}
