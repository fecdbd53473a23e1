//! Plans the changes to API keys. A key reaches only what its creator named.

use super::declaration::{DeclaredApiKey, DeclaredApplication};
use super::draft::{Current, DISABLED, MISSING, Method, Object, Plan, require, require_unchanged};
use crate::auth::{API_KEY_MAX_BYTES, API_KEY_MIN_BYTES, is_api_key};
use crate::error::{Kind, Problem, problems};
use crate::json::{DateTime, check_count, contains_credential, sanitize_name};
use crate::scope::{ApiScope, ApiScopes};
use curfew_crypto::tokens::{encode_api_key, hash_api_key};
use curfew_model::command::{CreateApiKey, Declare, RotateApiKey, SecretEnd, Step};
use curfew_model::domain::{
    ALL_APPLICATIONS, APPLICATION_SCOPED, ApiKey, ApiKeyId, NEW_KEY_AT_LOGIN, OWN_AUDIENCES,
    OWN_SESSIONS, PREVIOUS_SECRETS_MAX, SecretHash, Timestamp, check_name,
};
use curfew_state::{API_KEY_OVERLAP_MAX_MS, State};

const DEFAULT_OVERLAP_SECONDS: u64 = 86_400;
/// Maximum number of scopes in a request.
const SCOPES_MAX: usize = 32;
const SESSION_SCOPES: [ApiScope; 3] = [
    ApiScope::SessionsRead,
    ApiScope::SessionsWrite,
    ApiScope::SessionsRevoke,
];

impl Object for DeclaredApiKey {
    const TABLE: &'static str = "api_keys";
    const REMOVAL: Option<&'static str> = Some("curfew api-keys revoke");

    fn names(state: &State) -> Vec<String> {
        let keys = state.api_keys_after(None, usize::MAX).into_iter();
        let enabled = keys.filter(|key| !key.is_disabled);
        enabled.map(|key| key.name.clone()).collect()
    }

    fn read(current: &Current, name: &str) -> Option<Self> {
        let key = current.state.api_key_by_name(name)?;
        let scopes = ApiScopes::from_bits(key.scopes).names();
        Some(Self {
            application: Some(key.application.clone()),
            scopes: scopes.into_iter().map(str::to_owned).collect(),
            own_sessions: Some(key.is_limited_to_own_sessions()),
            new_key_at_login: Some(key.uses_new_key_at_login()),
            expires_at: Some(key.expires_at.map(DateTime)),
            ..Self::default()
        })
    }

    fn defaults(current: &Current, name: &str) -> Self {
        let key = current.state.api_key_by_name(name);
        Self {
            application: Some(name.to_owned()),
            own_sessions: Some(key.is_some_and(|key| key.is_application_scoped())),
            new_key_at_login: Some(false),
            ..Self::default()
        }
    }

    fn change(plan: &mut Plan, name: &str, declared: &Self, wanted: Self) -> Result<(), Problem> {
        let old = plan.draft.state.api_key_by_name(name).cloned();
        if let Some(old) = old.filter(|_| plan.is_declaration()) {
            return update(plan, &old, declared, wanted);
        }
        match build_new(plan, name, declared, wanted, false)? {
            Some(key) if declared.key.is_none() => plan.push(Step::CreateApiKey(key)),
            Some(key) => plan.push(Step::Declare(Declare::ApiKey(key))),
            None => Ok(()),
        }
    }

    fn access(state: &State, name: &str) -> Option<String> {
        let key = state.api_key_by_name(name)?;
        Some(match key.is_limited_to_own_sessions() {
            _ if key.is_application_scoped() => format!("only the application {}", key.application),
            true => format!("only the sessions of {}", key.application),
            false => "every application".to_owned(),
        })
    }

    fn is_disabled(state: &State, name: &str) -> bool {
        (state.api_key_by_name(name)).is_some_and(|key| key.is_disabled)
    }

