//! The empty modules in which earlier releases showed the manual. The manual is now the book that
//! `cargo xtask ci book` builds.

macro_rules! empty_modules {
    ($($name:ident)*) => { $(pub mod $name {})* };
}

empty_modules! {
    clients comparison concepts configuration coordination custom_engine custom_storage
    custom_transport deployment discovery disk_state engines etcd events faq getting_started groups
    guarantees health log_format measurements membership monitoring operating own_port partitions
    performance recovery requests rotation scrub state_machine storage_errors testing_a_service
    transactions tuning upgrading wire_format
}
