//! ① The kinds for datasets and the places that hold them.

pub mod backuprepository;
pub mod copyrule;
pub mod dataset;
pub mod datasetmount;
pub mod placement;
pub mod sourcehook;
pub mod storage;
