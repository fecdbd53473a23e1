//! `curfew session start|show|list|authenticate|revoke`.

use super::args::{
    CredentialArgs, ListArgs, RevokeArgs, SessionArgs, SessionVerb, StartArgs, WhyArgs,
};
use super::error::CliError;
use super::http::{NodeAnswer, NodeClient, is_dot_segment, segment};
use super::show::{self, word};
use super::target::{SESSION_JWT, SESSION_TOKEN, read_credential};
use super::{Console, ask, confirmed};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: SessionArgs) -> Result<(), CliError> {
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
        SessionVerb::List(_) => show_list(console, &answer),
        SessionVerb::Why(_) => show_why(console, &answer.json),
        SessionVerb::Revoke(args) => show_revoked(console, &answer, args.dry_run),
        _ => show_session(console, &answer.json),
    }
}

#[derive(Serialize)]
struct StartBody<'a> {
    user_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idle_timeout_seconds: Option<u64>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    audience: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    claims: Option<&'a RawValue>,
}

fn start_body(args: &StartArgs) -> Result<StartBody<'_>, CliError> {
    Ok(StartBody {
        user_id: &args.user_id,
        ttl_seconds: args.ttl_seconds,
        idle_timeout_seconds: args.idle_timeout_seconds,
        audience: &args.audience,
        attributes: args
            .attributes
            .as_deref()
            .map(|text| object("--attributes", text))
            .transpose()?,
        claims: args
            .claims
            .as_deref()
            .map(|text| object("--claims", text))
            .transpose()?,
    })
}

/// Checks that `text` is an object and returns it unchanged. Parsed into values, a long number
/// would be rounded before the node could refuse it.
fn object<'a>(flag: &str, text: &'a str) -> Result<&'a RawValue, CliError> {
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
        // Nodes of earlier releases lack this route, so it is not used for other ids.
        dots if is_dot_segment(&dots) => format!("/v1/users/sessions?user_id={dots}&{query}"),
        user => format!("/v1/users/{user}/sessions?{query}"),
    }
}

fn authenticate_body(
    console: &mut Console<'_>,
    args: &CredentialArgs,
    strict: bool,
) -> Result<Value, CliError> {
    let mut body = credential(
        console,
        args.token_file.as_deref(),
        args.jwt_file.as_deref(),
    )?;
    if strict {
        body.insert("consistency".to_owned(), json!("strict"));
    }
    Ok(Value::Object(body))
}

/// Returns the request members for a credential; empty without a file.
fn credential(
    console: &mut Console<'_>,
    token_file: Option<&Path>,
    jwt_file: Option<&Path>,
) -> Result<Map<String, Value>, CliError> {
    let mut body = Map::new();
    for (credential, file) in [(SESSION_TOKEN, token_file), (SESSION_JWT, jwt_file)] {
        if let Some(file) = file {
            body.insert(
                credential.member.to_owned(),
                json!(read_credential(console, file, credential)?),
            );
        }
    }
    Ok(body)
}

fn why_body(console: &mut Console<'_>, args: &WhyArgs) -> Result<Value, CliError> {
    let mut body = credential(
        console,
        args.which.token_file.as_deref(),
        args.which.jwt_file.as_deref(),
    )?;
    let named = [
        ("session_id", &args.which.session_id),
        ("audience", &args.audience),
    ];
    body.extend(
        named.into_iter().filter_map(|(name, value)| {
            value.as_ref().map(|value| (name.to_owned(), json!(value)))
        }),
    );
    Ok(Value::Object(body))
}

fn show_why(console: &mut Console<'_>, answer: &Value) -> Result<(), CliError> {
    let keys = [
        ("session", "session_id"),
        ("user", "user_id"),
        ("status", "status"),
        ("rule", "rule"),
        ("at", "at"),
        ("why", "detail"),
    ];
    let facts = keys.into_iter().filter_map(|(name, key)| {
        answer
            .get(key)
            .filter(|value| !value.is_null())
            .map(|value| (name, word(value)))
    });
    let clock = answer["clock"]["stepped"]
        .as_bool()
        .unwrap_or(false)
        .then(|| {
            (
                "clock",
                "the wall clock of this node stepped and is ignored".to_owned(),
            )
        });
    console.print(&show::text(&show::facts(facts.chain(clock))))
}

fn revoke(
    console: &mut Console<'_>,
    client: &NodeClient,
    args: &RevokeArgs,
) -> Result<NodeAnswer, CliError> {
    const PATH: &str = "/v1/sessions/revoke";
    let body = revoke_body(console, args)?;
    let asks =
        args.which.user.is_none() && !args.yes && !args.dry_run && console.input.is_interactive();
    if let Some(before) = args.which.issued_before.as_deref().filter(|_| asks) {
        let counted = client.post(PATH, &json!({"issued_before": before, "dry_run": true}))?;
        let number = sessions(&counted.json["revoked"]);
        ask::confirm(
            console,
            &format!(
                "This ends {number}: all sessions of all users that started before {}.",
                show::clean(before)
            ),
        )?;
    }
    client.post_under(args.again.idempotency_key.as_deref(), PATH, &body)
}

