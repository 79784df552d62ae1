//! The environment variables in which `credentials=agent` looks for an identity.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The variables of the process by default, or a given set.
///
/// A given set does not describe a real machine, so the clouds' metadata services are never contacted for it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Environment(Option<Arc<BTreeMap<String, String>>>);

impl Environment {
    /// A variable's value. An empty one counts as not set.
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        let value = self.given().map_or_else(|| std::env::var(name).ok(), |given| given.get(name).cloned());
        value.filter(|value| !value.is_empty())
    }

    /// The given set of variables; `None` if the variables of the process are used.
    pub(crate) fn given(&self) -> Option<&BTreeMap<String, String>> {
        self.0.as_deref()
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        Self(Some(Arc::new(variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect())))
    }
}
