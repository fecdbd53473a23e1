//! Detects logouts that aren't received from identity providers or delivered to webhooks.

use super::check::{Check, Finding};
use super::words::{SEE_STATUS, count};
use curfew_consensus::raft::{MemberStatus, is_loopback};
use curfew_model::domain::{
    Attempts, NodeId, RefusalKind, RefusedCommands, Timestamp, Webhook, WebhookPause,
};
use curfew_service::provider::link::UnlinkedToken;
use curfew_state::{AddedProvider, State};
use std::collections::BTreeSet;

/// Limits the output. `curfew providers list` shows every provider.
const PROVIDER_FINDINGS_MAX: usize = 20;
/// How long an unmatched logout or a failed handshake is reported.
const REPORTED_MS: u64 = 24 * 3_600_000;
const STAYS_IN: &str = "A user who logs out at the provider may stay logged in.";

pub struct CheckedLogouts<'a> {
    pub state: &'a State,
    pub members: &'a [MemberStatus],
    pub now: Timestamp,
    /// Whether the caller may see all providers and webhooks, and their errors.
    pub has_details: bool,
    /// Without `has_details`, only this application's providers are shown.
    pub application: Option<&'a str>,
}

impl CheckedLogouts<'_> {
    pub fn troubles(&self) -> Vec<Finding> {
        let is_shown = |it: &str| self.has_details || self.application == Some(it);
        let providers = self.state.providers().map(|it| &**it);
        let providers: Vec<_> =
            (providers.filter(|it| is_shown(&it.provider.application))).collect();
        let unlinked = match providers.is_empty() {
            true => BTreeSet::new(),
            false => self.state.applications_with_unlinked_logins(self.now),
        };
        let of_providers = providers.iter().flat_map(|added| {
            let has_unlinked = unlinked.contains(&added.provider.application);
            [
                self.failing(added),
                self.untried(added, has_unlinked),
                match has_unlinked {
                    true => self.unlinked(added),
                    false => self.without_logins(added),
                },
                signals_stopped(added),
                self.at_one_node(added),
            ]
        });
        let webhooks = self.state.webhooks().filter(|_| self.has_details);
        (of_providers.flatten().take(PROVIDER_FINDINGS_MAX))
            .chain(self.handshakes(&providers))
            .chain(webhooks.filter_map(|it| webhook(self.state, it)))
            .collect()
    }

    fn failing(&self, added: &AddedProvider) -> Option<Finding> {
        let error = error(&added.attempts).or_else(|| self.refused_token(added))?;
        let title = format!("The provider `{}` has an error", added.provider.name);
        let finding = Check::ProviderFailing
            .found(
                title,
                "A logout at the provider may not have revoked any sessions.",
            )
            .in_short("A provider is failing")
            .step(if self.has_details { &error } else { SEE_STATUS });
        Some(finding.step("Fix the error, then have the provider send another logout or signal."))
    }

    /// Describes the latest rejection, unless a token of the same kind has been accepted since.
    /// Rejections are tracked per application, not per provider.
    fn refused_token(&self, added: &AddedProvider) -> Option<String> {
        let application = &added.provider.application;
        let is_open = |refused: &&RefusedCommands| {
            let mut siblings = self
                .state
                .providers()
                .filter(|it| it.provider.application == *application);
            let is_earlier = |accepted_at| accepted_at < Some(refused.last_at);
            match refused.kind {
                RefusalKind::Logout => siblings.all(|it| is_earlier(it.logout_at)),
                RefusalKind::Signal => siblings.all(|it| is_earlier(it.signal_at)),
                _ => false,
            }
        };
        let all = self.members.iter().filter_map(|it| it.health.as_ref());
        let own = all
            .flat_map(|it| &it.refused)
            .filter(|it| it.application == *application);
        let last = own.filter(is_open).max_by_key(|it| it.last_at)?;
        let (at, kind, error) = (last.last_at, last.kind.name(), &last.last_error);
        Some(format!(
            "At {at}, a {kind} for `{application}` was rejected: {error}."
        ))
    }

    fn untried(&self, added: &AddedProvider, has_unlinked: bool) -> Option<Finding> {
        let provider = &added.provider;
        let has_logins =
            self.state.linked_sessions(provider) > 0 || has_unlinked && provider.sub_is_user;
        (has_logins && added.awaits_logout()).then(|| {
            let title = format!("No logout has been received yet from the provider `{}`", provider.name);
            Check::ProviderUntried
                .found(title, STAYS_IN)
                .in_short("A provider is untested")
                .step("Log in to the application, then log out on the provider's own page. This finding clears when Curfew receives that logout.")
                .step(format!(
                    "If the finding persists, open the client `{}` at the provider. Its back-channel logout URL must match the one shown by `curfew providers list`. In Keycloak, turn off \"Front channel logout\".",
                    provider.client_id
                ))
                .step("Then check the provider's log. The provider must be able to reach that URL and must trust its certificate.")
        })
    }

    /// Unlinked logins alone don't indicate a problem, because they may be password logins.
    fn unlinked(&self, added: &AddedProvider) -> Option<Finding> {
        let provider = &added.provider;
        let (name, application) = (&provider.name, &provider.application);
        let has_no_link = self.state.linked_sessions(provider) == 0;
        let title = match added.missed_at {
            Some(at) if has_no_link || self.now.ms_since(at) < REPORTED_MS => format!(
                "The last logout at `{name}` revoked nothing, and `{application}` has unlinked logins"
            ),
            None if has_no_link && added.awaits_logout() && !provider.sub_is_user => {
                format!("No login of `{application}` is linked to the provider `{name}`")
            }
            _ => return None,
        };
        let finding = Check::LoginsUnlinked
            .found(title, STAYS_IN)
            .in_short("Logins are unlinked")
            .step("The application must pass each login's ID token to Curfew, either as `id_token` when it creates the session or inside the stored session. mozilla-django-oidc requires `OIDC_STORE_ID_TOKEN = True`, and django-allauth must be a recent version.")
            .step(format!("If the application already stores the token, run `curfew applications fields {application}` to see why it isn't linked."))
            .step("Then log in again, and log out on the provider's own page. This finding clears when that logout revokes a session.");
        Some(finding)
    }

    fn without_logins(&self, added: &AddedProvider) -> Option<Finding> {
        let provider = &added.provider;
        let (name, application) = (&provider.name, &provider.application);
        (added.has_only_missed() && self.state.linked_sessions(provider) == 0).then(|| {
            let title = format!("Logouts are arriving from `{name}`, but Curfew has no logins for `{application}`");
            Check::LoginsMissing
                .found(title, STAYS_IN)
                .in_short("Logins are missing")
                .step(format!("Every instance must store its sessions in Curfew, using the environment variables for `{application}`. Django requires `SESSION_ENGINE` and `SESSION_CACHE_ALIAS`, Spring Boot 3 requires `spring-session-data-redis`, and Spring Boot 4 requires `spring-boot-starter-session-data-redis`."))
                .step("Then log in again, and log out on the provider's own page. This finding clears when that logout revokes a session.")
        })
    }

    fn at_one_node(&self, added: &AddedProvider) -> Option<Finding> {
        let named = added.provider.urls.cluster.as_deref();
        let url = named
            .or(self.state.issuer())
            .filter(|_| self.members.len() > 1)?;
        let addresses = self.members.iter().map(|it| (it.node_id, &*it.api));
        // For a loopback issuer, the printed URL uses a node's address instead.
        let is_replaced = named.is_none() && authority(url).is_some_and(|it| is_loopback(&it));
        (is_replaced || only_node_at(url, addresses).is_some()).then(|| {
            let title = format!("The logout URL of `{}` points to a single node", added.provider.name);
            Check::ProviderAtOneNode
                .found(title, "Logouts are lost while that node is down, because most providers send each logout only once.")
                .in_short("Logouts depend on one node")
                .step("Run a proxy in front of all nodes, close to the provider. `configs/proxies/logouts-haproxy.cfg` contains a configuration for this.")
                .step("Run `curfew providers add` again with all of the existing options, plus `--cluster-url URL_OF_THE_PROXY`.")
                .step("Enter the new logout URL at the provider.")
        })
    }

    /// A failed handshake doesn't identify the client, so the finding clears once every provider
    /// has connected successfully.
    fn handshakes(&self, providers: &[&AddedProvider]) -> Option<Finding> {
        let worked_at = |it: &&AddedProvider| {
            let succeeded_at = it.attempts.succeeded_at.filter(|_| !it.awaits_logout());
            succeeded_at.unwrap_or(it.created_at)
        };
        let since = providers.iter().map(worked_at).min()?;
        let all = self.members.iter();
        let all = all.filter_map(|it| Some((it.node_id, it.health.as_ref()?.handshakes.as_ref()?)));
        let (id, failed) = all.max_by_key(|(_, it)| it.last_at)?;
        (failed.last_at > since && self.now.ms_since(failed.last_at) < REPORTED_MS).then(|| {
            let handshakes = count(usize::try_from(failed.count).unwrap_or(usize::MAX), "TLS handshake");
            let last = format!("The most recent failure was at {}, {}.", failed.last_at, failed.last_error);
            Check::HandshakesFailing
                .found(format!("{handshakes} failed on node {id}"), "If the client is your identity provider, its logouts are not reaching Curfew.")
                .in_short("Handshakes are failing")
                .step(if self.has_details { &last } else { SEE_STATUS })
                .step("The provider or its proxy must use HTTPS and trust the certificate. To print the cluster's CA, run `curfew ca show --pem`.")
                .step("Then log out once at each provider.")
        })
    }
}

