//! How sources are written on the command line: `URI`, `URI=PATH`, or `PATH=URI`; a local folder stands for `file://`.
//!
//! A '=' is part of the location unless a '/' follows it, so that folders such as `year=2024` need no escaping.

use std::path::Path;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::storage::backends;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::uri::{Uri, UriError, redacted};

/// Which files of the sources belong to the dataset.
#[derive(Debug, Args)]
pub(super) struct Filter {
    /// Take only files that match a pattern, as in .gitignore: '*.parquet', /train/. May be repeated.
    #[arg(long, value_name = "GLOB")]
    include: Vec<String>,
    /// Leave out files and folders that match a pattern, as in .gitignore: .git, '*.tmp'. May be repeated.
    #[arg(long, value_name = "GLOB")]
    exclude: Vec<String>,
    /// In folders, take what symbolic links point to instead of the links, as a Hugging Face snapshot needs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    follow_links: Option<bool>,
}

impl Filter {
    /// Sets the patterns and `follow_links` of `mount` from the options that were given. Its other settings stay.
    pub(super) fn apply(&self, mount: &mut Mount) {
        for (given, patterns) in [(&self.include, &mut mount.include), (&self.exclude, &mut mount.exclude)] {
            if !given.is_empty() {
                patterns.clone_from(given);
            }
        }
        mount.follow_links = self.follow_links.unwrap_or(mount.follow_links);
    }
}

/// The help text of `--source`.
pub(super) fn help() -> String {
    format!(
        "A source: {} or a local folder. =/PATH sets its path in the dataset. By default a single source is the root, \
         and several appear under their last path components",
        backends::forms(|_| true)
    )
}

/// Where the sources are.
#[derive(Debug, Args)]
pub(super) struct Place {
    /// The cloud that the sources are in, for Links and their prices. Default: by a Storage around them, or their
    /// address.
    #[arg(long)]
    cloud: Option<String>,
    /// Their region in that cloud. The region that requests are signed for is --option region=NAME.
    #[arg(long)]
    region: Option<String>,
}

impl Place {
    /// Sets the cloud and the region of `mount` from the options that were given. Its other settings stay.
    pub(super) fn apply(&self, mount: &mut Mount) {
        for (given, field) in [(&self.cloud, &mut mount.cloud), (&self.region, &mut mount.region)] {
            if let Some(given) = given {
                field.clone_from(given);
            }
        }
    }
}

/// Parses the `--source` arguments of one dataset into its mounts.
///
/// By default, a single source becomes the dataset's root, and each of several appears under the last component of its
/// location.
///
/// # Errors
/// If a local folder does not exist, or an argument is empty.
pub(super) fn read(texts: &[String]) -> Result<Vec<Mount>> {
    let mut mounts = texts.iter().map(|text| parse_source(text)).collect::<Result<Vec<Mount>>>()?;
    if let [only_mount] = mounts.as_mut_slice() {
        if only_mount.path.is_empty() {
            "/".clone_into(&mut only_mount.path);
        }
        return Ok(mounts);
    }
    for mount in mounts.iter_mut().filter(|mount| mount.path.is_empty()) {
        let location = mount.mount_point.trim_end_matches('/');
        let last_component = location.rsplit('/').next().filter(|last| !last.is_empty() && !last.ends_with(':'));
        let directory_name = last_component
            .with_context(|| format!("--source {0}: specify the path in the dataset: {0}=/PATH", redacted(location)))?;
        mount.path = format!("/{directory_name}");
    }
    Ok(mounts)
}

/// Parses one `--source` argument. Its path and name stay empty if the argument gives no path.
fn parse_source(text: &str) -> Result<Mount> {
    let (location, path) = split_location_and_path(text);
    let mount_point = location_uri(location).with_context(|| format!("--source {}", redacted(text)))?;
    // Refuse a URI with a query or credentials here. The hub would refuse it too, but its error would quote the path
    // and name derived from the URI, which may contain a secret.
    if let Err(error @ (UriError::Query(_) | UriError::Credentials(_))) = Uri::parse(&mount_point)
        && !backends::of_uri(&mount_point).is_some_and(|backend| backend.is_shared_with_engines)
    {
        return Err(error).context("--source");
    }
    let path = path.map(|path| format!("/{}", path.trim_matches('/'))).unwrap_or_default();
    let name = path.trim_matches('/').replace('/', "-");
    Ok(Mount { mount_point, path, name, ..Mount::default() })
}

