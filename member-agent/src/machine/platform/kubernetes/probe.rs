//! ⑦ Probes the cluster's API server for its version and health, which the agent reports to the hub.

use std::time::Duration;

use fluvial_kinds::kinds::fleet::cluster::ControlPlane;
use kube::Client;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Probes the API server periodically, and publishes its version and health in `status`. Never returns.
pub(super) async fn run(client: &Client, status: &watch::Sender<Option<ControlPlane>>) {
    let mut version = String::new();
    loop {
        let probe = async {
            version = client.apiserver_version().await.ok()?.git_version;
            client.request_text(http::Request::get("/readyz").body(Vec::new()).ok()?).await.ok()
        };
        let healthy = matches!(timeout(TIMEOUT, probe).await, Ok(Some(_)));
        status.send_replace(Some(ControlPlane { version: version.clone(), healthy }));
        sleep(INTERVAL).await;
    }
}
