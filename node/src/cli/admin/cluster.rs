//! `curfew cluster status|invite|invitations|add|admit|promote|demote|replace|remove|transfer`.

use super::fields::report_lines;
use crate::cli::Console;
use crate::cli::args::{ClusterArgs, ClusterVerb, InvitationsVerb, InviteArgs};
use crate::cli::client::http::{NodeClient, segment};
use crate::cli::error::{CliError, ErrorFormat};
use crate::cli::terminal::show::{self, word};
use crate::cli::terminal::{ask, findings};
use curfew_http::types::{
    ClusterShape, Finding, InvitationCreated, InvitationList, InviteRequest, MemberShape,
    MembershipChanged, NewMemberRequest, Nothing, ReplaceRequest, TransferRequest, WritePosition,
};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::{Clock, wait};
use std::time::Duration;

const STATUS: &str = "/admin/v1/cluster";
const MEMBERS: &str = "/admin/v1/cluster/members";
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// Kept short so that `--watch` quickly shows when a node hangs.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn run(console: &mut Console<'_>, args: ClusterArgs) -> Result<(), CliError> {
    if matches!(args.verb, ClusterVerb::Status { watch: true }) {
        return watch(
            console,
            &NodeClient::within(WATCH_TIMEOUT, args.target.admin()?, args.target.api_key()?),
            args.target.json,
        );
    }
    let client = NodeClient::new(args.target.admin()?, args.target.api_key()?);
    let changed = match args.verb {
        ClusterVerb::Status { .. } => {
            let (text, found) = status(&client, args.target.json)?;
            return findings::conclude(console.print(&text), &found);
        }
        ClusterVerb::Invite(args_of) => {
            return invite(console, &client, &args_of, args.target.json);
        }
        ClusterVerb::Invitations { verb } => {
            return invitations(console, &client, verb, args.target.json);
        }
        ClusterVerb::Add(new) => {
            let body = NewMemberRequest {
                node_id: new.node_id,
                peer: new.peer,
                api: new.api,
                store_uuid: new.store_uuid,
            };
            client.post(MEMBERS, &body)?
        }
        ClusterVerb::Admit { node_id } => {
            client.post(&format!("{MEMBERS}/{node_id}/admit"), &Nothing {})?
        }
        ClusterVerb::Promote { node_id } => {
            client.post(&format!("{MEMBERS}/{node_id}/promote"), &Nothing {})?
        }
        ClusterVerb::Demote { node_id } => {
            client.post(&format!("{MEMBERS}/{node_id}/demote"), &Nothing {})?
        }
        ClusterVerb::Replace {
            old_id,
            new_id,
            yes,
        } => {
            confirm_removal(console, old_id, yes)?;
            client.post(
                &format!("{MEMBERS}/{old_id}/replace"),
                &ReplaceRequest { by: new_id },
            )?
        }
        ClusterVerb::Remove { node_id, yes } => {
            confirm_removal(console, node_id, yes)?;
            client.delete(&format!("{MEMBERS}/{node_id}"))?
        }
        ClusterVerb::Transfer { node_id } => {
            let body = TransferRequest { node_id };
            client.post("/admin/v1/cluster/leader/transfer", &body)?
        }
    };
    if args.target.json {
        return console.print(&changed.text);
    }
    // The change has been applied, so don't fail the command if the status request fails.
    if let Ok(status) = client.get(STATUS).and_then(|answer| answer.read()) {
        console.print(&members(&status))?;
    }
    let changed: MembershipChanged = changed.read()?;
    console.note(&format!("done at position {}", word(&changed.position)));
    Ok(())
}

