//! Detects logouts that aren't received from identity providers or delivered to webhooks.

use super::check::{Check, Finding};
use super::formatting::{SEE_STATUS, pluralize};
use curfew_consensus::raft::{MemberStatus, is_loopback};
use curfew_model::domain::{
    AttemptHistory, NodeId, RejectedCommands, RejectionKind, Timestamp, Webhook, WebhookPause,
};
use curfew_service::provider::link::UnlinkedToken;
use curfew_state::{ProviderRecord, State};
use std::collections::BTreeSet;

/// Limits the output. `curfew providers list` shows every provider.
const PROVIDER_FINDINGS_MAX: usize = 20;
/// How long an unmatched logout or a failed handshake is reported.
const REPORT_WINDOW_MS: u64 = 24 * 3_600_000;
const MISSED_LOGOUT_EFFECT: &str = "A user who logs out at the provider may stay logged in.";

pub struct LogoutChecker<'a> {
    pub state: &'a State,
    pub members: &'a [MemberStatus],
    pub now: Timestamp,
    /// Whether the caller may see all providers and webhooks, and their errors.
    pub has_details: bool,
    /// Without `has_details`, only this application's providers are shown.
    pub application: Option<&'a str>,
}

impl LogoutChecker<'_> {
    pub fn check_health(&self) -> Vec<Finding> {
        let is_shown =
            |application: &str| self.has_details || self.application == Some(application);
        let providers = self.state.providers().map(|record| &**record);
        let providers: Vec<_> =
            (providers.filter(|record| is_shown(&record.provider.application))).collect();
        let unlinked = if providers.is_empty() {
            BTreeSet::new()
        } else {
            self.state.applications_with_unlinked_logins(self.now)
        };
        let provider_findings = providers.iter().flat_map(|record| {
            let has_unlinked = unlinked.contains(&record.provider.application);
            [
                self.check_provider_errors(record),
                self.check_untested_provider(record, has_unlinked),
                if has_unlinked {
                    self.check_unlinked_logins(record)
                } else {
                    self.check_missing_logins(record)
                },
                check_signal_stream(record),
                self.check_logout_url(record),
            ]
        });
        let webhooks =
            (self.state.webhooks()).filter(|webhook| self.has_details && !webhook.is_disabled);
        (provider_findings.flatten().take(PROVIDER_FINDINGS_MAX))
            .chain(self.check_handshakes(&providers))
            .chain(webhooks.filter_map(|webhook| check_webhook(self.state, webhook)))
            .collect()
    }

    fn check_provider_errors(&self, record: &ProviderRecord) -> Option<Finding> {
        let error =
            describe_failure(&record.attempts).or_else(|| self.describe_rejected_token(record))?;
        let title = format!("The provider `{}` has an error", record.provider.name);
        let finding = Check::ProviderFailing
            .finding(
                title,
                "A logout at the provider may not have revoked any sessions.",
            )
            .with_summary("A provider is failing")
            .step(if self.has_details { &error } else { SEE_STATUS });
        Some(finding.step("Fix the error, then have the provider send another logout or signal."))
    }

    /// Describes the latest rejection, unless a token of the same kind has been accepted since.
    /// Rejections are tracked per application, not per provider.
    fn describe_rejected_token(&self, record: &ProviderRecord) -> Option<String> {
        let application = &record.provider.application;
        let is_unresolved = |rejection: &&RejectedCommands| {
            let mut siblings = self
                .state
                .providers()
                .filter(|sibling| sibling.provider.application == *application);
            let is_earlier = |accepted_at| accepted_at < Some(rejection.last_at);
            match rejection.kind {
                RejectionKind::Logout => siblings.all(|sibling| is_earlier(sibling.logout_at)),
                RejectionKind::Signal => siblings.all(|sibling| is_earlier(sibling.signal_at)),
                _ => false,
            }
        };
        let reports = self
            .members
            .iter()
            .filter_map(|member| member.health.as_ref());
        let rejections = reports
            .flat_map(|health| &health.rejected_commands)
            .filter(|rejection| rejection.application == *application);
        let last = rejections
            .filter(is_unresolved)
            .max_by_key(|rejection| rejection.last_at)?;
        let at = last.last_at;
        let kind = last.kind.name();
        let error = &last.last_error;
        Some(format!(
            "At {at}, a {kind} for `{application}` was rejected: {error}."
        ))
    }

    fn check_untested_provider(
        &self,
        record: &ProviderRecord,
        has_unlinked: bool,
    ) -> Option<Finding> {
        let provider = &record.provider;
        let has_logins =
            self.state.linked_session_count(provider) > 0 || has_unlinked && provider.sub_is_user;
        (has_logins && record.is_awaiting_first_logout()).then(|| {
            let title = format!("No logout has been received yet from the provider `{}`", provider.name);
            Check::ProviderUntried
                .finding(title, MISSED_LOGOUT_EFFECT)
                .with_summary("A provider is untested")
                .step("Log in to the application, then log out on the provider's own page. This finding clears when Curfew receives that logout.")
                .step(format!(
                    "If the finding persists, open the client `{}` at the provider. Its back-channel logout URL must match the one shown by `curfew providers list`. In Keycloak, turn off \"Front channel logout\".",
                    provider.client_id
                ))
                .step("Then check the provider's log. The provider must be able to reach that URL and must trust its certificate.")
        })
    }

    /// Unlinked logins alone don't indicate a problem, because they may be password logins.
    fn check_unlinked_logins(&self, record: &ProviderRecord) -> Option<Finding> {
        let provider = &record.provider;
        let name = &provider.name;
        let application = &provider.application;
        let has_no_link = self.state.linked_session_count(provider) == 0;
        let title = match record.unmatched_logout_at {
            Some(at) if has_no_link || self.now.ms_since(at) < REPORT_WINDOW_MS => format!(
                "The last logout at `{name}` revoked nothing, and `{application}` has unlinked logins"
            ),
            None if has_no_link && record.is_awaiting_first_logout() && !provider.sub_is_user => {
                format!("No login of `{application}` is linked to the provider `{name}`")
            }
            _ => return None,
        };
        let finding = Check::LoginsUnlinked
            .finding(title, MISSED_LOGOUT_EFFECT)
            .with_summary("Logins are unlinked")
            .step("The application must pass each login's ID token to Curfew, either as `id_token` when it creates the session or inside the stored session. mozilla-django-oidc requires `OIDC_STORE_ID_TOKEN = True`, and django-allauth must be a recent version.")
            .step(format!("If the application already stores the token, run `curfew applications fields {application}` to see why it isn't linked."))
            .step("Then log in again, and log out on the provider's own page. This finding clears when that logout revokes a session.");
        Some(finding)
    }

    fn check_missing_logins(&self, record: &ProviderRecord) -> Option<Finding> {
        let provider = &record.provider;
        let name = &provider.name;
        let application = &provider.application;
        (record.has_only_unmatched_logouts() && self.state.linked_session_count(provider) == 0).then(|| {
            let title = format!("Logouts are arriving from `{name}`, but Curfew has no logins for `{application}`");
            Check::LoginsMissing
                .finding(title, MISSED_LOGOUT_EFFECT)
                .with_summary("Logins are missing")
                .step(format!("Every instance must store its sessions in Curfew, using the environment variables for `{application}`. Django requires `SESSION_ENGINE`, and Spring Boot requires a session starter, such as `curfew-session-spring-boot-starter`."))
                .step("Then log in again, and log out on the provider's own page. This finding clears when that logout revokes a session.")
        })
    }

    fn check_logout_url(&self, record: &ProviderRecord) -> Option<Finding> {
        let configured_url = record.provider.urls.cluster.as_deref();
        let url = configured_url
            .or(self.state.issuer())
            .filter(|_| self.members.len() > 1)?;
        let addresses = self
            .members
            .iter()
            .map(|member| (member.node_id, &*member.api));
        // For a loopback issuer, the printed URL uses a node's address instead.
        let is_replaced =
            configured_url.is_none() && authority(url).is_some_and(|address| is_loopback(&address));
        (is_replaced || find_single_node_by_url(url, addresses).is_some()).then(|| {
            let title = format!("The logout URL of `{}` points to a single node", record.provider.name);
            Check::ProviderAtOneNode
                .finding(title, "Logouts are lost while that node is down, because most providers send each logout only once.")
                .with_summary("Logouts depend on one node")
                .step("Run a proxy in front of all nodes, close to the provider. `configs/proxies/logouts-haproxy.cfg` contains a configuration for this.")
                .step("Run `curfew providers add` again with all of the existing options, plus `--cluster-url URL_OF_THE_PROXY`.")
                .step("Enter the new logout URL at the provider.")
        })
    }

    /// A failed handshake doesn't identify the client, so the finding clears once every provider
    /// has connected successfully.
    fn check_handshakes(&self, providers: &[&ProviderRecord]) -> Option<Finding> {
        let last_success_at = |record: &&ProviderRecord| {
            let succeeded_at = record
                .attempts
                .succeeded_at
                .filter(|_| !record.is_awaiting_first_logout());
            succeeded_at.unwrap_or(record.created_at)
        };
        let since = providers.iter().map(last_success_at).min()?;
        let members = self.members.iter();
        let reports = members.filter_map(|member| {
            Some((
                member.node_id,
                member.health.as_ref()?.failed_handshakes.as_ref()?,
            ))
        });
        let (id, failures) = reports.max_by_key(|(_, failures)| failures.last_at)?;
        (failures.last_at > since && self.now.ms_since(failures.last_at) < REPORT_WINDOW_MS).then(|| {
            let handshakes = pluralize(usize::try_from(failures.count).unwrap_or(usize::MAX), "TLS handshake");
            let last = format!("The most recent failure was at {}, {}.", failures.last_at, failures.last_error);
            Check::HandshakesFailing
                .finding(format!("{handshakes} failed on node {id}"), "If the client is your identity provider, its logouts are not reaching Curfew.")
                .with_summary("Handshakes are failing")
                .step(if self.has_details { &last } else { SEE_STATUS })
                .step("The provider or its proxy must use HTTPS and trust the certificate. To print the cluster's CA, run `curfew ca show --pem`.")
                .step("Then log out once at each provider.")
        })
    }
}

