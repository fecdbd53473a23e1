//! Tests that need the built program: signals, exit codes, and limits of the operating system.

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
mod fields;
mod ids;
mod import;
mod json_logs;
mod kept_sessions;
mod node;
mod operator;
mod recover;
mod secrets;
mod spans;
mod start;
mod tls;
