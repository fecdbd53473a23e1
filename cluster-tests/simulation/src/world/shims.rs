//! Wrappers for APIs that exist only with the `--cfg` flags that `scripts/simulate` sets. Other
//! builds get stubs, so that they can still compile and lint the simulator.

#[cfg(curfew_simulation)]
pub(super) use enabled::*;
#[cfg(not(curfew_simulation))]
pub(super) use stubs::*;

#[cfg(curfew_simulation)]
mod enabled {
    use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};

    pub(crate) use curfew_platform::random::seed;
    pub(crate) use std::convert::identity as cast_io;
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
        runtime.expect("failed to build the runtime")
    }
}

#[cfg(not(curfew_simulation))]
mod stubs {
    const UNSUPPORTED: &str = "main refuses to run in this build";

    pub(crate) fn seed(_: u64) {
        unreachable!("{UNSUPPORTED}")
    }

    /// Satisfies the type checker, because this build of consensus expects real disks and sockets.
    pub(crate) fn cast_io<Simulated, Real>(_: Simulated) -> Real {
        unreachable!("{UNSUPPORTED}")
    }

    pub(crate) fn replace_state(_: &curfew_state::View, _: curfew_state::State) {
        unreachable!("{UNSUPPORTED}")
    }

    pub(crate) async fn advance(_: std::time::Duration) {
        unreachable!("{UNSUPPORTED}")
    }

    pub(crate) fn paused_runtime() -> tokio::runtime::Runtime {
        unreachable!("{UNSUPPORTED}")
    }
}