fn revoke_body(console: &mut Console<'_>, args: &RevokeArgs) -> Result<Value, CliError> {
    let which = &args.which;
    let mut body = credential(
        console,
        which.token_file.as_deref(),
        which.jwt_file.as_deref(),
    )?;
    let named = [
        ("session_id", &which.session_id),
        ("user_id", &which.user),
        ("application", &which.application),
        ("issued_before", &which.issued_before),
        ("except_session_id", &args.except),
        ("reason", &args.reason),
        ("confirm", &args.confirm.confirm),
    ];
    body.extend(
        named.into_iter().filter_map(|(name, value)| {
            value.as_ref().map(|value| (name.to_owned(), json!(value)))
        }),
    );
    if args.dry_run {
        body.insert("dry_run".to_owned(), json!(true));
    }
    Ok(Value::Object(body))
}

/// Prints a session and, if the response has any, its credentials.
fn show_session(console: &mut Console<'_>, answer: &Value) -> Result<(), CliError> {
    let session = answer.get("session").unwrap_or(answer);
    let keys = [
        ("session", "session_id"),
        ("user", "user_id"),
        ("status", "status"),
        ("started", "started_at"),
        ("last seen", "last_seen_at"),
        ("expires", "expires_at"),
        ("idle until", "idle_expires_at"),
        ("ended", "ended_at"),
        ("audience", "audience"),
        ("factors", "factors"),
        ("attributes", "attributes"),
        ("claims", "claims"),
        ("version", "version"),
    ];
    let credentials = [
        ("JWT until", "jwt_expires_at"),
        ("JWT", "session_jwt"),
        ("session token", "session_token"),
    ];
    let of_session = keys
        .into_iter()
        .map(|(name, key)| (name, session.get(key).map(word)));
    let of_answer = credentials
        .into_iter()
        .map(|(name, key)| (name, answer.get(key).map(word)));
    let revoked = (
        "revoked",
        session
            .get("revoked")
            .filter(|revoked| revoked.is_object())
            .map(revoked_by),
    );
    let present = of_session
        .chain([revoked])
        .chain(of_answer)
        .filter_map(|(name, value)| value.map(|value| (name, value)));
    let text = show::text(&show::facts(present));
    console.print(&text)?;
    if answer.get("session_token").is_some() {
        console.note("the session token cannot be shown again: the cluster stores only its hash");
    }
    Ok(())
}

fn revoked_by(revoked: &Value) -> String {
    let reason = revoked["reason"]
        .as_str()
        .map(|reason| format!(": {}", show::clean(reason)))
        .unwrap_or_default();
    format!(
        "by {}, index {}{reason}",
        word(&revoked["by"]),
        word(&revoked["index"])
    )
}

fn show_list(console: &mut Console<'_>, answer: &NodeAnswer) -> Result<(), CliError> {
    let mut table = show::table(&[
        "session",
        "status",
        "started",
        "last seen",
        "expires",
        "idle until",
    ]);
    for session in answer.json["sessions"].as_array().into_iter().flatten() {
        let keys = [
            "session_id",
            "status",
            "started_at",
            "last_seen_at",
            "expires_at",
            "idle_expires_at",
        ];
        table.add_row(keys.map(|key| word(&session[key])));
    }
    console.print(&show::text(&table))?;
    if let Some(cursor) = answer.json["next_cursor"].as_str() {
        console.note(&format!(
            "there are more: continue with --cursor {}",
            show::clean(cursor)
        ));
    }
    Ok(())
}

fn show_revoked(
    console: &mut Console<'_>,
    answer: &NodeAnswer,
    dry_run: bool,
) -> Result<(), CliError> {
    let revoked = &answer.json["revoked"];
    let number = sessions(revoked);
    if dry_run {
        return console.print(&format!("{number} would be revoked; nothing was changed"));
    }
    let hint = if *revoked == json!(0) {
        ": no active session matched"
    } else {
        ""
    };
    // A confirmation prints the same duration itself.
    let took = if answer.json["confirmed"].is_object() {
        String::new()
    } else {
        format!(" in {} ms", word(&answer.json["elapsed_ms"]))
    };
    console.print(&format!(
        "{number} revoked at position {}{took}{hint}",
        word(&answer.json["position"])
    ))?;
    confirmed::show(console, &answer.json)
}

fn sessions(number: &Value) -> String {
    if *number == json!(1) {
        "1 session".to_owned()
    } else {
        format!("{} sessions", word(number))
    }
}
