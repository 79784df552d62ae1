//! ① What every verb knows of the request that it serves.

use fluvial_hub_core::path::Target;
use http::request::Parts;

use crate::request::options::Options;
use crate::state::ApiState;

/// A request for objects, without its body, and the state that serves it.
#[derive(Clone, Copy)]
pub struct ApiCall<'a> {
    pub state: &'a ApiState,
    pub target: &'a Target,
    pub options: &'a Options,
    pub parts: &'a Parts,
}
