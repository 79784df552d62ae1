//! ① Gives each end of a command its options and its identity.
//!
//! Invariants: an option reaches at least one end, or the command is refused. Keys and files from the command's
//! environment are used only on the user's own fleet.

mod end;
mod environment;

use std::collections::BTreeMap;

use fluvial_base::helpers::text::printable;
use fluvial_base::storage::backends::{self, Api, Backend};
use fluvial_kinds::answers::locations::{LocationRequest, SecretValues};
use fluvial_kinds::sources::{dialect, lending, source_warnings};
use fluvial_kinds::uri::Uri;

use self::end::{ANONYMOUS, chooses_signer};
pub use self::end::{End, Side, is_identity_option};

/// The options that affect only what is written.
const FOR_TARGETS: [&str; 5] =
    ["acl", "server_side_encryption", "server_side_encryption_aws_kms_key_id", "storage_class", "headers"];
/// The options that affect only what is read.
const FOR_SOURCES: [&str; 3] = ["skip_unsupported", backends::QUEUE_OPTION, backends::FILE_NAME_OPTION];

/// An option as the user gave it.
struct Given<'a> {
    key: &'a str,
    /// The side that the key's prefix `source.` or `target.` names; `None` if it has no such prefix.
    side: Option<Side>,
    /// The key without that prefix.
    name: &'a str,
    value: &'a str,
    is_secret: bool,
}

impl<'a> Given<'a> {
    /// The request's plain options, followed by its secret ones.
    fn all(request: &'a LocationRequest) -> Vec<Self> {
        let plain = request.options.iter().map(|(key, value)| Self::new(key, value, false));
        plain.chain(request.secret_options.0.iter().map(|(key, value)| Self::new(key, value, true))).collect()
    }

    /// Splits the prefix `source.` or `target.` off the key.
    fn new(key: &'a str, value: &'a str, is_secret: bool) -> Self {
        let (side, name) = match key.split_once('.') {
            Some(("source", name)) => (Some(Side::Source), name),
            Some(("target", name)) => (Some(Side::Target), name),
            _ => (None, key),
        };
        Self { key, side, name, value, is_secret }
    }

    /// Whether the option applies to a side. One without a prefix applies to both.
    fn is_for(&self, side: Side) -> bool {
        self.side.is_none_or(|chosen| chosen == side)
    }

    /// Translates the option into the name and value that the backend of a URI scheme uses.
    fn native(&self, scheme: &str) -> Option<(String, String)> {
        dialect::options(scheme, &BTreeMap::from([(self.name.to_owned(), self.value.to_owned())])).pop_first()
    }

    /// Sets this option on each source or target (end) that supports it and has no value for it yet. Fails if no end
    /// supports the option.
    fn distribute(&self, ends: &mut [End]) -> Result<(), String> {
        if self.name == ANONYMOUS && (self.is_secret || self.value.parse::<bool>().is_err()) {
            return Err(format!("option `{ANONYMOUS}` must be a plain option, and true or false"));
        }
        let native_option_for = |end: &End| {
            let native_option = self.native(end.uri.scheme());
            native_option.filter(|(name, _)| self.is_for(end.side) && usable(end).contains(&name.as_str()))
        };
        if !ends.iter().any(|end| native_option_for(end).is_some()) {
            return Err(self.refusal(ends));
        }
        let mut receiving_ends: Vec<_> =
            ends.iter_mut().filter_map(|end| Some((native_option_for(end)?, end))).collect();
        receiving_ends.retain(|((name, _), end)| !end.has(name));

        // If the option is evidently meant for certain ends, only those get it.
        if receiving_ends.iter().any(|((name, value), end)| is_preferred(name, value, end)) {
            receiving_ends.retain(|((name, value), end)| is_preferred(name, value, end));
        }
        for ((name, value), end) in receiving_ends {
            let is_secret = self.is_secret || backends::secrecy(&name) != backends::Secrecy::None;
            let options = if is_secret { &mut end.secrets.0 } else { &mut end.options };
            options.insert(name, value);
        }
        Ok(())
    }

    /// The error for an option that no end uses, with the likely cause or the options that the ends do take.
    fn refusal(&self, ends: &[End]) -> String {
        let ends: Vec<_> = ends.iter().filter(|end| self.is_for(end.side)).collect();
        let remedy = if ends.is_empty() {
            "options apply only to folders and URIs; change those of a Storage with `fluvial storage set`, and those of a \
             dataset with `fluvial dataset set-source`"
                .to_owned()
        } else if chooses_signer(self.name) && ends.iter().any(|end| end.is_anonymous()) {
            format!("requests are not signed; leave out either this option or --no-sign-request ({ANONYMOUS})")
        } else {
            let described = ends.iter().map(|end| {
                let side = if end.side == Side::Source { "source" } else { "target" };
                let names = usable(end).join(", ");
                format!("the {side} {} takes {}", end.uri, if names.is_empty() { "no options" } else { &names })
            });
            described.collect::<Vec<_>>().join("; ")
        };
        format!("option `{}` would have no effect: {remedy}", printable(self.key))
    }
}

