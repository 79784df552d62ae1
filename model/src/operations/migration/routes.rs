//! ③ The route of a pass.

pub(crate) mod cheapest;
pub(crate) mod outage;
pub(crate) mod private_stores;
pub(crate) mod through;
