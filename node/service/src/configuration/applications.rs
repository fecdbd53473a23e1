//! Plans the changes to applications, and to the settings for their stored sessions.

use super::api_keys::{build_new, validate_name};
use super::declaration::{DeclaredApiKey, DeclaredApplication, FieldsRequest, NonSessionKeysView};
use super::draft::{Current, DISABLED, Fields, Method, Object, Plan, require, require_unchanged};
use crate::console;
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use curfew_model::command::{AddApplication, Declare, Rejection, SetFields, SetKeyRules, Step};
use curfew_model::domain::{ApiKey, NonSessionPatterns, ROOT_KEY_NAME, check_name};
use curfew_state::State;
use curfew_values::check_path;

/// The scopes of an application's first API key, which cover both its server and its verifiers.
pub const APPLICATION_SCOPES: [ApiScope; 4] = [
    ApiScope::SessionsRead,
    ApiScope::SessionsWrite,
    ApiScope::SessionsRevoke,
    ApiScope::RevocationsRead,
];
/// Verifiers accept the `curfew` audience by default, and the other one belongs to the console.
const RESERVED_AUDIENCES: [&str; 2] = ["curfew", console::AUDIENCE];
const AUDIENCE_MAX_BYTES: usize = 255;
/// Maximum number of paths per list.
const PATHS_MAX: usize = 16;
/// Patterns are limited in number and size, because every command matches its key against them.
const PATTERNS_MAX: usize = 32;
const PATTERN_MAX_BYTES: usize = 128;
/// Maximum quota for non-session keys, which every node holds in memory.
const QUOTA_MAX_BYTES: u64 = 16 << 30;

impl Object for DeclaredApplication {
    const TABLE: &'static str = "applications";

    fn names(state: &State) -> Vec<String> {
        let applications = state.applications();
        Vec::from_iter(applications.map(|application| application.name.clone()))
    }

    fn read(Current { state, .. }: &Current, name: &str) -> Option<Self> {
        let application = state.application(name)?;
        let first = (state.applications()).find(|other| other.users == application.users);
        Some(Self {
            audience: Some(application.audience.clone()),
            shares_users_with: (first.map(|first| first.name.clone()))
                .filter(|first| first != name),
            ..Self::default()
        })
    }

    fn defaults(_: &Current, name: &str) -> Self {
        Self {
            audience: Some(name.to_owned()),
            ..Self::default()
        }
    }

    /// The other fields belong to its key and to its field settings.
    fn fields(&self) -> Fields {
        let fields = [
            ("audience", &self.audience),
            ("shares_users_with", &self.shares_users_with),
        ];
        let set =
            |(field, value): (&str, &Option<String>)| Some((field.into(), value.clone()?.into()));
        fields.into_iter().filter_map(set).collect()
    }

    fn change(plan: &mut Plan, name: &str, declared: &Self, wanted: Self) -> Result<(), Problem> {
        let audience = wanted.audience.unwrap_or_default();
        validate(name, &audience)?;
        let state = &plan.draft.state;
        let Some(old) = state.application(name) else {
            return create(plan, name, declared, audience);
        };
        if plan.method == Method::Create {
            return Err(problems::from_rejection(Rejection::ApplicationExists));
        }
        require_unchanged("audience", old.audience == audience)?;
        let is_same_group = match &wanted.shares_users_with {
            Some(other) => (state.application(other)).is_some_and(|other| other.users == old.users),
            None => {
                Self::read(&plan.draft, name).is_some_and(|old| old.shares_users_with.is_none())
            }
        };
        require_unchanged("shares_users_with", is_same_group)
    }
}

/// Plans an application, its key, and its field settings. `has_key_entry` is whether the request
/// also declares the API key with its name.
pub(super) fn declare(
    plan: &mut Plan,
    name: &str,
    declared: &DeclaredApplication,
    has_key_entry: bool,
) -> Result<(), Problem> {
    let state = &plan.draft.state;
    let is_new = state.application(name).is_none();
    let key = state.api_key_by_name(name).cloned();
    let sets_key = is_new
        || declared.key.is_some()
        || declared.new_key_at_login.is_some()
        || declared.overlap_seconds.is_some();
    let has_own_key = key.as_ref().is_some_and(|key| belongs_to(key, name));
    let detail = format!("api_keys.{name} declares the same key; remove one of them");
    require(!(sets_key && has_key_entry), &detail)?;
    if sets_key && key.is_some() && !has_own_key && plan.is_declaration() {
        let detail = "an API key with this name doesn't belong to the application; revoke it, or choose a different name";
        return Err(Problem::new(Kind::Conflict, detail));
    }
    plan.declare(name, declared)?;
    let implies_key = has_own_key && !has_key_entry;
    if !sets_key && implies_key && DeclaredApiKey::is_disabled(&plan.draft.state, name) {
        // An export has such an entry, and must match the cluster.
        plan.warn(&format!("key: {DISABLED}"));
    } else if !is_new && (sets_key || implies_key) {
        let mut key = declared_key(declared);
        if let Some(old) = DeclaredApiKey::read(&plan.draft, name).filter(|_| !sets_key) {
            key.scopes = old.scopes;
        }
        plan.declare(name, &key)?;
    }
    match plan.draft.state.application(name) {
        Some(_) => plan.declare(name, &declared.fields.clone().unwrap_or_default()),
        None => Ok(()),
    }
}

