//! The guarantee matrix: every entry point must uphold every guarantee and every cross-feature
//! rule.
//!
//! Each row is one test with one cluster, and each column is an [`EntryPoint`]. A cell either runs
//! or explains why it does not apply. See README.md for the table.
//!
//! - To add a row, add a line below. A new column compiles only when every row has a cell for it.
//! - A row fails if it checks nothing in a cell that should run ([`cells`]).
//! - [`columns`] fails if a listener, route type, or caller of the session service has no column.

mod access;
mod capacity;
mod cells;
mod columns;
mod consistency;
mod entry_points;
mod fixture;
mod isolation;
mod late_attempts;
mod max_age;
mod non_session_keys;
mod outcomes;
mod procedures;
mod provider;
mod request;
mod selectors;

use cells::Cell::{NotApplicable, Runs};
use cells::{Cell, Cells};
use entry_points::EntryPoint;
use std::io::Write as _;

const READ_ONLY: Cell = NotApplicable("Forward-auth only reads, so it has no write of its own.");
const NO_STRICT_READ: Cell = NotApplicable("Forward-auth has no `strict` read. G3 bounds it.");
const NO_CONFIRMATION: Cell =
    NotApplicable("An import accepts no credential, and cannot ask for a confirmation.");
const NO_CHECK: Cell =
    NotApplicable("A provider checks no session, and cannot ask for a confirmation.");
const NO_JWT: Cell = NotApplicable("Devices and the console take a session token, never a JWT.");

struct Row {
    name: &'static str,
    /// The property that this row verifies.
    claim: &'static str,
    cell: fn(EntryPoint) -> Cell,
}

/// Generates one test per row. Cells follow the order of [`EntryPoint::ALL`].
macro_rules! table {
    ($( $test:ident => $run:path, $name:literal $claim:literal
        [$http:ident $redis:ident $forward_auth:ident $oauth:ident $devices:ident $console:ident $import:ident
         $provider:ident] )+) => {
        const ROWS: &[Row] = &[$( Row {
            name: $name,
            claim: $claim,
            cell: |entry_point| match entry_point {
                EntryPoint::Http => $http,
                EntryPoint::Redis => $redis,
                EntryPoint::ForwardAuth => $forward_auth,
                EntryPoint::OAuth => $oauth,
                EntryPoint::Devices => $devices,
                EntryPoint::Console => $console,
                EntryPoint::Import => $import,
                EntryPoint::Provider => $provider,
            },
        } ),+];
        $(
            #[test]
            fn $test() {
                let row = ROWS.iter().find(|row| row.name == $name).expect("the row");
                Cells::run(row.name, row.cell, $run);
            }
        )+
    };
}