/// Prints the status repeatedly until the output is closed or the user interrupts the process. A
/// failed request doesn't stop the loop.
fn watch(console: &mut Console<'_>, client: &NodeClient, json: bool) -> Result<(), CliError> {
    let in_place = console.is_terminal && !json;
    if in_place {
        console.print(CLEAR_SCREEN)?;
    }
    let mut gap = "";
    loop {
        let answer = status(client, json).map(|(text, _)| text);
        let now = Timestamp(Clock::system().wall_ms());
        match answer {
            Ok(text) if json => console.print(&text)?,
            Ok(text) if in_place => console.print(&over_the_last(&format!("{now}\n{text}")))?,
            Ok(text) => {
                console.print(&format!("{gap}{now}\n{text}"))?;
                gap = "\n";
            }
            Err(error) if in_place => {
                console.print(&over_the_last(&format!("{now}\nerror: {error}\n")))?
            }
            Err(error) if json => console.report(ErrorFormat::Json, &error),
            Err(error) => console.note(&format!("{now} error: {error}")),
        }
        wait::sleep_thread(WATCH_PAUSE);
    }
}

const CLEAR_SCREEN: &str = "\x1b[2J";

/// Wraps `text` in escape sequences that overwrite the previous screen contents.
fn over_the_last(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

fn confirm_removal(console: &mut Console<'_>, node_id: u64, yes: bool) -> Result<(), CliError> {
    if yes || !console.input.is_interactive() {
        return Ok(());
    }
    ask::confirm(
        console,
        &format!("This removes node {node_id} from the cluster permanently. It cannot be undone."),
    )
}

/// Returns the formatted status and its findings.
fn status(client: &NodeClient, json: bool) -> Result<(String, Vec<Finding>), CliError> {
    let answer = client.get(STATUS)?;
    let status: ClusterShape = answer.read()?;
    if json {
        return Ok((answer.text, status.findings));
    }
    let mut parts = vec![headline(&status), members(&status)];
    parts.extend(status.stored_sessions.iter().flat_map(report_lines));
    parts.push(match status.findings.as_slice() {
        [] => "This node runs an earlier release that does not report findings.".to_owned(),
        found => findings::text(found),
    });
    Ok((parts.join("\n"), status.findings))
}

fn headline(status: &ClusterShape) -> String {
    let node = &status.node;
    let freshness = if node.fresh {
        format!("fresh, staleness {} ms", word(&node.staleness_ms))
    } else {
        "not fresh".to_owned()
    };
    let leader = match &status.leader {
        None => "none".to_owned(),
        Some(leader) => {
            let mut members = status.members.iter();
            let is_silent =
                members.any(|it| it.node_id == leader.node_id && it.reachable == Some(false));
            let doubt = if is_silent {
                ", which is not responding"
            } else {
                ""
            };
            format!("node {} at {}{doubt}", leader.node_id, word(&leader.api))
        }
    };
    // Omit the role if there is no leader, because a leader that has lost quorum still reports that
    // role.
    let asked = match status.leader {
        Some(_) => format!("{} ({}, {freshness})", status.node_id, word(&node.role)),
        None => format!("{} ({freshness})", status.node_id),
    };
    let (applied, committed) = (word(&node.applied_index), word(&node.committed_index));
    let facts = [
        ("cluster", word(&status.cluster_id)),
        ("position", word(&status.position)),
        ("leader", leader),
        ("term", word(&status.term)),
        ("failure tolerance", failure_tolerance(status)),
        ("queried node", asked),
        ("applied index", format!("{applied} of {committed}")),
        ("version", word(&node.version)),
    ];
    show::text(&show::named_values(facts))
}

/// Describes how many more voters the cluster can lose.
fn failure_tolerance(status: &ClusterShape) -> String {
    let Some(tolerance) = status.failure_tolerance else {
        return "unknown".to_owned();
    };
    let voters = status.members.iter().filter(|member| member.voter);
    format!("{tolerance} of {} voters", voters.count())
}

/// Returns the earliest expiry date among a member's certificates.
fn first_expiry(member: &MemberShape) -> Option<String> {
    let certificates = member.certificates.iter().flatten();
    let first = certificates.filter_map(|it| Some(it.expires_at?.0)).min()?;
    Some(first.to_string().split_once('T')?.0.to_owned())
}

fn members(status: &ClusterShape) -> String {
    let mut columns: Vec<show::Column<'_, MemberShape>> = vec![
        ("node", |it| word(&it.node_id)),
        ("role", |it| word(&it.role)),
        ("voter", |it| word(&it.voter)),
        ("api", |it| word(&it.api)),
        ("peer", |it| word(&it.peer)),
        ("reachable", |it| word(&it.reachable)),
        ("matched", |it| word(&it.matched_index)),
        ("lag ms", |it| word(&it.lag_ms)),
        ("clock ms", |it| word(&it.clock_offset_ms)),
        ("version", |it| word(&it.version)),
        ("commit", |it| word(&it.commit)),
        ("round trip ms", |it| {
            let in_ms = |us| format!("{}.{}", us / 1000, us % 1000 / 100);
            word(&it.round_trip_us.map(in_ms))
        }),
    ];
    if status.members.iter().any(|it| first_expiry(it).is_some()) {
        columns.push(("certificate until", |it| word(&first_expiry(it))));
    }
    show::list(&status.members, &columns)
}