/// The names of the options that have an effect on a source or target: its backend's, except those for the other side
/// and, if it is anonymous, those that choose credentials.
fn usable(end: &End) -> Vec<&'static str> {
    let of_other_side: &[&str] = if end.side == Side::Source { &FOR_TARGETS } else { &FOR_SOURCES };
    let mut names: Vec<_> = end.uri.backend().into_iter().flat_map(Backend::names_for_users).collect();
    names.extend(end.api().map(|_| ANONYMOUS));
    names.retain(|name| !(of_other_side.contains(name) || (end.is_anonymous() && chooses_signer(name))));
    names
}

/// Whether an option that several ends know is meant for this end rather than for the others.
fn is_preferred(name: &str, value: &str, end: &End) -> bool {
    match name {
        ANONYMOUS => end.side == Side::Source,
        // Azure has no S3 API, so the address of a storage account cannot be meant for an S3 end.
        "endpoint" if value.contains(".blob.core.") => matches!(end.api(), Some(Api::AzureBlob)),
        // One server does not speak the protocols of two clouds, and `--endpoint-url` is a flag of AWS's tools.
        "endpoint" => matches!(end.api(), Some(Api::S3 { .. })),
        _ => false,
    }
}

/// Builds a source or target (`End`) for each of `uris`, with the options and credentials that the command gives it.
/// Each result still needs [`End::settle`].
///
/// `is_own_fleet` allows the use of keys and files from the command's environment. It must be true only for an
/// administrator who is on the machine of a cluster with a local identity.
///
/// # Errors
/// If an option would have no effect or shows a password, or if the options or variables of an end contradict each other.
pub fn ends(request: &LocationRequest, uris: &[(Side, Uri)], is_own_fleet: bool) -> Result<Vec<End>, String> {
    let end_without_options = |(side, uri): &(Side, Uri)| End {
        uri: uri.clone(),
        side: *side,
        options: BTreeMap::new(),
        secrets: SecretValues::default(),
    };
    let mut ends: Vec<_> = uris.iter().map(end_without_options).collect();
    let mut options = Given::all(request);
    // The first value that an end gets for an option wins, so the options are sorted by precedence. `ANONYMOUS` comes
    // first, because it decides which other options an end takes.
    options.sort_by_key(|option| {
        let is_native = backends::ALL.iter().any(|backend| backend.option(option.name).is_some());
        (option.name != ANONYMOUS, option.side.is_none(), !is_native, !option.is_secret)
    });
    for option in &options {
        option.distribute(&mut ends)?;
    }
    for end in &mut ends {
        environment::complete(end, &request.environment.0, is_own_fleet)?;
        if let Some(why) = end.options.iter().find_map(|(name, value)| source_warnings::password_refusal(name, value)) {
            return Err(format!("{}: {why}", end.uri));
        }
        // Remove `ANONYMOUS` unless the end is an anonymous S3 end. Other backends reject the option, and do not need
        // it because requests without credentials are unsigned anyway.
        if !(end.is_anonymous() && matches!(end.api(), Some(Api::S3 { .. }))) {
            end.options.remove(ANONYMOUS);
        }
        if let Some(why) = lending::misuse(&end.uri, &end.options, end.secrets.0.keys()) {
            return Err(format!("{}: {why}", end.uri));
        }
    }
    Ok(ends)
}

/// Returns advice for an S3 bucket that could not be opened, if the command gave one `endpoint` or `profile` to both
/// source and target.
///
/// Users of AWS's tools often omit the prefix that chooses a side.
pub(super) fn advice_on_sides(request: &LocationRequest, end: &End) -> Option<String> {
    let is_s3 = |text: &String| Uri::parse(text).is_ok_and(|uri| uri.scheme() == "s3");
    if end.uri.scheme() != "s3" || !request.sources.iter().any(is_s3) || !request.targets.iter().any(is_s3) {
        return None;
    }
    let other_side = if end.side == Side::Source { "target" } else { "source" };
    let given = Given::all(request);
    let shared_options = given.iter().filter(|given| given.side.is_none()).filter_map(|given| given.native("s3"));
    let names: Vec<_> =
        shared_options.map(|(name, _)| name).filter(|name| name == "endpoint" || name == "profile").collect();
    let suggested_flags: Vec<_> = names.iter().map(|name| format!("--option {other_side}.{name}=…")).collect();
    (!names.is_empty()).then(|| {
        format!(
            "; both buckets get the same {}, so for the {other_side} alone write {}",
            names.join(" and "),
            suggested_flags.join(" ")
        )
    })
}

/// Whether the user gave an option for this side, as opposed to the environment. `option` is the native name.
pub fn is_explicit(request: &LocationRequest, side: Side, option: &str) -> bool {
    Given::all(request).iter().filter(|given| given.is_for(side)).any(|given| {
        backends::ALL.iter().filter_map(|backend| given.native(backend.scheme)).any(|(name, _)| name == option)
    })
}

#[cfg(test)]
mod tests;
