//! The columns of the table of backends.

use super::capabilities::Capabilities;
use super::providers::Provider;

pub(crate) const ENVIRONMENT_OPTION: &str = "command_environment";
pub(crate) const ENVIRONMENT_DIGEST_OPTION: &str = "command_environment_digest";

/// One kind of storage.
#[derive(Debug, Clone, Copy)]
pub struct Backend {
    pub scheme: &'static str,
    /// Other spellings of the scheme.
    pub aliases: &'static [&'static str],
    /// The shape of the backend's URIs, for help texts and errors.
    pub form: &'static str,
    pub authority: Authority,
    pub writes: Writes,
    pub capabilities: Capabilities,
    /// The options that the backend reads. They come in groups so that several rows can share them.
    pub(super) option_groups: &'static [&'static [BackendOption]],
    pub other_options: OtherOptions,
    /// Whether a mount of this scheme may also use an external cache engine's own syntax.
    pub is_shared_with_engines: bool,
    /// `None` unless the backend is an object store.
    pub store: Option<Store>,
}

/// The properties that only object stores have. The transfer crate's table of dialects describes how their requests
/// differ.
#[derive(Debug, Clone, Copy)]
pub struct Store {
    pub api: Api,
    /// The cloud that a location without the option `endpoint` is in.
    pub provider: Provider,
    /// The schemes that query engines use for this store. They are all treated as spellings of the first.
    pub engine_schemes: &'static [&'static str],
    pub default_server: DefaultServer,
    pub permissions: Permissions,
    /// Whether unfinished uploads can be found without their ids.
    pub finds_uploads: bool,
    /// Whether a restore moves an object out of the archive, in place of making a temporary copy.
    pub restores_in_place: bool,
    /// Whether the store has checksums of whole objects, which can verify a server-side copy.
    pub proves_copies: bool,
}

/// The API that an object store speaks. It chooses the client in the transfer crate.
#[derive(Debug, Clone, Copy)]
pub enum Api {
    S3 {
        /// Set for a vendor whose endpoints are `SCHEME.REGION` followed by this domain. Otherwise the endpoints are
        /// AWS's.
        vendor_domain: Option<&'static str>,
    },
    Oss,
    Gcs,
    AzureBlob,
}

/// The server of a location without the option `endpoint`.
#[derive(Debug, Clone, Copy)]
pub enum DefaultServer {
    Host(&'static str),
    /// The option `account_name`, followed by this domain.
    OfAccount(&'static str),
    /// The server depends on the region. For comparing locations, the URI's scheme stands in for the server's name.
    Regional,
}

/// The naming scheme of a store's permissions.
#[derive(Debug, Clone, Copy)]
pub enum Permissions {
    S3,
    /// The store has the equivalents of S3's permissions, under names that Fluvial does not know.
    LikeS3,
    Google,
    Azure,
    Alibaba,
}

/// What follows `://` in a backend's URIs.
#[derive(Debug, Clone, Copy)]
pub enum Authority {
    /// Nothing but an absolute path.
    None,
    /// A PersistentVolumeClaim, which the agent resolves to a directory or a relay.
    Claim,
    /// A bucket or container.
    Bucket(BucketRule),
    /// `CONTAINER[@HOST]`.
    BucketAtHost(BucketRule),
    /// `HOST[:PORT]`.
    Host,
    /// `HOST[:PORT]` of a web server, where a trailing slash marks a directory.
    WebHost,
    /// `[USER@]HOST[:PORT]`.
    UserAtHost,
    /// A repository of the Hugging Face Hub.
    Repository,
}

/// A store's naming rule for buckets or containers.
#[derive(Debug, Clone, Copy)]
pub struct BucketRule {
    /// The store's term: bucket or container.
    pub term: &'static str,
    /// The characters that are allowed inside a name besides lower-case letters and digits.
    pub punctuation: &'static str,
    pub allows_double_hyphen: bool,
}

/// What Fluvial can write to a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    /// The backend can only be a source.
    Nothing,
    /// Whole files can be written, so the backend can be a Storage.
    Files,
    /// Byte ranges can be written too, as writable mounts require.
    Ranges,
}

/// An option that a backend reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackendOption {
    pub name: &'static str,
    pub secrecy: Secrecy,
    /// Whether the option decides which server gets the requests, or which server is trusted.
    pub chooses_server: bool,
}

