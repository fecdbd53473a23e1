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

fn audit(calls: u64) -> Command {
    Command::Audit((0..calls).map(record).collect())
}

fn changes(calls: u64) -> Command {
    Command::Audit(
        (0..calls)
            .map(|n| AuditRecord {
                path: "/admin/v1/policy".to_owned(),
                request_id: format!("change-{n}"),
                ..record(n)
            })
            .collect(),
    )
}

fn keep(world: &World, max: u64) -> Command {
    Command::SetAuditEntriesMax(SetAuditEntriesMax {
        expected_version: world.state.policy_in_force().version,
        max,
    })
}

/// Verifies the hash chain from the last deleted entry to the head.
fn assert_provable(state: &State) {
    let chain = state.audit_chain();
    let mut before = (chain.deleted, chain.deleted_hash);
    for entry in state.audit_after(0) {
        assert_eq!((entry.index, entry.previous), (before.0 + 1, before.1));
        assert_eq!(entry.hash, AuditHash::from_text(&entry.text()));
        before = (entry.index, entry.hash);
    }
    assert_eq!(before, (chain.last, chain.last_hash));
}

fn reloaded(
    rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    last_applied: LogIndex,
) -> Result<State, LoadError> {
    let mut loader = Loader::new();
    rows.into_iter()
        .try_for_each(|(key, value)| loader.row(&key, &value))?;
    loader.finish(last_applied)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn trimmed_audit_log_stays_provable(steps in prop::collection::vec((0_u64..40, 0_u64..60, any::<bool>(), 0_u64..9), 1..20)) {
        let (mut world, mut restarted) = (World::new(), World::new());
        for (calls, max, trims, other) in steps {
            let trim = trims.then_some(Command::DeleteExpired(DeleteExpired { max: 25 }));
            let other = if other == 0 { Command::ShareAuditLog(()) } else { changes(other) };
            for command in [audit(calls), keep(&world, max), other].into_iter().chain(trim) {
                prop_assert_eq!(world.apply(command.clone()), restarted.apply(command));
            }
            assert_provable(&world.state);
            restarted.state = reloaded(world.state.rows(), world.index).expect("the rows are a state");
            prop_assert_eq!(world.state.digest(), restarted.state.digest());
        }
        while world.state.has_expired_records(world.now) {
            world.trim();
        }
        let kept = world.state.audit_after(0).count() as u64;
        prop_assert!(kept <= world.state.audit_chain().entries_max);
        assert_provable(&world.state);
    }
}

/// Returns the request IDs of all admin changes in the audit log.
fn changes_in(state: &State) -> Vec<String> {
    let ids = state
        .audit_after(0)
        .map(|entry| entry.record.request_id.clone());
    ids.filter(|id| id.starts_with("change-")).collect()
}

#[test]
fn revocations_leave_changes_by_admins() {
    for begins_late in [false, true] {
        let mut world = World::new();
        world.run(keep(&world, 40));
        let share = |world: &mut World| {
            assert_eq!(world.run(Command::ShareAuditLog(())), Outcome::Done(()))
        };
        if !begins_late {
            share(&mut world);
        }
        world.run(changes(12));
        world.run(audit(25));
        if begins_late {
            share(&mut world);
        }
        let before = changes_in(&world.state);
        for _ in 0..30 {
            world.run(audit(50));
            while world.state.has_expired_records(world.now) {
                world.trim();
            }
            assert_provable(&world.state);
            assert_eq!(world.state.audit_after(0).count(), 40);
        }
        let mut after = changes_in(&world.state);
        after.sort_by_key(|id| before.iter().position(|it| it == id));
        assert_eq!(after, before, "each of them is there once");
        world.run(changes(50));
        while world.state.has_expired_records(world.now) {
            world.trim();
        }
        assert_eq!(
            changes_in(&world.state).len(),
            20,
            "changes leave room for revocations too"
        );
    }
}

#[test]
fn audit_log_is_not_shared_before_the_command() {
    let mut world = World::new();
    world.run(keep(&world, 40));
    world.run(changes(12));
    world.run(audit(40));
    world.trim();
    assert!(
        changes_in(&world.state).is_empty() && world.state.must_share_audit_log(),
        "members with an earlier release delete the oldest"
    );
}

#[test]
fn repeated_command_appends_its_calls_once() {
    let mut world = World::new();
    let request = world.request(audit(3));
    assert_eq!(
        world.apply_request(request.clone()).outcome,
        Outcome::Count(3)
    );
    assert_eq!(world.apply_request(request).outcome, Outcome::Count(3));
    assert_eq!(world.state.audit_chain().last, 3);
}

#[test]
fn audit_log_has_bounds() {
    let mut world = World::new();
    assert_eq!(
        world.run(audit(AUDIT_BATCH_MAX as u64 + 1)),
        Outcome::Count(AUDIT_BATCH_MAX as u64)
    );
    assert_eq!(
        refused(world.run(keep(&world, AUDIT_ENTRIES_MAX + 1))),
        Refusal::AboveCap(AUDIT_ENTRIES_MAX)
    );
    let old = keep(&world, 7);
    let version = world.state.policy_in_force().version;
    assert_eq!(world.run(keep(&world, 5)), Outcome::Done(()));
    assert_eq!(refused(world.run(old)), Refusal::PolicyChanged(version + 1));
    assert_eq!(world.state.audit_chain().entries_max, 5);
}

#[test]
fn loading_finds_a_missing_audit_entry() {
    let mut world = World::new();
    world.run(audit(5));
    let rows: Vec<_> = world.state.rows().collect();
    let entries: Vec<_> = rows
        .iter()
        .filter(|(key, _)| key[0] == 18)
        .map(|(key, _)| key.clone())
        .collect();
    assert_eq!(entries.len(), 5);
    for missing in entries {
        let rest = rows.iter().filter(|(key, _)| *key != missing).cloned();
        assert!(matches!(
            reloaded(rest, world.index).map(|_| ()),
            Err(LoadError::Contradiction("the audit log lacks an entry"))
        ));
    }
}

#[test]
fn old_entries_go_and_the_rest_stays_provable() {
    let mut world = World::newest();
    world.run(Command::ShareAuditLog(()));
    world.run(Command::SetSettings(SetSettings {
        policy: SetPolicy {
            expected_version: world.state.policy_in_force().version,
            policy: Policy::clone(world.state.policy()),
            next: None,
        },
        issuer: None,
        jwt_typ: None,
        audit_entries_max: None,
        audit_retention_seconds: Some(60),
    }));
    // The first entry would survive size-based pruning. The second is dated in the future.
    let (now, path) = (world.now, "/admin/v1/policy".to_owned());
    let change = AuditRecord {
        at: now,
        path,
        ..record(0)
    };
    let later = [DAY, 30_000, 30_000].map(|ms| AuditRecord {
        at: now.plus_ms(ms),
        ..record(1)
    });
    world.run(Command::Audit([change].into_iter().chain(later).collect()));
    for (ms, left) in [(59_000, 4), (2_000, 2), (30_000, 0)] {
        world.wait(ms);
        world.reload();
        while world.state.has_expired_records(world.now) {
            world.trim();
        }
        assert_eq!(world.state.audit_after(0).count(), left);
        assert_provable(&world.state);
    }
}
