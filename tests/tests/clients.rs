//! The SDK, the web page, SQL clients and the release files.

pub(crate) mod python;
pub(crate) mod release;
pub(crate) mod sql_clients;
pub(crate) mod web;
