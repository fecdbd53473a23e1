//! Tracks the availability of members and publishes changes as Sentinel events.

use crate::availability::host_and_port;
use crate::connection::RedisService;
use crate::error::{CommandError, CommandResult};
use curfew_consensus::raft::RedisEndpoint;
use curfew_model::domain::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::broadcast;

/// Maximum queued events per subscriber. A subscriber that falls further behind is disconnected.
const EVENTS_MAX: usize = 1_024;

#[derive(Clone)]
pub(super) struct SentinelEvent {
    pub(super) channel: &'static str,
    pub(super) text: String,
}

/// State shared by a Sentinel's connections.
pub(crate) struct Sentinel {
    pub(super) redis: Arc<RedisService>,
    /// The Sentinel's advertised address.
    pub(super) address: String,
    /// The master names used in listings and events. Lookups accept any name.
    pub(super) names: Vec<String>,
    pub(super) events: broadcast::Sender<SentinelEvent>,
    /// The last status reported by each other member. Unresponsive members are marked as not
    /// serving.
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

    /// Returns an error if clients should not use this node.
    pub(super) fn check(&self) -> CommandResult<()> {
        let node = self.redis.node.get().ok_or(CommandError::STARTING)?;
        self.redis.availability.check(node)
    }

    /// Returns this node's address if it is serving, and otherwise that of any member that is.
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

    /// Records the result of polling a member. `None` means that it did not respond.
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

    /// Tells subscribers to fail over from the node at `address`.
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

    /// Prompts subscribers to refresh their list of Sentinels.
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
