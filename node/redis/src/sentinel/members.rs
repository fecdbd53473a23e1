//! Tracks the availability of members and publishes changes as Sentinel events.

use crate::availability::host_and_port;
use crate::connection::RedisService;
use crate::error::{CommandError, CommandResult};
use curfew_consensus::raft::RedisEndpoint;
use curfew_model::domain::NodeId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::broadcast;

/// Maximum queued events per subscriber. A subscriber that falls further behind is disconnected.
const EVENTS_MAX: usize = 1_024;

#[derive(Clone)]
pub(super) struct SentinelEvent {
    pub(super) channel: &'static str,
    pub(super) payload: String,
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
        self.members.lock()
    }

    /// Returns an error if clients should not use this node.
    pub(super) fn check_availability(&self) -> CommandResult<()> {
        let node = self.redis.node.get().ok_or(CommandError::STARTING)?;
        self.redis.availability.check(node)
    }

    /// Returns this node's address if it is serving, and otherwise that of any member that is.
    pub(super) fn master_address(&self) -> CommandResult<String> {
        let local = self
            .check_availability()
            .map(|()| self.redis.availability.address.clone());
        local.or_else(|error| {
            let members = self.members();
            let serving = members.values().find(|member| member.is_serving);
            serving.map(|member| member.redis.clone()).ok_or(error)
        })
    }

    /// Records the result of polling a member. `None` means that it did not respond.
    pub(super) fn update_member(&self, id: NodeId, response: Option<RedisEndpoint>) {
        let previous = self.members().get(&id).cloned();
        let unresponsive = previous.clone().map(|member| RedisEndpoint {
            is_serving: false,
            ..member
        });
        let Some(member) = response.or(unresponsive) else {
            return;
        };
        self.members().insert(id, member.clone());
        match (
            previous.is_some_and(|endpoint| endpoint.is_serving),
            member.is_serving,
        ) {
            (true, false) => self.report_down(&member.redis),
            (false, true) => self.report_up(&member),
            _ => {}
        }
    }

    /// Tells subscribers to fail over from the node at `address`.
    pub(super) fn report_down(&self, address: &str) {
        let (host, port) = host_and_port(address);
        self.publish("+sdown", |name| format!("master {name} {host} {port}"));
        if let Ok(master) = self.master_address() {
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
        let (local_host, local_port) = host_and_port(&self.redis.availability.address);
        self.publish("+sentinel", |name| {
            format!("sentinel {sentinel} {host} {port} @ {name} {local_host} {local_port}")
        });
    }

    fn publish(&self, channel: &'static str, format_payload: impl Fn(&str) -> String) {
        for name in &self.names {
            let payload = format_payload(name);
            // There may be no subscriber.
            let _ = self.events.send(SentinelEvent { channel, payload });
        }
    }
}
