//! ① The requests and answers of the routes that are not about one object.

pub mod about;
pub mod attention;
pub mod cutover_plan;
pub mod keys;
pub mod locations;
pub mod search;
