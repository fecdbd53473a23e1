//! Checks a plan against the stored sessions and the network, and proposes it.

use super::declaration::{DeclarationResult, DeclaredProvider, DeclaredWebhook, FieldsRequest};
use super::draft::{Context, Current, Plan};
use super::plan::{Change, plan};
use super::providers::discover;
use super::settings::{DeclaredPolicy, Settings};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::service::ConversionCounts;
use crate::write::AppliedWrite;
use curfew_model::command::{
    ChangeWebhook, Command, Declare, NewWebhook, Outcome, Rejection, Selector, SetFields, Step,
    WebhookChange,
};
use curfew_model::domain::Provider;
use curfew_platform::random;
use curfew_state::State;
use serde_json::json;

/// Maximum attempts at a change that conflicts with changes through other nodes.
const ATTEMPTS_MAX: usize = 64;

/// The results of slow checks. Later attempts reuse them, so that they are quick enough to succeed
/// while other requests keep changing the configuration.
#[derive(Default)]
struct Inspections {
    providers: Vec<(Provider, (Provider, bool))>,
    urls: Vec<(String, ())>,
    conversions: Vec<(SetFields, ConversionCounts)>,
    shortened_sessions: Option<u64>,
}

/// Runs `check` unless `results` already has its result for this input.
async fn once<K: PartialEq + Clone, V: Clone>(
    results: &mut Vec<(K, V)>,
    input: &K,
    check: impl Future<Output = Result<V, Problem>>,
) -> Result<V, Problem> {
    if let Some((_, result)) = results.iter().find(|(known, _)| known == input) {
        return Ok(result.clone());
    }
    let result = check.await?;
    results.push((input.clone(), result.clone()));
    Ok(result)
}

/// A change that was made, or that a dry run would make.
pub struct Configured {
    pub result: DeclarationResult,
    /// The configuration after the change, because this node may not have applied it yet.
    pub state: State,
    /// The settings before and after the change.
    pub settings: [Settings; 2],
    /// How new patterns affect the stored keys.
    pub conversions: ConversionCounts,
}

