//! Syncs, migrations, cutovers, rules, relays and backups.

pub(crate) mod backups;
pub(crate) mod cloud_accounts;
pub(crate) mod costs;
pub(crate) mod crashes;
pub(crate) mod datasets;
mod last_copies;
pub(crate) mod links;
pub(crate) mod long_lines;
pub(crate) mod migration;
pub(crate) mod notifications;
pub(crate) mod pinned_versions;
pub(crate) mod proxy_variables;
pub(crate) mod relay;
mod safe_defaults;
pub(crate) mod sequences;
pub(crate) mod shared_copies;
pub(crate) mod source_filters;
pub(crate) mod sources;
pub(crate) mod sync;
pub(crate) mod table_readers;
pub(crate) mod three_clouds;
