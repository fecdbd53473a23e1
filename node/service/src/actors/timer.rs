//! Schedules an actor's periodic work, using `clock::wait` instead of actix timers.

use actix::{Actor, ActorStreamExt, AsyncContext, Context};
use curfew_platform::clock::wait;
use std::time::Duration;

/// Runs `task` repeatedly until the actor stops, waiting `period` before each run.
pub(super) fn run_periodically<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    period: Duration,
    mut task: impl FnMut(&mut A, &mut Context<A>) + 'static,
) {
    let ticks = futures::stream::unfold((), move |()| async move {
        wait::sleep(period).await;
        Some(((), ()))
    });
    let runs = actix::fut::wrap_stream::<_, A>(ticks).map(move |(), actor, ctx| task(actor, ctx));
    ctx.spawn(runs.finish());
}
