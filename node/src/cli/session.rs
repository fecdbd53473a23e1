//! `curfew session start|show|list|authenticate|why|revoke|change`.

use super::Console;
use super::admin::application_fields::report_lines;
use super::args::{
    ChangeSessionsArgs, CredentialArgs, ExplainArgs, ListArgs, RevokeArgs, SessionArgs,
    SessionCommand, StartArgs,
};
use super::client::http::{NodeClient, NodeResponse, encode_segment};
use super::client::target::{SESSION_JWT, SESSION_TOKEN, read_credential};
use super::error::CliError;
use super::terminal::render::{self, format_value};
use super::terminal::{confirmation, prompt};
use curfew_http::types::{
    AuthenticateRequest, ChangeSessionsRequest, Consistency, DateTime, ExplainRequest,
    ExplainResponse, RevocationDetailsView, RevokeRequest, RevokeResponse, SessionPage,
    SessionResponse, SessionView, SessionsChanged, StartRequest, describe_device,
};
use curfew_model::domain::{ROOT_KEY_NAME, SessionId};
use curfew_platform::random;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::collections::HashMap;

pub(super) fn run(console: &mut Console<'_>, args: SessionArgs) -> Result<(), CliError> {
    if let SessionCommand::Revoke(revoke) = &args.command
        && let Some(id) = &revoke.selector.session_id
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
    let server = args.target.any_api()?;
    let api_key = args.target.api_key()?;
    let needs_confirmation = match &args.command {
        SessionCommand::Revoke(args) => args.confirm.confirm.is_some(),
        SessionCommand::Change(args) => args.confirm.confirm.is_some(),
        _ => false,
    };
    let client = if needs_confirmation {
        NodeClient::for_confirmation(server, api_key)
    } else {
        NodeClient::new(server, api_key)
    };
    let response = match &args.command {
        SessionCommand::Start(args) => client.post_idempotent(
            args.idempotency.idempotency_key.as_deref(),
            "/v1/sessions",
            &build_start_request(args)?,
        )?,
        SessionCommand::Show { session_id } => {
            client.get(&format!("/v1/sessions/{}", encode_segment(session_id)))?
        }
        SessionCommand::List(args) => client.get(&list_path(args))?,
        SessionCommand::Authenticate { credential, strict } => client.post(
            "/v1/sessions/authenticate",
            &build_authenticate_request(console, credential, *strict)?,
        )?,
        SessionCommand::Why(args) => client.post(
            "/v1/sessions/explain",
            &build_explain_request(console, args)?,
        )?,
        SessionCommand::Revoke(args) => revoke(console, &client, args)?,
        SessionCommand::Change(args) => change(console, &client, args)?,
    };
    if args.target.json {
        return console.print(&response.text);
    }
    match &args.command {
        SessionCommand::List(args) => show_list(console, &response.parse()?, args),
        SessionCommand::Why(_) => show_explanation(console, &response.parse()?),
        SessionCommand::Revoke(args) => show_revoked(console, &client, &response.parse()?, args),
        SessionCommand::Change(_) => show_changed(console, &response.parse()?),
        _ => show_session(console, &response.parse()?),
    }
}

fn build_start_request(args: &StartArgs) -> Result<StartRequest<Box<RawValue>>, CliError> {
    let attributes = args.attributes.as_deref();
    let claims = args.claims.as_deref();
    Ok(StartRequest {
        user_id: Some(args.user_id.clone()),
        ttl_seconds: args.ttl_seconds,
        idle_timeout_seconds: args.idle_timeout_seconds,
        max_age_seconds: args.max_age_seconds,
        tags: Some(args.tag.clone()).filter(|tags| !tags.is_empty()),
        audience: Some(args.audience.clone()).filter(|names| !names.is_empty()),
        attributes: attributes
            .map(|text| parse_raw_object("--attributes", text))
            .transpose()?,
        claims: claims
            .map(|text| parse_raw_object("--claims", text))
            .transpose()?,
        ..StartRequest::default()
    })
}

/// Validates that `text` is a JSON object and returns it verbatim. Parsing it into a `Value` would
/// round large numbers before the node could reject them.
fn parse_raw_object(flag: &str, text: &str) -> Result<Box<RawValue>, CliError> {
    let object = serde_json::from_str::<HashMap<String, IgnoredAny>>(text)
        .and_then(|_| serde_json::from_str(text));
    object.map_err(|error| CliError::Usage(format!("{flag} is not a JSON object: {error}")))
}

