//! ③ Where bytes are read from, which agent moves them, and how much bandwidth and money that takes.

pub mod availability;
pub mod bandwidth;
pub(crate) mod cache_routes;
pub mod fallbacks;
pub(crate) mod pricing;
pub mod ranking;
pub mod reads;
pub mod relays;
pub mod route;
pub mod sites;
