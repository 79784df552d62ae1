//! Explains which permission a namespace has not granted the agent, and warns if the agent may read all Secrets without
//! any grant.

use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_operator::namespace_roles::{BROAD_ROLE, command};
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use serde_json::json;

use super::{Kubernetes, api_problem, problem};

impl Kubernetes {
    /// Builds the problem for a failed read of a Secret.
    pub(super) fn secret_problem(&self, error: &kube::Error, namespace: &str, name: &str) -> Problem {
        self.not_granted(error, namespace, &format!("its Secret {name}"), false)
    }

    /// Builds the problem for a failed read of a pod's log.
    pub(super) fn log_problem(&self, error: &kube::Error, namespace: &str) -> Problem {
        self.not_granted(error, namespace, "the logs of its pods", true)
    }

    /// Builds the problem for a failed read of `what` in a namespace. If the API server forbade it to an in-cluster
    /// agent, the message has the command that grants access.
    ///
    /// With `jobs`, that command also grants the logs of pods, and the problem is not retried.
    fn not_granted(&self, error: &kube::Error, namespace: &str, what: &str, jobs: bool) -> Problem {
        if self.installation.is_none() || !matches!(error, kube::Error::Api(status) if status.code == 403) {
            return api_problem(error);
        }
        let command = command(namespace, self.client.default_namespace(), jobs);
        let message =
            format!("namespace {namespace} has not granted the agent {what}: in that cluster, run `{command}`");
        problem(Reason::AccessDenied, message, !jobs)
    }

    /// Logs a warning if the agent may read the Secrets of all namespaces, with the commands that narrow its
    /// permissions.
    pub(super) async fn warn_of_broad_access(&self) {
        let kind = ApiResource::erase::<SelfSubjectAccessReview>(&());
        let review_spec = json!({ "spec": { "resourceAttributes": { "verb": "get", "resource": "secrets" } } });
        let reviews = Api::<DynamicObject>::all_with(self.client.clone(), &kind);
        match reviews.create(&PostParams::default(), &DynamicObject::new("", &kind).data(review_spec)).await {
            Ok(review) if review.data["status"]["allowed"] == true => {
                let grant = command("--all", self.client.default_namespace(), true);
                tracing::warn!(
                    "this agent may read every Secret of the cluster. To narrow that, apply the current manifest or \
                     chart, run `{grant}`, and then `kubectl delete clusterrolebinding,clusterrole {BROAD_ROLE}`"
                );
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(error = chain(&error), "cannot check the agent's own permissions"),
        }
    }
}