/// In which locations an option's value must come from a Secret instead of being written in plain text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Secrecy {
    None,
    /// The option must come from a Secret if the location uses the backend that defines it. In a mount for an external
    /// engine, a plain option of this name only causes a warning.
    InBackend,
    /// The option must come from a Secret in a location of any scheme.
    Everywhere,
}

/// What happens to the options that a backend does not read.
#[derive(Debug, Clone, Copy)]
pub enum OtherOptions {
    Ignored,
    Refused,
    /// Unknown options are refused, except these names and names that contain a dot, which are ignored.
    RefusedExcept(&'static [&'static str]),
}

impl Backend {
    /// The options that the backend reads.
    pub fn options(&self) -> impl Iterator<Item = &'static BackendOption> + use<> {
        self.option_groups.iter().copied().flatten()
    }

    /// The names of the options, without those that only the hub sets.
    pub fn names_for_users(&self) -> impl Iterator<Item = &'static str> + use<> {
        let is_internal = |name: &str| [ENVIRONMENT_OPTION, ENVIRONMENT_DIGEST_OPTION].contains(&name);
        self.options().map(|option| option.name).filter(move |name| !is_internal(name))
    }

    /// The option of this name, if the backend reads it.
    pub fn option(&self, name: &str) -> Option<&'static BackendOption> {
        self.options().find(|option| option.name == name)
    }

    /// Whether the backend can be a Storage.
    pub fn is_writable(&self) -> bool {
        self.writes != Writes::Nothing
    }

    /// Whether the backend accepts the option `credentials=agent`.
    pub fn takes_agent_credentials(&self) -> bool {
        self.option("credentials").is_some()
    }

    /// Whether the text between `://` and `@` is a harmless part of the location, such as a bucket or user name, rather
    /// than a credential.
    pub fn is_name_before_at(&self, text: &str) -> bool {
        match self.authority {
            Authority::BucketAtHost(_) | Authority::UserAtHost => !text.contains(':'),
            // Hugging Face access tokens begin with `hf_`.
            Authority::Repository => !text.contains(':') && !text.starts_with("hf_"),
            _ => false,
        }
    }

    /// Checks the names of a location's options.
    ///
    /// # Errors
    /// Names the first that is refused, and the valid ones.
    pub fn check_options<'a>(&self, keys: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        let is_ignored = |key: &str| match self.other_options {
            OtherOptions::Ignored => true,
            OtherOptions::Refused => false,
            OtherOptions::RefusedExcept(ignored) => ignored.contains(&key) || key.contains('.'),
        };
        let Some(unknown) = keys.into_iter().find(|key| self.option(key).is_none() && !is_ignored(key)) else {
            return Ok(());
        };
        let valid: Vec<_> = self.names_for_users().collect();
        Err(format!("option `{unknown}` is not known; valid options are {}", valid.join(", ")))
    }
}

impl BackendOption {
    /// Whether the option's value must come from a Secret.
    pub fn is_secret(&self) -> bool {
        self.secrecy != Secrecy::None
    }
}

impl BucketRule {
    /// Whether the store allows this name.
    pub fn allows(&self, name: &str) -> bool {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        (3..=63).contains(&name.len())
            && name.starts_with(is_plain)
            && name.ends_with(is_plain)
            && name.chars().all(|c| is_plain(c) || self.punctuation.contains(c))
            && (self.allows_double_hyphen || !name.contains("--"))
    }

    /// Describes the rule for an error message.
    pub fn describe(&self) -> String {
        let mut text = "3 to 63 lower-case letters, digits".to_owned();
        for (at, mark) in self.punctuation.char_indices() {
            text += &format!("{} '{mark}'", if at + 1 == self.punctuation.len() { " or" } else { "," });
        }
        text
    }
}
