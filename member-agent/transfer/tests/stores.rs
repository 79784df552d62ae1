//! What each kind of store adds to the contract of backends.

pub(crate) mod azure;
pub(crate) mod clouds;
pub(crate) mod credentials;
pub(crate) mod hf;
pub(crate) mod object_stores;
pub(crate) mod quirks;
pub(crate) mod s3_accounts;
pub(crate) mod sftp;
pub(crate) mod store_features;
pub(crate) mod uploads;
