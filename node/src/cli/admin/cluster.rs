//! `curfew cluster status|invite|invitations|add|admit|promote|demote|replace|remove|transfer`.

use super::application_fields::report_lines;
use crate::cli::Console;
use crate::cli::args::{ClusterArgs, ClusterCommand, InvitationsCommand, InviteArgs};
use crate::cli::client::http::{NodeClient, encode_segment};
use crate::cli::error::{CliError, ErrorFormat};
use crate::cli::terminal::render::{self, format_value};
use crate::cli::terminal::{findings, prompt};
use curfew_http::types::{
    ClusterView, EmptyRequest, Finding, InvitationList, InviteRequest, InviteResponse, MemberView,
    MembershipChangeResponse, NewMemberRequest, ReplaceRequest, TransferRequest, WritePosition,
};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::{Clock, wait};
use std::time::Duration;

const STATUS_PATH: &str = "/admin/v1/cluster";
const MEMBERS_PATH: &str = "/admin/v1/cluster/members";
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Kept short so that `--watch` quickly shows when a node hangs.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn run(console: &mut Console<'_>, args: ClusterArgs) -> Result<(), CliError> {
    if matches!(args.command, ClusterCommand::Status { watch: true }) {
        return watch(
            console,
            &NodeClient::with_timeout(WATCH_TIMEOUT, args.target.admin()?, args.target.api_key()?),
            args.target.json,
        );
    }
    let client = NodeClient::new(args.target.admin()?, args.target.api_key()?);
    let response = match args.command {
        ClusterCommand::Status { .. } => {
            let (text, findings) = fetch_status(&client, args.target.json)?;
            return findings::exit_result(console.print(&text), &findings);
        }
        ClusterCommand::Invite(invite_args) => {
            return invite(console, &client, &invite_args, args.target.json);
        }
        ClusterCommand::Invitations { command } => {
            return run_invitations(console, &client, command, args.target.json);
        }
        ClusterCommand::Add(member) => {
            let body = NewMemberRequest {
                node_id: member.node_id,
                peer: member.peer,
                api: member.api,
                store_uuid: member.store_uuid,
            };
            client.post(MEMBERS_PATH, &body)?
        }
        ClusterCommand::Admit { node_id } => {
            client.post(&format!("{MEMBERS_PATH}/{node_id}/admit"), &EmptyRequest {})?
        }
        ClusterCommand::Promote { node_id } => client.post(
            &format!("{MEMBERS_PATH}/{node_id}/promote"),
            &EmptyRequest {},
        )?,
        ClusterCommand::Demote { node_id } => client.post(
            &format!("{MEMBERS_PATH}/{node_id}/demote"),
            &EmptyRequest {},
        )?,
        ClusterCommand::Replace {
            old_id,
            new_id,
            yes,
        } => {
            confirm_removal(console, old_id, yes)?;
            client.post(
                &format!("{MEMBERS_PATH}/{old_id}/replace"),
                &ReplaceRequest { by: new_id },
            )?
        }
        ClusterCommand::Remove { node_id, yes } => {
            confirm_removal(console, node_id, yes)?;
            client.delete(&format!("{MEMBERS_PATH}/{node_id}"))?
        }
        ClusterCommand::Transfer { node_id } => {
            let body = TransferRequest { node_id };
            client.post("/admin/v1/cluster/leader/transfer", &body)?
        }
    };
    if args.target.json {
        return console.print(&response.text);
    }
    // The change has been applied, so don't fail the command if the status request fails.
    if let Ok(status) = client
        .get(STATUS_PATH)
        .and_then(|response| response.parse())
    {
        console.print(&format_members(&status))?;
    }
    let change: MembershipChangeResponse = response.parse()?;
    console.eprint(&format!(
        "done at position {}",
        format_value(&change.position)
    ));
    Ok(())
}

/// Prints the status repeatedly until the output is closed or the user interrupts the process. A
/// failed request doesn't stop the loop.
fn watch(console: &mut Console<'_>, client: &NodeClient, json: bool) -> Result<(), CliError> {
    let in_place = console.is_terminal && !json;
    if in_place {
        console.print(CLEAR_SCREEN)?;
    }
    let mut separator = "";
    loop {
        let response = fetch_status(client, json).map(|(text, _)| text);
        let now = Timestamp(Clock::system().wall_ms());
        match response {
            Ok(text) if json => console.print(&text)?,
            Ok(text) if in_place => console.print(&redraw_sequence(&format!("{now}\n{text}")))?,
            Ok(text) => {
                console.print(&format!("{separator}{now}\n{text}"))?;
                separator = "\n";
            }
            Err(error) if in_place => {
                console.print(&redraw_sequence(&format!("{now}\nerror: {error}\n")))?
            }
            Err(error) if json => console.print_error(ErrorFormat::Json, &error),
            Err(error) => console.eprint(&format!("{now} error: {error}")),
        }
        wait::sleep_thread(WATCH_INTERVAL);
    }
}

