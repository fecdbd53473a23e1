//! Surveys the keys and fields of an application's stored sessions.

use crate::handle::decrypt_session_key;
use crate::key_conversion::decrypt_non_session_key;
use crate::value_reader::value_reader;
use curfew_model::domain::Session;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Access;
use curfew_service::error::{Problem, problems};
use curfew_service::provider::link::{UnlinkedToken, find_unlinked_token};
use curfew_service::scope::ApiScope;
use curfew_service::service::Service;
use curfew_state::SessionData;
use curfew_values::{Survey, SurveyReport, extract_items, extract_text, inspect, looks_encrypted};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::slice;

/// Approximate sample size. Larger sets are sampled at a fixed stride.
const SAMPLE_MAX: u64 = 10_000;
/// Maximum unlinked sessions to search for ID tokens.
const UNLINKED_READ_MAX: u64 = 1_000;
const UNLINKED_KINDS_MAX: usize = 4;

/// Maximum logins whose user IDs are examined.
const USERS_READ_MAX: usize = 200;
const EXAMPLE_USERS_MAX: usize = 3;

/// What the user IDs in an application's stored sessions look like.
#[derive(Default)]
pub struct UserSample {
    /// A few of the IDs. Empty if the caller may not read the application's sessions.
    pub examples: Vec<String>,
    /// Whether some IDs look like ciphertext, and none of those has a second session.
    pub is_encrypted: bool,
}

/// Examines the user IDs of the application's oldest logins.
pub async fn sample_users(call: ServiceCall<'_>, application: &str) -> Result<UserSample, Problem> {
    let (service, name) = (call.service.clone(), application.to_owned());
    let sample = tokio::task::spawn_blocking(move || examine_users(&service, &name)).await;
    let mut sample = sample.map_err(|_| problems::unexpected_outcome("survey"))?;
    if !call.caller.scopes.contains(ApiScope::SessionsRead)
        || !call.caller.can_access(Access::Sessions, application, &[])
    {
        sample.examples.clear();
    }
    Ok(sample)
}

/// Reports key patterns, field names, and the fields that appear to identify the user and
/// device.
pub async fn report(call: ServiceCall<'_>, application: &str) -> Result<SurveyReport, Problem> {
    let survey = sample(call, application, Survey::default(), |survey, key, data| {
        survey.add(key, &data.data.0, data.ttl_ms.is_some());
        ControlFlow::Continue(())
    });
    let mut survey = survey.await?;
    let (service, name) = (call.service.clone(), application.to_owned());
    let finish = move || {
        let reader = value_reader(&service, &service.cluster.view().read(), &name);
        visit_non_session_sample(&service, &name, |key, value| {
            if !reader.is_non_session_key(key) {
                survey.add(key, value, false);
            }
        });
        survey.finish()
    };
    let report = tokio::task::spawn_blocking(finish).await;
    report.map_err(|_| problems::unexpected_outcome("survey"))
}

