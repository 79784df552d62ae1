//! ⑤ What a namespace demands of the pods that the operator creates in it.

use k8s_openapi::api::core::v1::{LimitRange, Namespace, ResourceQuota};
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::{Client, ResourceExt as _};

use crate::chart_settings::NOBODY;
use crate::context::Context;
use crate::error::Error;

/// OpenShift's annotation of the users that a namespace's pods may run as.
const USER_RANGE: &str = "openshift.io/sa.scc.uid-range";
const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";
/// The namespace annotation with which an administrator lets syncs preserve the owners of files. The chart's admission
/// policy checks it too.
pub(crate) const KEEP_OWNERS: &str = "fluvial.io/keep-owners";

/// A namespace's security rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Security {
    /// Whether it enforces Pod Security `restricted`.
    pub is_restricted: bool,
    /// The user id for pods that specify none, or `None` if the platform assigns one, as OpenShift does.
    pub default_user: Option<i64>,
    /// Whether syncs may set the owners of files in its claims.
    pub may_keep_owners: bool,
}

/// Reads a namespace's security rules from its labels and annotations.
pub(crate) async fn security(client: &Client, namespace: &str) -> Result<Security, Error> {
    let object = Api::<Namespace>::all(client.clone()).get(namespace).await;
    let object = object.map_err(Error::api("look up the namespace"))?;
    Ok(Security {
        is_restricted: object.labels().get(POD_SECURITY).is_some_and(|level| level == "restricted"),
        default_user: if object.annotations().contains_key(USER_RANGE) { None } else { Some(NOBODY) },
        may_keep_owners: object.annotations().get(KEEP_OWNERS).is_some_and(|value| value == "true"),
    })
}

impl Context {
    /// The resources, such as `limits.cpu`, that a container must specify in this namespace. These are the ones that a
    /// ResourceQuota counts, unless the namespace has a LimitRange to supply defaults.
    pub(crate) async fn required_resources(&self, namespace: &str) -> Result<Vec<&'static str>, Error> {
        let quotas = self.list_if_allowed(namespace, &ApiResource::erase::<ResourceQuota>(&())).await?;
        let counts = |name: &str| quotas.iter().any(|quota| quota.data["spec"]["hard"].get(name).is_some());
        let required = ["limits.cpu", "limits.memory", "requests.cpu", "requests.memory"].into_iter();
        let required: Vec<_> =
            required.filter(|name| counts(name) || name.strip_prefix("requests.").is_some_and(counts)).collect();
        if required.is_empty()
            || !self.list_if_allowed(namespace, &ApiResource::erase::<LimitRange>(&())).await?.is_empty()
        {
            return Ok(Vec::new());
        }
        Ok(required)
    }

    /// Lists the objects of a kind. The list is empty if the agent may not read them, as with the role from an earlier
    /// chart.
    async fn list_if_allowed(&self, namespace: &str, kind: &ApiResource) -> Result<Vec<DynamicObject>, Error> {
        match Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, kind)
            .list(&ListParams::default())
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(Vec::new()),
            listed => Ok(listed.map_err(Error::api("look up the namespace's quotas"))?.items),
        }
    }
}
