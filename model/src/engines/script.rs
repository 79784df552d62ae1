//! Builds the shell script of a component.
//!
//! Invariant: every value is quoted, so a user's text is never interpreted by the shell.

use fluvial_base::helpers::quoting::shell_quoted;

use super::plan::{Component, MASTER_READY, Node, Probe};
use super::topology::Role;

/// Quotes a program and its arguments.
pub(super) fn command(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    words.into_iter().map(|word| shell_quoted(word.as_ref())).collect::<Vec<_>>().join(" ")
}

/// Shell code that waits for the master. Meanwhile the engine's status says why the master is not ready.
pub(super) fn wait_for_master(node: &Node<'_>) -> String {
    format!("until [ -e {}/{MASTER_READY} ]; do sleep 0.3; done;", shell_quoted(node.directory))
}

/// A script that stops at the first failure.
#[derive(Clone)]
pub(super) struct Script(String);

impl Script {
    pub(super) fn new() -> Self {
        Self("set -e\n".to_owned())
    }

    /// A script that works in the engine's directory.
    pub(super) fn inside(node: &Node<'_>) -> Self {
        Self::new().line(&command(["cd", node.directory]))
    }

    /// Exports variables, which unlike arguments are hidden from other users.
    pub(super) fn env(self, variables: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> Self {
        variables.into_iter().fold(self, |script, (name, value)| {
            let name = name.as_ref().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            script.line(&format!("export {name}={}", shell_quoted(value.as_ref())))
        })
    }

    /// Appends shell code whose values are already quoted.
    pub(super) fn line(self, code: &str) -> Self {
        Self(self.0 + code + "\n")
    }

    /// Ends the script with the component's process.
    pub(super) fn exec(self, role: Role, code: &str, readiness: Option<Probe>) -> Component {
        Component { role, script: self.line(&format!("exec {code}")).0, arguments: Vec::new(), readiness }
    }
}
