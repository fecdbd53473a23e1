//! `curfew session start|show|list|authenticate|why|revoke`.

use super::Console;
use super::admin::fields::report_lines;
use super::args::{
    CredentialArgs, ListArgs, RevokeArgs, SessionArgs, SessionVerb, StartArgs, WhyArgs,
};
use super::client::http::{NodeAnswer, NodeClient, is_dot_segment, segment};
use super::client::target::{SESSION_JWT, SESSION_TOKEN, read_credential};
use super::error::CliError;
use super::terminal::show::{self, word};
use super::terminal::{ask, confirmed};
use curfew_http::types::{
    AuthenticateRequest, Consistency, DateTime, ExplainRequest, Explained, RevokeRequest,
    RevokedShape, SessionAnswer, SessionPage, SessionsEnded, StartRequest, describe_device,
};
use curfew_model::domain::{ROOT_KEY_NAME, SessionId};
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::collections::HashMap;

pub(super) fn run(console: &mut Console<'_>, args: SessionArgs) -> Result<(), CliError> {
    if let SessionVerb::Revoke(revoke) = &args.verb
        && let Some(id) = &revoke.which.session_id
        && id.parse::<SessionId>().is_err()
    {
        // A clap value parser would print the value, which may be a credential.
        return Err(CliError::Usage(
            "nothing was revoked, because the argument is not a session ID (ses_ followed by 22 \
             characters). To revoke a user's sessions, use --user USER. For a session token or a \
             JWT, use --token-file or --jwt-file"
                .to_owned(),
        ));
    }
    let (server, api_key) = (args.target.first_api()?, args.target.api_key()?);
    let confirms =
        matches!(&args.verb, SessionVerb::Revoke(args) if args.confirm.confirm.is_some());
    let client = if confirms {
        NodeClient::for_confirmed(server, api_key)
    } else {
        NodeClient::new(server, api_key)
    };
    let answer = match &args.verb {
        SessionVerb::Start(args) => client.post_under(
            args.again.idempotency_key.as_deref(),
            "/v1/sessions",
            &start_body(args)?,
        )?,
        SessionVerb::Show { session_id } => {
            client.get(&format!("/v1/sessions/{}", segment(session_id)))?
        }
        SessionVerb::List(args) => client.get(&list_path(args))?,
        SessionVerb::Authenticate { credential, strict } => client.post(
            "/v1/sessions/authenticate",
            &authenticate_body(console, credential, *strict)?,
        )?,
        SessionVerb::Why(args) => client.post("/v1/sessions/explain", &why_body(console, args)?)?,
        SessionVerb::Revoke(args) => revoke(console, &client, args)?,
    };
    if args.target.json {
        return console.print(&answer.text);
    }
    match &args.verb {
        SessionVerb::List(args) => show_list(console, &answer.read()?, args),
        SessionVerb::Why(_) => show_why(console, &answer.read()?),
        SessionVerb::Revoke(args) => show_revoked(console, &answer.read()?, args),
        _ => show_session(console, &answer.read()?),
    }
}

fn start_body(args: &StartArgs) -> Result<StartRequest<Box<RawValue>>, CliError> {
    let (attributes, claims) = (args.attributes.as_deref(), args.claims.as_deref());
    Ok(StartRequest {
        user_id: Some(args.user_id.clone()),
        ttl_seconds: args.ttl_seconds,
        idle_timeout_seconds: args.idle_timeout_seconds,
        audience: Some(args.audience.clone()).filter(|names| !names.is_empty()),
        attributes: attributes
            .map(|text| object("--attributes", text))
            .transpose()?,
        claims: claims.map(|text| object("--claims", text)).transpose()?,
        ..StartRequest::default()
    })
}

/// Validates that `text` is a JSON object and returns it verbatim. Parsing it into a `Value` would
/// round large numbers before the node could reject them.
fn object(flag: &str, text: &str) -> Result<Box<RawValue>, CliError> {
    let object = serde_json::from_str::<HashMap<String, IgnoredAny>>(text)
        .and_then(|_| serde_json::from_str(text));
    object.map_err(|error| CliError::Usage(format!("{flag} is not a JSON object: {error}")))
}

fn list_path(args: &ListArgs) -> String {
    let status = if args.all { "all" } else { "active" };
    let cursor = args
        .cursor
        .as_deref()
        .map(|cursor| format!("&cursor={}", segment(cursor)))
        .unwrap_or_default();
    let query = format!("status={status}&limit={}{cursor}", args.limit);
    match segment(args.user_id()) {
        // Older nodes lack this route, so use it only for IDs that can't be path segments.
        dots if is_dot_segment(&dots) => format!("/v1/users/sessions?user_id={dots}&{query}"),
        user => format!("/v1/users/{user}/sessions?{query}"),
    }
}

