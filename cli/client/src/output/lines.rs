//! Sentences for people. A terminal gets them wrapped to its width and, unless `NO_COLOR` is set, in colour.

use std::io::{ErrorKind, IsTerminal, Write as _, stderr, stdout};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context as _, Result};
use clap::builder::StyledStr;
use clap::builder::styling::{AnsiColor, Style};
use fluvial_base::helpers::text::{plain, plain_lines};
use unicode_width::UnicodeWidthStr as _;

use super::places;
use super::verbosity::is_quiet;

/// The words that begin a line on standard error, each with its colour.
const LABELS: [(&str, Tone); 3] = [("error:", Tone::Bad), ("warning:", Tone::Warning), ("note:", Tone::Faint)];

/// In a pipe or a file, a line with more characters than this is broken at its semicolons. Paths and URIs do not count
/// towards the length.
const LONGEST_LINE: usize = 160;

/// How many notes and warnings this command has printed to standard error.
static REMARKS: AtomicUsize = AtomicUsize::new(0);

/// Whether the process ends when the reader of its output has gone.
static ENDS_WITH_READER: AtomicBool = AtomicBool::new(false);

/// The kind of message in a line, which decides its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
    Faint,
    /// Text for other programs, which is neither shortened nor wrapped.
    Exact,
}

impl Tone {
    /// Wraps `text` in the ANSI codes for this tone.
    fn paint(self, text: &str) -> String {
        let style = match self {
            Self::Plain | Self::Exact => Style::new(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Faint => Style::new().dimmed(),
        };
        format!("{style}{text}{style:#}")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub tone: Tone,
    pub text: String,
}

impl Line {
    pub(crate) fn new(tone: Tone, text: impl Into<String>) -> Self {
        Self { tone, text: text.into() }
    }

    pub(crate) fn plain(text: impl Into<String>) -> Self {
        Self::new(Tone::Plain, text)
    }

    pub(crate) fn exact(text: impl Into<String>) -> Self {
        Self::new(Tone::Exact, text)
    }

    pub(crate) fn note(text: &str) -> Self {
        // A clause of the hub's message may be marked as a warning already.
        Self::plain(if text.starts_with("warning: ") { text.to_owned() } else { format!("note: {text}") })
    }

    /// A fact with its label, aligned with the facts around it.
    pub(crate) fn fact(label: &str, text: &str) -> Self {
        Self::plain(format!("{:<12}{text}", format!("{label}: ")))
    }
}

/// How an output stream shows text: its width, and whether it has colours.
#[derive(Clone, Copy)]
struct Screen {
    /// `None` for a pipe or a file.
    width: Option<usize>,
    has_colours: bool,
}

impl Screen {
    fn of(output: impl IsTerminal + AsFd) -> Self {
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        Self {
            has_colours: output.is_terminal() && !is_set("NO_COLOR") && !is_dumb,
            width: terminal_size::terminal_size_of(output).map(|(width, _)| width.0.into()),
        }
    }

    /// Breaks a text into lines and colours it for this screen. The text must have no control characters.
    fn render(self, tone: Tone, text: &str) -> String {
        let render_line = |line: &str| {
            let line = match self.width {
                Some(width) => wrap(line, width),
                // Keep an error on one line, so that a search of a log finds all of it.
                None if line.starts_with("error:") => line.to_owned(),
                None => by_clauses(line),
            };
            let labelled = LABELS.iter().find_map(|(label, tone)| Some(tone.paint(label) + line.strip_prefix(label)?));
            if self.has_colours { labelled.unwrap_or_else(|| tone.paint(&line)) + "\n" } else { line + "\n" }
        };
        text.split('\n').map(render_line).collect()
    }
}

/// Lets a closed pipe end the process with success. That is right only for a command whose one purpose is to print, and
/// whose output may be long or endless.
pub(crate) fn end_with_reader() {
    ENDS_WITH_READER.store(true, Ordering::Relaxed);
}

/// Writes raw bytes to stdout. If the pipe is closed, as by `| head`, they are dropped, so that the command finishes its
/// work and keeps its exit status. See [`end_with_reader`] for the exception.
///
/// # Errors
/// If writing fails for a reason other than a closed pipe.
pub(crate) fn write(bytes: &[u8]) -> Result<()> {
    let mut out = stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            if ENDS_WITH_READER.load(Ordering::Relaxed) {
                std::process::exit(0);
            }
            Ok(())
        }
        written => written.context("writing to stdout"),
    }
}

/// Prints the result of a command, unless `-q` was given.
///
/// # Errors
/// If writing fails for a reason other than a closed pipe.
pub(crate) fn say(lines: &[Line]) -> Result<()> {
    if is_quiet() {
        return Ok(());
    }
    let screen = Screen::of(stdout());
    let render = |Line { tone, text }: &Line| match tone {
        Tone::Exact => plain(text) + "\n",
        _ => screen.render(*tone, &plain(&places::as_paths(text))),
    };
    write(lines.iter().map(render).collect::<String>().as_bytes())
}

/// Prints help, which has its own layout and styles.
///
/// # Errors
/// If writing fails for a reason other than a closed pipe.
pub fn styled(text: &StyledStr) -> Result<()> {
    let text = if Screen::of(stdout()).has_colours { text.ansi().to_string() } else { text.to_string() };
    write(text.as_bytes())
}

