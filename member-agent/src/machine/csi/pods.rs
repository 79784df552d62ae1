//! ⑥ Finds out which paths of a volume a pod mounts. The kubelet does not say, and only the cluster's agent may ask the
//! API server.

use std::path::Path;
use std::time::Duration;

use fluvial_macros::dyn_async;
use fluvial_proto::v1::{MountedPaths, MountedPathsRequest};
use tonic::{Code, Status};

use crate::state::blocks::{Client, HubLink};

/// How long a pod waits for the answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Looks up the pods of a Kubernetes cluster.
#[dyn_async]
pub trait Pods: Send + Sync + 'static {
    /// The paths that a pod on this node mounts of a volume.
    async fn mounted_paths(&self, node: &str, request: MountedPathsRequest) -> Result<MountedPaths, Status>;
}

/// A node asks its cluster's agent, which takes the node's name from its certificate.
#[dyn_async]
impl Pods for HubLink {
    async fn mounted_paths(&self, _node: &str, request: MountedPathsRequest) -> Result<MountedPaths, Status> {
        let call = async |mut agent: Client| agent.find_mounted_paths(request).await;
        Ok(self.call("ask which paths a pod mounts", call).await?.into_inner())
    }
}

/// The pod and the volume that a kubelet's target path is for.
fn request_for(target: &Path) -> Option<MountedPathsRequest> {
    let names: Vec<&str> = target.to_str()?.split('/').collect();
    let [.., "pods", pod, "volumes", "kubernetes.io~csi", volume, "mount"] = names[..] else { return None };
    Some(MountedPathsRequest { pod: pod.to_owned(), volume: volume.to_owned() })
}

/// The paths that are mounted of the volume at `target`. An empty path is the whole volume, which is also the answer if
/// there are no pods to look up. `None` if the lookup fails.
pub(super) async fn paths_at(pods: Option<&dyn Pods>, node: &str, target: &Path) -> Option<Vec<String>> {
    let whole_volume = Some(vec![String::new()]);
    let Some((pods, request)) = pods.zip(request_for(target)) else { return whole_volume };
    let answer = tokio::time::timeout(TIMEOUT, pods.mounted_paths(node, request)).await;
    match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("no answer in {TIMEOUT:?}")))) {
        Ok(MountedPaths { paths }) => Some(paths),
        Err(status) if status.code() == Code::Unimplemented => whole_volume,
        Err(status) => {
            tracing::warn!(why = status.message(), "a pod starts without a load, because its subPaths are unknown");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubelets_target_path_names_the_pod_and_the_volume() {
        let request = request_for(Path::new("/var/lib/kubelet/pods/1-2/volumes/kubernetes.io~csi/default-set/mount"));
        assert_eq!(request, Some(MountedPathsRequest { pod: "1-2".into(), volume: "default-set".into() }));
        assert_eq!(request_for(Path::new("/tmp/pods/one/mount")), None);
    }
}
