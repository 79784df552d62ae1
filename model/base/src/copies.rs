//! The types in which hubs and agents talk about copies.

pub mod account;
pub mod archive;
pub mod claim;
pub mod copy_options;
pub mod file_report;
pub mod modes;
pub mod own_names;
pub mod storage_check;
pub mod transfer;
