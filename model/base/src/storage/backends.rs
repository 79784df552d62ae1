//! The table of storage backends: one row for each URI scheme, with its options and capabilities.
//!
//! Admission, the transfer crate, error messages and help texts all read it. See
//! `docs/extending.md`.

mod capabilities;
pub mod hf;
mod providers;
mod row;
mod table;

pub use self::capabilities::{Capabilities, ContentTags, Layout};
pub use self::providers::Provider;
pub use self::row::{
    Api, Authority, Backend, BackendOption, BucketRule, DefaultServer, OtherOptions, Permissions, Secrecy, Store,
    Writes,
};
pub(crate) use self::row::{ENVIRONMENT_DIGEST_OPTION, ENVIRONMENT_OPTION};
pub use self::table::{
    ABFS, ALL, AZBLOB, COS, FILE, FILE_NAME_OPTION, GS, HF, HTTP, HTTPS, OBS, OSS, PVC, QUEUE_OPTION, S3, SFTP, WEBHDFS,
};
pub(crate) use self::table::{AWS_SERVER, AZURE_DOMAIN, GOOGLE_SERVER};

/// OpenDAL's name for `sse_customer_key`. No backend reads this option, but its value must still be kept secret.
const FOREIGN_SECRET: &str = "server_side_encryption_customer_key";

/// Looks a backend up by its scheme or an alias. Returns `None` for a scheme that Fluvial does not implement, such as
/// one that only an external cache engine knows.
pub fn find(scheme: &str) -> Option<&'static Backend> {
    ALL.iter().find(|backend| backend.scheme == scheme || backend.aliases.contains(&scheme))
}

/// The object store that a scheme names; `None` for other backends and unknown schemes.
pub fn store(scheme: &str) -> Option<Store> {
    find(scheme)?.store
}

/// The backend that a URI names, whether or not the rest of it is valid.
pub fn of_uri(uri: &str) -> Option<&'static Backend> {
    find(uri.split_once("://")?.0)
}

/// Lists the schemes of the backends that `which` selects, separated by commas, for a message.
pub fn schemes(which: impl Fn(&Backend) -> bool) -> String {
    ALL.iter().filter(|backend| which(backend)).map(|backend| backend.scheme).collect::<Vec<_>>().join(", ")
}

/// Lists the URI forms, such as `s3://BUCKET/PREFIX`, of the backends that `which` selects, for a help text.
pub fn forms(which: impl Fn(&Backend) -> bool) -> String {
    ALL.iter().filter(|backend| which(backend)).map(|backend| backend.form).collect::<Vec<_>>().join(", ")
}

/// Returns where an option of this name must come from a Secret, by the strictest rule of any backend. Case is ignored.
pub fn secrecy(key: &str) -> Secrecy {
    if key.eq_ignore_ascii_case(FOREIGN_SECRET) {
        return Secrecy::Everywhere;
    }
    let named = ALL.iter().flat_map(Backend::options).filter(|option| option.name.eq_ignore_ascii_case(key));
    named.map(|option| option.secrecy).max().unwrap_or(Secrecy::None)
}

/// Where the query or fragment begins in `rest`, which is what follows `://`. In the keys of an object store, `#` is an
/// ordinary character.
pub fn query_start(backend: Option<&Backend>, rest: &str) -> Option<usize> {
    let has_keys = backend.is_some_and(|backend| backend.store.is_some());
    // If a colon precedes the first slash, that slash may be part of a password rather than the start of the object's
    // key. Every `#` then counts as the start of a fragment.
    let key_start = rest.find('/').filter(|at| has_keys && !rest[..*at].contains(':')).unwrap_or(rest.len());
    rest.char_indices().find(|(at, letter)| *letter == '?' || (*letter == '#' && *at < key_start)).map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn schemes_and_options_are_defined_once() {
        let mut schemes = BTreeSet::new();
        for backend in ALL {
            assert!(backend.aliases.iter().chain([&backend.scheme]).all(|scheme| schemes.insert(scheme)));
            assert_eq!(of_uri(backend.form).map(|found| found.scheme), Some(backend.scheme));
            let mut names = BTreeSet::new();
            for option in backend.options() {
                assert!(names.insert(option.name), "{}: {}", backend.scheme, option.name);
                // The command line decides by an option's name alone whether to put it into a Secret, so all backends
                // must agree on the secrecy of a name.
                assert_eq!(secrecy(option.name), option.secrecy, "{}: {}", backend.scheme, option.name);
            }
        }
    }

    #[test]
    fn unknown_options_are_refused_with_the_valid_ones() {
        let error = SFTP.check_options(["host_key", "hostkey"]).unwrap_err();
        assert!(error.starts_with("option `hostkey` is not known; valid options are ") && error.contains("host_key"));
        assert_eq!(S3.check_options(["region", "metaurl", "fs.s3a.anything"]), Ok(()));
        assert_eq!(HTTPS.check_options(["anything"]), Ok(()));
        assert!(GS.check_options(["metaurl"]).is_err());
    }
}
