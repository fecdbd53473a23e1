//! `curfew recover set-aside`.

use crate::node::{CommandExt as _, curfew, serve};

#[test]
fn set_aside_keeps_the_data_and_refuses_while_the_node_runs() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let node = serve(&dir.path().join("curfew-data"));
    let set_aside = |flags: &[&str], succeeds| {
        let mut command = curfew();
        command.args(["recover", "set-aside", "--data-dir", "curfew-data/"]);
        command
            .args(flags)
            .current_dir(dir.path())
            .run_checked(succeeds);
    };
    set_aside(&[], false);
    drop(node);
    set_aside(&["--replace-with", "missing"], false);
    set_aside(&[], true);
    let entries = std::fs::read_dir(dir.path()).expect("list the directory");
    let paths: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    let old = paths.iter().find(|path| path.join("FORMAT").exists());
    let old = old.expect("the data still exists").to_str().expect("UTF-8");
    assert!(old.contains("curfew-data-before-"), "{old}");
    set_aside(&["--replace-with", old], true);
    assert!(dir.path().join("curfew-data/FORMAT").exists());
}
