//! Wrappers for APIs that exist only with the `--cfg` flags that `scripts/simulate` sets. Other
//! builds get stubs, so that they can still compile and lint the simulator.

#[cfg(curfew_simulation)]
pub(super) use with_flags::*;
#[cfg(not(curfew_simulation))]
pub(super) use without_flags::*;

#[cfg(curfew_simulation)]
mod with_flags {
    use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};

    pub(crate) use curfew_platform::random::seed;
    pub(crate) use std::convert::identity as for_consensus;
    pub(crate) use tokio::time::advance;

    pub(crate) fn replace_state(view: &curfew_state::View, state: curfew_state::State) {
        view.replace(state);
    }

    /// Builds a seeded runtime with paused time. A panic in any task aborts the simulation.
    pub(crate) fn paused_runtime() -> Runtime {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&curfew_platform::random::bytes::<8>()))
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .build();
        runtime.expect("a runtime without I/O needs nothing")
    }
}

#[cfg(not(curfew_simulation))]
mod without_flags {
    const WHY: &str = "main refuses to run in this build";

    pub(crate) fn seed(_: u64) {
        unreachable!("{WHY}")
    }

    /// Satisfies the type checker, because this build of consensus expects real disks and sockets.
    pub(crate) fn for_consensus<Simulated, Real>(_: Simulated) -> Real {
        unreachable!("{WHY}")
    }

    pub(crate) fn replace_state(_: &curfew_state::View, _: curfew_state::State) {
        unreachable!("{WHY}")
    }

    pub(crate) async fn advance(_: std::time::Duration) {
        unreachable!("{WHY}")
    }

    pub(crate) fn paused_runtime() -> tokio::runtime::Runtime {
        unreachable!("{WHY}")
    }
}
