//! Cluster tests with Node.js and Python applications. Run them with `scripts/interop scenarios`.

mod existing_applications;
mod failover;
mod getting_started;
mod python_verifier;