/// Returns the application's configured field paths that match nothing in a sample of its
/// sessions.
pub async fn unmatched_paths(
    call: ServiceCall<'_>,
    application: &str,
) -> Result<Vec<String>, Problem> {
    let store = call.state().application_store(application).cloned();
    let fields = store.map(|store| store.fields.clone()).unwrap_or_default();
    let tag_paths = fields.tag.iter().filter_map(|field| field.split_once('='));
    let tag_paths = tag_paths.map(|(_, path)| path.to_owned()).collect();
    let paths = [fields.user, fields.browser, fields.address, tag_paths].concat();
    let counts = call.state().application_stored_counts(application);
    let is_logged_out = counts.with_user == 0 && call.state().has_visible_users(application);
    if paths.is_empty() || counts.sessions == 0 || is_logged_out {
        return Ok(Vec::new());
    }
    let unmatched = sample(call, application, paths, |paths, key, data| {
        paths.retain(|path| {
            extract_text(key, &data.data.0, slice::from_ref(path)).is_none()
                && extract_items(key, &data.data.0, path).is_none_or(|items| items.is_empty())
        });
        if paths.is_empty() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    unmatched.await
}

/// Returns the kinds of ID tokens found in a sample of unlinked sessions.
pub async fn unlinked_tokens(
    call: ServiceCall<'_>,
    application: &str,
) -> Result<Vec<UnlinkedToken>, Problem> {
    let search = (call.service.clone(), 0, BTreeSet::new());
    let search = sample(
        call,
        application,
        search,
        |(service, scanned, tokens), key, data| {
            if service.cluster.view().read().link(data.rev).is_none() {
                *scanned += 1;
                tokens.extend(find_unlinked_token(key, &data.data.0));
            }
            if *scanned == UNLINKED_READ_MAX || tokens.len() == UNLINKED_KINDS_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        },
    );
    Ok(search.await?.2.into_iter().collect())
}

/// Counts sampled non-session values that contain a known framework's login. Ignores the
/// application's field paths, which may also match its other records.
pub async fn count_non_session_logins(
    call: ServiceCall<'_>,
    application: &str,
) -> Result<u64, Problem> {
    let service = call.service.clone();
    let application = application.to_owned();
    let count = move || {
        let mut logins = 0;
        visit_non_session_sample(&service, &application, |key, value| {
            logins += u64::from(inspect(key, value, &[]).user.is_some());
        });
        logins
    };
    let result = tokio::task::spawn_blocking(count).await;
    result.map_err(|_| problems::unexpected_outcome("survey"))
}

/// Calls `visit` on a blocking thread with the key and data of each sampled session.
async fn sample<T: Send + 'static>(
    call: ServiceCall<'_>,
    application: &str,
    mut result: T,
    visit: fn(&mut T, &[u8], &SessionData) -> ControlFlow<()>,
) -> Result<T, Problem> {
    let service = call.service.clone();
    let application = application.to_owned();
    let sample = move || {
        let _ = visit_sample(&service, &application, |key, data| {
            visit(&mut result, key, data)
        });
        result
    };
    let outcome = tokio::task::spawn_blocking(sample).await;
    outcome.map_err(|_| problems::unexpected_outcome("survey"))
}

/// Calls `visit` with the key and the value of the application's first non-session values.
fn visit_non_session_sample(
    service: &Service,
    application: &str,
    mut visit: impl FnMut(&[u8], &[u8]),
) {
    let (mut next, mut scanned) = (Some(0), 0);
    while let Some(from) = next.filter(|_| scanned < SAMPLE_MAX) {
        let now = service.cluster.now();
        let values;
        (values, next) = (service.cluster.view().read()).scan_non_session_values(
            application,
            now,
            from,
            usize::MAX,
        );
        for value in values {
            visit(
                &decrypt_non_session_key(service, &value).unwrap_or_default(),
                &value.content.value.0,
            );
            scanned += 1;
        }
    }
}

fn examine_users(service: &Service, application: &str) -> UserSample {
    let (view, now) = (service.cluster.view(), service.cluster.now());
    let total = view.read().application_stored_counts(application).with_user;
    let limit = USERS_READ_MAX.min(usize::try_from(total).unwrap_or(usize::MAX));
    let is_login =
        |session: &Session| session.client_id == application && session.user_id.is_some();
    let (mut users, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next.filter(|_| users.len() < limit) {
        let page;
        (page, next) = (view.read()).stored_sessions_page(is_login, now, from, limit - users.len());
        users.extend(page.iter().map(|(session, _)| session.user().to_owned()));
    }
    let users: BTreeSet<_> = users.into_iter().collect();
    let repeats = |user: &&String| {
        view.read()
            .list_user_sessions(user, true, now, None, 2)
            .len()
            > 1
    };
    let encoded: Vec<_> = users.iter().filter(|user| looks_encrypted(user)).collect();
    UserSample {
        is_encrypted: !encoded.is_empty() && !encoded.iter().any(repeats),
        examples: users.into_iter().take(EXAMPLE_USERS_MAX).collect(),
    }
}

fn visit_sample(
    service: &Service,
    application: &str,
    mut visit: impl FnMut(&[u8], &SessionData) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let view = service.cluster.view();
    let seen = Cell::new(0_u64);
    let total = view.read().application_stored_counts(application).sessions;
    let stride = total.div_ceil(SAMPLE_MAX).max(1);
    let is_sampled = |session: &Session| {
        session.client_id == application && seen.replace(seen.get() + 1).is_multiple_of(stride)
    };
    let mut next = Some(0);
    while let Some(from) = next {
        let now = service.cluster.now();
        let page;
        (page, next) = view
            .read()
            .stored_sessions_page(is_sampled, now, from, usize::MAX);
        for (session, data) in &page {
            visit(
                &decrypt_session_key(service, session, data).unwrap_or_default(),
                data,
            )?;
        }
    }
    ControlFlow::Continue(())
}
