//! What is stored about a tree: its listing, its manifest blocks, the journal of its copy, and its description.

pub mod blocks;
pub mod checked_database;
pub mod database;
pub mod description;
pub mod journal;
pub mod listing;
pub mod range_hashes;
pub(crate) mod statements;
pub mod table_formats;