fn authenticate_body(
    console: &mut Console<'_>,
    args: &CredentialArgs,
    strict: bool,
) -> Result<AuthenticateRequest, CliError> {
    Ok(AuthenticateRequest {
        session_token: read_credential(console, args.token_file.as_deref(), SESSION_TOKEN)?,
        session_jwt: read_credential(console, args.jwt_file.as_deref(), SESSION_JWT)?,
        consistency: strict.then_some(Consistency::Strict),
        ..AuthenticateRequest::default()
    })
}

fn why_body(console: &mut Console<'_>, args: &WhyArgs) -> Result<ExplainRequest, CliError> {
    let which = &args.which;
    Ok(ExplainRequest {
        session_id: which.session_id.clone(),
        session_token: read_credential(console, which.token_file.as_deref(), SESSION_TOKEN)?,
        session_jwt: read_credential(console, which.jwt_file.as_deref(), SESSION_JWT)?,
        audience: args.audience.clone(),
    })
}

fn show_why(console: &mut Console<'_>, answer: &Explained<'_>) -> Result<(), CliError> {
    let stepped = "the wall clock of this node stepped and is ignored";
    console.print(&show::present([
        ("session", Some(word(&answer.session_id))),
        ("user", answer.user_id.as_ref().map(word)),
        ("status", Some(word(&answer.status))),
        ("rule", Some(word(&answer.rule))),
        ("at", answer.at.as_ref().map(word)),
        ("why", Some(word(&answer.detail))),
        (
            "late saves",
            answer.dropped_writes.map(|count| {
                format!(
                    "{count} dropped, the last at {}",
                    word(&answer.last_dropped_at)
                )
            }),
        ),
("drop reason", answer.last_dropped_reason.as_ref().map(word)),
        (
            "returned",
            answer.returned.map(|_| {
                "it started under the key of a revoked login of this user, or from a remember-me cookie; see `curfew doctor`"
                    .to_owned()
            }),
        ),
        ("clock", answer.clock.stepped.then(|| stepped.to_owned())),
    ]))
}

fn revoke(
    console: &mut Console<'_>,
    client: &NodeClient,
    args: &RevokeArgs,
) -> Result<NodeAnswer, CliError> {
    const PATH: &str = "/v1/sessions/revoke";
    let which = &args.which;
    let body = RevokeRequest {
        session_id: which.session_id.clone(),
        session_token: read_credential(console, which.token_file.as_deref(), SESSION_TOKEN)?,
        session_jwt: read_credential(console, which.jwt_file.as_deref(), SESSION_JWT)?,
        user_id: which.user.clone(),
        except_session_id: args.except.clone(),
        application: which.application.clone(),
        issued_before: which.issued_before.map(DateTime),
        reason: args.reason.clone(),
        confirm: args.confirm.confirm,
        dry_run: args.dry_run.then_some(true),
    };
    let asks = which.user.is_none() && !args.yes && !args.dry_run && console.input.is_interactive();
    if let Some(before) = which.issued_before.filter(|_| asks) {
        let count = RevokeRequest {
            issued_before: body.issued_before,
            dry_run: Some(true),
            ..RevokeRequest::default()
        };
        let number = sessions(&client.post(PATH, &count)?.read()?);
        let question = format!(
            "This revokes {number}: all user and anonymous sessions that were created before {before}."
        );
        ask::confirm(console, &question)?;
    }
    client.post_under(args.again.idempotency_key.as_deref(), PATH, &body)
}

/// Prints a session and, if the response has any, its credentials.
fn show_session(console: &mut Console<'_>, answer: &SessionAnswer<'_>) -> Result<(), CliError> {
    let session = &answer.session;
    console.print(&show::present([
        ("session", Some(word(&session.session_id))),
        ("user", Some(word(&session.user_id))),
        ("status", Some(word(&session.status))),
        ("started", Some(word(&session.started_at))),
        ("last seen", Some(word(&session.last_seen_at))),
        ("expires", Some(word(&session.expires_at))),
        ("idle until", Some(word(&session.idle_expires_at))),
        ("ended", session.ended_at.as_ref().map(word)),
        ("audience", Some(word(&session.audience))),
        ("factors", Some(word(&session.factors))),
        ("attributes", Some(word(&session.attributes))),
        ("claims", Some(word(&session.claims))),
        ("version", Some(word(&session.version))),
        ("revoked", session.revoked.as_ref().map(revoked_by)),
        ("JWT until", answer.jwt_expires_at.as_ref().map(word)),
        (SESSION_JWT.row, answer.session_jwt.as_ref().map(word)),
        (SESSION_TOKEN.row, answer.session_token.as_ref().map(word)),
    ]))?;
    if answer.session_token.is_some() {
        console.note("the session token cannot be shown again: the cluster stores only its hash");
    }
    Ok(())
}

