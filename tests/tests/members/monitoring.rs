//! How a fleet's problems show: alerts and dashboards in a real Prometheus, `fluvial doctor`, and traces.

mod alerts;
mod attention;
mod doctor;
mod risks;
mod traces;
