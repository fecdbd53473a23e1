//! Tests for the audit queue.

use super::*;
use curfew_model::domain::AuditRecord;

fn record(path: &str) -> AuditRecord {
    AuditRecord {
        at: START_TIME,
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

fn audited_paths(fixture: &Fixture) -> Vec<String> {
    fixture
        .cluster
        .state
        .view()
        .read()
        .audit_entries_after(0)
        .map(|entry| entry.record.path.clone())
        .collect()
}

#[actix_rt::test]
async fn admin_change_is_written_immediately() {
    let fixture = Fixture::new();
    fixture
        .actors
        .audit(AuditKind::Revocation, record("/v1/sessions/revoke"));
    fixture
        .actors
        .audit(AuditKind::Change, record("/admin/v1/policy"));
    let commands = fixture
        .wait_for_commands(|commands| !commands.is_empty())
        .await;
    assert!(
        matches!(&commands[..], [Command::Audit(records)] if records.len() == 2),
        "{commands:?}"
    );
    assert_eq!(
        audited_paths(&fixture),
        ["/v1/sessions/revoke", "/admin/v1/policy"]
    );
}

#[actix_rt::test]
async fn records_stay_queued_while_there_is_no_leader() {
    let fixture = Fixture::new();
    *fixture.cluster.injected_error.lock() = Some(NotApplied::NoLeader.into());
    fixture
        .actors
        .audit(AuditKind::Change, record("/admin/v1/policy"));
    assert!(!fixture.actors.flush_audit().await);
    fixture
        .actors
        .audit(AuditKind::Revocation, record("/v1/sessions/revoke"));
    assert!(audited_paths(&fixture).is_empty());
    *fixture.cluster.injected_error.lock() = None;
    assert!(fixture.actors.flush_audit().await);
    assert_eq!(
        audited_paths(&fixture),
        ["/admin/v1/policy", "/v1/sessions/revoke"]
    );
}

#[actix_rt::test]
async fn batch_rejected_by_a_full_disk_does_not_block_later_records() {
    let fixture = Fixture::new();
    *fixture.cluster.injected_error.lock() = Some(NotApplied::DiskFull.into());
    fixture
        .actors
        .audit(AuditKind::Read, record("/admin/v1/policy"));
    assert!(fixture.actors.flush_audit().await);
    *fixture.cluster.injected_error.lock() = None;
    fixture
        .actors
        .audit(AuditKind::Revocation, record("/v1/sessions/revoke"));
    assert!(fixture.actors.flush_audit().await);
    assert_eq!(audited_paths(&fixture), ["/v1/sessions/revoke"]);
}
