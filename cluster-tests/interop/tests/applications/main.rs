//! Cluster tests with Node.js and Python applications. Run them with `scripts/interop scenarios`.

mod applications_lose_their_node;
mod existing_applications;
mod python_verifier;
mod six_commands;
