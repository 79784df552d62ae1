//! The types in which problems and health are reported.

pub mod causes;
pub mod health;
pub mod problem;
pub mod reason;
