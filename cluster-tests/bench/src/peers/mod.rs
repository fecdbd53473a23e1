//! The baselines that Curfew is compared against.

pub(crate) mod bare_server;
pub(crate) mod etcd;
pub(crate) mod redis;
pub(crate) mod sockets;
