//! Counts the requests that a hub answers, for `/metrics`.
//!
//! Invariant: nothing that a caller sends becomes a label.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::response::Response;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::fleet::metrics::families::{REQUEST_DURATION, REQUESTS};
use fluvial_model::fleet::metrics::{Histogram, Scrape};

/// The request counts and durations of one hub. Clones share the same counters.
#[derive(Debug, Clone, Default)]
pub struct RequestMetrics(Arc<Mutex<Counts>>);

#[derive(Debug, Clone, Default)]
struct Counts {
    by_code: BTreeMap<(&'static str, u16), u64>,
    durations: BTreeMap<&'static str, Histogram>,
}

impl RequestMetrics {
    /// Counts an answered request by its protocol and status code, and records how long it took.
    pub(crate) fn record(&self, is_grpc: bool, response: &Response, took: Duration) {
        let (protocol, code) = if is_grpc {
            // A successful gRPC call has its status in the trailers, so a missing header means success.
            let status = response.headers().get("grpc-status").and_then(|code| code.to_str().ok()?.parse().ok());
            ("grpc", status.unwrap_or(0))
        } else {
            ("rest", response.status().as_u16())
        };
        let mut counts = self.0.locked();
        *counts.by_code.entry((protocol, code)).or_default() += 1;
        counts.durations.entry(protocol).or_default().observe(took.as_secs_f64());
    }

    pub(crate) fn write(&self, scrape: &mut Scrape) {
        let counts = self.0.locked().clone();
        for ((protocol, code), count) in counts.by_code {
            scrape.sample(&REQUESTS, &[protocol, &code.to_string()], count);
        }
        for (protocol, histogram) in counts.durations {
            scrape.histogram(&REQUEST_DURATION, &[protocol], &histogram);
        }
    }
}