impl ServiceCall<'_> {
    /// Plans a change with the caller's permissions, and makes it unless this is a dry run.
    pub async fn configure(
        self,
        change: &Change,
        is_dry_run: bool,
    ) -> Result<(AppliedWrite, Configured), Problem> {
        let (mut turn, mut inspections) = (None, Inspections::default());
        for _ in 0..ATTEMPTS_MAX {
            let attempt = self.attempt(change, is_dry_run, &mut inspections);
            if let Some(done) = Box::pin(attempt).await? {
                return Ok(done);
            }
            if turn.is_none() {
                turn = Some(self.service.configuration_retries.lock().await);
            }
            self.catch_up().await?;
        }
        let detail = "other requests changed the configuration at the same time, so this change was not applied. Retry";
        Err(Problem::new(Kind::Overloaded, detail).mark_final())
    }

    /// Returns `None` if the configuration changed after it was read.
    async fn attempt(
        self,
        change: &Change,
        is_dry_run: bool,
        inspections: &mut Inspections,
    ) -> Result<Option<(AppliedWrite, Configured)>, Problem> {
        let known_applications = self.known_applications();
        let (version, current) = {
            let state = self.state();
            state.cluster().ok_or_else(problems::not_formed)?;
            let current = Current {
                state: state.configuration_draft(),
                settings: Settings::from(&*state),
                known_applications,
            };
            (state.configuration_version(), current)
        };
        // The copy may already contain an earlier attempt with the caller's idempotency key.
        if self.find_previous_write()?.is_some() {
            return Err(problems::already_applied());
        }
        if let Change::RemoveApplication(name) = change
            && current.state.application(name).is_some()
        {
            self.require_no_sessions(name)?;
        }
        let context = Context {
            caller: self.caller,
            now: self.now(),
            secrets: &self.service.secrets,
            timing: &self.service.timing,
            random: random::token_bytes,
            is_dry_run,
        };
        let old = current.settings.clone();
        let mut plan = plan(current, change, context)?;
        plan.command.version = version;
        let inspected = self.inspect(&mut plan, &old, inspections).await;
        let conversions = inspected.map_err(|problem| plan.locate_problem(problem))?;
        self.record_plan(&plan);
        let is_empty = plan.command.settings.is_none() && plan.command.steps.is_empty();
        let write = if is_dry_run || is_empty {
            AppliedWrite::at_index(plan.draft.state.last_applied())
        } else {
            // Contacting a provider may have taken a while.
            self.revalidate_caller()?;
            let command = Command::Configure(Box::new(plan.command));
            match self.propose(command, plan.secret.as_ref()).await {
                Err(problem) if problem.kind() == Kind::UnknownApiKey => return Ok(None),
                Ok(applied) if is_outdated(&applied.outcome) => return Ok(None),
                applied => AppliedWrite::from_applied(applied?)?.with_secret(plan.secret),
            }
        };
        let configured = Configured {
            result: plan.result,
            state: plan.draft.state,
            settings: [old, plan.draft.settings],
            conversions,
        };
        Ok(Some((write, configured)))
    }

    /// Makes the plan the target of the call's audit record.
    fn record_plan(self, plan: &Plan) {
        let mut lines = Vec::new();
        for (object, changes) in &plan.result.changes {
            lines.extend(changes.iter().map(|change| format!("{object}: {change}")));
        }
        if lines.is_empty() && plan.is_declaration() {
            self.audit.discard();
        }
        for step in &plan.command.steps {
            let key = match step {
                Step::CreateApiKey(key) | Step::Declare(Declare::ApiKey(key)) => key,
                Step::AddApplication(add) | Step::Declare(Declare::Application(add)) => {
                    &add.api_key
                }
                _ => continue,
            };
            lines.push(format!("key_id {} ({})", key.id, key.name));
        }
        if let Some(owner) = &plan.owners.name {
            lines.push(format!("owner: {}", json!(owner)));
        }
        lines.extend(plan.context.is_dry_run.then(|| "(dry run)".to_owned()));
        self.audit.set_target_lines(lines.into_iter());
    }

    /// Does what a plan can't do without I/O. Only the objects that change are checked, so an
    /// unreachable provider doesn't block the other entries of a file.
    async fn inspect(
        self,
        plan: &mut Plan<'_>,
        old: &Settings,
        inspections: &mut Inspections,
    ) -> Result<ConversionCounts, Problem> {
        plan.begin::<DeclaredPolicy>("");
        self.predict_consequences(plan, &old.policy, &mut inspections.shortened_sessions)
            .await;
        if let Some(settings) = &mut plan.command.settings
            && settings.policy.policy.jwt_alg != old.policy.jwt_alg
            && !plan.context.is_dry_run
        {
            let actors = &self.service.actors;
            let next = actors.generate_next_key_with_alg(settings.policy.policy.jwt_alg);
            settings.policy.next = Some(next.await?.key);
        }
        let (outbound, is_review) = (&self.service.outbound, plan.context.is_review());
        let mut conversions = ConversionCounts::default();
        let mut steps = std::mem::take(&mut plan.command.steps);
        for step in &mut steps {
            match step {
                Step::SetFields(set) => {
                    plan.begin::<FieldsRequest>(&set.application);
                    conversions = self.check_conversions(plan, set, inspections).await?;
                }
                Step::AddProvider(provider) if is_review => {
                    plan.begin::<DeclaredProvider>(&provider.name);
                    plan.warn("the provider was not contacted, because that requires admin:write");
                }
                Step::AddProvider(provider) => {
                    plan.begin::<DeclaredProvider>(&provider.name);
                    let discovery = discover(outbound, Provider::clone(provider));
                    let has_back_channel;
                    (**provider, has_back_channel) =
                        once(&mut inspections.providers, &**provider, discovery).await?;
                    if !has_back_channel {
                        plan.warn("the provider does not advertise back-channel logout. Glewlwyd supports it anyway, but Entra, Google, and Okta do not. Test a logout");
                    }
                }
                Step::ChangeWebhook(ChangeWebhook {
                    name,
                    change: WebhookChange::Add(NewWebhook { url, .. }) | WebhookChange::SetUrl(url),
                }) if !is_review => {
                    plan.begin::<DeclaredWebhook>(name);
                    let hint = if url.contains('@') {
                        "; set the username and password with `curfew webhooks headers`"
                    } else {
                        ""
                    };
                    let invalid = |error| Problem::invalid_field(format!("url: {error}{hint}"));
                    let check = async { outbound.check_url(url).await.map(drop).map_err(invalid) };
                    once(&mut inspections.urls, &*url, check).await?;
                }
                _ => {}
            }
        }
        plan.command.steps = steps;
        Ok(conversions)
    }

    async fn check_conversions(
        self,
        plan: &mut Plan<'_>,
        set: &SetFields,
        inspections: &mut Inspections,
    ) -> Result<ConversionCounts, Problem> {
        let Some(patterns) = set.keys.non_session.clone() else {
            return Ok(ConversionCounts::default());
        };
        let (service, application) = (self.service.clone(), set.application.clone());
        let count = async {
            let count = move || {
                (service.stored_values).count_conversions(&service, &application, &patterns)
            };
            let result = tokio::task::spawn_blocking(count).await;
            result.map_err(|_| problems::unexpected_outcome("count"))?
        };
        let counts = once(&mut inspections.conversions, set, count).await?;
        let quota = plan.draft.state.non_session_quota(&set.application);
        if counts.to_non_session > 0 && counts.non_session_bytes > quota {
            let detail = format!(
                "the non-session keys would use {} bytes, which exceeds their quota of {quota}; raise the quota with --quota-mib, or narrow the patterns",
                counts.non_session_bytes
            );
            return Err(Problem::new(Kind::Conflict, detail));
        }
        if counts.logins_to_non_session > 0 {
            let fate = if set.keys.revoke_logins {
                "are revoked"
            } else {
                "can no longer be revoked"
            };
            let count = counts.logins_to_non_session;
            plan.warn(&format!(
                "fields.plain matches sessions that have a user ({count}), which {fate}"
            ));
        }
        Ok(counts)
    }

    /// The next application with this name would inherit the sessions.
    fn require_no_sessions(self, name: &str) -> Result<(), Problem> {
        let (sessions, now) = (Selector::Application(name.to_owned()), self.now());
        match self.state().count_revocable(&sessions, now) {
            0 => Ok(()),
            active => Err(Problem::new(
                Kind::Conflict,
                format!(
                    "the application still has active sessions ({active}); revoke them with `curfew session revoke --application`"
                ),
            )),
        }
    }
}

/// Whether a command was rejected only because it was planned against an older state.
fn is_outdated(outcome: &Outcome) -> bool {
    use Rejection::{KeyringChanged, PolicyChanged, UnknownApiKey, VersionConflict};
    matches!(
        outcome,
        Outcome::Rejected(
            VersionConflict(_) | PolicyChanged(_) | KeyringChanged(_) | UnknownApiKey
        )
    )
}
