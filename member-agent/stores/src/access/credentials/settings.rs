//! A location's options as every cloud reads them, and the checks of values that become part of a URL.

use std::collections::BTreeMap;

use url::Url;

use super::cache::Source;
use super::credential::Failure;
use super::host::Host;
use super::signer::Protocol;
use crate::access::connect::Trust;
use crate::access::location::Location;
use crate::error::TransferError;

/// The result of reading a location's settings for one cloud. The fields become those of an `Account`.
pub(super) struct Resolved {
    pub(super) endpoint: String,
    pub(super) region: Option<String>,
    pub(super) name: Option<String>,
    pub(super) protocol: Protocol,
    /// Where the credentials come from. `None` means unsigned requests, which `credentials=agent` never makes.
    pub(super) source: Option<Source>,
}

impl Resolved {
    /// Returns the endpoint, region and account name as options of a location, leaving out those that are unset.
    pub(super) fn into_options(self) -> BTreeMap<String, String> {
        let all = [("endpoint", Some(self.endpoint)), ("region", self.region), ("account_name", self.name)];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

/// A role of AWS or Alibaba Cloud.
#[derive(Clone, Hash)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) session: String,
    pub(super) external_id: Option<String>,
}

impl Role {
    pub(super) fn new(arn: String, session: Option<String>, external_id: Option<String>) -> Self {
        Self { arn, session: session.unwrap_or_else(|| "fluvial".to_owned()), external_id }
    }
}

pub(super) struct Settings<'a> {
    pub(super) location: &'a Location,
    pub(super) host: Host,
}

impl<'a> Settings<'a> {
    /// Reads the location's settings. They include the agent's environment only with the option `credentials=agent`.
    pub(super) fn of(location: &'a Location) -> Result<Self, TransferError> {
        // The hub checks who may use the option `credentials`, but does not look inside Secrets. So a Secret must not
        // be able to set it.
        if location.secrets.contains_key("credentials") {
            return Err(location.bad("`credentials` must be a plain option, not a secret"));
        }
        let environment = match location.option("credentials") {
            Some("agent") => Some(location.command_environment()?.unwrap_or_else(|| location.environment.clone())),
            Some(_) => return Err(location.bad("option `credentials` must be `agent`")),
            None if location.option("profile").is_some() => {
                return Err(location.bad("option `profile` needs `credentials=agent`"));
            }
            None => None,
        };
        Ok(Self { location, host: Host { environment, trust: Trust::of(location)? } })
    }

    /// Whether the location has the option `credentials=agent`, and so uses the agent's own identity.
    pub(super) fn is_agent(&self) -> bool {
        self.host.environment.is_some()
    }

    pub(super) fn option(&self, name: &str) -> Option<String> {
        self.location.option(name).map(str::to_owned)
    }

    /// Reads the option `name` as a server's URL, whose scheme defaults to `https`.
    pub(super) fn url(&self, name: &str) -> Result<Option<String>, Failure> {
        self.option(name).map(|value| server_url(&format!("option `{name}`"), &value, "https")).transpose()
    }

    /// Checks that the location names at most one identity: only one of the options `names` and `credentials` may be
    /// set.
    pub(super) fn one_identity(&self, names: &[&str]) -> Result<(), Failure> {
        let mut given = ["credentials"].iter().chain(names).filter(|name| self.location.option(name).is_some());
        match (given.next(), given.next()) {
            (Some(one), Some(other)) => {
                Err(Failure::invalid(format!("`{one}` and `{other}` are both set: set only one")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the role that the options ask for, if any, together with the source whose credentials will assume it.
    pub(super) fn role(&self, source: Option<&Source>) -> Result<Option<(Source, Role)>, Failure> {
        match (self.option("role_arn"), self.option("role_session_name"), self.option("external_id")) {
            (Some(arn), session, external_id) => {
                let source = source.ok_or_else(|| Failure::invalid("`role_arn` needs keys or `credentials=agent`"))?;
                Ok(Some((source.clone(), Role::new(arn, session, external_id))))
            }
            (None, None, None) => Ok(None),
            _ => Err(Failure::invalid("`external_id` and `role_session_name` need `role_arn`")),
        }
    }
}

/// The first of these variables that is set, as a server's URL.
pub(super) fn url_var(host: &Host, names: &[&str], scheme: &str) -> Result<Option<String>, Failure> {
    names.iter().find_map(|name| Some(server_url(name, &host.var(name)?, scheme))).transpose()
}

/// Normalises a server's URL: removes a final slash, and adds `scheme` if there is none. The error does not quote the
/// value, because it may hold a password.
pub(super) fn server_url(what: &str, value: &str, scheme: &str) -> Result<String, Failure> {
    let text = if value.contains("://") { value.to_owned() } else { format!("{scheme}://{value}") };
    let url = Url::parse(&text).map_err(|error| Failure::invalid(format!("{what} is not a URL: {error}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(Failure::invalid(format!("{what} must start with https:// or http://")));
    }
    Ok(format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/')))
}

/// The host name of a URL; empty for an IP address.
pub(super) fn domain_of(url: &str) -> String {
    Url::parse(url).ok().and_then(|url| url.domain().map(str::to_owned)).unwrap_or_default()
}

/// Returns `value` if it is safe in a host name or a path: it starts with a letter or digit, and has only letters,
/// digits and `punctuation`. `what` names the value in the error.
pub(super) fn plain<'a>(what: &str, value: &'a str, punctuation: &str) -> Result<&'a str, Failure> {
    let is_plain = value.starts_with(|first: char| first.is_ascii_alphanumeric())
        && value.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter));
    let why = || Failure::invalid(format!("`{what}` must consist of letters, digits and {punctuation:?}"));
    is_plain.then_some(value).ok_or_else(why)
}
