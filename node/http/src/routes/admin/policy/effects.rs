//! Describes what a policy change will really do: which other settings override it, and how many
//! existing sessions it shortens.

use crate::request::call::Call;
use crate::routes::admin::scan;
use curfew_model::domain::{Policy, find_setting};
use curfew_service::error::Problem;
use curfew_state::{State, state_memory_max};
use std::ops::ControlFlow;

/// Each setting with the setting that caps it, other than the pairs that validation enforces.
const CAPS: [(&str, &str); 8] = [
    ("session_ttl_seconds", "session_max_age_seconds"),
    ("session_ttl_max_seconds", "session_max_age_seconds"),
    ("idle_timeout_seconds", "session_max_age_seconds"),
    ("idle_timeout_seconds", "idle_timeout_max_seconds"),
    ("idle_timeout_max_seconds", "session_max_age_seconds"),
    ("jwt_ttl_seconds", "session_max_age_seconds"),
    ("visitors_max", "sessions_max"),
    ("sessions_per_user_max", "sessions_max"),
];

#[derive(Clone, Default)]
pub(in crate::routes::admin) struct PolicyEffects {
    pub(in crate::routes::admin) warnings: Vec<String>,
    pub(in crate::routes::admin) sessions_shortened: Option<u64>,
}

impl PolicyEffects {
    pub(super) async fn predict(
        call: &Call,
        (old, new): (&Policy, &Policy),
        changed_names: Vec<&str>,
    ) -> Result<Self, Problem> {
        let mut warnings = Vec::new();
        for name in changed_names {
            warnings.extend(describe_cap(new, name));
            warnings.extend(describe_memory_cap(&call.service().state(), new, name));
            if name == "voters" && call.shared.settings.has_voters_file {
                warnings.push(
                    "voters will change back, because cluster.voters_file overrides it".to_owned(),
                );
            }
        }
        let is_lower = |age_ms: &u64| old.session_max_age_ms.is_none_or(|old_ms| *age_ms < old_ms);
        let count = match new.session_max_age_ms.filter(is_lower) {
            Some(age_ms) => count_shortened_sessions(call, age_ms).await?,
            None => 0,
        };
        if count > 0 {
            let sessions = if count == 1 { "session" } else { "sessions" };
            warnings.push(format!(
                "session_max_age_seconds shortens {count} existing {sessions}, and raising it again won't undo that"
            ));
        }
        Ok(Self {
            warnings,
            sessions_shortened: (count > 0).then_some(count),
        })
    }
}

/// Returns the value of a numeric setting, or `None` if it is unlimited.
fn value_of(policy: &Policy, name: &str) -> Option<u64> {
    (find_setting(name)?.number.as_ref()?.get)(policy)
}

/// Names the lowest setting that keeps the changed one from taking full effect.
fn describe_cap(policy: &Policy, name: &str) -> Option<String> {
    let caps = CAPS.iter().filter(|(capped, _)| *capped == name);
    let (max, cap) = caps
        .filter_map(|(_, cap)| Some((value_of(policy, cap)?, cap)))
        .min()?;
    let is_overridden = match value_of(policy, name) {
        Some(value) => value > max,
        // Removing a timeout has no effect while it has a maximum.
        None => *cap == "idle_timeout_max_seconds",
    };
    is_overridden.then(|| format!("{name} is overridden by {cap}={max}; change that setting too"))
}

fn describe_memory_cap(state: &State, policy: &Policy, name: &str) -> Option<String> {
    let unit_bytes = match name {
        "sessions_max" | "visitors_max" => curfew_state::SESSION_MIN_BYTES,
        "data_total_max_bytes" => 1,
        _ => return None,
    };
    let max = state_memory_max(state.voter_memory()?);
    (value_of(policy, name)?.saturating_mul(unit_bytes) > max).then(|| {
        format!("{name} is overridden by memory_max_bytes, which is {max}; add memory to every voter to reach it")
    })
}

async fn count_shortened_sessions(call: &Call, age_ms: u64) -> Result<u64, Problem> {
    let now = call.service().now();
    scan::run(call, move |scan| {
        let mut count = 0;
        scan.for_each(|state, encoded| {
            let session = state.session_by_rev(encoded.rev);
            count += u64::from(
                session.is_some_and(|session| state.would_max_age_shorten(&session, age_ms, now)),
            );
            ControlFlow::Continue(())
        });
        count
    })
    .await
}
