//! Names for the keys of a bucket that cannot be files of a tree: directory markers, keys such as `a//b` or `../a`, and
//! an object `a` beside `a/b`. Pure.
//!
//! A copy between object stores moves these *raw keys* as it moves files. Listings, plans and journals know a raw key by
//! an escaped path below [`RAW_KEYS`], and the bucket's backend turns that path back into the key. Manifests never have
//! such a path, and reports show the key.
//!
//! Invariants: each key has one path; no such path lies below another; if one key begins with another, its path begins
//! with the other's [`prefix_of`].

use fluvial_base::manifest::RelativePath;
use fluvial_base::own_names::RAW_KEYS;
use percent_encoding::percent_decode_str;

/// A component of an escaped path ends once it has this many bytes.
const COMPONENT_BYTES: usize = 240;
/// How the escaped path of a key that ends with a slash ends.
pub(crate) const MARKER_END: &str = "%2F=";

/// The common prefix of the escaped paths of all raw keys that begin with `key`. Each component of the prefix ends with
/// `+`, except for the last.
pub(crate) fn prefix_of(key: &str) -> String {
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

/// The path of a raw key. `None` if it would be too long, which no key of 1,024 bytes is.
pub(crate) fn path_of(key: &str) -> Option<RelativePath> {
    RelativePath::parse(&(prefix_of(key) + "=")).ok()
}

/// Whether a path is [`RAW_KEYS`] or lies below it. In a listing, such a path always stands for a raw key.
pub(crate) fn is_raw(path: impl AsRef<str>) -> bool {
    path.as_ref().strip_prefix(RAW_KEYS).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The raw key that a path stands for.
pub(crate) fn key_of(path: impl AsRef<str>) -> Option<String> {
    let escaped = path.as_ref().strip_prefix(RAW_KEYS)?.strip_prefix('/')?.strip_suffix('=')?.replace("+/", "");
    Some(percent_decode_str(&escaped).decode_utf8().ok()?.into_owned())
}

/// The path of the marker `directory/`.
pub(crate) fn marker_of(directory: &RelativePath) -> Option<RelativePath> {
    path_of(&format!("{directory}/"))
}

/// The directory of the tree whose marker a path stands for.
pub(crate) fn marked_directory(path: &RelativePath) -> Option<RelativePath> {
    in_tree(key_of(path)?.strip_suffix('/')?)
}

/// The path in the tree of a key that is raw only because a directory has the same name.
pub(crate) fn shadowed_path(path: &RelativePath) -> Option<RelativePath> {
    in_tree(&key_of(path)?)
}

/// The path that a name has in a tree, if it can have one.
pub(crate) fn in_tree(name: &str) -> Option<RelativePath> {
    RelativePath::parse(name).ok().filter(|path| !is_raw(path))
}

/// The path in a dataset of a raw key whose bucket is mounted at `mount`.
pub(crate) fn mounted(mount: &RelativePath, path: impl AsRef<str>) -> Option<RelativePath> {
    let key = key_of(path)?;
    path_of(&if mount.is_root() { key } else { format!("{mount}/{key}") })
}

/// The path within its bucket of a raw key in a dataset. The reverse of [`mounted`].
pub(crate) fn unmounted(mount: &RelativePath, path: &RelativePath) -> Option<RelativePath> {
    path_of(key_below(mount, &key_of(path)?)?)
}

/// The rest of a key that lies below a directory.
pub(crate) fn key_below<'a>(directory: &RelativePath, key: &'a str) -> Option<&'a str> {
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
