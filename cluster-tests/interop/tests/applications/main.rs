//! Stories with programs in Node and Python. `scripts/interop stories` runs them.

mod applications_lose_their_node;
mod existing_applications;
mod python_verifier;
mod six_commands;
