//! The model of two links.
