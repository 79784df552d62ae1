//! The environment variables in which `credentials=agent` looks for an identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_base::storage::command_environment::belongs_to_a_cloud;

/// A set of environment variables: those of this process by default, or an explicitly given set.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Environment {
    given: Option<Arc<BTreeMap<String, String>>>,
    /// A set that is collected from an iterator does not describe a real machine, so the clouds' metadata services are
    /// never contacted for it.
    is_artificial: bool,
}

impl Environment {
    /// A variable's value. An empty one counts as not set.
    pub fn get(&self, name: &str) -> Option<String> {
        let value = self.given().map_or_else(|| std::env::var(name).ok(), |given| given.get(name).cloned());
        value.filter(|value| !value.is_empty())
    }

    /// The given set of variables; `None` if the variables of the process are used.
    pub(crate) fn given(&self) -> Option<&BTreeMap<String, String>> {
        self.given.as_deref()
    }

    /// Whether the variables describe the real machine, so that its cloud's metadata service may be contacted.
    pub(crate) fn is_this_machine(&self) -> bool {
        !self.is_artificial
    }

    /// Returns this environment with its cloud variables replaced by `command`, the variables of a user's command.
    /// Other variables stay, because credential programs need them to find proxies and key rings.
    pub(crate) fn for_command(&self, command: BTreeMap<String, String>) -> Self {
        let mut variables = self.given().cloned().unwrap_or_else(|| {
            let all = std::env::vars_os();
            all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
        });
        variables.retain(|name, _| !belongs_to_a_cloud(name));
        variables.extend(command);
        Self { given: Some(Arc::new(variables)), is_artificial: self.is_artificial }
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        let given = variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self { given: Some(Arc::new(given)), is_artificial: true }
    }
}
