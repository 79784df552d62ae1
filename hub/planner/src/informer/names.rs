//! Reference-counted dataset names, shared by all indexes.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;

/// A dataset's namespace and name, as `NAMESPACE/NAME`. These names sort like the datasets' store keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DatasetName(Arc<str>);

impl DatasetName {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self(format!("{namespace}/{name}").into())
    }

    /// Parses a dataset's store key.
    pub(super) fn of_key(key: &str) -> Option<Self> {
        key.strip_prefix(&Dataset::INFO.prefix()).map(Self::from)
    }

    pub(crate) fn namespace(&self) -> &str {
        self.0.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    pub(crate) fn name(&self) -> &str {
        self.0.split_once('/').map_or(&*self.0, |(_, name)| name)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The dataset's store key.
    pub(crate) fn key(&self) -> String {
        format!("{}{self}", Dataset::INFO.prefix())
    }
}

impl From<&str> for DatasetName {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl Borrow<str> for DatasetName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for DatasetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for DatasetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
