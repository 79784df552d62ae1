//! The options that carry a command's environment variables to the agent of a local fleet.
//!
//! The variables may hold keys, so they are kept in a Secret. They also choose files and programs on the agent's
//! machine, so whoever can edit that Secret must not be able to change them. A plain option therefore holds their
//! digest. Grants cover that option like any other, and the agent refuses variables that do not match it.

use crate::storage::backends::{Api, ENVIRONMENT_DIGEST_OPTION, ENVIRONMENT_OPTION};

/// The secret option that holds the variables as a JSON object.
pub const OPTION: &str = ENVIRONMENT_OPTION;
/// The plain option that holds the [`digest`] of [`OPTION`].
pub const DIGEST_OPTION: &str = ENVIRONMENT_DIGEST_OPTION;

const AWS: &[&str] = &["AWS_"];
const AZURE: &[&str] = &["AZURE_", "IDENTITY_ENDPOINT", "IDENTITY_HEADER"];
const GOOGLE: &[&str] = &["GOOGLE_", "CLOUDSDK_", "GCE_METADATA_", "NO_GCE_CHECK", "STORAGE_EMULATOR_HOST"];
const ALIBABA: &[&str] = &["ALIBABA_CLOUD_", "OSS_"];

pub fn digest(variables: &str) -> String {
    blake3::hash(variables.as_bytes()).to_string()
}

/// Whether an environment variable belongs to the tools of the cloud with this API, judged by its prefix, such as
/// `AWS_`.
pub fn belongs_to(api: Api, name: &str) -> bool {
    let prefixes = match api {
        Api::S3 { .. } => AWS,
        Api::AzureBlob => AZURE,
        Api::Gcs => GOOGLE,
        Api::Oss => ALIBABA,
    };
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether the tools of any cloud read the variable.
pub fn belongs_to_a_cloud(name: &str) -> bool {
    [AWS, AZURE, GOOGLE, ALIBABA].into_iter().flatten().any(|prefix| name.starts_with(prefix))
}
