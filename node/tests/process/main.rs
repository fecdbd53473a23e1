//! Tests that run the `curfew` binary: commands, signals, exit codes, operating system limits, and
//! interoperability with other programs.

mod api_keys;
mod application_setup;
mod audit;
mod backup;
mod ca;
mod connection_limits;
mod demo;
mod doctor;
mod documents;
mod external;
mod identifiers;
mod import;
mod json_logs;
mod node;
mod released_clusters;
mod user_detection;

mod recover_clock;
mod secret_output;
mod secrets;
mod startup;
mod tls;
mod tracing_spans;
