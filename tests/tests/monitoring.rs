//! What shows that a fleet is unwell: alerts and dashboards in a real Prometheus, `fluvial doctor`, and traces.

mod alerts;
mod doctor;
mod risks;
mod traces;
