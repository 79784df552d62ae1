//! The wire and the disk format of Fluvial: generated messages, and their conversions to and from `fluvial-base`.
//!
//! Invariants: fields are added, never renumbered; the numbers of removed fields stay reserved. Only this crate knows
//! both the protobuf messages and the base types.

/// Generated from `proto/fluvial/v1/*.proto`.
#[allow(clippy::all, clippy::too_many_lines, missing_docs, unused_qualifications)]
pub mod v1 {
    tonic::include_proto!("fluvial.v1");
}

/// The Container Storage Interface, from `proto/csi/v1/csi.proto`.
#[allow(clippy::all, clippy::too_many_lines, missing_docs, unused_qualifications)]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// Kubelet plugin registration, from `proto/kubelet/v1/registration.proto`.
#[allow(clippy::all, clippy::too_many_lines, missing_docs, unused_qualifications)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}

pub mod clients;
pub mod codec;
pub mod convert;
pub mod join;
pub mod services;
pub mod transport;

/// The largest message that agents accept: tonic's default.
pub const MAX_AGENT_MESSAGE: usize = 4 << 20;

impl v1::Assign {
    /// Whether this fits in a message that an agent accepts. A larger message would end the session, and be sent again
    /// in the next session.
    pub fn fits_in_a_message(&self) -> bool {
        // The 16 bytes allow for the tag and the length that the enclosing message adds.
        prost::Message::encoded_len(self) + 16 <= MAX_AGENT_MESSAGE
    }
}

/// The path of every gRPC method, `/fluvial.v1.SERVICE/METHOD`, taken from the descriptors.
pub const METHODS: &[&str] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));