/// Returns the member with the URL's host and port, if exactly one matches. A load balancer's URL
/// matches several or none.
pub fn find_single_node_by_url<'a>(
    url: &str,
    members: impl Iterator<Item = (NodeId, &'a str)>,
) -> Option<NodeId> {
    let authority = authority(url)?;
    let mut matching = members.filter(|(_, address)| address.eq_ignore_ascii_case(&authority));
    matching
        .next()
        .filter(|_| matching.next().is_none())
        .map(|(id, _)| id)
}

/// Returns the URL's `host:port`.
fn authority(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let host = rest.split('/').next()?;
    Some(match (host.contains(':') && !host.ends_with(']'), scheme) {
        (true, _) => host.to_owned(),
        (false, "https") => format!("{host}:443"),
        (false, _) => format!("{host}:80"),
    })
}

/// Reports when the provider last sent a logout, and when a logout last revoked a session. Returns
/// `None` if no logout has arrived.
pub fn last_logout_finding(record: &ProviderRecord) -> Option<Finding> {
    let received_at = record
        .received_at
        .max(record.logout_at)
        .max(record.signal_at)?;
    let revoked = match record.revoked_at {
        Some(at) => format!("a logout last revoked a session at {at}"),
        None => "no logout is known to have revoked a session".to_owned(),
    };
    let title = format!(
        "The last logout from `{}` arrived at {received_at}; {revoked}",
        record.provider.name
    );
    Some(Check::ProviderLogouts.finding(title, ""))
}

