//! The client for the `redis` listener.

pub use test_support::redis::{RedisClient, RedisReply};
