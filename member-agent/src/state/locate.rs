//! Resolves endpoints, which reference secrets, to locations, which contain their values.
//!
//! Invariant: every endpoint is resolved by [`location_for`]. So no location uses the agent's cloud identity unless the
//! hub has lent it, and none names a path that its user may not use.

use std::path::{Component, Path};

use fluvial_base::manifest::path::{PathError, RelativePath};
use fluvial_kinds::sources::loans::Access;
use fluvial_model::protocol::desired::{Endpoint, ScanWork};
use fluvial_mount::write::spec::WriteTargetSpec;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::access::protected::{self, Protected, real_path};
use secrecy::ExposeSecret;

use crate::state::ledger::Secrets;

/// Why an endpoint cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    NotLent(String),
    #[error("{what} is refused: {why}")]
    Refused { what: String, why: &'static str },
    #[error("open {uri}: the value of option \"{option}\" (secret {secret}) is missing from the assignment")]
    NoSecret { uri: String, option: String, secret: String },
    #[error("open {uri}: invalid path in the dataset")]
    Path {
        uri: String,
        #[source]
        source: PathError,
    },
}

/// Resolves an endpoint for writing.
pub fn location(endpoint: &Endpoint, secrets: &Secrets, context: &TransferContext) -> Result<Location, Error> {
    location_for(Access::Write, endpoint, secrets, context)
}

/// Resolves an endpoint to a location with its secret values, after checking that it may be used for `access`.
///
/// Through `context`, it shares connections and tokens with the agent's other locations.
///
/// # Errors
/// [`Error::NotLent`], [`Error::Refused`] and [`Error::NoSecret`].
pub fn location_for(
    access: Access,
    endpoint: &Endpoint,
    secrets: &Secrets,
    context: &TransferContext,
) -> Result<Location, Error> {
    if let Some(why) = endpoint.identity_refusal(access) {
        return Err(Error::NotLent(why));
    }
    let uri = endpoint.uri.to_string();
    let mut location =
        Location { options: endpoint.options.clone(), context: context.clone(), ..Location::new(uri.clone()) };
    location.selection.filter.clone_from(&endpoint.filter);
    location.selection.is_folder_copy = endpoint.is_folder_copy;
    location.selection.keeps_links = endpoint.keeps_links;
    location.selection.version = endpoint.version.as_ref().map(|version| (version.root, version.area.to_string()));
    location.selection.is_damaged = endpoint.version.as_ref().is_some_and(|version| version.is_damaged);
    for (option, reference) in &endpoint.secrets {
        let secret = Endpoint::secret_id(reference);
        let Some(value) = secrets.0.get(&secret) else {
            return Err(Error::NoSecret { uri, option: option.clone(), secret });
        };
        location.secrets.insert(option.clone(), value.as_str().into());
    }
    check_folder(endpoint)?;
    if endpoint.uri.is_folder() {
        location.selection.folder_access.clone_from(&endpoint.folder_access);
    }
    // One option names a local file, directly or through a secret. The endpoint's user must be allowed to use that
    // file.
    let option = Endpoint::PATH_OPTION;
    let secret = location.secrets.get(option).map(ExposeSecret::expose_secret);
    for file in location.options.get(option).map(String::as_str).into_iter().chain(secret) {
        let refused = |why| Error::Refused { what: format!("the option `{option}` of {uri}"), why };
        protected::check(&endpoint.folder_access, Path::new(file)).map_err(refused)?;
    }
    Ok(location)
}

/// Refuses a folder that is closed to the user who named it, or is not granted to that user.
pub(crate) fn check_folder(endpoint: &Endpoint) -> Result<(), Error> {
    if !endpoint.uri.is_folder() {
        return Ok(());
    }
    protected::check(&endpoint.folder_access, &Path::new("/").join(endpoint.uri.path()))
        .map_err(|why| Error::Refused { what: endpoint.uri.to_string(), why })
}

/// Resolves an endpoint together with its path in the dataset.
///
/// # Errors
/// As [`location`], or if the path is invalid.
pub fn mount(endpoint: &Endpoint, secrets: &Secrets, context: &TransferContext) -> Result<SourceMount, Error> {
    let path = path(&endpoint.path).map_err(|source| Error::Path { uri: endpoint.uri.to_string(), source })?;
    Ok(SourceMount { path, location: location_for(Access::Read, endpoint, secrets, context)? })
}

/// Resolves all sources of a dataset.
pub fn mounts(endpoints: &[Endpoint], secrets: &Secrets, context: &TransferContext) -> Result<Vec<SourceMount>, Error> {
    let mut mounts =
        endpoints.iter().map(|endpoint| mount(endpoint, secrets, context)).collect::<Result<Vec<_>, _>>()?;
    // Tell the source at the root which paths the other sources supply.
    let others = mounts.iter().filter(|mount| !mount.path.is_root()).map(|mount| mount.path.to_string()).collect();
    if let Some(top) = mounts.iter_mut().find(|mount| mount.path.is_root()) {
        top.location.selection.nested = others;
    }
    Ok(mounts)
}

