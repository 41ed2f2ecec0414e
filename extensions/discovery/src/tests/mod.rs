//! Tests of whole machines: simulated machines, and real nodes with false gossip.

mod adoption;
mod false_gossip;
mod fuzz;
mod log;
mod network;
mod simulated;
mod two_clusters;
mod voters;
