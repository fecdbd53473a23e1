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
mod applications;
mod cells;
mod columns;
mod late_attempts;
mod numbered;
mod outcomes;
mod plain_values;
mod procedures;
mod provider;
mod request;
mod stage;
mod ways;

use cells::Cell::{NotApplicable, Runs};
use cells::{Cell, Cells};
use std::io::Write as _;
use ways::Way;

const ONLY_READS: Cell = NotApplicable("Forward-auth only reads, so it has no write of its own.");
const NEVER_STRICT: Cell = NotApplicable("Forward-auth has no `strict` read. G3 bounds it.");
const NO_CONFIRMATION: Cell =
    NotApplicable("An import accepts no credential, and cannot ask for a confirmation.");
const NO_CHECK: Cell =
    NotApplicable("A provider checks no session, and cannot ask for a confirmation.");
const NO_JWT: Cell = NotApplicable("Devices and the console take a session token, never a JWT.");

struct Row {
    name: &'static str,
    /// The property that this row verifies.
    claim: &'static str,
    cell: fn(Way) -> Cell,
}

/// Generates one test per row. Cells follow the order of [`EntryPoint::ALL`].
macro_rules! table {
    ($( $test:ident => $run:path, $name:literal $claim:literal
        [$http:ident $redis:ident $forward_auth:ident $oauth:ident $devices:ident $console:ident $import:ident
         $provider:ident] )+) => {
        const ROWS: &[Row] = &[$( Row {
            name: $name,
            claim: $claim,
            cell: |way| match way {
                Way::Http => $http,
                Way::Redis => $redis,
                Way::ForwardAuth => $forward_auth,
                Way::OAuth => $oauth,
                Way::Devices => $devices,
                Way::Console => $console,
                Way::Import => $import,
                Way::Provider => $provider,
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
    g01_acknowledged_writes_survive => numbered::durable,
        "G1" "Starts and endings survive when all nodes are killed, and the leader stays away."
        [Runs Runs ONLY_READS Runs Runs Runs Runs Runs]
    g02_strict_reads_know_every_ending => numbered::strict,
        "G2" "A node that is fresh, but has missed the ending, accepts no `strict` read."
        [Runs Runs NEVER_STRICT Runs Runs Runs Runs Runs]
    g03_endings_hold_after_max_staleness => numbered::bounded,
        "G3" "After `max_staleness`, a node that is cut off and its verifier accept the session no more."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g04_confirmed_endings_hold_at_once => numbered::confirmed,
        "G4" "The same holds from the moment at which HTTP or the console gets `confirm=everywhere` answered."
        [Runs Runs Runs Runs Runs Runs NO_CONFIRMATION NO_CHECK]
    g05_ended_sessions_stay_ended => numbered::no_resurrection,
        "G5" "No late save, renewal or import brings an ended session back."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g06_only_withdrawal_ends_jwts => numbered::signing_keys,
        "G6" "A rotation keeps the JWTs of a session. A withdrawal ends them, and keeps the session."
        [Runs Runs Runs Runs NO_JWT NO_JWT Runs Runs]
    g07_outcomes_of_writes_are_true => outcomes::clear_outcomes,
        "G7" "A refused write is never done, also not by a late attempt. A node that was paused runs no save older than 1.5 s. A retry does nothing twice."
        [Runs Runs ONLY_READS Runs Runs Runs Runs Runs]
    g08_feed_has_each_ending_once => numbered::feed,
        "G8" "Each ending reaches each subscriber once and in order, also after a change of the node."
        [Runs Runs ONLY_READS Runs Runs Runs Runs Runs]
    g09_nodes_have_the_same_state => numbered::same_state,
        "G9" "All nodes have the same digest, also one that has caught up by a snapshot."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    g10_new_sessions_are_known_everywhere => numbered::read_your_session,
        "G10" "A node that lags finds a new session, and can end it."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    each_call_needs_its_right => access::rights,
        "rights" "A call needs its scope, and no other. A revoked API key ends at once. A user reaches no other user."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    applications_stay_apart => applications::apart,
        "applications" "One application cannot see, change or end the sessions of another. Verifiers hear all endings, but no foreign user."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    limits_hold_for_every_way => access::limits,
        "limits" "The limits on sessions per user, on data and on lifetimes hold."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    endings_and_refusals_are_audited => access::audit,
        "audit" "The audit log names who has ended a session, and who was refused. It has no credential."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    new_secret_keeps_all_sessions => procedures::change_of_secret,
        "change of the secret" "With the new secret alone, all sessions work, and `KEYS` lists the stored ones."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    stolen_credentials_end => procedures::theft,
        "theft" "All that the data and the secret give away ends, also with `--keep-sessions`."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    restore_revives_no_session => procedures::backup_and_restore,
        "backup and restore" "A restore with the exported revocations keeps exactly the active sessions. Without them, it keeps none."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
    upgrade_keeps_all_sessions => procedures::upgrade,
        "upgrade" "Sessions and API keys of the previous format level work during and after a rolling upgrade."
        [Runs Runs Runs Runs Runs Runs Runs Runs]
}

/// Renders the matrix, its footnotes, and the claims as Markdown.
fn markdown() -> String {
    let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let mut text = format!(
        "| row {}",
        line(Way::ALL.map(|way| way.name().to_owned()).into())
    );
    text += &format!("{}|\n", "|---".repeat(Way::ALL.len() + 1));
    let mut reasons = Vec::new();
    for row in ROWS {
        let cells = Way::ALL.map(|way| match (row.cell)(way) {
            Runs => "runs".to_owned(),
            NotApplicable(why) => {
                if !reasons.contains(&why) {
                    reasons.push(why);
                }
                let before = reasons.iter().take_while(|known| **known != why);
                format!("no ({})", before.count() + 1)
            }
        });
        text += &format!("| {} {}", row.name, line(cells.into()));
    }
    text += "\n";
    for (why, number) in reasons.iter().zip(1..) {
        text += &format!("{number}. {why}\n");
    }
    text += "\n| row | what each cell shows |\n|---|---|\n";
    for row in ROWS {
        text += &format!("| {} | {} |\n", row.name, row.claim);
    }
    text
}

#[test]
fn documents_have_the_table() {
    let table = markdown();
    // Write to stderr directly, because the test runner captures `println!`.
    writeln!(std::io::stderr(), "\n{table}").expect("standard error is open");
    assert!(
        columns::read("cluster-tests/tests/cluster/guarantees/README.md")
            .contains(&format!("\n\n{table}\n")),
        "the table in README.md is outdated; replace it with the printed one"
    );
    let page = columns::read("docs/concepts/guarantees.md");
    let (page, _exceptions) = page.split_once("\n## Exceptions").expect("the heading");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
    let guarantees: Vec<_> = names
        .filter(|name| {
            name.strip_prefix('G')
                .is_some_and(|it| it.parse::<u8>().is_ok())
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
