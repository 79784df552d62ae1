//! Examines a store or a tree without copying it: permissions, health, an inventory of copies, and comparisons.

pub mod check;
pub mod compare;
pub mod contents;
pub mod ends;
pub mod entries;
pub mod health;
pub mod inventory;
mod raw_changes;
pub mod versions;
