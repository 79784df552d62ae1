//! ⑦ Quotes an engine's log in a report, for processes and pods alike.

use std::cmp::Reverse;

use percent_encoding::percent_decode_str;

/// The last line of a log that is not indented, and so not part of a stack trace. If the log's beginning was cut off
/// (`is_cut`), its first line is skipped, because it may begin inside a secret.
pub fn last_line(log: &str, is_cut: bool) -> Option<&str> {
    log.lines().skip(is_cut.into()).filter(|line| line.starts_with(|c: char| !c.is_whitespace())).last()
}

/// Redacts every line of every secret in `text`. For a secret that is a URL, the password alone is redacted too.
pub fn redact<'a>(text: String, secrets: impl Iterator<Item = &'a str>) -> String {
    let mut hidden = Vec::new();
    for line in secrets.flat_map(str::lines).map(str::trim) {
        hidden.push(line.to_owned());
        if let Some(password) = url_password(line) {
            hidden.extend([password.to_owned(), percent_decode_str(password).decode_utf8_lossy().into_owned()]);
        }
    }
    hidden.retain(|secret| !secret.is_empty());
    // Replace the longest secrets first, because one may contain another, as `minio123` contains `minio`.
    hidden.sort_by_key(|secret| Reverse(secret.len()));
    hidden.iter().fold(text, |text, secret| text.replace(secret, "[secret]"))
}

fn url_password(url: &str) -> Option<&str> {
    let (login, _) = url.split_once("://")?.1.rsplit_once('@')?;
    Some(login.split_once(':')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_that_contains_another_is_hidden_whole() {
        let redacted = redact("bad key minio123".to_owned(), ["minio", "minio123"].into_iter());
        assert_eq!(redacted, "bad key [secret]");
    }

    #[test]
    fn password_of_a_secret_url_is_hidden_encoded_and_decoded() {
        let redacted = redact("AUTH p@ss, p%40ss".to_owned(), ["redis://:p%40ss@redis:6379/1"].into_iter());
        assert_eq!(redacted, "AUTH [secret], [secret]");
    }
}