/// Prints a warning, a note or a reason for waiting to standard error, unless the command is to be quiet.
pub fn aside(text: &str) {
    if !is_quiet() {
        let is_remark = LABELS.iter().any(|(label, _)| text.starts_with(label));
        REMARKS.fetch_add(usize::from(is_remark), Ordering::Relaxed);
        to_standard_error(text);
    }
}

/// How many notes and warnings [`aside`] has printed. The more there were, the fewer lines are left for the result.
pub(crate) fn remarks_printed() -> usize {
    REMARKS.load(Ordering::Relaxed)
}

/// Prints why the command has failed. In a pipe or a file, the error stays on one line.
pub fn error(text: &str) {
    to_standard_error(&format!("error: {text}"));
}

/// Asks a question on stderr, and returns the line that the user types, trimmed.
pub async fn ask(question: &str) -> Result<String> {
    eprint!("{question} ");
    let line = fluvial_runtime::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    Ok(line.transpose().context("reading the answer")?.unwrap_or_default().trim().to_owned())
}

/// Writes a text to stderr, laid out for the screen. Unlike `eprintln!`, this does not panic if the reader has gone.
fn to_standard_error(text: &str) {
    let text = Screen::of(stderr()).render(Tone::Plain, &plain_lines(&places::as_typed(text)));
    let _ = stderr().write_all(text.as_bytes());
}

/// Breaks a line between words to fit `width`, and indents the later lines by four more spaces. A command in backquotes
/// stays whole, so that it can be copied.
pub(super) fn wrap(line: &str, width: usize) -> String {
    if line.width() <= width {
        return line.to_owned();
    }
    let mut is_in_backquotes = false;
    let mut words = line.trim_start().split(|character| {
        is_in_backquotes ^= character == '`';
        character == ' ' && !is_in_backquotes
    });
    let margin = &line[..line.len() - line.trim_start().len()];
    let mut wrapped = format!("{margin}{}", words.next().unwrap_or_default());
    let mut used_width = wrapped.width();
    for word in words {
        if used_width + 1 + word.width() > width {
            wrapped.extend(["\n    ", margin, word]);
            used_width = 4 + margin.len() + word.width();
        } else {
            wrapped.extend([" ", word]);
            used_width += 1 + word.width();
        }
    }
    wrapped
}

/// Puts each clause on a line of its own if the line is longer than `LONGEST_LINE`, not counting its paths and URIs.
fn by_clauses(line: &str) -> String {
    let is_path_or_uri = |word: &&str| word.starts_with('/') || word.contains("://");
    let width = line.width() - line.split(' ').filter(is_path_or_uri).map(|word| word.width()).sum::<usize>();
    if width <= LONGEST_LINE {
        return line.to_owned();
    }
    let margin = &line[..line.len() - line.trim_start().len()];
    format!("{margin}{}", clauses(line).join(&format!(";\n    {margin}")))
}

/// Splits a message into clauses at its semicolons, except at those inside quotes or parentheses.
pub(crate) fn clauses(message: &str) -> Vec<&str> {
    let mut parenthesis_depth = 0_usize;
    let mut open_quote = None;
    let mut is_escaped = false;
    let ends_clause = |character: char| {
        // A character is escaped only inside quotes, where it cannot end a clause.
        if is_escaped {
            is_escaped = false;
            return false;
        }
        match (open_quote, character) {
            (Some(_), '\\') => is_escaped = true,
            (Some(open), _) if open == character => open_quote = None,
            (None, '"' | '`') => open_quote = Some(character),
            (None, '(') => parenthesis_depth += 1,
            (None, ')') => parenthesis_depth = parenthesis_depth.saturating_sub(1),
            _ => {}
        }
        character == ';' && parenthesis_depth == 0 && open_quote.is_none()
    };
    message.split(ends_clause).map(str::trim).filter(|clause| !clause.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_wrapped_lines_with_whole_commands() {
        let screen = Screen { width: Some(24), has_colours: false };
        let text = screen.render(Tone::Bad, "  it has failed, so run `fluvial op wait x` again");
        assert_eq!(text, "  it has failed, so run\n      `fluvial op wait x`\n      again\n");
    }

    #[test]
    fn a_pipe_gets_long_prose_by_clauses_and_an_error_whole() {
        let screen = Screen { width: None, has_colours: false };
        let clause = "word ".repeat(20) + "end";
        let render = |label| screen.render(Tone::Plain, &format!("{label}: {clause}; {clause}"));
        assert_eq!(render("warning"), format!("warning: {clause};\n    {clause}\n"));
        assert_eq!(render("error").lines().count(), 1);
    }

    #[test]
    fn a_label_alone_is_coloured() {
        let screen = Screen { width: None, has_colours: true };
        assert_eq!(screen.render(Tone::Plain, "error: no"), "\u{1b}[31merror:\u{1b}[0m no\n");
        assert_eq!(screen.render(Tone::Good, "yes"), "\u{1b}[32myes\u{1b}[0m\n");
    }

    #[test]
    fn semicolons_in_names_and_brackets_end_no_clause() {
        let message = r#"1 failed: "a;\";b" (cold; restore it); run `x; y`; done"#;
        assert_eq!(clauses(message), [r#"1 failed: "a;\";b" (cold; restore it)"#, "run `x; y`", "done"]);
    }
}
