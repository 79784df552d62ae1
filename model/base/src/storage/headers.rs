//! The headers that a user sets on the objects of a copy, each written as `Name: value`.

/// The option of an object store with the headers, one on each line.
pub const OPTION: &str = "headers";

/// The content headers that every object store keeps.
const CONTENT: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"];
/// Each store's prefix for user metadata. Any of them works with any store.
const METADATA: [&str; 4] = ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-", "x-oss-meta-"];
const TAGS: [&str; 3] = ["x-amz-tagging", "x-ms-tags", "x-oss-tagging"];
/// The limit on all headers together, which is S3's for one request.
const MAX_BYTES: usize = 8 << 10;

/// What a header sets. Names are in lowercase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Header {
    Content(&'static str),
    /// User metadata, by its name without the store's prefix.
    Metadata(String),
    /// Tags, whose value has the form of a URL's query.
    Tags,
}

impl Header {
    fn named(name: &str) -> Option<Self> {
        let name = name.trim().to_ascii_lowercase();
        let metadata = METADATA.iter().find_map(|prefix| name.strip_prefix(prefix)).filter(|key| !key.is_empty());
        let content = CONTENT.into_iter().find(|known| *known == name).map(Self::Content);
        content
            .or_else(|| metadata.map(|key| Self::Metadata(key.to_owned())))
            .or_else(|| TAGS.contains(&name.as_str()).then_some(Self::Tags))
    }
}

/// Parses headers into what each sets, and its value.
///
/// # Errors
/// If a header is malformed, cannot be set or is given twice. The message quotes no value, which may be a secret.
pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<Vec<(Header, &'a str)>, String> {
    let mut headers: Vec<(Header, &str)> = Vec::new();
    let mut bytes = 0;
    for line in lines {
        bytes += line.len();
        if bytes > MAX_BYTES {
            return Err(format!("the headers have more than {MAX_BYTES} bytes"));
        }
        let is_header = |(name, _): &(&str, &str)| !line.contains(char::is_control) && !name.trim().contains(' ');
        let Some((name, value)) = line.split_once(':').filter(is_header) else {
            return Err("write a header on one line, such as 'Cache-Control: max-age=3600'".to_owned());
        };
        let Some(header) = Header::named(name) else {
            let known = CONTENT.join(", ");
            return Err(format!("the header {name:?} cannot be set: use {known}, x-amz-meta-NAME or x-amz-tagging"));
        };
        let value = value.trim();
        if value.is_empty() {
            return Err(format!("the header {name:?} needs a value"));
        }
        if header == Header::Tags && !value.split('&').all(|tag| tag.find('=').is_some_and(|at| at > 0)) {
            return Err(format!("write tags as '{name}: KEY=VALUE&KEY=VALUE'"));
        }
        if headers.iter().any(|(earlier, _)| *earlier == header) {
            return Err(format!("the header {name:?} is given twice: join its values in one"));
        }
        headers.push((header, value));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_in_the_spelling_of_any_store() {
        let parsed = parse(["Cache-Control:  max-age=60, public ", "X-Goog-Meta-Url:http://a", "x-ms-tags: a=1&b="]);
        let expected = vec![
            (Header::Content("cache-control"), "max-age=60, public"),
            (Header::Metadata("url".to_owned()), "http://a"),
            (Header::Tags, "a=1&b="),
        ];
        assert_eq!(parsed, Ok(expected));
    }

    #[test]
    fn a_bad_header_is_refused_without_its_value() {
        let long = format!("x-amz-meta-a: {}", "hush".repeat(MAX_BYTES));
        for (lines, expected) in [
            (vec!["hush"], "on one line"),
            (vec!["Cache-Control: a\r\nHost: hush"], "on one line"),
            (vec!["Authorization Basic hush:hush"], "on one line"),
            (vec!["Authorization: hush"], "cannot be set"),
            (vec!["x-amz-meta-: hush"], "cannot be set"),
            (vec!["Content-Type: "], "needs a value"),
            (vec!["x-amz-tagging: hush"], "write tags as"),
            (vec!["x-amz-meta-a: hush", "x-ms-meta-A: hush"], "twice"),
            (vec![long.as_str()], "more than"),
        ] {
            let message = parse(lines).unwrap_err();
            assert!(message.contains(expected) && !message.contains("hush"), "{message}");
        }
    }
}