/// Returns the member with the URL's host and port, if exactly one matches. A load balancer's URL
/// matches several or none.
pub fn only_node_at<'a>(
    url: &str,
    members: impl Iterator<Item = (NodeId, &'a str)>,
) -> Option<NodeId> {
    let authority = authority(url)?;
    let mut meant = members.filter(|(_, address)| address.eq_ignore_ascii_case(&authority));
    meant
        .next()
        .filter(|_| meant.next().is_none())
        .map(|(id, _)| id)
}

/// Returns the URL's `host:port`.
fn authority(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let place = rest.split('/').next()?;
    Some(
        match (place.contains(':') && !place.ends_with(']'), scheme) {
            (true, _) => place.to_owned(),
            (false, "https") => format!("{place}:443"),
            (false, _) => format!("{place}:80"),
        },
    )
}

/// Shows when a provider's logouts last worked. Other findings cover a provider that has sent none.
pub fn last_logouts(added: &AddedProvider) -> Option<Finding> {
    let received_at = added
        .received_at
        .max(added.logout_at)
        .max(added.signal_at)?;
    let revoked = match added.revoked_at {
        Some(at) => format!("a logout last revoked a session at {at}"),
        None => "no logout is known to have revoked a session".to_owned(),
    };
    let title = format!(
        "The last logout from `{}` arrived at {received_at}; {revoked}",
        added.provider.name
    );
    Some(Check::ProviderLogouts.found(title, ""))
}

