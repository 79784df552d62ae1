//! Tells a folder or a URI on the command line from the name of a dataset or a Storage, and compares such locations.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::backends;
use fluvial_base::place::Place;
use fluvial_kinds::kinds::dataset::reference::split_reference;
use fluvial_kinds::names::NameRule;
use fluvial_kinds::uri::{Uri, redacted};

/// Whether an argument is a folder or a URI. A valid name has no slash or colon, so it is never taken for a location.
pub(crate) fn is_location(text: &str) -> bool {
    let name = split_reference(text).0;
    name.contains(['/', ':']) || matches!(name, "." | "..")
}

/// The URI of a location. A folder gets its real path on this machine, and need not exist.
pub(crate) fn parse(text: &str) -> Result<Uri> {
    let folder = match text.split_once("://") {
        Some((scheme, path)) if backends::find(scheme).is_some_and(|it| it.scheme == "file") => path,
        Some(_) => return Ok(Uri::parse(text)?),
        None => {
            refuse_mistyped(text)?;
            text
        }
    };
    let real = real_path(Path::new(folder)).with_context(|| format!("finding the folder {folder}"))?;
    Ok(Uri::parse(&format!("file://{}", real.to_str().context("the folder's path is not UTF-8")?))?)
}

/// Refuses text that looks like a mistyped URI or an rclone remote, unless a local folder has that name.
pub(crate) fn refuse_mistyped(text: &str) -> Result<()> {
    let (first, rest) = text.split_at(text.find([':', '/']).unwrap_or(text.len()));
    if first.is_empty() || Path::new(text).exists() {
        return Ok(());
    }
    let (shown, below) = (redacted(text), redacted(rest.trim_start_matches([':', '/'])));
    match backends::find(&first.to_ascii_lowercase()) {
        Some(_) if rest.starts_with(':') || rest.starts_with("//") => {
            let root = if first == "file" { "/" } else { "" };
            bail!("\"{shown}\" is not a URI: did you mean {}://{root}{below}?", first.to_ascii_lowercase())
        }
        None if rest.starts_with(':') && !first.starts_with('.') => {
            bail!("\"{shown}\" is not a URI: write a bucket as s3://BUCKET/PREFIX, or a folder as ./NAME")
        }
        _ => Ok(()),
    }
}

/// Refuses a source folder that does not exist.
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

/// The relative path from `outer` to `inner`, if `inner` is the same location or lies inside it. Endpoints are not
/// compared.
pub(crate) fn path_within(outer: &str, inner: &Uri) -> Option<String> {
    let outer = parse(outer).ok()?;
    let (Some(above), Some(below)) = (Place::new(&outer.to_string(), ""), Place::new(&inner.to_string(), "")) else {
        return (outer == *inner).then(String::new);
    };
    let is_inside = outer.scheme() == inner.scheme() && outer.authority() == inner.authority();
    (is_inside && above.contains_path(&below))
        .then(|| below.path[above.path.len()..].trim_start_matches('/').to_owned())
}

/// Splits a location into its parent and its last component. `None` for a bucket, and for a folder directly below `/`.
pub(crate) fn parent(uri: &Uri) -> Option<(Uri, String)> {
    let (above, last) = uri.path().rsplit_once('/')?;
    let above = Uri::parse(&format!("{}://{}{above}", uri.scheme(), uri.authority())).ok()?;
    let is_top_of_machine = uri.is_folder() && above.path().is_empty();
    (!last.is_empty() && !is_top_of_machine).then(|| (above, last.to_owned()))
}

/// Candidate names for a new dataset or Storage at a location, the best first.
pub(crate) fn names(uri: &Uri) -> impl Iterator<Item = String> + use<> {
    const STEM: usize = 40;
    let last = uri.path().rsplit('/').chain([uri.authority()]).find_map(|part| NameRule::Dns1035Label.closest(part));
    let stem = format!("{:.STEM$}", last.unwrap_or_else(|| "data".to_owned())).trim_end_matches('-').to_owned();
    let hashed = format!("{stem}-{}", fluvial_base::manifest::short_hash(&uri.to_string(), 5));
    [stem, hashed.clone()].into_iter().chain((2..10).map(move |number| format!("{hashed}-{number}")))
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

    #[test]
    fn locations_contain_each_other_by_whole_parts() {
        let inner = parse("s3://bucket/a/bc/").unwrap();
        for (outer, path) in [
            ("minio://bucket", Some("a/bc")),
            ("s3://bucket/a/", Some("bc")),
            ("s3://bucket/a/bc", Some("")),
            ("s3://bucket/a/b", None),
            ("gs://bucket/a", None),
            ("s3://other/a", None),
        ] {
            assert_eq!(path_within(outer, &inner).as_deref(), path, "{outer}");
        }
    }

    #[test]
    fn any_location_has_valid_names() {
        for (text, first) in
            [("s3://b-1/My Photos_2", "my-photos-2"), ("s3://b-1/写真", "b-1"), ("s3://123/2024", "n2024")]
        {
            let all: Vec<String> = names(&parse(text).unwrap()).collect();
            assert_eq!(all[0], first);
            assert!(all.iter().all(|name| NameRule::Dns1035Label.problem(name).is_none()), "{all:?}");
        }
    }
}
