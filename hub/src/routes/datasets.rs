//! The routes that read and write the files and versions of a dataset.

pub(crate) mod about;
pub(crate) mod direct;
pub(crate) mod downstream;
pub(crate) mod erasure;
pub(crate) mod file;
pub(crate) mod lineage;
pub(crate) mod machine;
pub(crate) mod openlineage;
pub(crate) mod report;
pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod source;
pub(crate) mod tree;
pub(crate) mod versions;