    fn disable(state: &State, name: &str) -> Option<Step> {
        let id = state.api_key_by_name(name)?.id;
        Some(Step::Declare(Declare::DisableApiKey(id)))
    }
}

/// Builds a key that doesn't exist yet. Returns `None` if the plan must skip it.
pub(super) fn build_new(
    plan: &mut Plan,
    name: &str,
    declared: &DeclaredApiKey,
    wanted: DeclaredApiKey,
    is_for_new_application: bool,
) -> Result<Option<CreateApiKey>, Problem> {
    let now = plan.context.now;
    parse_scopes(&wanted.scopes)?;
    let hash = declared_hash(plan, declared)?;
    // A file outlives the keys in it, so these cases come before the checks for a new key.
    let is_file = plan.method == Method::Apply;
    if wanted.expires_at.flatten().is_some_and(|at| at.0 <= now) {
        let detail = format!("expires_at must be in the future; cluster time is {now}");
        require(is_file || declared.key.is_some(), &detail)?;
        plan.warn(EXPIRED);
        return Ok(None);
    }
    if is_file && declared.key.is_none() && !is_for_new_application {
        return plan.skip(&format!("key: {MISSING}")).map(|()| None);
    }
    if let Some(hash) = &hash
        && !admits(plan, hash, None)?
    {
        return Ok(None);
    }
    let mut key = build(plan, name, wanted, None, is_for_new_application)?;
    key.hash = hash.map_or_else(|| generate(plan, declared.key.is_some()), Ok)?;
    if !plan.draft.known_applications.contains(&key.application) {
        (plan.draft.known_applications).insert(0, key.application.clone());
    }
    Ok(Some(key))
}

const EXPIRED: &str =
    "the key has expired; stop declaring it, or declare a new secret and a later expires_at";

