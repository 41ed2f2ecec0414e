//! Former public items and their former names, kept so that released programs still compile.

pub(crate) mod hex_ids;

use tonic::Status;

// A type alias would break `use Offer::*`, and a re-export cannot be deprecated.
pub use crate::server::PortServices as Offer;
use crate::server::Server;
use crate::state::Announcement;

impl Server {
    #[doc(hidden)]
    #[deprecated(note = "use `announce`")]
    pub async fn introduce(&self, announcement: Announcement) -> Result<(), Status> {
        self.announce(announcement).await
    }
}
