//! Schedules an actor's periodic work, using `clock::wait` instead of actix timers.

use actix::{Actor, ActorStreamExt, AsyncContext, Context};
use curfew_platform::clock::wait;
use std::time::Duration;

/// Runs `task` repeatedly until the actor stops, waiting `period` before each run.
pub(super) fn every<A: Actor<Context = Context<A>>>(
    ctx: &mut Context<A>,
    period: Duration,
    mut round: impl FnMut(&mut A, &mut Context<A>) + 'static,
) {
    let ticks = futures::stream::unfold((), move |()| async move {
        wait::sleep(period).await;
        Some(((), ()))
    });
    let rounds =
        actix::fut::wrap_stream::<_, A>(ticks).map(move |(), actor, ctx| round(actor, ctx));
    ctx.spawn(rounds.finish());
}
