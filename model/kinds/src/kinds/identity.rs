//! ① The kinds for users, teams and their rights.

pub mod accessgrant;
pub mod identitygrant;
pub mod identityprovider;
pub mod quota;
pub mod rbac;
pub mod user;
