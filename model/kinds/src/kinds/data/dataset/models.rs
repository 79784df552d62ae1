//! ①⑥ Models by name: which model a dataset holds, and where its versions lie in the cache of Hugging Face's libraries.
//!
//! Offline, those libraries read `models--ORG--NAME/refs/REVISION` for a commit, and then the files in
//! `models--ORG--NAME/snapshots/COMMIT`. They write nothing. So a cache is one ordinary mount for each model, beside a
//! few small files.

use fluvial_base::helpers::text::printable;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::storage::backends::hf::RepositoryPath;

use super::reference::{split_reference, tag_problem};
use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::parts::source::Mount;
use crate::meta::ObjectMeta;

/// The annotation with the name of the model that a dataset holds, such as `org/name`.
pub const MODEL: &str = "fluvial.io/model";
/// What the name of a model's folder in the cache begins with.
pub const FOLDER_PREFIX: &str = "models--";
/// The folder, in that of a model, with a folder for each commit.
pub const SNAPSHOTS: &str = "snapshots";
/// The folder, in that of a model, with a file for each revision, which contains its commit.
pub const REFS: &str = "refs";
/// The revision that programs load unless they name another.
const MAIN: &str = "main";
/// The hex digits of a Git commit.
const COMMIT_DIGITS: usize = 40;
const NAME_RULE: &str = "must be a model's name as on Hugging Face, such as org/name";

/// Whether the Hub allows this name. It forbids `--`, so no two names have the same folder.
fn is_name(name: &str) -> bool {
    !name.contains("--") && RepositoryPath::parse(name).is_some_and(|repository| repository.id == name)
}

fn is_commit(text: &str) -> bool {
    text.len() == COMMIT_DIGITS && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Reports an invalid name in the annotation [`MODEL`].
pub(crate) fn validate(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    if let Some(name) = metadata.annotations.get(MODEL).filter(|name| !is_name(name)) {
        errors.invalid(&Path::root("metadata").key("annotations").key(MODEL), name, NAME_RULE);
    }
}

/// The name of the model that a dataset holds: that of its annotation, or else that of the Hugging Face model whose
/// whole repository is the dataset's only source and lies at its root.
pub fn name_of(metadata: &ObjectMeta, sources: &[Mount]) -> Option<String> {
    if let Some(name) = metadata.annotations.get(MODEL) {
        return Some(name.clone());
    }
    let [source] = sources else { return None };
    let repository = RepositoryPath::parse(source.mount_point.strip_prefix("hf://")?)?;
    let is_whole_model = repository.kind == "models" && repository.path.is_empty() && source.tree_path().is_empty();
    is_whole_model.then_some(repository.id)
}

/// A model that a user asks for, as `ORG/NAME[@REF]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    pub name: &'a str,
    /// The number, tag or root of a version of its dataset. `None` stands for the current version.
    pub reference: Option<&'a str>,
}

impl<'a> Request<'a> {
    /// Parses requests that are separated by commas.
    ///
    /// # Errors
    /// Names the first request that is invalid, or that repeats a model.
    pub fn parse_list(text: &'a str) -> Result<Vec<Self>, String> {
        let mut requests: Vec<Self> = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, reference) = split_reference(item);
            if !is_name(name) {
                return Err(format!("\"{}\" {NAME_RULE}", printable(name)));
            }
            if let Some(problem) = reference.and_then(tag_problem) {
                return Err(format!("\"{}\": the version after the @ {problem}", printable(item)));
            }
            if requests.iter().any(|earlier| earlier.name == name) {
                return Err(format!("{name} is named twice: give each model once"));
            }
            requests.push(Self { name, reference });
        }
        Ok(requests)
    }

    /// Where the version with this `root` appears. A version that did not come from the Hub has no `commit`, and gets
    /// the first digits of its root.
    pub fn snapshot(&self, root: &str, commit: Option<&str>) -> Snapshot {
        // Agents have reported both values, and they become part of a path.
        let commit = [commit, root.get(..COMMIT_DIGITS)].into_iter().flatten().find(|text| is_commit(text));
        let other_revision = self.reference.filter(|reference| *reference != MAIN);
        Snapshot {
            folder: format!("{FOLDER_PREFIX}{}", self.name.replace('/', "--")),
            commit: commit.map_or_else(|| short_hash(root, COMMIT_DIGITS), str::to_owned),
            revisions: std::iter::once(MAIN).chain(other_revision).map(str::to_owned).collect(),
        }
    }

    /// The advice for a user whose request matches no dataset.
    pub fn naming_advice(&self) -> String {
        let name = self.name;
        format!("its dataset needs the annotation {MODEL}={name}, or hf://{name} as its only source, at the path /")
    }

    /// The message for a request that matches two datasets.
    pub fn ambiguity(&self, one: &str, other: &str) -> String {
        format!(
            "the datasets \"{one}\" and \"{other}\" both hold the model {}: give one another name with the annotation \
             {MODEL}",
            self.name
        )
    }
}

