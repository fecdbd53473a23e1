//! The baselines that Curfew is compared against.

pub(crate) mod bare;
pub(crate) mod etcd;
pub(crate) mod redis;
pub(crate) mod sockets;
