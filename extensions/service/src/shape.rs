//! [`Shape`]: the kinds of cluster that a service runs as.

/// The kind of a service's cluster. It decides which flags and commands the program has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    /// A single consensus group.
    Group,
    /// Hosts with partitions of the service's state machine.
    #[cfg(feature = "partitions")]
    Partitions,
    /// Hosts with the partitions of a transactional table.
    #[cfg(feature = "partitions")]
    Table,
}

#[cfg(feature = "program")]
impl Shape {
    /// Returns whether clients send commands and queries, with `call`, `query` or the gateway.
    pub(crate) const fn has_commands(self) -> bool {
        match self {
            Self::Group => true,
            #[cfg(feature = "partitions")]
            Self::Partitions => true,
            #[cfg(feature = "partitions")]
            Self::Table => false,
        }
    }
}
