//! The audit log's hash chain, limits, and loading.

use super::*;
use crate::{AUDIT_BATCH_MAX, AUDIT_ENTRIES_MAX, LoadError, Loader};
use curfew_model::command::{SetAuditEntriesMax, SetPolicy, SetSettings};
use curfew_model::domain::{AuditHash, AuditRecord};
use proptest::prelude::*;

fn record(n: u64) -> AuditRecord {
    AuditRecord {
        at: Timestamp(DAY + n),
        key_name: "root".to_owned(),
        key_id: None,
        client: "127.0.0.1".to_owned(),
        method: "DELETE".to_owned(),
        path: "/v1/sessions/{session_id}".to_owned(),
        target: None,
        reason: n.is_multiple_of(2).then(|| "logout".to_owned()),
        request_id: format!("r-{n}"),
        status: 200,
        code: None,
        count: 1,
    }
}

fn audit_revocations(count: u64) -> Command {
    Command::Audit((0..count).map(record).collect())
}

fn audit_changes(count: u64) -> Command {
    Command::Audit(
        (0..count)
            .map(|n| AuditRecord {
                path: "/admin/v1/policy".to_owned(),
                request_id: format!("change-{n}"),
                ..record(n)
            })
            .collect(),
    )
}

fn set_entry_limit(env: &TestEnv, max: u64) -> Command {
    Command::SetAuditEntriesMax(SetAuditEntriesMax {
        expected_version: env.state.active_policy().version,
        max,
    })
}

/// Verifies the hash chain from the last deleted entry to the head.
fn assert_chain_valid(state: &State) {
    let chain = state.audit_chain();
    let mut previous = (chain.deleted, chain.deleted_hash);
    for entry in state.audit_entries_after(0) {
        assert_eq!((entry.index, entry.previous), (previous.0 + 1, previous.1));
        assert_eq!(entry.hash, AuditHash::from_text(&entry.canonical_json()));
        previous = (entry.index, entry.hash);
    }
    assert_eq!(previous, (chain.last, chain.last_hash));
}

fn load(
    rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    last_applied: LogIndex,
) -> Result<State, LoadError> {
    let mut loader = Loader::new();
    rows.into_iter()
        .try_for_each(|(key, value)| loader.add_row(&key, &value))?;
    loader.finish(last_applied)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn hash_chain_stays_valid_after_pruning(steps in prop::collection::vec((0_u64..40, 0_u64..60, any::<bool>(), 0_u64..9), 1..20)) {
        let mut env = TestEnv::new();
        let mut restarted = TestEnv::new();
        for (revocations, max, should_prune, changes) in steps {
            let prune = should_prune.then_some(Command::DeleteExpired(DeleteExpired { max: 25 }));
            let extra_command = if changes == 0 { Command::ShareAuditLog } else { audit_changes(changes) };
            for command in [audit_revocations(revocations), set_entry_limit(&env, max), extra_command].into_iter().chain(prune) {
                prop_assert_eq!(env.apply(command.clone()), restarted.apply(command));
            }
            assert_chain_valid(&env.state);
            restarted.state = load(env.state.rows(), env.index).expect("state should load");
            prop_assert_eq!(env.state.digest(), restarted.state.digest());
        }
        while env.state.has_expired_records(env.now) {
            env.delete_expired();
        }
        let retained = env.state.audit_entries_after(0).count() as u64;
        prop_assert!(retained <= env.state.audit_chain().entries_max);
        assert_chain_valid(&env.state);
    }
}

fn change_request_ids(state: &State) -> Vec<String> {
    let ids = state
        .audit_entries_after(0)
        .map(|entry| entry.record.request_id.clone());
    ids.filter(|id| id.starts_with("change-")).collect()
}

