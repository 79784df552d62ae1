//! ① The options with which a location asks for the cloud identity of the agent that opens it.
//!
//! A location asks for the identity only with the plain option `credentials`. It may then take no option from a Secret
//! that affects where a request goes or who signs it, because other people can edit Secrets. The lists below name the
//! harmless options, so a new option is restricted until it is added there. [`crate::sources::loans`] decides who gets
//! the identity.

use std::collections::BTreeMap;

use fluvial_base::helpers::text::printable;
use fluvial_base::storage::command_environment;

use crate::sources::dialect;
use crate::uri::Uri;

/// The option that asks for the agent's identity.
pub const OPTION: &str = "credentials";
/// The value of [`OPTION`] that asks for the agent's identity.
const AGENT: &str = "agent";
/// The wildcard that matches every name in a grant's list.
pub const ALL: &str = "*";
/// This annotation is `true` on the Clusters that `fluvial up` runs. They all share the identity of the administrator
/// who started that command.
pub const LOCAL_ANNOTATION: &str = "fluvial.io/local-identity";

/// The plain options that a user may set differently from the grant.
const FREE: &[&str] = &[OPTION, "storage_class", "headers", "skip_unsupported", "metadata"];
/// The options that may come from a Secret.
const FREE_SECRETS: &[&str] = &["password", dialect::UNTRIMMED_PASSWORD, "sse_customer_key"];

/// Whether the location's store can be opened with an agent's identity.
pub fn takes_identity(uri: &Uri) -> bool {
    uri.backend().is_some_and(|backend| backend.takes_agent_credentials())
}

/// Whether a location asks for the agent's cloud identity, by having the option `credentials`. Any value counts, so
/// that an unusual spelling cannot avoid a check.
pub fn asks(uri: &Uri, options: &BTreeMap<String, String>) -> bool {
    options.contains_key(OPTION) && takes_identity(uri)
}

/// Whether the options have exactly `credentials=agent`.
pub fn is_agent(options: &BTreeMap<String, String>) -> bool {
    options.get(OPTION).is_some_and(|value| value == AGENT)
}

/// The options that must be equal in a location and in the IdentityGrant that covers it. Harmless and ignored options
/// are left out, and an endpoint loses its final slashes.
pub fn restricted(options: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
    let significant = options.iter().filter(|(key, _)| !FREE.contains(&key.as_str()) && !dialect::is_ignored(key));
    significant
        .map(|(key, value)| (key.as_str(), if key == "endpoint" { value.trim_end_matches('/') } else { value }))
        .collect()
}

/// Why a location uses the option `credentials` wrongly, whichever grants exist; `None` if it does not. `secrets` are
/// the native names of the options that come from Secrets.
pub fn misuse<'a>(
    uri: &Uri,
    options: &BTreeMap<String, String>,
    secrets: impl IntoIterator<Item = &'a String>,
) -> Option<String> {
    let mut secrets = secrets.into_iter();
    if !asks(uri, options) {
        return (takes_identity(uri) && secrets.any(|name| name == OPTION))
            .then(|| format!("option `{OPTION}` cannot come from a Secret: give {OPTION}={AGENT} as a plain option"));
    }
    if !is_agent(options) {
        // The message does not quote the value, because it may be a key.
        return Some(format!("option `{OPTION}` must be `{AGENT}`"));
    }
    if has_disguised_parent(uri) {
        return Some(format!("a server could read \"..\" in {uri}, so it cannot be opened with {OPTION}={AGENT}"));
    }
    // Only harmless options may come from a Secret. A command's environment variables count as harmless if their digest
    // is a plain option, because the agent then detects any edit of the Secret.
    let has_digest = options.contains_key(command_environment::DIGEST_OPTION);
    let may_be_in_secret = |name: &str| {
        FREE_SECRETS.contains(&name) || dialect::is_ignored(name) || (has_digest && name == command_environment::OPTION)
    };
    let forbidden_option = printable(secrets.find(|name| !may_be_in_secret(name))?);
    Some(format!(
        "option `{forbidden_option}` cannot come from a Secret beside {OPTION}={AGENT}: leave out keys, and give \
         other options as plain ones"
    ))
}

/// Whether a gateway that decodes or trims keys could find `..` in the path.
fn has_disguised_parent(uri: &Uri) -> bool {
    let path = uri.path().to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/").replace("%5c", "/");
    path.split('/').any(|part| part.trim() == "..")
}
