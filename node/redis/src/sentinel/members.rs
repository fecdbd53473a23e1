//! What a Sentinel knows about the nodes, and the events by which it reports changes.

use crate::availability::host_and_port;
use crate::connection::RedisService;
use crate::error::{CommandError, CommandResult};
use curfew_consensus::raft::RedisEndpoint;
use curfew_model::domain::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::broadcast;

/// How many events may wait for a subscriber. A slower one loses its connection.
const EVENTS_MAX: usize = 1_024;

/// A message for subscribers.
#[derive(Clone)]
pub(super) struct SentinelEvent {
    pub(super) channel: &'static str,
    pub(super) text: String,
}

/// What the connections of a Sentinel share.
pub(crate) struct Sentinel {
    pub(super) redis: Arc<RedisService>,
    /// Its advertised address.
    pub(super) address: String,
    /// The names of the master in lists and events. A client that asks for one may use any name.
    pub(super) names: Vec<String>,
    pub(super) events: broadcast::Sender<SentinelEvent>,
    /// What each other member has last said. One that is silent does not count as serving.
    members: Mutex<BTreeMap<NodeId, RedisEndpoint>>,
}

impl Sentinel {
    pub(crate) fn new(redis: Arc<RedisService>, address: String, names: Vec<String>) -> Self {
        Self {
            redis,
            address,
            names,
            events: broadcast::Sender::new(EVENTS_MAX),
            members: Mutex::default(),
        }
    }

    pub(super) fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, RedisEndpoint>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says why clients should not use this node, if they should not.
    pub(super) fn check(&self) -> CommandResult<()> {
        let node = self.redis.node.get().ok_or(CommandError::STARTING)?;
        self.redis.availability.check(node)
    }

    /// The address that clients should use: this node's if it is serving, and otherwise that of any
    /// member that is.
    pub(super) fn master(&self) -> CommandResult<String> {
        let own = self
            .check()
            .map(|()| self.redis.availability.address.clone());
        own.or_else(|why| {
            let members = self.members();
            let serving = members.values().find(|member| member.is_serving);
            serving.map(|member| member.redis.clone()).ok_or(why)
        })
    }

    /// Notes what a member has answered; `None` if it has not.
    pub(super) fn note(&self, id: NodeId, answer: Option<RedisEndpoint>) {
        let before = self.members().get(&id).cloned();
        let silent = before.clone().map(|member| RedisEndpoint {
            is_serving: false,
            ..member
        });
        let Some(member) = answer.or(silent) else {
            return;
        };
        self.members().insert(id, member.clone());
        match (before.is_some_and(|it| it.is_serving), member.is_serving) {
            (true, false) => self.report_down(&member.redis),
            (false, true) => self.report_up(&member),
            _ => {}
        }
    }

    /// Sends the subscribers away from the node at this address.
    pub(super) fn report_down(&self, address: &str) {
        let (host, port) = host_and_port(address);
        self.publish("+sdown", |name| format!("master {name} {host} {port}"));
        if let Ok(master) = self.master() {
            let (new_host, new_port) = host_and_port(&master);
            self.publish("+switch-master", |name| {
                format!("{name} {host} {port} {new_host} {new_port}")
            });
        }
    }

    /// Has the subscribers ask for the list of Sentinels again.
    fn report_up(&self, member: &RedisEndpoint) {
        let Some(sentinel) = &member.sentinel else {
            return;
        };
        let (host, port) = host_and_port(sentinel);
        let (own_host, own_port) = host_and_port(&self.redis.availability.address);
        self.publish("+sentinel", |name| {
            format!("sentinel {sentinel} {host} {port} @ {name} {own_host} {own_port}")
        });
    }

    fn publish(&self, channel: &'static str, text: impl Fn(&str) -> String) {
        for name in &self.names {
            let text = text(name);
            // There may be no subscriber.
            let _ = self.events.send(SentinelEvent { channel, text });
        }
    }
}
