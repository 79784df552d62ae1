//! Names for the keys of a bucket that cannot be files of a tree: directory markers, keys such as `a//b` or `../a`, and
//! an object `a` beside `a/b`. Pure.
//!
//! A copy between object stores moves these *raw keys* as it moves files. Listings, plans and journals know a raw key
//! by an escaped path below [`RAW_KEYS`], and the bucket's backend turns that path back into the key. Manifests never
//! have such a path, and reports show the key.
//!
//! Invariants: each key has one path; no such path lies below another; if one key begins with another, its path begins
//! with the other's [`prefix_of`].

use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::manifest::path::RelativePath;
use percent_encoding::percent_decode_str;

/// A component of an escaped path ends once it has this many bytes.
const COMPONENT_BYTES: usize = 240;
/// The suffix of the escaped path of a directory marker: `%2F` for the key's final slash, and the `=` that ends every
/// escaped path.
pub const MARKER_END: &str = "%2F=";

/// Escapes `key`, which yields the common prefix of the escaped paths of all keys that begin with it. A long key is
/// split into path components with `+/`.
pub fn prefix_of(key: &str) -> String {
    let mut path = format!("{RAW_KEYS}/");
    let mut start = path.len();
    for letter in key.chars() {
        if path.len() - start >= COMPONENT_BYTES {
            path.push_str("+/");
            start = path.len();
        }
        match letter {
            '/' => path.push_str("%2F"),
            '%' => path.push_str("%25"),
            '\0' => path.push_str("%00"),
            // A leading dot is escaped, because listings take a prefix that ends with `/.` to mean exactly one entry.
            '.' if path.len() == start => path.push_str("%2E"),
            _ => path.push(letter),
        }
    }
    path
}

/// Returns the escaped path that stands for a key, which ends with `=`. Returns `None` if it would be too long, which
/// never happens for keys of up to 1,024 bytes.
pub fn path_of(key: &str) -> Option<RelativePath> {
    RelativePath::parse(&(prefix_of(key) + "=")).ok()
}

/// Whether a path is [`RAW_KEYS`] or lies below it. In a listing, such a path always stands for a raw key.
pub fn is_raw(path: impl AsRef<str>) -> bool {
    path.as_ref().strip_prefix(RAW_KEYS).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Decodes an escaped path into the object key that it stands for. Returns `None` for any other path.
pub fn key_of(path: impl AsRef<str>) -> Option<String> {
    let escaped = path.as_ref().strip_prefix(RAW_KEYS)?.strip_prefix('/')?.strip_suffix('=')?.replace("+/", "");
    Some(percent_decode_str(&escaped).decode_utf8().ok()?.into_owned())
}

/// Returns the escaped path of a directory's marker object, whose key is `directory/`.
pub fn marker_of(directory: &RelativePath) -> Option<RelativePath> {
    path_of(&format!("{directory}/"))
}

/// If `path` is the escaped path of a directory marker, returns the ordinary path of that directory.
pub fn marked_directory(path: &RelativePath) -> Option<RelativePath> {
    in_tree(key_of(path)?.strip_suffix('/')?)
}

/// If `path` escapes a key that is itself a valid file path, returns that file path. Such a key is escaped only because
/// a directory has the same name.
pub fn shadowed_path(path: &RelativePath) -> Option<RelativePath> {
    in_tree(&key_of(path)?)
}

/// Parses a key as an ordinary file path. Returns `None` if it is invalid, or lies in the directory reserved for
/// escaped keys.
pub(crate) fn in_tree(name: &str) -> Option<RelativePath> {
    RelativePath::parse(name).ok().filter(|path| !is_raw(path))
}

/// Converts the escaped path of a key in a bucket to its escaped path in a dataset that has the bucket at `mount`.
pub fn mounted(mount: &RelativePath, path: impl AsRef<str>) -> Option<RelativePath> {
    let key = key_of(path)?;
    path_of(&if mount.is_root() { key } else { format!("{mount}/{key}") })
}

/// Converts the escaped path of a key in a dataset to its escaped path in the bucket at `mount`. The reverse of
/// [`mounted`].
pub(crate) fn unmounted(mount: &RelativePath, path: &RelativePath) -> Option<RelativePath> {
    path_of(key_below(mount, &key_of(path)?)?)
}

/// Returns `key` relative to `directory`, or `None` if it is not below that directory.
pub fn key_below<'a>(directory: &RelativePath, key: &'a str) -> Option<&'a str> {
    if directory.is_root() { Some(key) } else { key.strip_prefix(directory.as_str())?.strip_prefix('/') }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_key_has_a_path_of_its_own(start in "[a/.%+=2F\u{0}é]{0,500}", rest in "[a/.%+=2F\u{0}é]{1,500}") {
            let key = format!("{start}{rest}");
            let path = path_of(&key).unwrap();
            prop_assert_eq!(path.as_str().ends_with(MARKER_END), key.ends_with('/'));
            prop_assert_eq!(key_of(&path), Some(key));
            prop_assert!(path.as_str().starts_with(&prefix_of(&start)) && !prefix_of(&start).ends_with("/."));
            prop_assert_eq!(path.strip_prefix(&path_of(&start).unwrap()), None);
        }
    }
}
