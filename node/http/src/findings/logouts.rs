//! Findings about providers and webhooks: logouts that do not arrive, or do not leave.

use super::check::{Check, Finding};
use curfew_core::domain::{Attempts, Webhook, WebhookPause};
use curfew_state::State;

/// The most providers with a finding of their own. The list has all.
const PROVIDERS_MAX: usize = 10;

pub(crate) fn troubles(state: &State) -> Vec<Finding> {
    let providers = state.providers().filter_map(|added| {
        let title = format!("The provider `{}` has an error", added.provider.name);
        let finding = Check::ProviderFailing
            .found(title, "A logout at the provider may have ended no session.");
        Some(
            finding
                .step(error(&added.attempts)?)
                .step("Correct that, then log out once at the provider."),
        )
    });
    let webhooks = state.webhooks().filter_map(|it| webhook(state, it));
    providers.take(PROVIDERS_MAX).chain(webhooks).collect()
}

fn webhook(state: &State, webhook: &Webhook) -> Option<Finding> {
    let name = &webhook.name;
    let cause = match webhook.pause {
        _ if webhook.secrets.is_empty() => {
            format!("Its secret was stolen. Run `curfew webhooks rotate {name}`.")
        }
        Some(WebhookPause::Restored(())) => format!(
            "The cluster was restored. Unless it is a copy for a test, run `curfew webhooks resume {name}`."
        ),
        Some(_) => format!(
            "The receiver has responded with 410. Run `curfew webhooks resume {name}`, or remove it."
        ),
        None => error(&webhook.attempts)?,
    };
    let effect = format!(
        "Messages wait for four days. Waiting now: {}.",
        state.backlog(webhook).messages
    );
    let title = format!("The webhook `{name}` delivers nothing");
    Some(Check::WebhookFailing.found(title, effect).step(cause))
}

fn error(attempts: &Attempts) -> Option<String> {
    let (at, error) = attempts.failed.as_ref().filter(|_| attempts.is_failing)?;
    Some(format!("At {at}: {error}."))
}