fn update(
    plan: &mut Plan,
    old: &ApiKey,
    declared: &DeclaredApiKey,
    mut wanted: DeclaredApiKey,
) -> Result<(), Problem> {
    let now = plan.context.now;
    parse_scopes(&wanted.scopes)?;
    let hash = declared_hash(plan, declared)?;
    let is_blocked = match hash.filter(|hash| *hash != old.hash) {
        Some(hash) => !admits(plan, &hash, Some(old))?,
        None => false,
    };
    if old.is_disabled && (is_blocked || declared.key.is_none()) {
        return plan.skip(&format!("key: {DISABLED}"));
    }
    let new_hash = hash.filter(|_| !is_blocked).unwrap_or(old.hash);
    let is_rotated = new_hash != old.hash;
    let has_expired = |expires_at: Option<Timestamp>| expires_at.is_some_and(|at| at <= now);
    if has_expired(old.expires_at) {
        // With a new secret, an expired key starts over.
        wanted.expires_at = declared.expires_at;
        let is_expected = has_expired(declared.expires_at.flatten().map(|at| at.0));
        let is_silent = declared.expires_at.is_none() && plan.method == Method::Put;
        if is_expected || is_blocked || plan.is_undoing || is_silent && !is_rotated {
            plan.warn(EXPIRED);
            return Ok(());
        } else if !is_rotated {
            return plan.skip(EXPIRED);
        }
    }
    let mut new = build(plan, &old.name, wanted, Some(old), false)?;
    require_unchanged("application", old.application == new.application)?;
    new.hash = new_hash;
    if old.is_suspended {
        plan.warn("a restore has suspended the key; unless it had been revoked, run `curfew api-keys resume`");
    }

    let seconds = declared.overlap_seconds.unwrap_or(DEFAULT_OVERLAP_SECONDS);
    let until = now.plus_ms(seconds * 1000);
    let expires_at = old.expires_at.into_iter().chain(new.expires_at).min();
    let overlap_end = describe_overlap(seconds, expires_at.filter(|at| *at < until));
    let valid = old.previous_secrets().filter(|secret| now < secret.until);
    let others: Vec<_> = valid.filter(|secret| secret.hash != new.hash).collect();
    // Only the file can cut a running overlap short, not the default.
    let is_shortened =
        declared.overlap_seconds.is_some() && others.iter().any(|secret| until < secret.until);
    let is_undeclared = plan.method == Method::Apply
        && old.rotated_at.is_some()
        && plan.draft.state.secret_end(&old.hash).is_none();
    let is_adopted = is_undeclared && hash == Some(old.hash);
    if is_rotated {
        if others.len() >= PREVIOUS_SECRETS_MAX && seconds > 0 {
            return Err(too_many_secrets(", or set overlap_seconds to 0"));
        }
        let change = if old.hashes().any(|hash| hash == new.hash) {
            "return to an earlier secret"
        } else {
            "rotate to a new secret"
        };
        if has_expired(old.expires_at) || old.is_disabled {
            plan.note("key", change)
        } else {
            plan.note("key", format!("{change}; the current one {overlap_end}"))
        }
        if plan.method == Method::Put {
            for hash in old.hashes() {
                plan.end_secret(hash, SecretEnd::Replaced)?;
            }
        }
    } else if is_adopted {
        plan.report("key: the file now has the secret that was rotated by hand".to_owned());
    } else if declared.key.is_some() && hash.is_none() && is_undeclared {
        plan.drift(
            "key: the secret was rotated by hand, and no file has declared the new one".into(),
        );
    } else if declared.key.is_some() && hash.is_none() && seconds == 0 {
        plan.warn("if the secret has changed, the current one stops working at once");
    }
    if is_shortened {
        let change = format!("every secret that was replaced earlier {overlap_end}");
        if is_blocked {
            // Another owner may have declared the current secret, which stays the same.
            plan.report(format!("key: {change}"))
        } else {
            plan.note("key", change)
        }
    }
    let is_edited = is_adopted || (new.scopes, new.expires_at) != (old.scopes, old.expires_at);
    let overlap_ms = if is_rotated || is_shortened {
        Some(seconds * 1000)
    } else {
        is_edited.then_some(API_KEY_OVERLAP_MAX_MS)
    };
    let update = overlap_ms.map(|overlap_ms| Declare::ApiKeyUpdate((new, overlap_ms)));
    // This comes last, because it enables only the secret that is current by then.
    let enable = old.is_disabled.then_some(Declare::EnableApiKey(old.id));
    (update.into_iter().chain(enable)).try_for_each(|step| plan.push(Step::Declare(step)))
}

/// Gives a key a generated secret.
pub(super) fn rotate(plan: &mut Plan, old: &ApiKey, seconds: u64) -> Result<(), Problem> {
    check_overlap(seconds)?;
    plan.require_enabled::<DeclaredApiKey>(&old.name)?;
    let (id, overlap_ms) = (old.id, seconds * 1000);
    let hash = generate(plan, false)?;
    plan.push(Step::RotateApiKey(RotateApiKey {
        id,
        hash,
        overlap_ms,
    }))?;
    if let Some(at) = old.expires_at.filter(|at| plan.context.now >= *at) {
        let detail = format!("the API key expired at {at}; create a new one");
        return Err(Problem::new(Kind::Conflict, detail));
    }
    let end = describe_overlap(seconds, None);
    plan.note("key", format!("rotate by hand; the current one {end}"));
    Ok(())
}

fn describe_overlap(seconds: u64, expires_at: Option<Timestamp>) -> String {
    match expires_at {
        _ if seconds == 0 => "stops working now".to_owned(),
        Some(at) => format!("stops working at {at}"),
        None => format!("stops working in {seconds} s"),
    }
}