/// Splits a `--source` argument into the location and, if one is given, its path in the dataset. The forms are
/// `/PATH=URI`, `LOCATION=/PATH` and `LOCATION`.
fn split_location_and_path(text: &str) -> (&str, Option<&str>) {
    if text.starts_with('/')
        && let Some((path, uri)) = text.split_once('=')
        && uri.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
    {
        return (uri, Some(path));
    }
    match text.rsplit_once("=/") {
        // Split at the last "=/". A location that itself contains "=/" must therefore be followed by an explicit path.
        Some((location, _)) if !location.is_empty() => (location, Some(&text[location.len() + 1..])),
        _ => (text, None),
    }
}

/// Whether `text` is a valid URI scheme: a letter, followed by letters, digits, `+`, `-` or `.`.
fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
}

/// Returns a URI unchanged, and converts a local folder to a `file://` URI.
fn location_uri(location: &str) -> Result<String> {
    if location.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme)) {
        return Ok(location.to_owned());
    }
    if location.is_empty() {
        bail!("a location is required: s3://bucket/prefix, file:///dir or a folder");
    }
    crate::location::refuse_mistyped(location)?;
    // An absolute path may be meant for another machine, so it is not resolved or checked here.
    if location.starts_with('/') {
        return Ok(format!("file://{location}"));
    }
    let folder = Path::new(location).canonicalize();
    let folder = folder.with_context(|| {
        let shown = redacted(location);
        format!("\"{shown}\" is not a URI, and no folder here has that name: create it, or use an absolute path")
    })?;
    let folder = folder.to_str().context("the folder's path is not UTF-8")?;
    Ok(format!("file://{folder}"))
}

/// The URI of a location to write to. Unlike a source, a folder written as `./NAME` or `../NAME` need not exist. A bare
/// name must exist, because the user may have meant a bucket.
///
/// # Errors
/// If a relative folder does not exist. For `./NAME` and `../NAME`, only if its parent does not exist either.
pub(crate) fn target_uri(location: &str) -> Result<String> {
    let is_new = (location.starts_with("./") || location.starts_with("../")) && !Path::new(location).exists();
    match location.trim_end_matches('/').rsplit_once('/') {
        Some((parent, name)) if is_new => {
            let parent = location_uri(parent)?;
            Ok(format!("{}/{name}", parent.strip_suffix('/').unwrap_or(&parent)))
        }
        _ => location_uri(location),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(texts: &[&str]) -> Vec<(String, String)> {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        read(&texts).unwrap().into_iter().map(|mount| (mount.mount_point, mount.path)).collect()
    }

    #[test]
    fn refusals_do_not_quote_secrets() {
        for text in ["https://host/f.bin?sig=hunter2", "s3://key:hunter2@bucket", "ann:hunter2@host"] {
            let error = format!("{:#}", read(&[text.to_owned(), "/data".to_owned()]).unwrap_err());
            assert!(error.contains('…') && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn single_mount_defaults_to_the_root() {
        for (text, point, path) in [
            ("s3://bucket/a", "s3://bucket/a", "/"),
            ("s3://bucket/a=/x/y/", "s3://bucket/a", "/x/y"),
            ("/x=s3://bucket/a", "s3://bucket/a", "/x"),
            ("/data", "file:///data", "/"),
            ("/data=/x", "file:///data", "/x"),
            ("file:///data/year=2024", "file:///data/year=2024", "/"),
            ("/data/year=2024/month=1", "file:///data/year=2024/month=1", "/"),
            ("/data/year=2024=/", "file:///data/year=2024", "/"),
            ("s3://bucket/odd=/=/x", "s3://bucket/odd=/", "/x"),
        ] {
            assert_eq!(points(&[text]), [(point.to_owned(), path.to_owned())], "{text}");
        }
    }

    #[test]
    fn several_mounts_appear_under_their_last_part() {
        assert_eq!(
            points(&["s3://bucket", "file:///a/b/", "/c=/d"]),
            [
                ("s3://bucket".to_owned(), "/bucket".to_owned()),
                ("file:///a/b/".to_owned(), "/b".to_owned()),
                ("file:///c".to_owned(), "/d".to_owned()),
            ]
        );
        assert!(read(&["file:///".to_owned(), "/a".to_owned()]).is_err());
    }

    #[test]
    fn relative_directory_must_exist() {
        let here = std::env::current_dir().unwrap().canonicalize().unwrap();
        assert_eq!(location_uri(".").unwrap(), format!("file://{}", here.display()));
        assert!(location_uri("./no such folder").unwrap_err().to_string().contains("no folder here"));
        assert!(location_uri("").is_err());
    }

    #[test]
    fn a_target_may_be_a_new_folder() {
        assert_eq!(target_uri("./new/").unwrap(), location_uri(".").unwrap() + "/new");
        assert!(target_uri("bucket").is_err() && target_uri("./missing/new").is_err());
    }
}
