//! Shows folders in messages as paths, the way the user typed them. The hub knows a folder only by its `file://` URI
//! with the real path.

use std::sync::Mutex;

use fluvial_base::helpers::poison::Locked as _;

const FOLDER: &str = "file://";

/// The URIs of the folders on the command line, each with the user's spelling. The longest URI comes first.
static TYPED: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Records that the user typed the folder `uri` as `typed`, so that later messages can show that spelling. Other URIs
/// are ignored.
pub(crate) fn remember(uri: &str, typed: &str) {
    let typed = typed.trim_end_matches('/');
    if uri.starts_with(FOLDER) && !typed.is_empty() {
        // Put `./` before a bare name, which would otherwise look like the name of a dataset.
        let typed = if typed.contains('/') || typed.starts_with('.') { typed.to_owned() } else { format!("./{typed}") };
        let mut spellings = TYPED.locked();
        spellings.push((uri.to_owned(), typed));
        spellings.sort_by_key(|(uri, _)| std::cmp::Reverse(uri.len()));
    }
}

/// Replaces the `file://` URI of each folder from the command line with the spelling that the user typed.
pub fn as_typed(text: &str) -> String {
    let all = TYPED.locked();
    all.iter().fold(text.to_owned(), |text, (uri, typed)| replace_path(&text, uri, typed))
}

/// Like [`as_typed`], but also turns all other `file://` URIs into paths, with `~` for the home directory.
pub fn as_paths(text: &str) -> String {
    let mut text = as_typed(text);
    if let Some(home) = std::env::var("HOME").ok().filter(|home| home.len() > 1) {
        text = replace_path(&text, &format!("{FOLDER}{}", home.trim_end_matches('/')), "~");
    }
    text.replace("file:///", "/")
}

/// Replaces a folder's `uri` in `text` with `short`. For `file:///a`, that includes the start of `file:///a/b`, but not
/// of `file:///ab`.
fn replace_path(text: &str, uri: &str, short: &str) -> String {
    let mut parts = text.split(uri);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        // A full stop at the very end of the text closes a sentence, and is not part of the name.
        let is_whole = matches!(rest, "" | ".") || rest.starts_with(['/', ' ', ',', ';', ':', ')', '"', '`', '\n']);
        replaced.extend([if is_whole { short } else { uri }, rest]);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_names_are_replaced() {
        let text = "file:///w/a is not file:///w/ab, file:///w/a.old or file:///w/a/b: file:///w/a";
        assert_eq!(replace_path(text, "file:///w/a", "./a"), "./a is not file:///w/ab, file:///w/a.old or ./a/b: ./a");
        assert_eq!(replace_path("Nothing in file:///w/a.", "file:///w/a", "./a"), "Nothing in ./a.");
    }
}