fn create(
    plan: &mut Plan,
    name: &str,
    declared: &DeclaredApplication,
    audience: String,
) -> Result<(), Problem> {
    let key_name = unique_key_name(&plan.draft.state, name);
    let key = declared_key(declared);
    plan.declare_with(&key_name, &key, |plan, mut wanted| {
        wanted.application = Some(name.to_owned());
        let Some(api_key) = build_new(plan, &key_name, &key, wanted, true)? else {
            return Ok(());
        };
        let add = AddApplication {
            api_key,
            audience,
            shares_users_with: declared.shares_users_with.clone(),
        };
        plan.push(match declared.key {
            Some(_) => Step::Declare(Declare::Application(add)),
            None => Step::AddApplication(add),
        })
    })?;
    let state = &plan.draft.state;
    let mut group = DeclaredApplication::names(state);
    group.retain(|other| other != name && state.in_same_user_group(other, name));
    if !group.is_empty() {
        plan.warn(&format!(
            "shares_users_with: its keys can revoke the users of {0} and see their logouts, and the keys of {0} can do the same to its users. This cannot be undone",
            problems::list_names(&group)
        ));
    }
    Ok(())
}

fn declared_key(application: &DeclaredApplication) -> DeclaredApiKey {
    DeclaredApiKey {
        key: application.key.clone(),
        overlap_seconds: application.overlap_seconds,
        scopes: APPLICATION_SCOPES
            .map(|scope| scope.name().to_owned())
            .into(),
        new_key_at_login: application.new_key_at_login,
        ..DeclaredApiKey::default()
    }
}

pub(super) fn belongs_to(key: &ApiKey, application: &str) -> bool {
    key.is_application_scoped() && key.application == application
}

/// Returns the application's name, with a numeric suffix if an API key already has that name.
fn unique_key_name(state: &State, application: &str) -> String {
    // Leave space for the suffix, because key names are limited to 64 bytes.
    let stem = &application[..application.floor_char_boundary(56)];
    let numbered = (2..).map(|number| format!("{stem}-{number}"));
    let mut names = std::iter::once(application.to_owned()).chain(numbered);
    (names.find(|name| !state.has_api_key_named(name))).unwrap_or_default()
}

fn validate(name: &str, audience: &str) -> Result<(), Problem> {
    validate_name("name", name)?;
    // The root key creates sessions under its own name, and `.` and `..` can't be used in a URL
    // path.
    let detail = format!("name must not be {name}; choose a different name");
    require(![ROOT_KEY_NAME, ".", ".."].contains(&name), &detail)?;
    require(
        name.trim() == name,
        "name begins or ends with whitespace; remove it",
    )?;
    // The audience must be valid in the `Curfew-Audience` header.
    require(
        (1..=AUDIENCE_MAX_BYTES).contains(&audience.len())
            && audience.bytes().all(|byte| byte.is_ascii_graphic()),
        &format!(
            "audience, which defaults to the name, must be 1 to {AUDIENCE_MAX_BYTES} visible ASCII characters; set a different audience"
        ),
    )?;
    if RESERVED_AUDIENCES.contains(&audience) {
        Err(problems::audience_taken())
    } else {
        Ok(())
    }
}

impl Object for FieldsRequest {
    const TABLE: &'static str = "applications";
    const PREFIX: &'static str = "fields.";

    fn read(current: &Current, name: &str) -> Option<Self> {
        Some(Self::from_state(&current.state, name))
    }

    /// No application has the empty name.
    fn defaults(current: &Current, _: &str) -> Self {
        Self::from_state(&current.state, "")
    }

