//! Recognizes a pattern in a folder or URI, such as `s3://raw/*.png`.
//!
//! Invariant: a name may really contain `*`, so an argument counts as a pattern only after it has failed as a name.

use crate::location::is_location;

/// What the errors say if a name does not exist, or cannot be a URI because of its `?`.
const NO_SUCH_NAME: [&str; 3] = ["does not exist", "there is no folder", "has a query"];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Pattern {
    /// The folder or URI before the first part with a wildcard.
    pub directory: String,
    /// The rest, as `--include` takes it.
    pub include: String,
}

/// The pattern that `argument` stands for, if the message `error` says that nothing has this name.
pub(crate) fn behind(argument: &str, error: &str) -> Option<Pattern> {
    // After `?`, text with `=` is a query, which may be a secret.
    let has_query = argument.split_once('?').is_some_and(|(_, rest)| rest.contains('='));
    if !is_location(argument) || has_query || !NO_SUCH_NAME.iter().any(|words| error.contains(words)) {
        return None;
    }
    let path_start = argument.find("://").map_or(0, |index| index + "://".len());
    let wildcard = path_start + argument[path_start..].find(['*', '?', '[', '{'])?;
    let slash = path_start + argument[path_start..wildcard].rfind('/')?;
    let (directory, include) = argument.split_at(slash);
    let directory = if slash == path_start { format!("{directory}/") } else { directory.to_owned() };
    // Messages leave out what follows a `?`.
    let quoted_part = include.split('?').next()?.trim_end_matches('/');
    error.contains(quoted_part).then(|| Pattern { directory, include: include.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_name_with_a_wildcard_is_a_pattern() {
        let split = |text: &str| {
            let pattern = behind(text, &format!("probe {text}: it does not exist"))?;
            Some(format!("{} {}", pattern.directory, pattern.include))
        };
        assert_eq!(split("s3://raw/odd/*.png").unwrap(), "s3://raw/odd /*.png");
        assert_eq!(split("s3://raw/20??/a/*").unwrap(), "s3://raw /20??/a/*");
        assert_eq!(split("./a[12].csv").unwrap(), ". /a[12].csv");
        assert_eq!(split("/*.csv").unwrap(), "/ /*.csv");
        for name in ["s3://raw/a.png", "s3://r*/a", "photos*", "az://box/a?sig=secret", "http://[::1]:80/a"] {
            assert_eq!(split(name), None, "{name}");
        }
        assert_eq!(behind("s3://raw/*.png", "s3://raw/*.png cannot be read: access is denied"), None);
        assert_eq!(behind("s3://raw/*.png", "s3://other does not exist"), None);
    }
}