fn list_path(args: &ListArgs) -> String {
    let filters = [
        ("tag", args.tag.as_deref()),
        ("provider", args.provider.as_deref()),
        ("application", args.application.as_deref()),
    ];
    // Only the route for one user lists ended sessions.
    let (path, status) = if filters.iter().any(|(_, value)| value.is_some()) {
        ("/v1/sessions", None)
    } else {
        (
            "/v1/users/sessions",
            Some(if args.all { "all" } else { "active" }),
        )
    };
    let limit = args.limit.to_string();
    let common = [
        ("user_id", args.user_id()),
        ("status", status),
        ("limit", Some(&*limit)),
        ("cursor", args.cursor.as_deref()),
    ];
    let query: Vec<_> = (filters.into_iter().chain(common))
        .filter_map(|(name, value)| Some(format!("{name}={}", encode_segment(value?))))
        .collect();
    format!("{path}?{}", query.join("&"))
}

fn build_authenticate_request(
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

fn build_explain_request(
    console: &mut Console<'_>,
    args: &ExplainArgs,
) -> Result<ExplainRequest, CliError> {
    let selector = &args.selector;
    Ok(ExplainRequest {
        session_id: selector.session_id.clone(),
        session_token: read_credential(console, selector.token_file.as_deref(), SESSION_TOKEN)?,
        session_jwt: read_credential(console, selector.jwt_file.as_deref(), SESSION_JWT)?,
        audience: args.audience.clone(),
    })
}

fn show_explanation(
    console: &mut Console<'_>,
    response: &ExplainResponse<'_>,
) -> Result<(), CliError> {
    let clock_warning = "the wall clock of this node stepped and is ignored";
    console.print(&render::optional_fields([
        ("session", Some(format_value(&response.session_id))),
        ("user", response.user_id.as_ref().map(format_value)),
        ("status", Some(format_value(&response.status))),
        ("rule", Some(format_value(&response.rule))),
        ("at", response.at.as_ref().map(format_value)),
        ("why", Some(format_value(&response.detail))),
        (
            "late saves",
            response.dropped_writes.map(|count| {
                format!(
                    "{count} dropped, the last at {}",
                    format_value(&response.last_dropped_at)
                )
            }),
        ),
("drop reason", response.last_dropped_reason.as_ref().map(format_value)),
        (
            "returned",
            response.returned.map(|_| {
                "it started under the key of a revoked login of this user, or from a remember-me cookie; see `curfew doctor`"
                    .to_owned()
            }),
        ),
        ("clock", response.clock.stepped.then(|| clock_warning.to_owned())),
    ]))
}

fn revoke(
    console: &mut Console<'_>,
    client: &NodeClient,
    args: &RevokeArgs,
) -> Result<NodeResponse, CliError> {
    const PATH: &str = "/v1/sessions/revoke";
    let selector = &args.selector;
    let body = RevokeRequest {
        browser_id: None,
        session_id: selector.session_id.clone(),
        session_token: read_credential(console, selector.token_file.as_deref(), SESSION_TOKEN)?,
        session_jwt: read_credential(console, selector.jwt_file.as_deref(), SESSION_JWT)?,
        user_id: selector.user.clone(),
        tag: selector.tag.clone(),
        provider: selector.provider.clone(),
        replace_token: None,
        except_session_id: args.except.clone(),
        application: selector.application.clone(),
        all_applications: args.all_applications.then_some(true),
        issued_before: selector.issued_before.map(DateTime),
        reason: args.reason.clone(),
        confirm: args.confirm.confirm,
        dry_run: args.dry_run.then_some(true),
    };
    let is_operation = body.user_id.is_some() || body.tag.is_some() || body.provider.is_some();
    let should_prompt =
        !is_operation && !args.yes && !args.dry_run && console.input.is_interactive();
    if let Some(before) = selector.issued_before.filter(|_| should_prompt) {
        let dry_run = RevokeRequest {
            issued_before: body.issued_before,
            dry_run: Some(true),
            ..RevokeRequest::default()
        };
        let session_count = format_session_count(
            client
                .post(PATH, &dry_run)?
                .parse::<RevokeResponse>()?
                .revoked,
        );
        let prompt = format!(
            "This revokes {session_count}: all user and anonymous sessions that were created before {before}."
        );
        prompt::confirm(console, &prompt)?;
    }
    let key = args.idempotency.idempotency_key.as_deref();
    run_to_completion(console, client, key, PATH, &body)
}

fn change(
    console: &mut Console<'_>,
    client: &NodeClient,
    args: &ChangeSessionsArgs,
) -> Result<NodeResponse, CliError> {
    let claims = args.claims.as_deref();
    let body = ChangeSessionsRequest {
        user_id: args.user.clone(),
        tag: args.tag.clone(),
        provider: args.provider.clone(),
        application: args.application.clone(),
        all_applications: args.all_applications.then_some(true),
        issued_before: None,
        except_session_id: None,
        claims: (claims.map(|text| parse_raw_object("--claims", text))).transpose()?,
        idle_timeout_seconds: args.idle_timeout_seconds,
        max_age_seconds: args.max_age_seconds,
        confirm: args.confirm.confirm,
        dry_run: args.dry_run.then_some(true),
    };
    let key = args.idempotency.idempotency_key.as_deref();
    run_to_completion(console, client, key, "/v1/sessions/change", &body)
}

/// Sends a request again for as long as the node reports that it is handling more sessions.
fn run_to_completion(
    console: &mut Console<'_>,
    client: &NodeClient,
    key: Option<&str>,
    path: &str,
    body: &impl Serialize,
) -> Result<NodeResponse, CliError> {
    let key = key.map_or_else(random::request_id, str::to_owned);
    let mut handled = None;
    loop {
        let result = client.post_idempotent(Some(&key), path, body);
        let problem = result.as_ref().err().and_then(CliError::problem);
        match problem.and_then(|problem| problem.in_progress) {
            Some(progress) if Some(progress.sessions) > handled => {
                console.eprint(&format!("{} sessions so far", progress.sessions));
                handled = Some(progress.sessions);
            }
            _ => return result,
        }
    }
}

fn show_changed(console: &mut Console<'_>, response: &SessionsChanged) -> Result<(), CliError> {
    let changed = format_session_count(response.changed);
    if response.dry_run {
        return console.print(&format!("{changed} would be changed; nothing was changed"));
    }
    let (revoked, position) = (response.revoked, format_value(&response.receipt.position));
    console.print(&format!(
        "{changed} changed and {revoked} revoked at position {position}"
    ))?;
    confirmation::show(console, response.receipt.confirmed.as_ref())
}

/// Prints a session and, if the response has any, its credentials.
fn show_session(console: &mut Console<'_>, response: &SessionResponse<'_>) -> Result<(), CliError> {
    let session = &response.session;
    console.print(&render::optional_fields([
        ("session", Some(format_value(&session.session_id))),
        ("user", Some(format_value(&session.user_id))),
        ("status", Some(format_value(&session.status))),
        ("started", Some(format_value(&session.started_at))),
        ("last seen", Some(format_value(&session.last_seen_at))),
        ("expires", Some(format_value(&session.expires_at))),
        ("idle until", Some(format_value(&session.idle_expires_at))),
        ("ended", session.ended_at.as_ref().map(format_value)),
        ("audience", Some(format_value(&session.audience))),
        ("factors", Some(format_value(&session.factors))),
        ("attributes", Some(format_value(&session.attributes))),
        ("claims", Some(format_value(&session.claims))),
        (
            "tags",
            (!session.tags.is_empty()).then(|| format_value(&session.tags)),
        ),
        ("version", Some(format_value(&session.version))),
        ("revoked", session.revoked.as_ref().map(describe_revocation)),
        (
            "JWT until",
            response.jwt_expires_at.as_ref().map(format_value),
        ),
        (
            SESSION_JWT.row_label,
            response.session_jwt.as_ref().map(format_value),
        ),
        (
            SESSION_TOKEN.row_label,
            response.session_token.as_ref().map(format_value),
        ),
    ]))?;
    if response.session_token.is_some() {
        console.eprint("the session token cannot be shown again: the cluster stores only its hash");
    }
    Ok(())
}

fn describe_revocation(revoked: &RevocationDetailsView<'_>) -> String {
    let reason = revoked.reason.as_ref().map(|reason| format!(": {reason}"));
    let by = &revoked.by;
    let index = revoked.index;
    render::escape_text(&format!(
        "by {by}, index {index}{}",
        reason.unwrap_or_default()
    ))
}

/// Explains `<U+..>` escapes, in case the user ID was copied from table output.
fn print_escape_hint(console: &mut Console<'_>, user_id: &str) {
    if user_id.contains("<U+") {
        console.eprint("in Curfew's output, <U+..> represents an invisible character and is not literally part of the ID: `curfew session show SESSION_ID --json` shows the actual ID");
    }
}

fn show_list(
    console: &mut Console<'_>,
    page: &SessionPage<'_>,
    args: &ListArgs,
) -> Result<(), CliError> {
    if page.sessions.is_empty() {
        print_escape_hint(console, args.user_id().unwrap_or_default());
    }
    let mut columns: Vec<render::Column<'_, SessionView<'_>>> = vec![
        ("session", |session| format_value(&session.session_id)),
        ("status", |session| format_value(&session.status)),
        ("audience", |session| format_value(&session.audience)),
        ("started", |session| format_value(&session.started_at)),
        ("last seen", |session| format_value(&session.last_seen_at)),
        ("expires", |session| format_value(&session.expires_at)),
        ("idle until", |session| {
            format_value(&session.idle_expires_at)
        }),
        ("device", |session| {
            format_value(&describe_device(session.attributes.get()))
        }),
    ];
    if args.user_id().is_none() {
        columns.insert(1, ("user", |session| format_value(&session.user_id)));
    }
    let table = render::list(&page.sessions, &columns);
    console.print_page(&table, page.next_cursor.as_deref())?;
    let warnings = page.stored_sessions.iter().flat_map(report_lines);
    warnings.for_each(|line| console.eprint(&line));
    Ok(())
}

fn show_revoked(
    console: &mut Console<'_>,
    client: &NodeClient,
    response: &RevokeResponse,
    args: &RevokeArgs,
) -> Result<(), CliError> {
    if let Some(user_id) = args
        .selector
        .user
        .as_deref()
        .filter(|_| response.revoked == 0)
    {
        print_escape_hint(console, user_id);
        // This is only a hint, which a key without `sessions:read` doesn't get. The last step is
        // general advice.
        for finding in client
            .check_user(user_id, args.selector.application.as_deref())
            .unwrap_or_default()
        {
            let examples = finding.remedy.split_last().map(|(_, examples)| examples);
            (examples.into_iter().flatten())
                .for_each(|line| console.eprint(&render::escape_text(line)));
        }
        console.eprint("if the user is still logged in, the session may have a different user ID or no user ID: run `curfew session why --token-file FILE` with a session token or a Redis key to find out. Also run `curfew doctor`");
    }
    let session_count = format_session_count(response.revoked);
    if args.dry_run {
        console.print(&format!(
            "{session_count} would be revoked; nothing was changed"
        ))?;
        return show_applications(console, response);
    }
    let hint = match response.revoked {
        0 => ": no active session matched",
        _ => "",
    };
    // The confirmation output already includes the duration.
    let elapsed = match response.confirmed {
        Some(_) => String::new(),
        None => format!(" in {} ms", response.elapsed_ms),
    };
    let position = format_value(&response.position);
    console.print(&format!(
        "{session_count} revoked at position {position}{elapsed}{hint}"
    ))?;
    show_applications(console, response)?;
    if has_applications(response) {
        console.eprint("if the application uses \"remember me\" cookies, revoke them in the application too, because they create a new session");
    }
    confirmation::show(console, response.confirmed.as_ref())
}

/// Returns whether any revoked session belongs to an application rather than the root API key.
fn has_applications(response: &RevokeResponse) -> bool {
    let mut names = response.applications.iter().flatten().map(|(name, _)| name);
    names.any(|name| name != ROOT_KEY_NAME)
}

/// Prints the number of revoked sessions in each application, and warns about applications in which
/// Curfew can't identify users.
fn show_applications(console: &mut Console<'_>, response: &RevokeResponse) -> Result<(), CliError> {
    let Some(applications) = &response.applications else {
        return Ok(());
    };
    if has_applications(response) {
        for (name, count) in applications {
            console.print(&format!("  {count} in {}", render::escape_text(name)))?;
        }
    }
    match response.revoked.saturating_sub(applications.values().sum()) {
        0 => {}
        rest => console.print(&format!("  {rest} not counted by application"))?,
    }
    let mut warnings = response.stored_sessions.iter().flat_map(report_lines);
    warnings.try_for_each(|line| console.print(&line))
}

fn format_session_count(count: u64) -> String {
    match count {
        1 => "1 session".to_owned(),
        count => format!("{count} sessions"),
    }
}
