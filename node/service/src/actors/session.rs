//! The session actor, which owns a session's current JWT and serializes this node's updates to that
//! session.

use super::job::{PostedJob, SessionJob};
use super::mint::{mint_into, serving};
use super::shared::ActorContext;
use super::slots::JwtSlot;
use super::turn::QueuedUpdate;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The maximum number of queued updates per session. Any more are rejected.
const TURNS_MAX: usize = 64;

/// The actor for one session. It runs until its address is removed from the slot map.
pub(super) struct SessionActor {
    shared: Arc<ActorContext>,
    slot: Arc<JwtSlot>,
    waiting: VecDeque<QueuedUpdate>,
    running: bool,
}

impl SessionActor {
    pub(super) fn new(shared: Arc<ActorContext>, slot: Arc<JwtSlot>) -> Self {
        Self {
            shared,
            slot,
            waiting: VecDeque::new(),
            running: false,
        }
    }

    fn enqueue(&mut self, turn: QueuedUpdate, ctx: &mut Context<Self>) {
        if self.waiting.len() >= TURNS_MAX {
            return;
        }
        self.slot.turns.fetch_add(1, Ordering::SeqCst);
        self.waiting.push_back(turn);
        self.next_turn(ctx);
    }

    fn next_turn(&mut self, ctx: &mut Context<Self>) {
        if self.running {
            return;
        }
        let Some(turn) = self.waiting.pop_front() else {
            return;
        };
        self.running = true;
        let then = |(), actor: &mut Self, ctx: &mut Context<Self>| {
            actor.running = false;
            actor.slot.turns.fetch_sub(1, Ordering::SeqCst);
            actor.next_turn(ctx);
        };
        ctx.spawn(turn.into_actor(self).map(then));
    }
}

impl Actor for SessionActor {
    type Context = Context<Self>;
}

impl Handler<PostedJob> for SessionActor {
    type Result = ();

    fn handle(&mut self, PostedJob { job, posted }: PostedJob, ctx: &mut Self::Context) {
        drop(posted);
        match job {
            SessionJob::Mint {
                session,
                now,
                reply,
            } => {
                let _ = reply.send(mint_into(&self.slot, &self.shared, &session, now));
            }
            SessionJob::Keep {
                session,
                now,
                minted,
            } => {
                if serving(&self.slot, &self.shared, &session, now).is_none() {
                    self.slot.fill(minted);
                }
            }
            SessionJob::Turn(turn) => self.enqueue(turn, ctx),
        }
    }
}
