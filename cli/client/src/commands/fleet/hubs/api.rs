//! The API path that the hub commands share.

pub const HUBS: &str = "/apis/fluvial.io/v1alpha1/hubs";
