//! The policy, its settings, and the lifetimes derived from it.

pub(crate) mod active_policy;
pub(crate) mod key_lifetime;
pub(crate) mod policy;
pub(crate) mod settings;
pub(crate) mod validation;
