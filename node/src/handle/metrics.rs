//! The method of [`Node`] that reads its counters.

use quorate_consensus_api::{Error, StateMachine};

use crate::handle::Node;
use crate::handle::request::Request;
use crate::metrics::MetricFamily;

impl<S: StateMachine, D> Node<S, D> {
    /// Returns the metrics that neither the status nor a health check contains, for the status
    /// page. They need no exporter.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub(crate) async fn metric_families(&self) -> Result<Vec<MetricFamily>, Error> {
        let mut families = self.shared.call(Request::Metrics).await?.families();
        families.extend(self.shared.latencies.families());
        Ok(families)
    }
}
