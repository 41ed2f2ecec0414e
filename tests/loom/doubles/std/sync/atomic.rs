//! `std::sync::atomic` on loom's atomics, with three corrections. `src/models/controls.rs` has a
//! model for each.
//!
//! * Loom lets a `SeqCst` load return the initial value after a `SeqCst` store. So `new` stores the
//!   initial value again, with `SeqCst`.
//! * Loom lets a store take effect between the read and the write of a read-modify-write operation.
//!   So `store` is a `swap`.
//! * Loom remembers only the last access of an atomic, and so can miss the race between a load and
//!   a later store. So each access first passes a [`SwitchPoint`].

pub use std::sync::atomic::Ordering;

use crate::blocking::SwitchPoint;

macro_rules! atomic {
    ($name:ident, $value:ty, $($operation:ident),*) => {
        #[derive(Debug)]
        pub struct $name(loom::sync::atomic::$name, SwitchPoint);

        impl Default for $name {
            fn default() -> Self {
                Self::new(Default::default())
            }
        }

        impl $name {
            pub fn new(value: $value) -> Self {
                let atomic = loom::sync::atomic::$name::new(value);
                atomic.store(value, Ordering::SeqCst);
                Self(atomic, SwitchPoint::default())
            }

            fn access(&self) -> &loom::sync::atomic::$name {
                self.1.pass();
                &self.0
            }

            pub fn load(&self, order: Ordering) -> $value {
                self.access().load(order)
            }

            pub fn store(&self, value: $value, order: Ordering) {
                self.swap(value, order);
            }

            pub fn try_update(
                &self,
                set_order: Ordering,
                fetch_order: Ordering,
                mut update: impl FnMut($value) -> Option<$value>,
            ) -> Result<$value, $value> {
                let mut current = self.load(fetch_order);
                loop {
                    let next = update(current).ok_or(current)?;
                    match self.access().compare_exchange(current, next, set_order, fetch_order) {
                        Ok(previous) => return Ok(previous),
                        Err(actual) => current = actual,
                    }
                }
            }

            $(pub fn $operation(&self, value: $value, order: Ordering) -> $value {
                self.access().$operation(value, order)
            })*
        }
    };
}

atomic!(AtomicBool, bool, swap);
atomic!(AtomicU8, u8, swap, fetch_and, fetch_or);
atomic!(AtomicU32, u32, swap);
atomic!(AtomicU64, u64, swap, fetch_add, fetch_max, fetch_sub);
atomic!(AtomicUsize, usize, swap, fetch_add, fetch_sub);
