//! Transactions over partitions.
