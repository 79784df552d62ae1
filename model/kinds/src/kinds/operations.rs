//! ① The kinds for work on datasets.

pub mod databackup;
pub mod dataflow;
pub mod dataload;
pub mod datamigrate;
pub mod dataprocess;
pub mod datarestore;
