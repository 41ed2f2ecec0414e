//! Tests of whole machines: simulated machines, and real nodes with false gossip.

mod lies;
mod log;
mod network;
mod noise;
mod simulated;
mod two_clusters;
