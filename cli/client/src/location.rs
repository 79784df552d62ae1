//! Tells a folder or a URI on the command line from the name of a dataset or a Storage.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::storage::backends;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::uri::{Uri, redacted};

/// Whether an argument is a folder or a URI. A valid name has no slash or colon, so it is never taken for a location.
pub(crate) fn is_location(text: &str) -> bool {
    let name = split_reference(text).0;
    name.contains(['/', ':']) || matches!(name, "." | "..")
}

/// The URI of a location. A folder gets its real path on this machine, and need not exist.
pub(crate) fn parse(text: &str) -> Result<Uri> {
    let folder = match text.split_once("://") {
        Some((scheme, path)) if backends::find(scheme).is_some_and(|backend| backend.scheme == "file") => path,
        Some(_) => return Ok(Uri::parse(text)?),
        None => {
            refuse_mistyped(text)?;
            text
        }
    };
    let real = real_path(Path::new(folder)).with_context(|| format!("finding the folder {folder}"))?;
    Ok(Uri::parse(&format!("file://{}", real.to_str().context("the folder's path is not UTF-8")?))?)
}

/// Fails if `text` looks like a mistyped URI, such as `s3:/bucket`, or like an rclone remote. Text that names an
/// existing local path passes.
pub(crate) fn refuse_mistyped(text: &str) -> Result<()> {
    let (scheme, rest) = text.split_at(text.find([':', '/']).unwrap_or(text.len()));
    if scheme.is_empty() || Path::new(text).exists() {
        return Ok(());
    }
    let redacted_text = redacted(text);
    let path = redacted(rest.trim_start_matches([':', '/']));
    match backends::find(&scheme.to_ascii_lowercase()) {
        Some(_) if rest.starts_with(':') || rest.starts_with("//") => {
            let root = if scheme == "file" { "/" } else { "" };
            bail!("\"{redacted_text}\" is not a URI: did you mean {}://{root}{path}?", scheme.to_ascii_lowercase())
        }
        None if rest.starts_with(':') && !scheme.starts_with('.') => {
            bail!("\"{redacted_text}\" is not a URI: write a bucket as s3://BUCKET/PREFIX, or a folder as ./NAME")
        }
        _ => Ok(()),
    }
}

/// Fails if the source `uri` is a folder that does not exist. `text` is what the user typed: if it looks like
/// `NAMESPACE/NAME`, the error says how to name a dataset.
pub(crate) fn require_source(text: &str, uri: &Uri) -> Result<()> {
    let is_name = |name: &str| NameRule::Dns1123Label.problem(name).is_none();
    let in_namespace = text.split_once('/').filter(|(namespace, name)| is_name(namespace) && is_name(name));
    let advice = in_namespace.map(|(namespace, name)| format!("; for a dataset, write `{name} -n {namespace}`"));
    ensure!(
        !uri.is_folder() || Path::new(uri.path()).exists(),
        "there is no folder {}{}",
        uri.path(),
        advice.unwrap_or_default()
    );
    Ok(())
}

/// Makes a path absolute and resolves its symbolic links. Its last components need not exist.
fn real_path(path: &Path) -> std::io::Result<PathBuf> {
    let mut real = PathBuf::new();
    for part in std::path::absolute(path)?.components() {
        if part == Component::ParentDir {
            real.pop();
        } else {
            real.push(part);
            real = real.canonicalize().unwrap_or(real);
        }
    }
    Ok(real)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_not_locations() {
        for name in ["photos", "photos@v1", "photos@2026-01-01T10:00:00Z", "train_v2"] {
            assert!(!is_location(name), "{name}");
        }
        for location in [".", "..", "./photos", "photos/", "/data", "./a@b", "s3://bucket", "sftp://me@host/d", "s3:b"]
        {
            assert!(is_location(location), "{location}");
        }
    }

    #[test]
    fn every_spelling_of_a_folder_gives_one_uri() {
        let root = tempfile::tempdir().unwrap();
        let real = root.path().canonicalize().unwrap().display().to_string();
        std::fs::create_dir(root.path().join("real")).unwrap();
        std::os::unix::fs::symlink("real", root.path().join("link")).unwrap();
        for spelling in ["/real/new", "/link/new/", "//real/./new", "/link/../real/gone/../new"] {
            for scheme in ["", "file://", "local://"] {
                let uri = parse(&format!("{scheme}{real}{spelling}")).unwrap();
                assert_eq!(uri.to_string(), format!("file://{real}/real/new"), "{scheme}{spelling}");
            }
        }
    }

    #[test]
    fn a_mistyped_uri_never_becomes_a_folder() {
        for text in ["s3:/archive", "s3//archive", "s3:archive", "S3:/archive"] {
            assert!(parse(text).unwrap_err().to_string().ends_with("did you mean s3://archive?"), "{text}");
        }
        assert!(parse("remote:bucket").unwrap_err().to_string().contains("s3://BUCKET"));
        assert!(parse("./s3:/archive").is_ok() && parse("s3/archive").is_ok());
    }
}
