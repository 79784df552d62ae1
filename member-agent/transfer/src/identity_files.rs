//! The files that hold this process's cloud identity. A `file://` location must neither show nor replace them: a profile can
//! name an endpoint, and a program to run.

use std::env;
use std::path::{Path, PathBuf};

const IN_HOME: [&str; 5] = [".aws", ".azure", ".config/gcloud", ".aliyun", ".alibabacloud"];
/// The variables of processes, and the tokens that clouds project into pods.
const FIXED: [&str; 2] = ["/proc", "/var/run/secrets"];
const VARIABLES: [&str; 12] = [
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "CLOUDSDK_CONFIG",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_CLIENT_CERTIFICATE_PATH",
    "AZURE_CONFIG_DIR",
    "ALIBABA_CLOUD_OIDC_TOKEN_FILE",
    "ALIBABA_CLOUD_CREDENTIALS_FILE",
    "ALIBABA_CLOUD_CONFIG_FILE",
];

/// A path without links. Components that do not exist yet are taken literally.
#[must_use]
pub fn real_path(path: &Path) -> PathBuf {
    let there = path.ancestors().find_map(|part| Some((part.canonicalize().ok()?, path.strip_prefix(part).ok()?)));
    there.map_or_else(|| path.to_owned(), |(real, missing)| real.components().chain(missing.components()).collect())
}

/// Those files and directories, whether they exist or not: where each is named, and where a link there leads.
#[must_use]
pub fn all() -> Vec<PathBuf> {
    let in_home = env::home_dir().into_iter().flat_map(|home| IN_HOME.map(|name| home.join(name)));
    let named = VARIABLES.into_iter().filter_map(|name| std::path::absolute(env::var_os(name)?).ok());
    let both = |path: PathBuf| Some([real_path(path.parent()?).join(path.file_name()?), real_path(&path)]);
    in_home.chain(named).chain(FIXED.map(PathBuf::from)).filter_map(both).flatten().collect()
}

/// Those below `root`, spelt with it.
pub(crate) fn below(root: &Path) -> Vec<PathBuf> {
    let real = real_path(root);
    all().iter().filter_map(|path| Some(root.join(path.strip_prefix(&real).ok()?))).collect()
}