fn revoked_by(revoked: &RevokedShape<'_>) -> String {
    let reason = revoked.reason.as_ref().map(|reason| format!(": {reason}"));
    let (by, index) = (&revoked.by, revoked.index);
    show::clean(&format!(
        "by {by}, index {index}{}",
        reason.unwrap_or_default()
    ))
}

/// Explains `<U+..>` escapes, in case the user ID was copied from table output.
fn note_escape(console: &mut Console<'_>, user_id: &str) {
    if user_id.contains("<U+") {
        console.note("in Curfew's output, <U+..> represents an invisible character and is not literally part of the ID: `curfew session show SESSION_ID --json` shows the actual ID");
    }
}

fn show_list(
    console: &mut Console<'_>,
    page: &SessionPage<'_>,
    args: &ListArgs,
) -> Result<(), CliError> {
    if page.sessions.is_empty() {
        note_escape(console, args.user_id());
    }
    let table = show::list(
        &page.sessions,
        &[
            ("session", |it| word(&it.session_id)),
            ("status", |it| word(&it.status)),
            ("audience", |it| word(&it.audience)),
            ("started", |it| word(&it.started_at)),
            ("last seen", |it| word(&it.last_seen_at)),
            ("expires", |it| word(&it.expires_at)),
            ("idle until", |it| word(&it.idle_expires_at)),
            ("device", |it| word(&describe_device(it.attributes.get()))),
        ],
    );
    console.print_page(&table, page.next_cursor.as_deref())?;
    let unseen = page.stored_sessions.iter().flat_map(report_lines);
    unseen.for_each(|line| console.note(&line));
    Ok(())
}

fn show_revoked(
    console: &mut Console<'_>,
    ended: &SessionsEnded,
    args: &RevokeArgs,
) -> Result<(), CliError> {
    if ended.revoked == 0 && args.which.application.is_some() && args.which.user.is_none() {
        console.note("check the application name: `curfew api-keys list` shows the applications that have an API key");
    }
    if let Some(user_id) = args.which.user.as_deref().filter(|_| ended.revoked == 0) {
        note_escape(console, user_id);
        console.note("if the user is still logged in, the session may have a different user ID or no user ID: run `curfew session why --token-file FILE` with a session token or a Redis key to find out. Also run `curfew doctor`");
    }
    let number = sessions(ended);
    if args.dry_run {
        console.print(&format!("{number} would be revoked; nothing was changed"))?;
        return show_applications(console, ended);
    }
    let hint = match ended.revoked {
        0 => ": no active session matched",
        _ => "",
    };
    // The confirmation output already includes the duration.
    let took = match ended.confirmed {
        Some(_) => String::new(),
        None => format!(" in {} ms", ended.elapsed_ms),
    };
    let position = word(&ended.position);
    console.print(&format!(
        "{number} revoked at position {position}{took}{hint}"
    ))?;
    show_applications(console, ended)?;
    if has_applications(ended) {
        console.note("if the application uses \"remember me\" cookies, revoke them in the application too, because they create a new session");
    }
    confirmed::show(console, ended.confirmed.as_ref())
}

/// Returns whether any revoked session belongs to an application rather than the root API key.
fn has_applications(ended: &SessionsEnded) -> bool {
    let mut names = ended.applications.iter().flatten().map(|(name, _)| name);
    names.any(|name| name != ROOT_KEY_NAME)
}

/// Prints the number of revoked sessions in each application, and warns about applications in which
/// Curfew can't identify users.
fn show_applications(console: &mut Console<'_>, ended: &SessionsEnded) -> Result<(), CliError> {
    let Some(applications) = &ended.applications else {
        return Ok(());
    };
    if has_applications(ended) {
        for (name, count) in applications {
            console.print(&format!("  {count} in {}", show::clean(name)))?;
        }
    }
    match ended.revoked.saturating_sub(applications.values().sum()) {
        0 => {}
        rest => console.print(&format!("  {rest} not counted by application"))?,
    }
    let mut unseen = ended.stored_sessions.iter().flat_map(report_lines);
    unseen.try_for_each(|line| console.print(&line))
}

fn sessions(ended: &SessionsEnded) -> String {
    match ended.revoked {
        1 => "1 session".to_owned(),
        number => format!("{number} sessions"),
    }
}
