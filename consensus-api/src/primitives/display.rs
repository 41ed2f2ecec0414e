//! `Display` and `Debug` for IDs, positions and times. `Display` is for operators; `Debug` adds a
//! short marker of the type.

use std::fmt::{Debug, Display, Formatter, Result};

use quorate_text::are_node_ids_hexadecimal;

use crate::primitives::identity::Lineage;
use crate::{
    ClusterId, ClusterName, EngineName, Generation, GroupId, Incarnation, Index, LogTime, NodeId,
    StoreId, Time,
};

impl Display for NodeId {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        if are_node_ids_hexadecimal() {
            write!(f, "{:x}", self.0)
        } else {
            write!(f, "{}", self.0)
        }
    }
}

macro_rules! formats {
    ($($how:ident $type:ident($it:ident) $format:literal $($value:expr),+;)+) => {
        $(impl $how for $type {
            fn fmt(&self, f: &mut Formatter<'_>) -> Result {
                let $it = self;
                write!(f, $format, $($value),+)
            }
        })+
    };
}

formats! {
    Debug NodeId(node) "n{}" node;
    Display GroupId(group) "{}" group.0;
    Debug GroupId(group) "group-{}" group.0;
    Display ClusterName(name) "{}" name.as_str();
    Debug ClusterName(name) "{:?}" name.as_str();
    Display ClusterId(id) "{:032x}" u128::from_be_bytes(id.0);
    Debug ClusterId(id) "cluster-{}" id;
    Display Lineage(lineage) "{:016x}" u64::from_be_bytes(lineage.0);
    Display EngineName(name) "{}" name.0;
    Debug EngineName(name) "{}" name.0;
    Display StoreId(store) "{:032x}" store.0;
    Debug StoreId(store) "store-{:08x}" store.0 >> 96;
    Debug Incarnation(incarnation) "incarnation-{:x}" incarnation.0;
    Display Index(index) "{}" index.0;
    Debug Index(index) "#{}" index.0;
    Display Generation(generation) "{}.{}" generation.round, generation.node;
    Debug Generation(generation) "g{}.{}" generation.round, generation.node;
    Debug Time(time) "{}.{:06}s" time.0 / 1_000_000_000, time.0 % 1_000_000_000 / 1_000;
    Debug LogTime(time) "{}ms" time.0;
}
