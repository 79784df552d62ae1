//! Tells the user when the certificate in a kubeconfig expires, and how to get a new one.
//!
//! A hub aborts the TLS handshake of a client with an expired certificate. Without this check, the user would only see
//! that the hub cannot be reached.

use std::path::Path;

use fluvial_base::helpers::text;
use fluvial_certs::kubeconfig::UserCertificate;
use jiff::Timestamp;
use kube::config::{AuthInfo, Kubeconfig};

/// A certificate that has expired, or will soon.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) is_past: bool,
    pub(crate) problem: String,
    pub(crate) advice: String,
}

impl Expiry {
    /// Describes the expiry of the current user's certificate in `file`, which was read from `path`.
    ///
    /// Returns `None` if there is nothing to warn about: the user has no readable certificate, or it does not expire
    /// soon.
    pub(crate) fn of(file: &Kubeconfig, path: &Path, now: Timestamp) -> Option<Self> {
        let user = current_user(file)?;
        // The certificate is either embedded in the kubeconfig, or in a file that the kubeconfig names.
        let certificate = match &user.client_certificate_data {
            Some(data) => UserCertificate::from_data(data),
            None => UserCertificate::from_pem(&std::fs::read(user.client_certificate.as_ref()?).ok()?),
        };
        let UserCertificate { user, not_after, .. } = certificate.filter(|certificate| certificate.ends_soon(now))?;
        let user = text::plain(&user);
        let is_past = not_after < now;
        let verb = if is_past { "expired" } else { "expires" };
        let problem = format!("the certificate of user \"{user}\" in {} {verb} at {not_after}", path.display());
        let advice = if user == "admin" {
            "get a new kubeconfig on a hub's machine with `fluvial hub kubeconfig --data-dir DIR -f FILE`, or from the \
             Secret of the hubs' Helm chart"
                .to_owned()
        } else {
            format!("an administrator issues a new kubeconfig with `fluvial user kubeconfig {user} -f FILE`")
        };
        Some(Self { is_past, problem, advice })
    }
}

/// The credentials of the user in the kubeconfig's current context.
fn current_user(file: &Kubeconfig) -> Option<&AuthInfo> {
    let context = file.contexts.iter().find(|context| Some(&context.name) == file.current_context.as_ref())?;
    let name = context.context.as_ref()?.user.as_ref()?;
    file.auth_infos.iter().find(|user| user.name == *name)?.auth_info.as_ref()
}
