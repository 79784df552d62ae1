//! The parts of an `hf://` URI, as `HfFileSystem` of `huggingface_hub` spells it.

/// The Hub's limit for the name of an owner or a repository.
const MAX_NAME: usize = 96;

/// A file or directory in a repository of the Hugging Face Hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepositoryPath {
    /// `models`, `datasets` or `spaces`.
    pub kind: &'static str,
    /// `OWNER/NAME`, or only `NAME` for the oldest repositories.
    pub id: String,
    /// A branch, tag or commit as it was written, which may be percent-encoded.
    pub revision: String,
    /// The path inside the repository, without slashes at either end. It is empty for the whole repository.
    pub path: String,
}

impl RepositoryPath {
    /// Parses `[KIND/]OWNER/NAME[@REVISION]/PATH`, the part of a URI after `hf://`. The defaults are `models` and
    /// `main`. Returns `None` if the text is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let segments: Vec<&str> = text.strip_suffix('/').unwrap_or(text).split('/').collect();
        let kind = ["models", "datasets", "spaces"].into_iter().find(|kind| *kind == segments[0]);
        let parts = &segments[usize::from(kind.is_some())..];
        // The repository is `OWNER/NAME`, unless the first part has the revision and so is a bare `NAME`.
        let (repository, mut path_parts) =
            parts.split_at(if parts.first()?.contains('@') { 1 } else { parts.len().min(2) });
        let repository = repository.join("/");
        let (id, revision) = repository.split_once('@').unwrap_or((&repository, "main"));
        let mut revision = revision.to_owned();
        // The revisions `refs/pr/N` and `refs/convert/NAME` may have unencoded slashes, so they take two more parts.
        if let ("refs", [group @ ("pr" | "convert"), name, rest @ ..]) = (revision.as_str(), path_parts) {
            revision = format!("refs/{group}/{name}");
            path_parts = rest;
        }
        let is_segment = |part: &str| !matches!(part, "" | "." | "..");
        (id.split('/').all(is_name) && is_segment(&revision) && path_parts.iter().copied().all(is_segment))
            .then(|| Self { kind: kind.unwrap_or("models"), id: id.to_owned(), revision, path: path_parts.join("/") })
    }
}

/// Whether the Hub allows this as the name of an owner or a repository.
fn is_name(name: &str) -> bool {
    (1..=MAX_NAME).contains(&name.len())
        && !name.starts_with(['.', '-'])
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_huggingface_hub_are_understood() {
        for (text, expected) in [
            ("Org/Model-1.5", ["models", "Org/Model-1.5", "main", ""]),
            ("models/org/model/", ["models", "org/model", "main", ""]),
            ("gpt2", ["models", "gpt2", "main", ""]),
            ("gpt2@v1/onnx/a", ["models", "gpt2", "v1", "onnx/a"]),
            ("org/model/a@2x.png", ["models", "org/model", "main", "a@2x.png"]),
            ("datasets/org/set@a%2Fb/train", ["datasets", "org/set", "a%2Fb", "train"]),
            ("datasets/org/set@refs/convert/parquet/en", ["datasets", "org/set", "refs/convert/parquet", "en"]),
            ("spaces/org/app@refs/pr/10", ["spaces", "org/app", "refs/pr/10", ""]),
        ] {
            let RepositoryPath { kind, id, revision, path } = RepositoryPath::parse(text).unwrap();
            assert_eq!([kind, &id, &revision, &path], expected);
        }
    }

    #[test]
    fn text_without_a_repository_is_refused() {
        for text in ["", "/a", "datasets", "datasets/", "a/b@", "a/b@..", "a b/c", "a/..", "a/b/../c", "a/b:v1"] {
            assert_eq!(RepositoryPath::parse(text), None, "{text}");
        }
    }
}
