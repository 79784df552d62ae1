//! Real servers, and one stand-in, that a test starts for itself.

pub mod azurite;
pub mod etcd;
pub mod hdfs;
pub mod issuer;
pub mod memory_s3;
pub mod minio;
pub mod moto;
pub mod postgres;
