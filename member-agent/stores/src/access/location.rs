//! Where data is: a URI, options and secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends;
use fluvial_base::storage::command_environment::{self, DIGEST_OPTION};
use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_base::storage::place::{self, Place};
use fluvial_base::storage::source_filter::SourceFilter;
use secrecy::{ExposeSecret as _, SecretString};
use serde::{Deserialize, Serialize};

use crate::access::context::TransferContext;
use crate::access::environment::Environment;
use crate::error::TransferError;

/// A tree somewhere, such as `file:///dir` or `s3://bucket/prefix`. [`backends`] has the schemes and their options.
#[derive(Clone, Default)]
pub struct Location {
    /// The URI, including its scheme.
    pub uri: String,
    /// Non-secret options.
    pub options: BTreeMap<String, String>,
    /// Secret options.
    pub secrets: BTreeMap<String, SecretString>,
    /// Which of the location's files appear in listings.
    pub selection: Box<Selection>,
    /// Where `credentials=agent` looks for an identity.
    pub environment: Environment,
    /// The connections, tokens and other state that this location shares with the agent's other locations.
    pub context: TransferContext,
}

/// The part of a source that belongs to its dataset; by default all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Selection {
    /// The user's patterns, and whether links are followed.
    pub filter: SourceFilter,
    /// The paths at which other sources appear inside this one. A file there fails the listing.
    pub nested: Vec<String>,
    /// Whether the location is one of its dataset's copies in a Storage. The copy's manifest then determines the files
    /// and modes, so inherited ACLs and other people's special files are ignored.
    #[serde(rename = "is_home")]
    pub is_folder_copy: bool,
    /// Whether to list symbolic links that are absolute or lead out of the tree, even with the option
    /// `skip_unsupported`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_links: bool,
    /// Whether listings of a folder report the hard links, ACLs and extended attributes that a copy loses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_losses: bool,
    /// For a folder: the access rights of the user who named it.
    #[serde(skip_serializing_if = "FolderAccess::is_unrestricted")]
    pub folder_access: FolderAccess,
    /// The directory that followed links must not leave. Only the agent that opens the files decides it.
    #[serde(skip)]
    pub link_boundary: Option<PathBuf>,
    /// An earlier version that the copy keeps, and the URI of the directory with that version's saved files. The agent
    /// opens the version as a `fluvial_transfer::kept::KeptVersion`.
    #[serde(skip)]
    pub version: Option<(Root, String)>,
    /// Whether the copy that keeps `version` is known to have damaged files.
    #[serde(skip)]
    pub is_damaged: bool,
    /// Whether an unreadable entry is a failure even with the option `skip_unsupported`.
    #[serde(skip)]
    pub needs_readable: bool,
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Options can also hold a secret by mistake: only their names are shown.
        f.debug_struct("Location")
            .field("uri", &self.redacted())
            .field("options", &self.options.keys().collect::<Vec<_>>())
            .field("secrets", &self.secrets.keys().collect::<Vec<_>>())
            .finish()
    }
}

/// The access needed to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Listing and reading.
    Read,
    /// Writing and deleting, in addition to listing and reading.
    Write,
}

/// A location that appears at a path of the dataset.
#[derive(Debug, Clone)]
pub struct SourceMount {
    /// The path in the dataset at which the location's files appear; [`RelativePath::root`] for the top level.
    pub path: RelativePath,
    /// The location that has the files.
    pub location: Location,
}

impl Location {
    /// A location without options, and with a new [`TransferContext`] that only its clones share.
    pub fn new(uri: impl Into<String>) -> Self {
        Self { uri: uri.into(), ..Self::default() }
    }

    /// The URI without credentials, query and fragment, which people put secrets into.
    pub fn redacted(&self) -> String {
        // A `://` inside the query or the fragment does not end a scheme.
        let scheme_end = self.uri.find("://").filter(|index| !self.uri[..*index].contains(['?', '#']));
        let start = scheme_end.map_or(0, |index| index + "://".len());
        let query = backends::query_start(backends::of_uri(&self.uri), &self.uri[start..]);
        let end = query.map_or(self.uri.len(), |offset| start + offset);
        let bare = &self.uri[..end];
        let Some((scheme, rest)) = bare.split_once("://") else { return bare.to_owned() };
        let authority_end = rest.find('/').unwrap_or(rest.len());
        // For some schemes, the text before an `@` is a name that belongs to the address, and not a credential.
        let is_name =
            |at: &usize| backends::find(scheme).is_some_and(|backend| backend.is_name_before_at(&rest[..*at]));
        match rest[..authority_end].rfind('@').filter(|at| !is_name(at)) {
            Some(at) => format!("{scheme}://{}", &rest[at + 1..]),
            None => bare.to_owned(),
        }
    }

    /// Returns the server and path that the location's URI and options name, without resolving links or host names.
    pub fn place(&self) -> Option<Place> {
        let mut options = self.options.clone();
        options.extend(self.option("endpoint").map(|endpoint| ("endpoint".to_owned(), endpoint.to_owned())));
        // The endpoint was copied above even if it is secret. The values of other secret options stay hidden.
        let has_hidden_server = |key: &str| key != "endpoint" && self.secrets.contains_key(key);
        Place::new(&self.uri, &place::server(&self.uri, &options, has_hidden_server))
    }

