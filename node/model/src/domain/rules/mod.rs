//! The policy, its settings, and the lifetimes that follow from it.

pub(crate) mod in_force;
pub(crate) mod key_lifetime;
pub(crate) mod policy;
pub(crate) mod policy_rules;
pub(crate) mod settings;
