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
    /// Returns the unusual properties of a full key, including its prefix. `is_shadowed` says that a directory has the
    /// same name as the object.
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

    /// Returns the keys to write to test whether a store preserves this shape. `@` stands for a unique test name. The
    /// keys stay below the prefix even if the store normalizes them.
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

/// How a store treats a raw key, which is a key that no ordinary file path can represent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    Kept,
    /// The store has real directories, which take the place of markers.
    AsDirectory,
    /// The key must not be written, for this reason.
    Refused(String),
}

/// The recent results of testing stores for unusual keys, and their times, by the URL of the prefix and the key's
/// shape.
#[derive(Default)]
pub(super) struct Probed(pub(super) Mutex<HashMap<(String, Shape), (Instant, Support)>>);

/// Whether a backend may use raw keys, which no ordinary file path can represent, and what is known of its store's
/// support for them.
pub(super) struct RawKeys {
    pub(super) are_allowed: AtomicBool,
    pub(super) probed: Arc<Probed>,
}

impl RawKeys {
    pub(super) fn new(context: &TransferContext) -> Self {
        Self { are_allowed: AtomicBool::new(false), probed: context.state() }
    }
}
