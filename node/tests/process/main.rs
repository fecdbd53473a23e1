//! Tests that run the `curfew` binary: commands, signals, exit codes, operating system limits, and
//! interoperability with other programs.

mod api_keys;
mod audit;
mod backup;
mod ca;
mod connect;
mod connections;
mod data_dir_owner;
mod demo;
mod doctor;
mod documents;
mod external;
mod fields;
mod ids;
mod import;
mod json_logs;
mod kept_sessions;
mod node;

mod recover;
mod secrets;
mod spans;
mod start;
mod tls;