fn check_signal_stream(record: &ProviderRecord) -> Option<Finding> {
    record.stream.is_stopped.then(|| {
        let name = &record.provider.name;
        let at = record.stream.issued_at;
        Check::SignalsStopped
            .finding(
                format!("The provider `{name}` stopped its Shared Signals stream at {at}"),
                "Sessions that its signals would have revoked remain active.",
            )
            .with_summary("Signals have stopped")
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
        .map(|path| format!(" --id-token-field '{path}'"))
        .unwrap_or_default();
    let mut providers = state
        .application_providers(application)
        .into_iter()
        .flat_map(|providers| providers.iter());
    match providers.find(|provider| provider.issuer == *issuer && provider.client_id == *client_id)
    {
        Some(existing) => format!(
            "curfew providers add {} EXISTING_OPTIONS{field}",
            existing.name
        ),
        None => format!(
            "curfew providers add NAME --issuer {issuer} --client-id {client_id} --application {application}{field}"
        ),
    }
}

pub fn unlinked_token_finding(state: &State, application: &str, token: &UnlinkedToken) -> Finding {
    let title = format!(
        "{application}: logins contain an ID token from {} that isn't linked to any provider",
        token.issuer
    );
    Check::IdTokenUnlinked
        .finding(title, MISSED_LOGOUT_EFFECT)
        .step("Verify that this is your identity provider and that the token is set only at login.")
        .step(format!(
            "Run `{}`.",
            linking_command(state, application, token)
        ))
}

fn check_webhook(state: &State, webhook: &Webhook) -> Option<Finding> {
    let name = &webhook.name;
    let cause = match webhook.pause {
        _ if webhook.secrets.is_empty() => {
            format!("The webhook's secret was compromised. Run `curfew webhooks rotate {name}`.")
        }
        Some(WebhookPause::Restored) => format!(
            "The cluster was restored. Unless this is a test copy, run `curfew webhooks resume {name}`."
        ),
        Some(_) => format!(
            "The receiver returned 410. Run `curfew webhooks resume {name}`, or remove the webhook."
        ),
        None => describe_failure(&webhook.attempts)?,
    };
    let suggestions = [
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
        .finding(title, effect)
        .with_summary("A webhook is failing");
    Some(
        finding
            .step(cause)
            .steps(suggestions.into_iter().filter(|_| webhook.pause.is_none())),
    )
}

fn describe_failure(attempts: &AttemptHistory) -> Option<String> {
    let (at, error) = attempts
        .last_failure
        .as_ref()
        .filter(|_| attempts.is_failing)?;
    Some(format!("At {at}: {error}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_balancer_url_does_not_resolve_to_single_node() {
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
            assert_eq!(
                find_single_node_by_url(url, members.into_iter()),
                node,
                "{url}"
            );
        }
    }
}
