//! The scenarios, grouped by topic.

mod applications;
mod clocks;
mod framing;
mod freshness;
mod keys;
mod messages;
mod revocations;
mod session_changes;
mod startup;
mod tokens;

use super::scenario::{Scenario, ScenarioBuilder};
use super::signer::Signer;

type BuildFn = fn(&mut ScenarioBuilder);

pub(crate) fn build_all(signer: &Signer) -> Vec<Scenario> {
    let groups = [
        startup::SCENARIOS,
        freshness::SCENARIOS,
        clocks::SCENARIOS,
        revocations::SCENARIOS,
        applications::SCENARIOS,
        session_changes::SCENARIOS,
        framing::SCENARIOS,
        messages::SCENARIOS,
        keys::SCENARIOS,
        tokens::SCENARIOS,
    ];
    let scenarios = groups
        .into_iter()
        .flatten()
        .map(|(name, description, build)| {
            let mut builder = ScenarioBuilder::new(signer, name, description);
            build(&mut builder);
            builder.scenario
        });
    scenarios.collect()
}
