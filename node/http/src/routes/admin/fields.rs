//! Shows the fields that the stored sessions of an application have, and sets which of them name the
//! user and the device.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position;
use crate::routes::sessions::store_report::StoreReport;
use actix_web::HttpResponse;
use curfew_base::clock::wait::{self, Deadline};
use curfew_core::command::{Command, SetFields};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use curfew_values::check_path;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The most paths in one list.
const PATHS_MAX: usize = 16;
/// How long the response to a change waits for the leader to read the sessions again.
const WALK_WAIT_MAX: Duration = Duration::from_secs(2);
const WALK_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Lists of at most 16 paths each. A missing list stays as it is.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldsRequest {
    /// Where the values have the id of the user.
    pub user: Option<Vec<String>>,
    /// Where they have the `User-Agent` of the browser.
    pub browser: Option<Vec<String>>,
    /// Where they have its IP address.
    pub address: Option<Vec<String>>,
}

/// The fields of an application.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldsShape {
    /// Where its values have the id of the user. If empty, `default_user` counts.
    pub user: Vec<String>,
    /// Where they have the `User-Agent` of the browser.
    pub browser: Vec<String>,
    /// Where they have its IP address.
    pub address: Vec<String>,
    /// `redis.user_fields` of the node that answers.
    pub default_user: Vec<String>,
    /// What Curfew sees in its sessions.
    pub stored: StoreReport,
    /// How many sessions were read for `names`, at most 10,000.
    pub sampled: u64,
    /// The fields in these sessions, the most frequent first.
    pub names: Vec<FieldName>,
    /// `true`: the sessions have more than the 200 paths that `names` shows.
    pub has_more_names: bool,
    /// The fields that look like the user and the device.
    pub proposed: ProposedFields,
}

/// A field. A name that looks like data is shown as `*`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldName {
    pub path: String,
    /// How many of the sampled sessions have it.
    pub sessions: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProposedFields {
    pub user: Vec<String>,
    pub browser: Option<String>,
    pub address: Option<String>,
}

/// `GET /admin/v1/applications/{application}/fields`
pub(crate) async fn show(call: Call) -> HandlerResult {
    ReadConsistency::PreferStrict.ready(call.service()).await?;
    let application = known_application(&call)?;
    Ok(HttpResponse::Ok().json(shape(&call, &application).await?))
}

/// `POST /admin/v1/applications/{application}/fields`
pub(crate) struct ChangeFields(SetFields);

impl WriteRequest for ChangeFields {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let FieldsRequest {
            user,
            browser,
            address,
        } = call.body().await?.read()?;
        for (member, paths) in [
            ("user", &user),
            ("browser", &browser),
            ("address", &address),
        ] {
            check_paths(member, paths.as_deref().unwrap_or_default())?;
        }
        let application = call.part("application")?;
        call.selects(Some(format!("application {application}")), None);
        Ok(Self(SetFields {
            application,
            user,
            browser,
            address,
        }))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        call.service().catch_up().await?;
        known_application(call)?;
        Ok(call
            .service()
            .write(Command::SetFields(self.0.clone()), None)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let deadline = Deadline::after(WALK_WAIT_MAX);
        while call.service().state().walk().is_some() && !deadline.has_passed() {
            wait::sleep(WALK_CHECK_INTERVAL).await;
        }
        let mut response = HttpResponse::Ok().json(shape(call, &self.0.application).await?);
        position::put(&mut response, position::at(&call.shared, written.index)?);
        Ok(response)
    }
}

pub(super) fn check_paths(member: &str, paths: &[String]) -> Result<(), Problem> {
    if paths.len() > PATHS_MAX {
        return Err(Problem::field(format!(
            "{member} may have at most {PATHS_MAX} paths"
        )));
    }
    let check = |path: &String| {
        check_path(path).map_err(|error| Problem::field(format!("{member}: {error}")))
    };
    paths.iter().try_for_each(check)
}

/// The application in the address.
fn known_application(call: &Call) -> Result<String, Problem> {
    let name = call.part("application")?;
    must_know_application(call, &name).map(|()| name)
}

/// It need not be an added one: older API keys name theirs too.
pub(super) fn must_know_application(call: &Call, name: &str) -> Result<(), Problem> {
    let state = call.service().state();
    let has_key = || {
        state
            .api_keys_after(None, usize::MAX)
            .iter()
            .any(|key| key.application == name)
    };
    if state.stored_counts().contains_key(name) || state.application(name).is_some() || has_key() {
        return Ok(());
    }
    let detail =
        "no application has this name; `curfew api-keys list` shows those that have an API key";
    Err(Problem::new(Kind::UnknownApplication, detail))
}

async fn shape(call: &Call, application: &str) -> Result<FieldsShape, Problem> {
    let surveyed = call.service().survey(application).await?;
    let state = call.service().state();
    let fields = state
        .store_of(application)
        .map(|it| it.fields.clone())
        .unwrap_or_default();
    let names = surveyed.fields.into_iter().map(|field| FieldName {
        path: field.path,
        sessions: field.sessions,
    });
    Ok(FieldsShape {
        user: fields.user,
        browser: fields.browser,
        address: fields.address,
        default_user: call.shared.user_fields.to_vec(),
        stored: StoreReport::new(&state, application),
        sampled: surveyed.sessions,
        names: names.collect(),
        has_more_names: surveyed.has_more_fields,
        proposed: ProposedFields {
            user: surveyed.user_fields,
            browser: surveyed.browser_field,
            address: surveyed.address_field,
        },
    })
}
