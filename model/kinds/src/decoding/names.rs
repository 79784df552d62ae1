//! ① The rules for names, each with an error that states what is expected.
//!
//! Sources: RFC 1035 and RFC 1123 as Kubernetes applies them.

/// The group of Fluvial's own kinds.
pub const FLUVIAL_GROUP: &str = "fluvial.io";
/// The group of the kinds shared with Fluid.
pub const DATA_GROUP: &str = "data.fluid.io";
/// The one version of both groups.
pub const VERSION: &str = "v1alpha1";

/// The maximum length of a DNS label, in bytes (RFC 1035 section 2.3.4).
pub const MAX_LABEL: usize = 63;
/// The maximum length of a DNS subdomain, in bytes.
pub const MAX_SUBDOMAIN: usize = 253;

/// Which rule a kind's names follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// A DNS-1035 label: starts with a letter, at most 63 characters.
    Dns1035Label,
    /// A DNS-1123 label: like a DNS-1035 label, but it may start with a digit. Used for namespaces.
    Dns1123Label,
    /// A DNS-1123 subdomain: labels that may start with a digit, joined by dots, at most 253 characters.
    Dns1123Subdomain,
    /// A URL path segment of at most 253 bytes. Used for roles and bindings.
    PathSegment,
}

impl NameRule {
    /// Returns a message that says why `name` breaks the rule, with an example of a valid name. `None` if it is valid.
    pub fn problem(self, name: &str) -> Option<String> {
        if name.is_empty() {
            return Some("must not be empty".to_owned());
        }
        // The `?` after the match returns `None` for a valid name.
        let rule = match self {
            Self::Dns1035Label => dns1035_problem(name),
            Self::Dns1123Label => dns1123_problem(name),
            Self::Dns1123Subdomain => subdomain_problem(name),
            Self::PathSegment => return segment_problem(name),
        }?;
        Some(format!("{rule}, such as '{}'", self.closest(name).as_deref().unwrap_or("my-name")))
    }

    /// The valid name that is most similar to `text`. `None` if the text has no ASCII letter or digit.
    pub fn closest(self, text: &str) -> Option<String> {
        let words: Vec<&str> =
            text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
        let mut name = words.join("-").to_ascii_lowercase();
        if self == Self::Dns1035Label && name.starts_with(|c: char| c.is_ascii_digit()) {
            name.insert(0, 'n');
        }
        name.truncate(MAX_LABEL);
        (!name.is_empty()).then(|| name.trim_end_matches('-').to_owned())
    }

    /// The longest name, in bytes.
    pub const fn longest(self) -> usize {
        match self {
            Self::Dns1035Label | Self::Dns1123Label => MAX_LABEL,
            Self::Dns1123Subdomain | Self::PathSegment => MAX_SUBDOMAIN,
        }
    }
}

fn has_only_label_characters(label: &str) -> bool {
    label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

/// The rule for DNS-1035 labels as a message, if `name` breaks it.
fn dns1035_problem(name: &str) -> Option<String> {
    let rule =
        "must have at most 63 lower-case letters, digits and '-', start with a letter, and end with a letter or digit";
    let starts_with_letter = name.bytes().next().is_some_and(|b| b.is_ascii_lowercase());
    let has_valid_end = !name.ends_with('-');
    (name.len() > MAX_LABEL || !starts_with_letter || !has_valid_end || !has_only_label_characters(name))
        .then(|| rule.to_owned())
}

/// The rule for DNS-1123 labels as a message, if `name` breaks it.
fn dns1123_problem(name: &str) -> Option<String> {
    let rule = "must have at most 63 lower-case letters, digits and '-', and start and end with a letter or digit";
    (name.len() > MAX_LABEL || name.contains('.') || subdomain_problem(name).is_some()).then(|| rule.to_owned())
}

/// The rule for DNS-1123 subdomains as a message, if `name` breaks it.
fn subdomain_problem(name: &str) -> Option<String> {
    let rule = "must have at most 253 lower-case letters, digits, '-' and '.', with a letter or digit at both ends of each part";
    let part_ok = |part: &str| {
        !part.is_empty() && !part.starts_with('-') && !part.ends_with('-') && has_only_label_characters(part)
    };
    (name.len() > MAX_SUBDOMAIN || !name.split('.').all(part_ok)).then(|| rule.to_owned())
}

/// The rule for URL path segments as a message, if `name` breaks it.
fn segment_problem(name: &str) -> Option<String> {
    let rule = "must not be '.' or '..' or contain '/', '%' or control characters, and must be at most 253 bytes (for \
         example 'team:readers')";
    let bad = |c: char| c == '/' || c == '%' || c.is_control();
    (name.len() > MAX_SUBDOMAIN || name == "." || name == ".." || name.contains(bad)).then(|| rule.to_owned())
}

/// Why `key` is not a valid label or annotation key (`[prefix/]name`); `None` if it is valid.
pub fn label_key_problem(key: &str) -> Option<String> {
    let (prefix, name) = match key.split_once('/') {
        Some((prefix, name)) => (Some(prefix), name),
        None => (None, key),
    };
    if prefix.is_some_and(|p| subdomain_problem(p).is_some()) {
        return Some("the part before '/' must be a domain name in lower case".to_owned());
    }
    if name.is_empty() || !is_label_text(name) {
        return Some(
            "must be letters, digits, '-', '_' or '.', starting and ending with a letter or digit, at most 63 characters"
                .to_owned(),
        );
    }
    None
}

/// Why `value` is not a valid label value; `None` if it is valid or empty.
pub fn label_value_problem(value: &str) -> Option<String> {
    (!value.is_empty() && !is_label_text(value)).then(|| {
        "must be empty or letters, digits, '-', '_' or '.', starting and ending with a letter or digit, at most 63 \
         characters"
            .to_owned()
    })
}

/// Whether the text is valid as a label's value, or as the part of its key after the prefix.
fn is_label_text(text: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let is_alphanumeric = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = text.as_bytes();
    bytes.len() <= MAX_LABEL
        && is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last())
        && bytes.iter().all(|b| is_allowed(*b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_follow_rfc_1035() {
        for good in ["a", "abc", "a-1", &"a".repeat(63)] {
            assert_eq!(NameRule::Dns1035Label.problem(good), None, "{good}");
        }
        for bad in ["", "1a", "-a", "a-", "A", "a_b", "a.b", "ä", "a\n", &"a".repeat(64)] {
            assert!(NameRule::Dns1035Label.problem(bad).is_some(), "{bad}");
        }
    }

    #[test]
    fn subdomains_follow_rfc_1123() {
        for good in ["a", "1a", "a.b-c.9"] {
            assert_eq!(NameRule::Dns1123Subdomain.problem(good), None, "{good}");
        }
        for bad in ["", ".a", "a..b", "a.", "a.-b", "A", &"a".repeat(254)] {
            assert!(NameRule::Dns1123Subdomain.problem(bad).is_some(), "{bad}");
        }
    }

    #[test]
    fn label_keys_and_values_are_checked() {
        assert_eq!(label_key_problem("fluvial.io/cloud"), None);
        assert!(label_key_problem("a/b/c").is_some());
        assert!(label_key_problem("").is_some());
        assert_eq!(label_value_problem(""), None);
        assert_eq!(label_value_problem("eu_1.a-B"), None);
        assert!(label_value_problem("'; drop table datasets; --").is_some());
    }
}
