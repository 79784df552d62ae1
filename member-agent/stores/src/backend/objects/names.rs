//! The keys that stores refuse, or would change.

/// The longest key of OSS, in bytes.
const MAX_KEY: usize = 1023;

/// Returns why OSS or GCS cannot store a key, or `None` if they can. The length limit leaves one byte for a directory's
/// trailing slash.
///
/// Control characters are refused because these stores either list keys as XML or forbid line breaks.
pub(super) fn refused_by_oss_and_gcs(key: &str) -> Option<&'static str> {
    if key.len() >= MAX_KEY {
        return Some("with its prefix it is longer than the 1,022 bytes that this kind of store allows for a name");
    }
    if key.contains(char::is_control) {
        return Some("this kind of store does not allow a name that contains a control character");
    }
    if key.starts_with('\\') {
        return Some("this kind of store does not allow a name that begins with a backslash");
    }
    padded(key)
}

/// Returns why Azure cannot store a key unchanged, or `None` if it can. Azure treats `\` as `/` and strips trailing
/// dots from names.
pub(super) fn refused_by_azure(key: &str) -> Option<&'static str> {
    if key.encode_utf16().count() > 1024 {
        return Some("with its prefix it is longer than the 1,024 characters that Azure allows for a name");
    }
    if key.split('/').any(|part| part.contains('\\') || part.ends_with('.')) {
        return Some("Azure does not allow a name that contains a backslash or ends with a dot");
    }
    padded(key)
}

/// Returns a refusal if a key begins or ends with white space. Such keys are neither written nor listed, and to list
/// them would change the versions of existing datasets.
pub(super) fn padded(key: &str) -> Option<&'static str> {
    (key.trim() != key).then_some("a name that begins or ends with white space is not allowed in this kind of store")
}
