//! Runs the pods through which syncs write to claims, and finds the applications that use claims.

use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::uri::Uri;
use fluvial_model::protocol::desired::{MigrateWork, Work};
use fluvial_operator::agent::Agent as _;
use fluvial_operator::receiver::State;
use fluvial_operator::{claim_sharing, receiver};

use super::{Kubernetes, RETRY_DELAY, problem};

const SWEEP_INTERVAL: Duration = Duration::from_mins(5);

impl Kubernetes {
    /// Starts the receiver pod through which a sync writes to a PVC, or moves or stops that pod if other pods need the
    /// PVC.
    ///
    /// # Errors
    /// Why the pod does not run.
    pub async fn reconcile_receiver(&self, work: &MigrateWork, is_connected: bool) -> Result<(), Problem> {
        let explain = |why: &str| format!("{} in cluster {} cannot be written: {why}", work.target.uri, self.cluster);
        let Some(pod) = self.sidecar() else {
            let why = "its agent must run inside the cluster, as the Helm chart installs it";
            return Err(problem(Reason::Unsupported, explain(why), false));
        };

        // Find out whether a DataMigrate in this cluster asks for the sync: one with the same target and dataset.
        let migrations: Vec<DataMigrate> = self.all(&work.dataset.namespace).await?;
        let migrations_to_target = migrations.iter().filter(|migration| self.has_target_of(migration, work));
        let hub_name = |(namespace, name): (&str, &str)| {
            self.remembered().hub_names.get(&(namespace.to_owned(), name.to_owned())).cloned()
        };
        let hub_names: Vec<Option<String>> =
            migrations_to_target.filter_map(DataMigrate::dataset).map(hub_name).collect();
        let is_asked_here = hub_names.iter().flatten().any(|name| *name == work.dataset.name);
        // An agent that has just started may not know the hub's name for a DataMigrate's Dataset yet. That DataMigrate
        // may be the one that asks for this sync, so a refusal is retried.
        let may_be_asked = !is_asked_here && hub_names.contains(&None);
        let retries_refusal = may_be_asked || work.mirror().is_some_and(|mirror| mirror.awaits_consent);
        match Box::pin(receiver::reconcile(&self.client, &pod, work, is_asked_here, is_connected)).await {
            Ok(State::Applied) => Ok(()),
            Ok(State::Waiting(why)) => Err(problem(Reason::NotWritable, explain(&why), true)),
            Ok(State::Refused(why)) => Err(problem(Reason::AccessDenied, explain(&why), retries_refusal)),
            Err(error) => Err(problem(Reason::Unreachable, explain(&chain(&error)), true)),
        }
    }

    /// Whether a DataMigrate of this cluster may still run, and has the work's target.
    fn has_target_of(&self, migration: &DataMigrate, work: &MigrateWork) -> bool {
        let Some(claim) = migration.target_claim() else { return false };
        (!migration.phase().is_final() || migration.repetition().is_some())
            && ["", &self.cluster].contains(&claim.cluster.as_str())
            && Uri::parse(&claim.uri).is_ok_and(|uri| uri == work.target.uri)
    }

    /// The names of the pods that use any of these claims, other than Fluvial's. `None` if the API server fails.
    pub async fn applications_of(&self, namespace: &str, claims: &[&str]) -> Option<Vec<String>> {
        let users = claim_sharing::users(&self.client, namespace).await.ok()?;
        Some(claims.iter().flat_map(|claim| claim_sharing::applications_of(claim, &users)).map(str::to_owned).collect())
    }

    /// Stops the receiver pod through which a sync writes to a PVC. Only an in-cluster agent has such pods.
    pub async fn remove_receiver(&self, work: &MigrateWork) -> Result<(), Problem> {
        if self.installation.is_none() {
            return Ok(());
        }
        receiver::remove(&self.client, work).await.map_err(|error| problem(Reason::Unreachable, chain(&error), true))
    }

    /// Periodically removes the receiver pods of syncs that are no longer assigned. A sync that is assigned later
    /// starts its pod again. Never returns.
    pub(super) async fn sweep_receivers(&self) {
        if self.installation.is_none() {
            return std::future::pending().await;
        }
        let running = || {
            let assigned = self.ledger.with_prefix("migrate/").into_iter();
            let operations = assigned.filter_map(|entry| match &entry.assignment.work {
                Work::Migrate(work) => Some(work.operation.clone()),
                _ => None,
            });
            operations.collect()
        };
        loop {
            // A new agent first needs a moment to get its assignments.
            tokio::time::sleep(RETRY_DELAY).await;
            match receiver::sweep(&self.client, running).await {
                Ok(()) => tokio::time::sleep(SWEEP_INTERVAL).await,
                Err(error) => tracing::warn!(error = chain(&error), "the pods of ended syncs may still hold claims"),
            }
        }
    }
}
