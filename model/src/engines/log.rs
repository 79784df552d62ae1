//! ⑦ Quotes an engine's log in a report, for processes and pods alike.

/// The last line that is not part of a stack trace. If the log `is_cut`, its first line may begin inside a secret, and
/// is skipped.
#[must_use]
pub fn last_line(log: &str, is_cut: bool) -> Option<&str> {
    log.lines().skip(is_cut.into()).filter(|line| line.starts_with(|c: char| !c.is_whitespace())).last()
}

/// Replaces every line of every secret.
#[must_use]
pub fn redact<'a>(text: String, secrets: impl Iterator<Item = &'a str>) -> String {
    let lines = secrets.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty());
    lines.fold(text, |text, line| text.replace(line, "[secret]"))
}
