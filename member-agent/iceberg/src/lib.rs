//! ⑤ Rewrites the metadata of Iceberg tables for a new location.