/// Decides whether a secret other than the current one of `old` may become the key's secret.
fn admits(plan: &mut Plan, hash: &SecretHash, old: Option<&ApiKey>) -> Result<bool, Problem> {
    let (state, now) = (&plan.draft.state, plan.context.now);
    let previous = old.and_then(|old| old.previous_secrets().find(|secret| secret.hash == *hash));
    let by_hand = previous.filter(|secret| secret.was_rotated_by_hand());
    let end = (state.secret_end(hash)).max(by_hand.map(|_| SecretEnd::Rotated));
    if previous.is_none() && state.is_hash_in_use(hash) && end < Some(SecretEnd::Rotated) {
        let detail = "key: this secret belongs to another API key; declare a different one";
        return Err(Problem::new(Kind::Conflict, detail));
    }
    let is_unexpired = old.is_some_and(|old| old.expires_at.is_none_or(|at| now < at));
    let is_in_overlap = is_unexpired && previous.is_some_and(|secret| now < secret.until);
    plan.admits("key", end, is_in_overlap, is_unexpired)
}

fn declared_hash(plan: &mut Plan, key: &DeclaredApiKey) -> Result<Option<SecretHash>, Problem> {
    let secret = key.key.as_ref().and_then(|key| plan.reveal("key", key));
    require(
        secret.is_none_or(|secret| is_api_key(secret) && secret.len() >= API_KEY_MIN_BYTES),
        &format!(
            "key must be {API_KEY_MIN_BYTES} to {API_KEY_MAX_BYTES} visible ASCII characters without commas; generate one with `openssl rand -hex 32`"
        ),
    )?;
    Ok(secret.map(hash_api_key))
}

fn generate(plan: &mut Plan, is_declared: bool) -> Result<SecretHash, Problem> {
    let secret = plan.generate("key", is_declared)?;
    Ok(hash_api_key(&encode_api_key(secret)))
}

/// Validates a key and decides what it may reach. `old` keeps the access that it already has. The
/// caller sets the hash.
fn build(
    plan: &Plan,
    name: &str,
    wanted: DeclaredApiKey,
    old: Option<&ApiKey>,
    is_for_new_application: bool,
) -> Result<CreateApiKey, Problem> {
    let (state, known) = (&plan.draft.state, &plan.draft.known_applications);
    let application = wanted.application.unwrap_or_default();
    validate_name("name", name)?;
    validate_name("application", &application)?;
    let is_id = plan.is_declaration() && name.parse::<ApiKeyId>().is_ok();
    require(!is_id, "use the key's name, not its ID")?;
    check_overlap(wanted.overlap_seconds.unwrap_or(0))?;
    let scopes = parse_scopes(&wanted.scopes)?;
    let own_sessions = wanted.own_sessions == Some(true);
    let is_scoped = is_for_new_application
        || state.application(&application).is_some()
        || old.is_some_and(ApiKey::is_application_scoped);
    require(
        !(is_scoped && scopes.has_admin()),
        "the API key of a registered application cannot have admin scopes; specify a different application",
    )?;
    require(
        !(own_sessions && scopes.has_admin()),
        "own_sessions cannot be combined with admin scopes; remove one or the other",
    )?;
    require(
        !(is_scoped && wanted.all_applications == Some(true)),
        "all_applications cannot be combined with a registered application, which defaults to the key's name",
    )?;
    // A key that is named after its application introduces that application. So does a key for
    // its own sessions, until there is a registered application that it could be a typo for.
    // An OAuth client names the default audience to introspect sessions without an application.
    let is_known = is_scoped
        || old.is_some()
        || application == name
        || (state.cluster()).is_some_and(|cluster| cluster.default_audience == application)
        || own_sessions && !state.has_applications()
        || known.contains(&application);
    let mut registered = DeclaredApplication::names(state);
    registered.sort();
    if !is_known {
        let choices = if registered.is_empty() {
            known
        } else {
            &registered
        };
        let remedy = "To add it, run `curfew applications add`";
        return Err(problems::unknown_application(choices, remedy));
    }
    let old_bits = old.map_or(0, |old| old.scopes);
    let keeps_audiences = old_bits & (OWN_SESSIONS | OWN_AUDIENCES) == OWN_SESSIONS;
    let has_own_audiences = own_sessions && !is_scoped && !keeps_audiences;
    let bit = |is_set, bit| if is_set { bit } else { 0 };
    let mut bits = scopes.bits()
        | bit(is_scoped, APPLICATION_SCOPED | OWN_SESSIONS)
        | bit(own_sessions, OWN_SESSIONS)
        | bit(has_own_audiences, OWN_AUDIENCES)
        | bit(wanted.new_key_at_login == Some(true), NEW_KEY_AT_LOGIN);
    if reaches_all_applications(bits) {
        let had = |scope| session_scopes(old_bits).any(|had| had == scope);
        let is_widened = !session_scopes(bits).all(had);
        let restriction = if scopes.has_admin() || old.is_some() || registered.is_empty() {
            "Set own_sessions to true (--own-sessions)".to_owned()
        } else {
            format!(
                "Set application (--application) to one of {}",
                problems::list_names(&registered)
            )
        };
        require(
            (wanted.all_applications)
                .unwrap_or(!is_widened || registered.is_empty() || plan.is_undoing),
            &format!(
                "this API key would reach the sessions of every application. {restriction}, or set all_applications to true (--all-applications)"
            ),
        )?;
        let is_requested = is_widened && wanted.all_applications.is_some();
        bits |= bit(is_requested, ALL_APPLICATIONS) | (old_bits & ALL_APPLICATIONS);
    }
    Ok(CreateApiKey {
        id: old.map_or_else(|| ApiKeyId(plan.context.random_id()), |old| old.id),
        name: name.to_owned(),
        application,
        scopes: bits,
        hash: SecretHash([0; 32]),
        expires_at: wanted.expires_at.flatten().map(|DateTime(at)| at),
        created_by: plan.context.caller.name().to_owned(),
    })
}

