//! The commands for sessions that an application stores under its own keys.

mod fields;
mod import;
mod move_keys;
mod observe;
mod own_key;
mod own_key_room;
mod plain;
mod returned;
mod transaction;