const INVITATIONS: &str = "/admin/v1/cluster/invitations";

/// Creates an invitation. Only the invitation goes to standard output, so that
/// `curfew cluster invite | ssh machine-2 curfew join` works.
fn invite(
    console: &mut Console<'_>,
    client: &NodeClient,
    args: &InviteArgs,
    as_json: bool,
) -> Result<(), CliError> {
    let body = InviteRequest {
        uses: Some(args.uses),
        expires_in_seconds: args.expires_in,
    };
    let answer = client.post(INVITATIONS, &body)?;
    if as_json {
        return console.print(&answer.text);
    }
    let created: InvitationCreated = answer.read()?;
    let count = if args.uses == 1 {
        "one node".to_owned()
    } else {
        format!("{} nodes", args.uses)
    };
    console.note(&format!(
        "This invitation lets {count} join until {}. Run `curfew join` on the new machine, and paste the invitation:\n",
        created.invitation.expires_at.0
    ));
    console.print(&created.code)?;
    if created.addresses.iter().all(|address| {
        address.starts_with("127.")
            || address.starts_with("[::1]")
            || address.starts_with("localhost:")
    }) {
        console.note(&format!(
            "\nwarning: other machines cannot use this invitation, because they cannot reach {}. Restart this node with \
             `curfew serve --advertise ADDRESS`, and create a new invitation",
            word(&created.addresses)
        ));
    }
    Ok(())
}

fn invitations(
    console: &mut Console<'_>,
    client: &NodeClient,
    verb: Option<InvitationsVerb>,
    as_json: bool,
) -> Result<(), CliError> {
    match verb {
        None => list_invitations(console, client, as_json),
        Some(InvitationsVerb::Revoke { invitation_id }) => {
            let answer = client.delete(&format!("{INVITATIONS}/{}", segment(&invitation_id)))?;
            let said = format!(
                "{} is revoked at position {}",
                show::clean(&invitation_id),
                word(&answer.read::<WritePosition>()?.position)
            );
            console.print(if as_json { &answer.text } else { &said })
        }
    }
}

fn list_invitations(
    console: &mut Console<'_>,
    client: &NodeClient,
    as_json: bool,
) -> Result<(), CliError> {
    let answer = client.get(INVITATIONS)?;
    if as_json {
        return console.print(&answer.text);
    }
    let InvitationList { invitations } = answer.read()?;
    console.print(&show::list(
        &invitations,
        &[
            ("id", |it| word(&it.id)),
            ("status", |it| word(&it.status)),
            ("used", |it| format!("{} of {}", it.used, it.uses)),
            ("expires", |it| word(&it.expires_at)),
            ("created by", |it| word(&it.created_by)),
        ],
    ))
}