fn signals_stopped(added: &AddedProvider) -> Option<Finding> {
    added.stream.is_stopped.then(|| {
        let (name, at) = (&added.provider.name, added.stream.issued_at);
        Check::SignalsStopped
            .found(
                format!("The provider `{name}` stopped its Shared Signals stream at {at}"),
                "Sessions that its signals would have revoked remain active.",
            )
            .in_short("Signals have stopped")
            .step("Enable the stream at the provider. This finding clears when the next signal arrives.")
    })
}

/// Returns the command that links such tokens to a provider, with a placeholder for any existing
/// options.
pub fn linking_command(state: &State, application: &str, token: &UnlinkedToken) -> String {
    let UnlinkedToken {
        issuer,
        client_id,
        path,
    } = token;
    let field = path
        .as_ref()
        .map(|it| format!(" --id-token-field '{it}'"))
        .unwrap_or_default();
    let mut providers = state
        .providers_of(application)
        .into_iter()
        .flat_map(|it| it.iter());
    match providers.find(|it| it.issuer == *issuer && it.client_id == *client_id) {
        Some(present) => format!(
            "curfew providers add {} EXISTING_OPTIONS{field}",
            present.name
        ),
        None => format!(
            "curfew providers add NAME --issuer {issuer} --client-id {client_id} --application {application}{field}"
        ),
    }
}

pub fn token_unlinked(state: &State, application: &str, token: &UnlinkedToken) -> Finding {
    let title = format!(
        "{application}: logins contain an ID token from {} that isn't linked to any provider",
        token.issuer
    );
    Check::IdTokenUnlinked
        .found(title, STAYS_IN)
        .step("Verify that this is your identity provider and that the token is set only at login.")
        .step(format!(
            "Run `{}`.",
            linking_command(state, application, token)
        ))
}

fn webhook(state: &State, webhook: &Webhook) -> Option<Finding> {
    let name = &webhook.name;
    let cause = match webhook.pause {
        _ if webhook.secrets.is_empty() => {
            format!("The webhook's secret was compromised. Run `curfew webhooks rotate {name}`.")
        }
        Some(WebhookPause::Restored(())) => format!(
            "The cluster was restored. Unless this is a test copy, run `curfew webhooks resume {name}`."
        ),
        Some(_) => format!(
            "The receiver returned 410. Run `curfew webhooks resume {name}`, or remove the webhook."
        ),
        None => error(&webhook.attempts)?,
    };
    let ways_on = [
        format!(
            "If the receiver needs a password or a header, run `curfew webhooks headers {name}`."
        ),
        format!(
            "If the receiver rejects a particular message, run `curfew webhooks next {name}` to see the message and how to skip it."
        ),
    ];
    let effect = format!(
        "Messages are queued for up to four days. Currently queued: {}.",
        state.backlog(webhook).messages
    );
    let title = format!("The webhook `{name}` is not delivering messages");
    let finding = Check::WebhookFailing
        .found(title, effect)
        .in_short("A webhook is failing");
    Some(
        finding
            .step(cause)
            .steps(ways_on.into_iter().filter(|_| webhook.pause.is_none())),
    )
}

fn error(attempts: &Attempts) -> Option<String> {
    let (at, error) = attempts.failed.as_ref().filter(|_| attempts.is_failing)?;
    Some(format!("At {at}: {error}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_of_a_balancer_names_no_node() {
        let members = [
            (1, "n1:443"),
            (2, "[::1]:80"),
            (3, "all:7400"),
            (4, "all:7400"),
        ];
        for (url, node) in [
            ("https://N1/auth", Some(1)),
            ("http://n1:443", Some(1)),
            ("http://[::1]/", Some(2)),
            ("https://n1:7400", None),
            ("https://all:7400", None),
            ("urn:example", None),
        ] {
            assert_eq!(only_node_at(url, members.into_iter()), node, "{url}");
        }
    }
}
