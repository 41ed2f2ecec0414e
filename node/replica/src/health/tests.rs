//! Tests of the health model.
