//! ⑧ How messages name a cutover and the commands that follow it: by its two URIs if the user has named those, and
//! otherwise by its dataset.

use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::{Cutover, Dataset};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::uri::Uri;

use crate::locations::argument;

/// The start of the message of a cutover that has not switched.
pub(super) fn unswitched(operation: &DataMigrate) -> &'static str {
    if is_registered(&operation.metadata) {
        "nothing was switched"
    } else {
        "the dataset is read and written as before"
    }
}

/// A location as one word of a command.
fn word(uri: &str) -> Option<String> {
    Uri::parse(uri).ok().map(|uri| argument(&uri))
}

/// The words for a dataset's move from the source in its spec to a new one.
pub(super) struct Wording<'a> {
    dataset: &'a Dataset,
    /// The old and the new source as words of a command, if the user has named locations.
    ends: Option<[String; 2]>,
}

impl<'a> Wording<'a> {
    pub(super) fn new(operation: &DataMigrate, dataset: &'a Dataset, new_source: &str) -> Self {
        let ends = match &dataset.spec.mounts[..] {
            [only] if is_registered(&operation.metadata) => word(&only.mount_point).zip(word(new_source)),
            _ => None,
        };
        Self { dataset, ends: ends.map(<[String; 2]>::from) }
    }

    fn command(&self, arguments: &str) -> String {
        match self.dataset.metadata.namespace.as_str() {
            "default" => format!("`fluvial {arguments}`"),
            namespace => format!("`fluvial {arguments} -n {namespace}`"),
        }
    }

    /// The command that verifies the old source. `flags` is empty, or begins with a space.
    pub(super) fn verify(&self, flags: &str) -> String {
        let subject = self.ends.as_ref().map_or_else(|| self.dataset.metadata.name.clone(), |ends| ends.join(" "));
        self.command(&format!("verify {subject} --old-source{flags}"))
    }

    /// Says how to find late writes to the copies that were the source between two cutovers, if there are any.
    pub(super) fn unchecked(&self, cutover: &Cutover) -> Option<String> {
        let former: Vec<_> = cutover.old_sources.as_ref()?.former_sources.iter().filter_map(|uri| word(uri)).collect();
        let new = word(&cutover.source.mount_point)?;
        let commands: Vec<_> = former.iter().map(|old| self.command(&format!("verify {old} {new}"))).collect();
        (!former.is_empty()).then(|| {
            format!(
                "late writes to {} are not checked, only those to the first source: before you delete anything there, \
                 run {}, with the profile or options that each end needs, and copy what is missing yourself",
                former.join(" and "),
                commands.join(" and ")
            )
        })
    }

    /// The command that undoes the cutover.
    pub(super) fn undo(&self) -> String {
        let name = || self.dataset.metadata.name.clone();
        self.command(&format!("cutover {} --undo", self.ends.as_ref().map_or_else(name, |ends| ends.join(" --to "))))
    }

    /// How to copy the changes of the new source to the old one.
    pub(super) fn sync_back(&self) -> String {
        match &self.ends {
            Some([old, new]) => {
                let command = self.command(&format!("sync {new} --to {old} --delete-foreign"));
                format!("run {command}, with the profile or options that each end needs")
            }
            None => "sync the dataset to a Storage at the old source with --path / --delete-foreign".to_owned(),
        }
    }

    /// Says that the cutover has switched to `new_source`.
    pub(super) fn switched(&self, new_source: &Uri) -> String {
        match &self.ends {
            Some([old, new]) => {
                let earlier_copy = self.dataset.cutover().and_then(|earlier| word(&earlier.source.mount_point));
                format!("switched from {} to {new}", earlier_copy.as_ref().unwrap_or(old))
            }
            None => format!("the dataset now reads from {new_source}"),
        }
    }

    /// Says that the cutover is undone or, with `is_planned`, would be.
    pub(super) fn switched_back(&self, is_planned: bool) -> String {
        match (&self.ends, is_planned) {
            (Some([old, _]), false) => format!("switched back to {old}"),
            (Some([old, _]), true) => format!("it would switch back to {old}"),
            (None, false) => "the dataset reads from the sources in its spec again".to_owned(),
            (None, true) => "the dataset would read from the sources in its spec again".to_owned(),
        }
    }
}
