//! Tests the data directory's ownership check.

use curfew_store::{OpenError, check_owner};

#[test]
fn directory_owned_by_another_user_is_rejected() {
    if !rustix::process::geteuid().is_root() {
        return test_support::skip("only root can give a directory to another user");
    }
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::chown(dir.path(), Some(4711), None).unwrap();
    let error = check_owner(dir.path()).unwrap_err();
    assert!(
        matches!(error, OpenError::NotOwner { owner: 4711, .. })
            && error.to_string().contains("sudo -u '#4711'"),
        "{error}"
    );
}
