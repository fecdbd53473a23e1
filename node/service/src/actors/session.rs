//! The session actor, which owns a session's current JWT and serializes this node's updates to that
//! session.

use super::context::ActorContext;
use super::job::{JobMessage, SessionJob};
use super::mint::{get_or_mint, reusable_jwt};
use super::slots::JwtSlot;
use super::update::QueuedUpdate;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The maximum number of queued updates per session. Any more are rejected.
const QUEUED_UPDATES_MAX: usize = 64;

/// The actor for one session. It runs until its address is removed from the slot map.
pub(super) struct SessionActor {
    shared: Arc<ActorContext>,
    slot: Arc<JwtSlot>,
    queue: VecDeque<QueuedUpdate>,
    is_updating: bool,
}

impl SessionActor {
    pub(super) fn new(shared: Arc<ActorContext>, slot: Arc<JwtSlot>) -> Self {
        Self {
            shared,
            slot,
            queue: VecDeque::new(),
            is_updating: false,
        }
    }

    fn enqueue(&mut self, update: QueuedUpdate, ctx: &mut Context<Self>) {
        if self.queue.len() >= QUEUED_UPDATES_MAX {
            return;
        }
        self.slot.pending_updates.fetch_add(1, Ordering::SeqCst);
        self.queue.push_back(update);
        self.run_next_update(ctx);
    }

    fn run_next_update(&mut self, ctx: &mut Context<Self>) {
        if self.is_updating {
            return;
        }
        let Some(update) = self.queue.pop_front() else {
            return;
        };
        self.is_updating = true;
        let on_complete = |(), actor: &mut Self, ctx: &mut Context<Self>| {
            actor.is_updating = false;
            actor.slot.pending_updates.fetch_sub(1, Ordering::SeqCst);
            actor.run_next_update(ctx);
        };
        ctx.spawn(update.into_actor(self).map(on_complete));
    }
}

impl Actor for SessionActor {
    type Context = Context<Self>;
}

impl Handler<JobMessage> for SessionActor {
    type Result = ();

    fn handle(&mut self, JobMessage { job, depth_guard }: JobMessage, ctx: &mut Self::Context) {
        drop(depth_guard);
        match job {
            SessionJob::Mint {
                session,
                now,
                reply,
            } => {
                let _ = reply.send(get_or_mint(&self.slot, &self.shared, &session, now));
            }
            SessionJob::CacheJwt {
                session,
                now,
                minted,
            } => {
                if reusable_jwt(&self.slot, &self.shared, &session, now).is_none() {
                    self.slot.store(minted);
                }
            }
            SessionJob::Update(update) => self.enqueue(update, ctx),
        }
    }
}
