//! The wire and the disk format of Fluvial: generated messages, and their conversions to and from `fluvial-model`.
//!
//! Invariants: fields are added, never renumbered; what is removed stays reserved. Only this crate knows both shapes.

/// Generated from `proto/fluvial/v1/*.proto`.
#[allow(clippy::all, missing_docs, unused_qualifications)]
pub mod v1 {
    tonic::include_proto!("fluvial.v1");
}

/// The Container Storage Interface, from `proto/csi/v1/csi.proto`.
#[allow(clippy::all, missing_docs, unused_qualifications)]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// Kubelet plugin registration, from `proto/kubelet/v1/registration.proto`.
#[allow(clippy::all, missing_docs, unused_qualifications)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}

pub mod codec;
pub mod convert;
pub mod join;

/// The path of every gRPC method, `/fluvial.v1.SERVICE/METHOD`, taken from the descriptors.
pub const METHODS: &[&str] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));
