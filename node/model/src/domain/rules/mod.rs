//! The policy, its settings, and the lifetimes derived from it.

pub(crate) mod in_force;
pub(crate) mod key_lifetime;
pub(crate) mod policy;
pub(crate) mod policy_rules;
pub(crate) mod settings;