table! {
    g01_acknowledged_writes_survive => consistency::check_durability,
        "G1" "Starts and endings survive when all nodes are killed, and the leader stays away."
        [Runs Runs READ_ONLY Runs Runs Runs Runs Runs]
    g02_strict_reads_see_every_revocation => consistency::check_strict_reads,
        "G2" "A node that is fresh, but has missed the ending, accepts no `strict` read."
        [Runs Runs NO_STRICT_READ Runs Runs Runs Runs Runs]
    g03_revocations_apply_within_max_staleness => consistency::check_bounded_staleness,
        "G3" "After `max_staleness`, a node that is cut off and its verifier accept the session no more."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g04_confirmed_revocations_apply_immediately => consistency::check_confirmed_revocation,
        "G4" "The same holds from the moment at which HTTP or the console gets `confirm=everywhere` answered."
        [Runs Runs Runs Runs Runs Runs NO_CONFIRMATION NO_CHECK]
    g05_ended_sessions_stay_ended => consistency::check_no_resurrection,
        "G5" "No late save, renewal or import brings an ended session back."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g06_jwts_survive_key_rotation_but_not_withdrawal => consistency::check_signing_keys,
        "G6" "A rotation keeps the JWTs of a session. A withdrawal ends them, and keeps the session."
        [Runs Runs Runs Runs NO_JWT NO_JWT Runs Runs]
    g07_write_outcomes_are_accurate => outcomes::check_write_outcomes,
        "G7" "A refused write is never done, also not by a late attempt. A node that was paused runs no save older than 1.5 s. A retry does nothing twice."
        [Runs Runs READ_ONLY Runs Runs Runs Runs Runs]
    g08_feed_delivers_each_revocation_once => consistency::check_feed,
        "G8" "Each ending reaches each subscriber once and in order, also after a change of the node."
        [Runs Runs READ_ONLY Runs Runs Runs Runs Runs]
    g09_nodes_have_the_same_state => consistency::check_state_convergence,
        "G9" "All nodes have the same digest, also one that has caught up by a snapshot."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g10_new_sessions_are_visible_on_every_node => consistency::check_read_your_writes,
        "G10" "A node that lags finds a new session, and can end it."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g11_logouts_succeed_at_every_limit => capacity::check_logouts,
        "G11" "A logout succeeds at each limit that the policy can lower, while logins fail."
        [Runs Runs READ_ONLY Runs Runs Runs Runs Runs]
    sessions_expire_at_their_maximum_age => max_age::check_expiry,
        "maximum age" "A session that is used, saved, and extended still expires at its maximum age."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    each_call_requires_its_scope => access::check_permissions,
        "rights" "A call needs its scope, and no other. A revoked API key ends at once. A user reaches no other user."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    applications_are_isolated => isolation::check_isolation,
        "applications" "One application cannot see, change or end the sessions of another. Verifiers hear all endings, but no foreign user."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    limits_apply_to_every_entry_point => access::check_limits,
        "limits" "The limits on sessions per user, on data and on lifetimes hold."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    revocations_and_rejections_are_audited => access::check_audit_log,
        "audit" "The audit log names who has ended a session, and who was refused. It has no credential."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    secret_rotation_keeps_all_sessions => procedures::check_secret_rotation,
        "change of the secret" "With the new secret alone, all sessions work, and `KEYS` lists the stored ones."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    compromised_credentials_are_revoked => procedures::check_compromise_recovery,
        "theft" "All that the data and the secret give away ends, also with `--keep-sessions`."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    revoked_sessions_stay_revoked_after_restore => procedures::check_backup_and_restore,
        "backup and restore" "A restore with the exported revocations keeps exactly the active sessions. Without them, it keeps none."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    upgrade_keeps_all_sessions => procedures::check_upgrade,
        "upgrade" "Sessions and API keys of the previous format level work during and after a rolling upgrade."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
}

/// Renders the matrix, its footnotes, and the claims as Markdown.
fn render_markdown() -> String {
    let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let mut text = format!(
        "| row {}",
        line(
            EntryPoint::ALL
                .map(|entry_point| entry_point.name().to_owned())
                .into()
        )
    );
    text += &format!("{}|\n", "|---".repeat(EntryPoint::ALL.len() + 1));
    let mut reasons = Vec::new();
    for row in ROWS {
        let cells = EntryPoint::ALL.map(|entry_point| match (row.cell)(entry_point) {
            Runs => "runs".to_owned(),
            NotApplicable(reason) => {
                if !reasons.contains(&reason) {
                    reasons.push(reason);
                }
                let before = reasons.iter().take_while(|known| **known != reason);
                format!("no ({})", before.count() + 1)
            }
        });
        text += &format!("| {} {}", row.name, line(cells.into()));
    }
    text += "\n";
    for (reason, number) in reasons.iter().zip(1..) {
        text += &format!("{number}. {reason}\n");
    }
    text += "\n| row | what each cell shows |\n|---|---|\n";
    for row in ROWS {
        text += &format!("| {} | {} |\n", row.name, row.claim);
    }
    text
}

#[test]
fn documentation_matches_the_matrix() {
    let table = render_markdown();
    // Write to stderr directly, because the test runner captures `println!`.
    writeln!(std::io::stderr(), "\n{table}").expect("standard error is open");
    assert!(
        columns::read_repo_file("cluster-tests/tests/cluster/guarantees/README.md")
            .contains(&format!("\n\n{table}\n")),
        "the table in README.md is outdated; replace it with the printed one"
    );
    let page = columns::read_repo_file("docs/concepts/guarantees.md");
    let (page, _exceptions) = page.split_once("\n## Exceptions").expect("the heading");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
    let guarantees: Vec<_> = names
        .filter(|name| {
            name.strip_prefix('G')
                .is_some_and(|number| number.parse::<u8>().is_ok())
        })
        .collect();
    let rows = ROWS
        .iter()
        .map(|row| row.name)
        .filter(|name| name.starts_with('G'));
    assert_eq!(
        guarantees,
        rows.collect::<Vec<_>>(),
        "each guarantee needs a row"
    );
}
