//! The catalog for SQL tools: the PostgreSQL wire protocol and the Parquet export.
