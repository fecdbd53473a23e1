//! Recovery operations that an operator runs on the data directory when the cluster cannot recover
//! automatically.

pub(crate) mod recover_clock;
pub(crate) mod recover_quorum;
pub(crate) mod reset_root;
pub(crate) mod restore;
