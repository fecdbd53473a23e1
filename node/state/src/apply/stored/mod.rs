//! The commands for sessions that an application stores under its own keys.

mod fields;
mod import;
mod own_key;
mod own_key_room;
mod transaction;
