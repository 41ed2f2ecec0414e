//! Whole machines: simulated ones, and real nodes beside gossip that lies.

mod lies;
mod log;
mod network;
mod noise;
mod simulated;
mod two_clusters;
