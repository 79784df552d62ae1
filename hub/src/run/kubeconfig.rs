//! The administrator's kubeconfig.

use std::path::Path;
use std::time::Duration;

use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_certs::kubeconfig;
use fluvial_hub_core::clock::{Clock as _, SystemClock};
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_hub_fleet::error::RunError;

/// The lifetime of the administrator's certificate: one year. It is not renewed; a new one is issued on a hub's
/// machine.
const ADMIN_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Builds a YAML kubeconfig for the fleet at `url`, with a new certificate for `admin` in `system:masters` from the CA
/// in `data_dir`. It contains a private key, so keep it secret.
///
/// # Errors
/// If the directory holds no hub.
pub fn admin_kubeconfig(data_dir: &Path, url: &str) -> Result<String, RunError> {
    let dir = DataDirectory::new(data_dir);
    let authority = dir.authority()?;
    let key = KeyPair::generate().map_err(RunError::Key)?;
    let admin = Identity::User { name: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
    let leaf =
        authority.issue_for_key(&key, &admin, &[], SystemClock.now(), ADMIN_LIFETIME).map_err(RunError::Issue)?;
    let user = kubeconfig::by_certificate(&leaf.cert_pem, &key);
    kubeconfig::render(url, dir.certificates()?.as_bytes(), "admin", &user, "default").map_err(RunError::Kubeconfig)
}
