//! The Redis-compatible endpoint (the `redis` listener), which implements the subset of the Redis
//! protocol that web frameworks use for sessions.
//!
//! An application that stores its sessions in Redis only needs to point to a different address.
//! Commands are translated into calls to the [`service`](curfew_service), which implements the
//! session logic. Replies match those of Redis exactly, because clients compare them.

#![forbid(unsafe_code)]

mod auth;
mod availability;
mod client;
mod commands;
mod connection;
mod error;
mod handshake;
mod limits;
pub mod listener;
mod lock_holders;
mod metrics;
mod pipeline;
mod reply;
mod request;
mod sentinel;
mod session_lock;
mod socket;
mod stats;
mod transaction;

pub use request::describe_requests;
