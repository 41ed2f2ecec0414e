//! Transfers between accounts in 16 partitions.

fn main() {}
