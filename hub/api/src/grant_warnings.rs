//! ① Warns users when a write is allowed only by the AccessGrant `open`, and so would stop working if that grant were
//! deleted.

use fluvial_hub_core::admission::is;
use fluvial_hub_core::admission::places::{DECLARED_SITE, added_needs, declares_site};
use fluvial_hub_core::stored;
use fluvial_kinds::grants::{Grants, Need, command, listed};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::identity::accessgrant::{AccessGrant, OPEN};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use serde_json::Value;

/// The maximum number of missing grants that a warning lists, because clients limit the size of headers.
const MAX_NEEDS: usize = 10;

/// A cache of all AccessGrants except `open`, and whether `open` exists.
#[derive(Debug)]
pub(super) struct OtherGrants {
    grants: Grants,
    has_open: bool,
}

impl Default for OtherGrants {
    fn default() -> Self {
        Self { grants: Grants::default().without(OPEN), has_open: false }
    }
}

impl OtherGrants {
    /// Updates the cache with a change in the store. `value` is `None` if the key was deleted.
    pub(super) fn apply(&mut self, key: &str, value: Option<&[u8]>) {
        if key == AccessGrant::INFO.key("", OPEN) {
            self.has_open = value.is_some();
        } else {
            self.grants.apply(key, value);
        }
    }

    /// Returns the warnings about grants for an admitted write.
    ///
    /// If the AccessGrant `open` exists, they list what the object uses that no other grant allows. Otherwise, the only
    /// warning is for a new dataset in a namespace that may use no cluster.
    pub(super) fn warnings(&self, info: &KindInfo, object: &Value, old: Option<&Value>) -> Vec<String> {
        let grants = &self.grants;
        let namespace = stored::meta(object, "namespace");
        let lacks_cluster = is::<Dataset>(info) && old.is_none() && !grants.has_cluster(namespace);
        if !self.has_open {
            return Vec::from_iter(lacks_cluster.then(|| grants.refusal(namespace, &[])));
        }
        let mut missing_needs = grants.missing(namespace, &added_needs(info, object, old));
        missing_needs.truncate(MAX_NEEDS);
        let mut warnings = Vec::new();
        let only_open_grant_allows = format!("only the AccessGrant {OPEN} allows namespace {namespace} to");
        if !missing_needs.is_empty() {
            let command = command(namespace, &missing_needs);
            warnings.push(format!(
                "{only_open_grant_allows} use {}; an administrator grants it with `{command}`",
                listed(&missing_needs)
            ));
        }
        if lacks_cluster && !missing_needs.iter().any(|need| matches!(need, Need::Cluster(_))) {
            warnings.push(format!(
                "{only_open_grant_allows} use a cluster; `fluvial delete accessgrant {OPEN} --dry-run` shows an \
                 administrator which to grant"
            ));
        }
        if declares_site(object, old) && !grants.is_open_to(namespace) {
            warnings.push(format!("{only_open_grant_allows} set `cloud` and `region`; without it, {DECLARED_SITE}"));
        }
        warnings
    }
}