/// Returns whether a key with these bits can act on the sessions of every application, as far as
/// its `sessions` scopes allow.
pub(super) fn reaches_all_applications(bits: u32) -> bool {
    session_scopes(bits).next().is_some()
}

/// Returns the `sessions` scopes that a key with these bits has in other applications.
fn session_scopes(bits: u32) -> impl Iterator<Item = ApiScope> {
    let applies = move |scope: &ApiScope| {
        bits & OWN_SESSIONS == 0 && ApiScopes::from_bits(bits).contains(*scope)
    };
    SESSION_SCOPES.into_iter().filter(applies)
}

pub(super) fn validate_name(field: &str, text: &str) -> Result<(), Problem> {
    require(
        !contains_credential(text),
        &format!(
            "{field} contains a credential, and names appear in logs; choose a different name"
        ),
    )?;
    check_name(field, text).map_err(|error| Problem::invalid_field(error.to_string()))
}

fn parse_scopes(names: &[String]) -> Result<ApiScopes, Problem> {
    check_count("scopes", names.len(), SCOPES_MAX)?;
    let choices = ApiScopes::ALL.names().join(", ");
    let detail = format!("scopes must include at least one of {choices}");
    require(!names.is_empty(), &detail)?;
    names.iter().try_fold(ApiScopes::NONE, |scopes, name| {
        let scope = ApiScope::from_name(name).ok_or_else(|| {
            let name = sanitize_name(name);
            Problem::invalid_field(format!(
                "scopes: {name} is not a scope; choose from {choices}"
            ))
        });
        Ok(scopes.with(scope?))
    })
}

fn check_overlap(seconds: u64) -> Result<(), Problem> {
    let max = API_KEY_OVERLAP_MAX_MS / 1000;
    let detail = format!("overlap_seconds must be at most {max}");
    require(seconds <= max, &detail)
}

pub(super) fn too_many_secrets(alternative: &str) -> Problem {
    let detail = format!(
        "{PREVIOUS_SECRETS_MAX} replaced secrets are still valid, which is the limit; wait for one to expire{alternative}"
    );
    Problem::new(Kind::Conflict, detail)
}
