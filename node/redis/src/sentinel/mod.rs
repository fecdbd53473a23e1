//! Each node answers as a Redis Sentinel, so that clients change nodes by their configuration alone.
//!
//! A Sentinel names its own node as the master: every node serves all sessions, and it knows best
//! whether its node can. It lists no replicas, because PHP must read and write on one connection.

mod answers;
mod connection;
mod members;
mod watch;

pub(crate) use members::Sentinel;
pub(crate) use watch::watch;
