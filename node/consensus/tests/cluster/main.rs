//! Tests with real Raft nodes that take several seconds each, because they wait for a fixed
//! timeout or write a lot of data.

#![cfg(test)]

mod join;
mod large_entries;
mod leadership;
mod root_key;
#[path = "../../../store/src/testing.rs"]
#[expect(dead_code, reason = "the tests of the store use the rest")]
mod test_store;
#[path = "../../src/raft/testing.rs"]
mod testing;
