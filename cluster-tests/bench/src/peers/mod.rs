//! The programs with which Curfew is compared.

pub(crate) mod bare;
pub(crate) mod etcd;
pub(crate) mod redis;
pub(crate) mod sockets;
