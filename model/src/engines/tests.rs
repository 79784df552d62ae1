//! Tests of engine selection, rendering and status.