/// Resolves a mount's write targets with their credentials, marking those in `read_only_paths` read-only.
pub fn write_targets(
    endpoints: &[Endpoint],
    read_only_paths: &[String],
    secrets: &Secrets,
) -> Result<Vec<WriteTargetSpec>, Error> {
    // These locations are only described here: the mount process opens them, with a context of its own.
    let context = TransferContext::default();
    let write_target = |endpoint: &Endpoint| {
        let location = location_for(endpoint.mount_access(read_only_paths), endpoint, secrets, &context)?;
        let secret_values = location.secrets.iter().map(|(key, value)| (key.clone(), value.expose_secret().to_owned()));
        let protected = endpoint
            .uri
            .is_folder()
            .then(|| Protected::against(&endpoint.folder_access).inside(Path::new(endpoint.uri.path())));
        let protected_paths =
            protected.iter().flat_map(Protected::paths).map(|path| path.to_string_lossy().into_owned());
        Ok(WriteTargetSpec {
            path: endpoint.path.clone(),
            uri: location.uri.clone(),
            secrets: secret_values.collect(),
            options: location.options.clone(),
            read_only: read_only_paths.contains(&endpoint.path),
            hidden: endpoint.hidden_paths().collect(),
            protected: protected_paths.collect(),
            confined: !location.selection.folder_access.is_unrestricted(),
            owner: None,
            top_mode: None,
            hold: None,
        })
    };
    endpoints.iter().map(write_target).collect()
}

/// Parses a dataset path, ignoring leading and trailing slashes.
pub fn path(text: &str) -> Result<RelativePath, PathError> {
    let text = text.trim_matches('/');
    if text.is_empty() { Ok(RelativePath::root()) } else { RelativePath::parse(text) }
}

/// Whether `path` resolves to a location under `folder`. Components that do not exist yet are taken literally.
pub(crate) fn is_below(path: &Path, folder: &Path) -> bool {
    let goes_up = path.components().any(|part| part == Component::ParentDir);
    !goes_up && real_path(path).starts_with(real_path(folder))
}

/// Whether any source is a host directory.
pub(crate) fn is_on_machines(work: &ScanWork) -> bool {
    work.sources.iter().any(|source| source.uri.is_folder())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fluvial_kinds::kinds::parts::source::SecretKeySelector;
    use fluvial_kinds::uri::Uri;

    use super::*;

    // Limits of the checks of folders:
    // - A hard link or bind mount is checked where it appears, not where it comes from.
    // - An external engine's directories are checked when it is configured. Links inside them are not checked, nor are
    //   paths in the options of a runtime profile's program.
    // Promise: grants/granted
    #[test]
    fn a_path_from_a_secret_must_be_granted_and_is_not_shown() {
        let mut endpoint = Endpoint::new(Uri::parse("s3://bucket").unwrap());
        let reference = SecretKeySelector::default();
        endpoint.secrets.insert("ca_file".to_owned(), reference.clone());
        endpoint.confine(&fluvial_base::storage::folder_access::FolderAccess::Granted(vec!["/absent/ours".to_owned()]));
        let open = |path: &str| {
            location(
                &endpoint,
                &Secrets([(Endpoint::secret_id(&reference), path.to_owned())].into()),
                &TransferContext::default(),
            )
        };
        open("/absent/ours/ca.pem").unwrap();
        for path in ["/absent/ours2/ca.pem", "/absent/ours/../ca.pem", "ca.pem"] {
            let refusal = open(path).unwrap_err().to_string();
            assert!(refusal.contains("is refused") && !refusal.contains("ca.pem"), "{refusal}");
        }
    }

    #[test]
    fn secret_is_resolved_or_named_in_the_error() {
        let reference =
            SecretKeySelector { namespace: "team".into(), name: "keys".into(), key: "id".into(), ..Default::default() };
        let endpoint = Endpoint {
            path: "/models/".into(),
            uri: Uri::parse("s3://bucket/prefix").unwrap(),
            options: BTreeMap::from([("region".to_owned(), "eu".to_owned())]),
            secrets: BTreeMap::from([("access_key_id".to_owned(), reference)]),
            filter: Default::default(),
            is_folder_copy: false,
            keeps_links: false,
            folder_access: Default::default(),
            identity: None,
            version: None,
        };
        let missing = mount(&endpoint, &Secrets::default(), &TransferContext::default()).unwrap_err().to_string();
        let expected = "open s3://bucket/prefix: the value of option \"access_key_id\" (secret team/keys/id) is missing \
                        from the assignment";
        assert_eq!(missing, expected);
        let secrets = Secrets(BTreeMap::from([("team/keys/id".to_owned(), "AKIA".to_owned())]));
        let mount = mount(&endpoint, &secrets, &TransferContext::default()).unwrap();
        assert_eq!((mount.path.as_str(), mount.location.uri.as_str()), ("models", "s3://bucket/prefix"));
        assert_eq!(mount.location.secrets["access_key_id"].expose_secret(), "AKIA");
        assert!(!format!("{secrets:?}").contains("AKIA"));
    }
}