    fn change(plan: &mut Plan, name: &str, declared: &Self, new: Self) -> Result<(), Problem> {
        fn changed<T: PartialEq>(new: Option<T>, old: Option<T>) -> Option<T> {
            new.filter(|new| Some(new) != old.as_ref())
        }
        require(new.dry_run.is_none(), "fields.dry_run is not a setting")?;
        let old = Self::from_state(&plan.draft.state, name);
        let plain = changed(new.plain, old.plain)
            .or(declared.plain.clone().filter(|_| !plan.is_declaration()));
        let is_quarantine_removed = new.quarantine_ms.is_none() && old.quarantine_ms.is_some();
        let can_reset_quarantine = plan.draft.state.drops_only_on_evidence();
        let mut set = SetFields {
            application: name.to_owned(),
            user: changed(new.user, old.user),
            browser: changed(new.browser, old.browser),
            address: changed(new.address, old.address),
            keys: SetKeyRules {
                non_session: plain.map(validate_patterns).transpose()?,
                revoke_logins: false,
                plain_quota_bytes: changed(new.plain_quota_bytes, old.plain_quota_bytes),
                resets_new_key_at_login: new.new_key_at_login.is_none()
                    && old.new_key_at_login.is_some(),
                new_key_at_login: changed(new.new_key_at_login, old.new_key_at_login),
                resets_quarantine: is_quarantine_removed && can_reset_quarantine,
                quarantine_ms: changed(new.quarantine_ms, old.quarantine_ms),
                has_no_logins: changed(new.no_logins, old.no_logins),
                tag_fields: changed(new.tag, old.tag),
            },
        };
        check_paths("user", set.user.as_deref().unwrap_or_default())?;
        check_paths("browser", set.browser.as_deref().unwrap_or_default())?;
        check_paths("address", set.address.as_deref().unwrap_or_default())?;
        let tags = set.keys.tag_fields.as_deref().unwrap_or_default();
        check_paths("tag", &tag_paths(tags)?)?;
        let detail = format!("plain_quota_bytes must be at most {QUOTA_MAX_BYTES}");
        require(set.keys.plain_quota_bytes <= Some(QUOTA_MAX_BYTES), &detail)?;
        let max = Self::QUARANTINE_MAX_MS;
        let detail = format!("quarantine_ms must be at most {max}, which is 10 minutes");
        require(set.keys.quarantine_ms <= Some(max), &detail)?;
        // An edit without changes still makes the leader reindex the sessions.
        let has_paths = set.user.is_some() || set.browser.is_some() || set.address.is_some();
        if !has_paths && set.keys == SetKeyRules::default() && plan.method != Method::Edit {
            return Ok(());
        }
        set.keys.revoke_logins = new.end_logins == Some(true);
        plan.push(Step::SetFields(set))
    }
}

impl FieldsRequest {
    fn from_state(state: &State, name: &str) -> Self {
        let store = state.application_store(name).cloned().unwrap_or_default();
        Self {
            user: Some(store.fields.user.clone()),
            browser: Some(store.fields.browser.clone()),
            address: Some(store.fields.address.clone()),
            tag: Some(store.fields.tag.clone()),
            plain: Some((&store.non_session_patterns).into()),
            plain_quota_bytes: Some(state.non_session_quota(name)),
            new_key_at_login: store.new_key_at_login,
            quarantine_ms: state.configured_quarantine_ms(name),
            no_logins: Some(store.has_no_logins),
            ..Self::default()
        }
    }
}

fn validate_patterns(plain: NonSessionKeysView) -> Result<NonSessionPatterns, Problem> {
    let (patterns, exceptions) = (plain.patterns, plain.exceptions);
    require(
        patterns.len().max(exceptions.len()) <= PATTERNS_MAX,
        &format!(
            "plain can have at most {PATTERNS_MAX} patterns and the same number of exceptions"
        ),
    )?;
    require(
        (patterns.iter().chain(&exceptions))
            .all(|pattern| is_plain_text(pattern, PATTERN_MAX_BYTES)),
        &format!(
            "a pattern must be 1 to {PATTERN_MAX_BYTES} bytes, without control characters or leading or trailing spaces"
        ),
    )?;
    let matches_all = |pattern: &String| pattern.bytes().all(|byte| byte == b'*');
    require(
        !exceptions.is_empty() || !patterns.iter().any(matches_all),
        "the pattern * leaves no keys for sessions; add the session keys as an exception",
    )?;
    Ok(NonSessionPatterns {
        patterns,
        exceptions,
    })
}

pub(super) fn is_plain_text(text: &str, max_bytes: usize) -> bool {
    (1..=max_bytes).contains(&text.len()) && text.trim() == text && !text.contains(char::is_control)
}

fn tag_paths(fields: &[String]) -> Result<Vec<String>, Problem> {
    let path = |field: &String| match field.split_once('=') {
        Some((name, path)) if check_name("tag", name).is_ok() => Ok(path.to_owned()),
        _ => Err(Problem::invalid_field(
            "tag: each entry must have the form NAME=PATH, such as org=passport.user.orgId",
        )),
    };
    fields.iter().map(path).collect()
}

pub(super) fn check_paths(field: &str, paths: &[String]) -> Result<(), Problem> {
    let detail = format!("{field} can have at most {PATHS_MAX} paths");
    require(paths.len() <= PATHS_MAX, &detail)?;
    paths.iter().try_for_each(|path| {
        check_path(path).map_err(|error| Problem::invalid_field(format!("{field}: {error}")))
    })
}
