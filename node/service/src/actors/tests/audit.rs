//! Tests for the audit queue.

use super::*;
use curfew_model::domain::AuditRecord;

fn record(path: &str) -> AuditRecord {
    AuditRecord {
        at: BEGINNING,
        key_name: "root".into(),
        key_id: None,
        client: "127.0.0.1".into(),
        method: "POST".into(),
        path: path.into(),
        target: None,
        reason: None,
        request_id: "r-1".into(),
        status: 200,
        code: None,
        count: 1,
    }
}

fn written(house: &House) -> Vec<String> {
    house
        .proposer
        .state
        .view()
        .read()
        .audit_after(0)
        .map(|entry| entry.record.path.clone())
        .collect()
}

#[actix_rt::test]
async fn change_by_an_admin_is_written_at_once() {
    let house = House::new();
    house
        .actors
        .audit(Audited::Revocation, record("/v1/sessions/revoke"));
    house
        .actors
        .audit(Audited::Change, record("/admin/v1/policy"));
    let commands = house.commands(|commands| !commands.is_empty()).await;
    assert!(
        matches!(&commands[..], [Command::Audit(records)] if records.len() == 2),
        "{commands:?}"
    );
    assert_eq!(written(&house), ["/v1/sessions/revoke", "/admin/v1/policy"]);
}

#[actix_rt::test]
async fn calls_wait_while_there_is_no_leader() {
    let house = House::new();
    *house.proposer.fails.lock().unwrap() = Some(NotDone::NoLeader.into());
    house
        .actors
        .audit(Audited::Change, record("/admin/v1/policy"));
    assert!(!house.actors.finish_audit().await);
    house
        .actors
        .audit(Audited::Revocation, record("/v1/sessions/revoke"));
    assert!(written(&house).is_empty());
    *house.proposer.fails.lock().unwrap() = None;
    assert!(house.actors.finish_audit().await);
    assert_eq!(written(&house), ["/admin/v1/policy", "/v1/sessions/revoke"]);
}

#[actix_rt::test]
async fn batch_rejected_by_a_full_disk_does_not_block_later_records() {
    let house = House::new();
    *house.proposer.fails.lock().unwrap() = Some(NotDone::DiskFull.into());
    house
        .actors
        .audit(Audited::Read, record("/admin/v1/policy"));
    assert!(house.actors.finish_audit().await);
    *house.proposer.fails.lock().unwrap() = None;
    house
        .actors
        .audit(Audited::Revocation, record("/v1/sessions/revoke"));
    assert!(house.actors.finish_audit().await);
    assert_eq!(written(&house), ["/v1/sessions/revoke"]);
}