const CLEAR_SCREEN: &str = "\x1b[2J";

/// Wraps `text` in escape sequences that overwrite the previous screen contents.
fn redraw_sequence(text: &str) -> String {
    format!("\x1b[H{}\x1b[J", text.replace('\n', "\x1b[K\n"))
}

fn confirm_removal(console: &mut Console<'_>, node_id: u64, yes: bool) -> Result<(), CliError> {
    if yes || !console.input.is_interactive() {
        return Ok(());
    }
    prompt::confirm(
        console,
        &format!("This removes node {node_id} from the cluster permanently. It cannot be undone."),
    )
}

/// Returns the formatted status and its findings.
fn fetch_status(client: &NodeClient, json: bool) -> Result<(String, Vec<Finding>), CliError> {
    let response = client.get(STATUS_PATH)?;
    let status: ClusterView = response.parse()?;
    if json {
        return Ok((response.text, status.findings));
    }
    let mut parts = vec![format_summary(&status), format_members(&status)];
    parts.extend(status.stored_sessions.iter().flat_map(report_lines));
    parts.push(findings::render(&status.findings));
    Ok((parts.join("\n"), status.findings))
}

fn format_summary(status: &ClusterView) -> String {
    let node = &status.node;
    let freshness = if node.fresh {
        format!("fresh, staleness {} ms", format_value(&node.staleness_ms))
    } else {
        "not fresh".to_owned()
    };
    let leader = match &status.leader {
        None => "none".to_owned(),
        Some(leader) => {
            let mut members = status.members.iter();
            let is_unreachable = members
                .any(|member| member.node_id == leader.node_id && member.reachable == Some(false));
            let suffix = if is_unreachable {
                ", which is not responding"
            } else {
                ""
            };
            format!(
                "node {} at {}{suffix}",
                leader.node_id,
                format_value(&leader.api)
            )
        }
    };
    // Omit the role if there is no leader, because a leader that has lost quorum still reports that
    // role.
    let queried_node = match status.leader {
        Some(_) => format!(
            "{} ({}, {freshness})",
            status.node_id,
            format_value(&node.role)
        ),
        None => format!("{} ({freshness})", status.node_id),
    };
    let applied = format_value(&node.applied_index);
    let committed = format_value(&node.committed_index);
    let rows = [
        ("cluster", format_value(&status.cluster_id)),
        ("position", format_value(&status.position)),
        ("leader", leader),
        ("term", format_value(&status.term)),
        ("failure tolerance", failure_tolerance(status)),
        ("queried node", queried_node),
        ("applied index", format!("{applied} of {committed}")),
        ("version", format_value(&node.version)),
    ];
    let repair = status
        .repair
        .iter()
        .map(|text| ("repair", format_value(text)));
    render::format_table(&render::named_values(rows.into_iter().chain(repair)))
}

/// Describes how many more voters the cluster can lose.
fn failure_tolerance(status: &ClusterView) -> String {
    let Some(tolerance) = status.failure_tolerance else {
        return "unknown".to_owned();
    };
    let voters = status.members.iter().filter(|member| member.voter);
    let mut text = format!("{tolerance} of {} voters", voters.clone().count());
    let hosts = voters.clone().map(|member| member.host.as_deref());
    let zones = voters.map(|member| member.zone.as_deref());
    text.extend(domain_tolerance(tolerance, hosts.collect(), "hosts"));
    text.extend(domain_tolerance(tolerance, zones.collect(), "zones"));
    text
}

/// Counts the hosts or zones that may fail, if every voter's is known. The largest fail first.
fn domain_tolerance(tolerance: usize, names: Option<Vec<&str>>, unit: &str) -> Option<String> {
    let mut names = names?;
    names.sort_unstable();
    let mut sizes = Vec::from_iter(names.chunk_by(|a, b| a == b).map(<[_]>::len));
    sizes.sort_unstable();
    let remaining = sizes.iter().rev().scan(tolerance, |left, size| {
        *left = left.checked_sub(*size)?;
        Some(())
    });
    Some(format!(", {} of {} {unit}", remaining.count(), sizes.len()))
}

