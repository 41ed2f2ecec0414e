//! One state over many consensus groups.