/// One version of a model in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The model's folder.
    folder: String,
    pub commit: String,
    /// The files in [`Self::refs_path`] that contain the commit, without a line break.
    pub revisions: Vec<String>,
}

impl Snapshot {
    /// The folder with the version's files, relative to the cache.
    pub fn files_path(&self) -> String {
        format!("{}/{SNAPSHOTS}/{}", self.folder, self.commit)
    }

    /// The folder with the model's revisions, relative to the cache.
    pub fn refs_path(&self) -> String {
        format!("{}/{REFS}", self.folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dataset_is_a_model_by_its_annotation_or_its_repository() {
        let source = |uri: &str, path: &str| Mount { mount_point: uri.into(), path: path.into(), ..Mount::default() };
        let mut metadata = ObjectMeta::default();
        for (sources, expected) in [
            (vec![source("hf://Org/m-1.5", "/")], Some("Org/m-1.5")),
            (vec![source("hf://models/org/m@v1/", "")], Some("org/m")),
            (vec![source("hf://gpt2", "/")], Some("gpt2")),
            (vec![source("hf://org/m/onnx", "/")], None),
            (vec![source("hf://org/m", "/m")], None),
            (vec![source("hf://datasets/org/m", "/")], None),
            (vec![source("hf://org/m", "/"), source("hf://org/n", "/n")], None),
            (vec![source("s3://org/m", "/")], None),
        ] {
            assert_eq!(name_of(&metadata, &sources).as_deref(), expected, "{sources:?}");
        }
        metadata.annotations.insert(MODEL.into(), "acme/own".into());
        assert_eq!(name_of(&metadata, &[source("hf://org/m", "/")]).as_deref(), Some("acme/own"));
    }

    #[test]
    fn requests_name_each_model_once_and_no_other_path() {
        let expected = [Request { name: "org/a", reference: Some("v3") }, Request { name: "gpt2", reference: None }];
        assert_eq!(Request::parse_list(" org/a@v3,\n gpt2,").unwrap(), expected);
        for text in ["a/b/c", "../a", "a/..", "/a", "a/", "a--b", "datasets/a/b", "a b", "a@", "a@../b", "a/b,a/b@v1"] {
            assert!(Request::parse_list(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_version_lies_under_its_commit_or_its_root() {
        let (root, commit) = ("a".repeat(64), "c".repeat(40));
        let request = |reference| Request { name: "org/m", reference };
        let tagged = request(Some("v3")).snapshot(&root, Some(&commit));
        assert_eq!(tagged.files_path(), format!("models--org--m/snapshots/{commit}"));
        assert_eq!(tagged.refs_path(), "models--org--m/refs");
        assert_eq!(tagged.revisions, ["main", "v3"]);
        assert_eq!(request(Some("main")).snapshot(&root, None).revisions, ["main"]);
        for commit in [None, Some("../elsewhere")] {
            assert_eq!(request(None).snapshot(&root, commit).commit, "a".repeat(40));
            assert!(is_commit(&request(None).snapshot("../elsewhere", commit).commit));
        }
    }
}