/// Returns the earliest expiry date among a member's certificates.
fn earliest_certificate_expiry(member: &MemberView) -> Option<String> {
    let certificates = member.certificates.iter().flatten();
    let earliest = certificates
        .filter_map(|certificate| Some(certificate.expires_at?.0))
        .min()?;
    Some(earliest.to_string().split_once('T')?.0.to_owned())
}

fn format_members(status: &ClusterView) -> String {
    let mut columns: Vec<render::Column<'_, MemberView>> = vec![
        ("node", |member| format_value(&member.node_id)),
        ("role", |member| format_value(&member.role)),
        ("voter", |member| format_value(&member.voter)),
        ("api", |member| format_value(&member.api)),
        ("peer", |member| format_value(&member.peer)),
        ("reachable", |member| format_value(&member.reachable)),
        ("matched", |member| format_value(&member.matched_index)),
        ("lag ms", |member| format_value(&member.lag_ms)),
        ("clock ms", |member| format_value(&member.clock_offset_ms)),
        ("version", |member| format_value(&member.version)),
        ("commit", |member| format_value(&member.commit)),
        ("round trip ms", |member| {
            let format_ms = |us| format!("{}.{}", us / 1000, us % 1000 / 100);
            format_value(&member.round_trip_us.map(format_ms))
        }),
    ];
    if status.members.iter().any(|member| member.host.is_some()) {
        columns.push(("host", |member| format_value(&member.host)));
    }
    if status.members.iter().any(|member| member.zone.is_some()) {
        columns.push(("zone", |member| format_value(&member.zone)));
    }
    if status
        .members
        .iter()
        .any(|member| earliest_certificate_expiry(member).is_some())
    {
        columns.push(("certificate until", |member| {
            format_value(&earliest_certificate_expiry(member))
        }));
    }
    render::list(&status.members, &columns)
}

const INVITATIONS_PATH: &str = "/admin/v1/cluster/invitations";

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
    let response = client.post(INVITATIONS_PATH, &body)?;
    if as_json {
        return console.print(&response.text);
    }
    let created: InviteResponse = response.parse()?;
    let count = if args.uses == 1 {
        "one node".to_owned()
    } else {
        format!("{} nodes", args.uses)
    };
    console.eprint(&format!(
        "This invitation lets {count} join until {}. Run `curfew join` on the new machine, and paste the invitation:\n",
        created.invitation.expires_at.0
    ));
    console.print(&created.code)?;
    if created.addresses.iter().all(|address| {
        address.starts_with("127.")
            || address.starts_with("[::1]")
            || address.starts_with("localhost:")
    }) {
        console.eprint(&format!(
            "\nwarning: other machines cannot use this invitation, because they cannot reach {}. Restart this node with \
             `curfew serve --advertise ADDRESS`, and create a new invitation",
            format_value(&created.addresses)
        ));
    }
    Ok(())
}

fn run_invitations(
    console: &mut Console<'_>,
    client: &NodeClient,
    command: Option<InvitationsCommand>,
    as_json: bool,
) -> Result<(), CliError> {
    match command {
        None => list_invitations(console, client, as_json),
        Some(InvitationsCommand::Revoke { invitation_id }) => {
            let response = client.delete(&format!(
                "{INVITATIONS_PATH}/{}",
                encode_segment(&invitation_id)
            ))?;
            let message = format!(
                "{} is revoked at position {}",
                render::escape_text(&invitation_id),
                format_value(&response.parse::<WritePosition>()?.position)
            );
            console.print(if as_json { &response.text } else { &message })
        }
    }
}

fn list_invitations(
    console: &mut Console<'_>,
    client: &NodeClient,
    as_json: bool,
) -> Result<(), CliError> {
    let response = client.get(INVITATIONS_PATH)?;
    if as_json {
        return console.print(&response.text);
    }
    let InvitationList { invitations } = response.parse()?;
    console.print(&render::list(
        &invitations,
        &[
            ("id", |invitation| format_value(&invitation.id)),
            ("status", |invitation| format_value(&invitation.status)),
            ("used", |invitation| {
                format!("{} of {}", invitation.used, invitation.uses)
            }),
            ("expires", |invitation| format_value(&invitation.expires_at)),
            ("created by", |invitation| {
                format_value(&invitation.created_by)
            }),
        ],
    ))
}
