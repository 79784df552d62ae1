//! The properties of keys that not every store allows, and what a backend remembers about its store's support for them.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::access::context::TransferContext;
use crate::backend::transport::http::has_dot_segment;

/// A property of keys that not every store allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Shape {
    Marker,
    MarkerWithData,
    DoubleSlash,
    LeadingSlash,
    Dots,
    BesideDirectory,
}

impl Shape {
    /// The shapes of a whole key, which includes the prefix.
    pub(super) fn of(key: &str, size: u64, is_shadowed: bool) -> impl Iterator<Item = Self> + use<> {
        let shapes = [
            (Self::LeadingSlash, key.starts_with('/')),
            (Self::DoubleSlash, key.contains("//")),
            (Self::Dots, has_dot_segment(key)),
            (Self::MarkerWithData, key.ends_with('/') && size > 0),
            (Self::Marker, key.ends_with('/')),
            (Self::BesideDirectory, is_shadowed),
        ];
        shapes.into_iter().filter_map(|(shape, applies)| applies.then_some(shape))
    }

    /// The keys that test whether a store keeps this shape, with `@` in place of the probe's name. However a store
    /// changes them, they stay below the prefix.
    pub(super) const fn probes(self) -> &'static [&'static str] {
        match self {
            Self::Marker => &["@/", "@/@"],
            Self::MarkerWithData => &["@/"],
            Self::DoubleSlash => &["@//@"],
            Self::LeadingSlash => &["/@"],
            Self::Dots => &["@/./@", "@/../@"],
            Self::BesideDirectory => &["@/@", "@"],
        }
    }

    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Marker => "directory markers",
            Self::MarkerWithData => "data under a key that ends with `/`",
            Self::DoubleSlash => "keys with `//`",
            Self::LeadingSlash => "keys that begin with `/`",
            Self::Dots => "keys with `.` or `..` between slashes",
            Self::BesideDirectory => "an object beside a directory of the same name",
        }
    }
}

/// What a store does with a raw key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Support {
    Kept,
    /// The store has real directories, which take the place of markers.
    AsDirectory,
    /// The key must not be written, for this reason.
    Refused(String),
}

/// The recent results of probes, by the URL of the prefix.
#[derive(Default)]
pub(super) struct Probed(pub(super) Mutex<HashMap<(String, Shape), (Instant, Support)>>);

/// A backend's state for raw keys.
pub(super) struct RawKeys {
    pub(super) are_allowed: AtomicBool,
    pub(super) probed: Arc<Probed>,
}

impl RawKeys {
    pub(super) fn new(context: &TransferContext) -> Self {
        Self { are_allowed: AtomicBool::new(false), probed: context.state() }
    }
}
