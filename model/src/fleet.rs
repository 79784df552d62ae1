//! ①⑧ The fleet itself: how clusters join and fail, how keys rotate, what a restored hub changes, and the integrations
//! with other tools.

pub mod cluster_profiles;
pub mod enrolment;
pub mod key_check;
pub mod kueue;
pub mod liveness;
pub mod metrics;
pub mod restored;
pub mod rotation;
