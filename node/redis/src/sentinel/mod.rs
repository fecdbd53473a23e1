//! Each node emulates a Redis Sentinel, so that clients can fail over with only a configuration
//! change.
//!
//! A Sentinel reports its own node as the master, because every node serves all sessions and the
//! local Sentinel knows best whether its node is available. It lists no replicas, because PHP must
//! read and write on the same connection.

mod commands;
mod connection;
mod members;
mod watch;

pub(crate) use members::Sentinel;
pub(crate) use watch::watch;