#[test]
fn revocation_entries_do_not_evict_admin_changes() {
    for enable_late in [false, true] {
        let mut env = TestEnv::new();
        env.run(set_entry_limit(&env, 40));
        let enable_sharing =
            |env: &mut TestEnv| assert_eq!(env.run(Command::ShareAuditLog), Outcome::Done);
        if !enable_late {
            enable_sharing(&mut env);
        }
        env.run(audit_changes(12));
        env.run(audit_revocations(25));
        if enable_late {
            enable_sharing(&mut env);
        }
        let before = change_request_ids(&env.state);
        for _ in 0..30 {
            env.run(audit_revocations(50));
            while env.state.has_expired_records(env.now) {
                env.delete_expired();
            }
            assert_chain_valid(&env.state);
            assert_eq!(env.state.audit_entries_after(0).count(), 40);
        }
        let mut after = change_request_ids(&env.state);
        after.sort_by_key(|id| before.iter().position(|original| original == id));
        assert_eq!(after, before, "each change appears exactly once");
        env.run(audit_changes(50));
        while env.state.has_expired_records(env.now) {
            env.delete_expired();
        }
        assert_eq!(
            change_request_ids(&env.state).len(),
            20,
            "changes must not evict all revocations"
        );
    }
}

#[test]
fn oldest_entries_are_pruned_until_sharing_is_enabled() {
    let mut env = TestEnv::new();
    env.run(set_entry_limit(&env, 40));
    env.run(audit_changes(12));
    env.run(audit_revocations(40));
    env.delete_expired();
    assert!(
        change_request_ids(&env.state).is_empty() && env.state.needs_audit_log_sharing(),
        "older releases delete the oldest entries"
    );
}

#[test]
fn retried_command_appends_entries_once() {
    let mut env = TestEnv::new();
    let request = env.request(audit_revocations(3));
    assert_eq!(
        env.apply_request(request.clone()).outcome,
        Outcome::Count(3)
    );
    assert_eq!(env.apply_request(request).outcome, Outcome::Count(3));
    assert_eq!(env.state.audit_chain().last, 3);
}

#[test]
fn audit_log_limits_are_enforced() {
    let mut env = TestEnv::new();
    assert_eq!(
        env.run(audit_revocations(AUDIT_BATCH_MAX as u64 + 1)),
        Outcome::Count(AUDIT_BATCH_MAX as u64)
    );
    assert_eq!(
        expect_rejection(env.run(set_entry_limit(&env, AUDIT_ENTRIES_MAX + 1))),
        Rejection::AboveCap(AUDIT_ENTRIES_MAX)
    );
    let stale_command = set_entry_limit(&env, 7);
    let version = env.state.active_policy().version;
    assert_eq!(env.run(set_entry_limit(&env, 5)), Outcome::Done);
    assert_eq!(
        expect_rejection(env.run(stale_command)),
        Rejection::PolicyChanged(version + 1)
    );
    assert_eq!(env.state.audit_chain().entries_max, 5);
}

#[test]
fn load_detects_missing_audit_entry() {
    let mut env = TestEnv::new();
    env.run(audit_revocations(5));
    let rows: Vec<_> = env.state.rows().collect();
    let entries: Vec<_> = rows
        .iter()
        .filter(|(key, _)| key[0] == 18)
        .map(|(key, _)| key.clone())
        .collect();
    assert_eq!(entries.len(), 5);
    for missing in entries {
        let rest = rows.iter().filter(|(key, _)| *key != missing).cloned();
        assert!(matches!(
            load(rest, env.index).map(|_| ()),
            Err(LoadError::Inconsistent("the audit log lacks an entry"))
        ));
    }
}

#[test]
fn expired_entries_are_pruned_without_breaking_chain() {
    let mut env = TestEnv::at_newest_level();
    env.run(Command::ShareAuditLog);
    env.run(Command::SetSettings(SetSettings {
        policy: SetPolicy {
            expected_version: env.state.active_policy().version,
            policy: Policy::clone(env.state.policy()),
            next: None,
        },
        issuer: None,
        jwt_typ: None,
        audit_entries_max: None,
        audit_retention_seconds: Some(60),
    }));
    // The first entry would survive size-based pruning. The second is dated in the future.
    let now = env.now;
    let path = "/admin/v1/policy".to_owned();
    let change = AuditRecord {
        at: now,
        path,
        ..record(0)
    };
    let later = [DAY, 30_000, 30_000].map(|ms| AuditRecord {
        at: now.plus_ms(ms),
        ..record(1)
    });
    env.run(Command::Audit([change].into_iter().chain(later).collect()));
    for (ms, remaining) in [(59_000, 4), (2_000, 2), (30_000, 0)] {
        env.advance(ms);
        env.reload();
        while env.state.has_expired_records(env.now) {
            env.delete_expired();
        }
        assert_eq!(env.state.audit_entries_after(0).count(), remaining);
        assert_chain_valid(&env.state);
    }
}
