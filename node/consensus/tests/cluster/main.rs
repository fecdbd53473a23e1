//! Tests that drive real Raft nodes through the public API. Tests that wait several seconds for a
//! fixed timeout, or write a lot of data, belong here rather than in the unit tests.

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
