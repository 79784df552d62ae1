//! Paths within locations, and the names that locations are registered under.

use fluvial_base::helpers::quoting::shell_word;
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::uri::Uri;

/// The path from `outer` to `inner`, if `inner` is the same location or lies inside it. Servers are not compared.
fn path_within(outer: &Uri, inner: &Uri) -> Option<String> {
    outer.contains(inner).then(|| inner.path()[outer.path().len()..].trim_start_matches('/').to_owned())
}

/// The path of `uri` in `storage`. It is empty for the Storage's root, and for a location outside it.
pub(super) fn path_in(storage: &Storage, uri: &Uri) -> String {
    Uri::parse(&storage.spec.uri).ok().and_then(|root| path_within(&root, uri)).unwrap_or_default()
}

/// Whether two locations are equal, or one lies inside the other.
pub(super) fn are_nested(one: &Uri, other: &Uri) -> bool {
    one.contains(other) || other.contains(one)
}

pub(super) fn last_part(uri: &Uri) -> &str {
    uri.path().rsplit('/').next().unwrap_or_default()
}

/// The directory above a location. `None` for a bucket, and for a folder directly below `/`.
pub(super) fn parent(uri: &Uri) -> Option<Uri> {
    let (above, _) = uri.path().rsplit_once('/')?;
    let above = Uri::parse(&format!("{}://{}{above}", uri.scheme(), uri.authority())).ok()?;
    (!(uri.is_folder() && above.path().is_empty())).then_some(above)
}

/// The preferred name for a dataset or Storage at `uri`: the last part of its path that can be made into a valid name.
/// All fallback names begin with this one.
pub fn first_name(uri: &Uri) -> String {
    const LONGEST: usize = 40;
    // A dataset's name is written to its copies, which may be public, so it must not be the name of a user.
    if uri.is_folder() && matches!(uri.path().rsplit_once('/'), Some(("/home" | "/Users", _) | ("", "root"))) {
        return "home".to_owned();
    }
    let last = uri.path().rsplit('/').chain([uri.authority()]).find_map(|part| NameRule::Dns1035Label.closest(part));
    format!("{:.LONGEST$}", last.unwrap_or_else(|| "data".to_owned())).trim_end_matches('-').to_owned()
}

/// Chooses an unused name for a dataset or Storage at `uri`: the preferred name, else that name with a hash, else with
/// a number too.
///
/// The choice is deterministic, so two hubs cannot both succeed in registering the same location concurrently.
pub(super) fn free_name(uri: &Uri, is_taken: impl Fn(&str) -> bool) -> String {
    let first = first_name(uri);
    let hashed = format!("{first}-{}", short_hash(&uri.to_string(), 5));
    let numbered = (2..u32::MAX).map(|number| format!("{hashed}-{number}"));
    [first, hashed.clone()].into_iter().chain(numbered).find(|name| !is_taken(name)).unwrap_or_default()
}

/// Quotes a location as one word of a shell command. A folder is written as its plain path.
pub(crate) fn argument(uri: &Uri) -> String {
    let text = if uri.is_folder() { uri.path().to_owned() } else { uri.to_string() };
    shell_word(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_contain_each_other_by_whole_parts() {
        let inner = Uri::parse("s3://bucket/a/bc/").unwrap();
        for (outer, path) in [
            ("minio://bucket", Some("a/bc")),
            ("s3://bucket/a/", Some("bc")),
            ("s3://bucket/a/bc", Some("")),
            ("s3://bucket/a/b", None),
            ("gs://bucket/a", None),
            ("s3://other/a", None),
        ] {
            assert_eq!(path_within(&Uri::parse(outer).unwrap(), &inner).as_deref(), path, "{outer}");
        }
    }

    #[test]
    fn any_location_has_valid_names() {
        for (text, first) in
            [("s3://b-1/My Photos_2", "my-photos-2"), ("s3://b-1/写真", "b-1"), ("s3://123/2024", "n2024")]
        {
            let uri = Uri::parse(text).unwrap();
            assert_eq!(free_name(&uri, |_| false), first);
            let later = free_name(&uri, |name| !name.ends_with("-12"));
            assert_eq!(NameRule::Dns1035Label.problem(&later), None, "{later}");
        }
    }
}
