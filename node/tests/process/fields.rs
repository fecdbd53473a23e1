//! Tests that the CLI reports stored sessions with no identifiable user and suggests a fix.

use crate::node::{ApiClient, CommandExt as _, curfew, serve};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::wait_until;

#[test]
fn commands_lead_from_unseen_users_to_a_logout() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = serve(&folder.path().join("curfew-data"));
    let import = |item: Value| {
        let body = json!({"application": "shop", "sessions": [item]});
        ApiClient::admin(&node)
            .post("/admin/v1/sessions/import", &body)
            .expect(200, "");
    };
    let output_of = |line: &str| {
        let output = curfew()
            .args(line.split(' '))
            .at(&node)
            .current_dir(folder.path())
            .run();
        assert!(output.status.success(), "{line}: {output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"))
    };
    let run = |line: &str| {
        let [printed, _] = output_of(line);
        printed
    };
    run("applications add shop --out shop.key");
    let session =
        json!({"key": STANDARD.encode("sess:1"), "value": STANDARD.encode(r#"{"userId":"ann"}"#)});
    import(session);

    let [_, noted] = output_of("session list --user ann");
    for said in [
        run("cluster status"),
        run("session revoke --user bob"),
        noted,
    ] {
        assert!(
            said.contains("shop: 1 session, 0 with a user")
                && said.contains("curfew applications fields shop"),
            "{said}"
        );
    }
    let shown = run("applications fields shop");
    let mut words = shown.split(|it: char| !it.is_alphanumeric());
    assert!(!words.any(|word| word == "ann"), "{shown}");
    let proposed = shown
        .lines()
        .find_map(|line| line.trim().strip_prefix("curfew "));
    assert_eq!(proposed, Some("applications fields shop --user userId"));
    run("applications fields shop --user userId");
    assert!(run("session revoke --user ann").starts_with("1 session revoked"));

    let account = json!({"key": STANDARD.encode("account:1"), "value": STANDARD.encode(r#"{"userId":"bob"}"#)});
    import(account);
    // The revoked session is still counted until the leader finalizes it.
    wait_until("only the record counts", || {
        run("cluster status").contains("the policy will expire 1 session")
    });
    let [printed, noted] = output_of("applications fields shop --plain account:* --yes");
    assert!(
        noted.contains("non-session keys: 1\nOf these, 1 have a user"),
        "{noted}"
    );
    assert!(printed.contains("1 non-session key"), "{printed}");
}