    /// Refuses an option that the backend neither reads nor ignores.
    pub(crate) fn check_options(&self) -> Result<(), String> {
        backends::of_uri(&self.uri).map_or(Ok(()), |backend| backend.check_options(self.option_keys()))
    }

    /// An option, secret or not.
    pub fn option(&self, key: &str) -> Option<&str> {
        let secret = self.secrets.get(key).map(|secret| secret.expose_secret());
        secret.or_else(|| self.options.get(key).map(String::as_str))
    }

    /// For a source that is a single file: returns the name that an option gives the file in listings, or `None` if the
    /// file keeps its own name.
    pub fn file_name(&self) -> Result<Option<RelativePath>, TransferError> {
        let Some(name) = self.option(backends::FILE_NAME_OPTION) else { return Ok(None) };
        let invalid = |error| self.bad(format!("the option `{}` must be a name: {error}", backends::FILE_NAME_OPTION));
        RelativePath::root().join(name).map(Some).map_err(invalid)
    }

    /// Returns the environment of the user's command that registered this location, if its variables were saved. Fails
    /// if the saved variables do not match their digest.
    pub(crate) fn command_environment(&self) -> Result<Option<Environment>, TransferError> {
        const CHANGED: &str =
            "the variables in its Secret are not those of the command that registered it; run that command again";
        match (self.option(command_environment::OPTION), self.options.get(DIGEST_OPTION)) {
            (None, None) => Ok(None),
            (Some(json), Some(digest)) if command_environment::digest(json) == *digest => {
                let variables = serde_json::from_str(json).map_err(|_| self.bad(CHANGED))?;
                Ok(Some(self.environment.for_command(variables)))
            }
            _ => Err(self.bad(CHANGED)),
        }
    }

    /// An option that is `true` or `false`; off if absent.
    pub fn flag(&self, key: &str) -> Result<bool, TransferError> {
        let value = self.option(key).unwrap_or("false");
        value.parse().map_err(|_| self.bad(format!("option `{key}` must be true or false")))
    }

    /// Whether links that are absolute or leave the tree are listed like any other. `skip_unsupported` leaves them out
    /// of a dataset's versions.
    pub(crate) fn keeps_links(&self) -> Result<bool, TransferError> {
        Ok(self.selection.keeps_links || self.selection.is_folder_copy || !self.flag("skip_unsupported")?)
    }

    /// Whether the option `metadata` says to take all file metadata from listings.
    pub fn has_listed_metadata(&self) -> Result<bool, TransferError> {
        match self.option("metadata") {
            None | Some("objects") => Ok(false),
            Some("listing") => Ok(true),
            Some(_) => Err(self.bad("option `metadata` must be `objects` or `listing`")),
        }
    }

    /// The names of all options, secret or not.
    pub(crate) fn option_keys(&self) -> impl Iterator<Item = &str> {
        self.options.keys().chain(self.secrets.keys()).map(String::as_str)
    }

    /// Builds the error that says why this location is invalid. Its URI is redacted.
    pub fn bad(&self, why: impl Into<String>) -> TransferError {
        TransferError::BadLocation { uri: self.redacted(), why: why.into() }
    }

    /// Splits the URI into its scheme and the text after `://`.
    pub fn split(&self) -> Result<(&str, &str), TransferError> {
        self.uri
            .split_once("://")
            .ok_or_else(|| self.bad("it has no scheme; write `file:///dir` or `s3://bucket/prefix`"))
    }

    /// Returns the directory of a `file` URI, given `rest`, the text after `://`. The text is not percent-decoded, so
    /// that every file name can be written.
    pub fn directory(&self, rest: &str) -> Result<PathBuf, TransferError> {
        if !rest.starts_with('/') {
            return Err(self.bad("a file location needs an absolute path, as in `file:///dir`"));
        }
        if rest.contains('\0') || rest.split('/').any(|component| component == "..") {
            return Err(self.bad("the path must not contain `..` or NUL"));
        }
        let trimmed = rest.trim_end_matches('/');
        Ok(PathBuf::from(if trimmed.is_empty() { "/" } else { trimmed }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_no_secret() {
        let mut location = Location::new("s3://user:pass@bucket/prefix?secret=1");
        location.secrets.insert("secret_access_key".into(), "hidden".into());
        location.options.insert("token".into(), "hidden".into());
        let shown = format!("{location:?}");
        let expected = r#"Location { uri: "s3://bucket/prefix", options: ["token"], secrets: ["secret_access_key"] }"#;
        assert_eq!(shown, expected);
    }

    #[test]
    fn unknown_scheme_error_lists_supported_schemes() {
        let message = Location::new("ftp://host/dir").open().err().map(|error| error.to_string());
        let expected = "open location: scheme \"ftp\" is not supported; supported are file, s3, oss, gs, ";
        assert!(message.as_ref().is_some_and(|message| message.starts_with(expected)), "{message:?}");
    }
}
