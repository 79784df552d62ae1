//! The SDK, the web page, SQL clients, `transformers` and the release files.

pub(crate) mod python;
pub(crate) mod release;
pub(crate) mod sql_clients;
pub(crate) mod transformers;
pub(crate) mod web;
