//! Handles the subcommands of `SENTINEL`.

use super::members::Sentinel;
use crate::availability::{host_and_port, run_id};
use crate::client::sanitize_name;
use crate::commands::call::CommandReply;
use crate::commands::server::REDIS_VERSION;
use crate::error::CommandError;
use crate::reply::Reply;
use crate::request::Args;
use curfew_consensus::raft::RedisEndpoint;

impl Sentinel {
    /// `SENTINEL subcommand [name]`
    pub(super) fn execute(&self, args: Args<'_>, is_monitor: bool) -> CommandReply {
        let subcommand = args.get(1).unwrap_or_default();
        let name = args.get(2).map(String::from_utf8_lossy);
        Ok(match (&*subcommand.to_ascii_uppercase(), name) {
            (b"GET-MASTER-ADDR-BY-NAME", Some(_)) => {
                // Predis tries the next Sentinel only after IDONTKNOW, and redis-rb 4 only after
                // nil. Only redis-rb sends the command in lowercase.
                let master = match self.master_address() {
                    Ok(master) => master,
                    Err(_) if args.name() == b"sentinel" => return Ok(Reply::bytes_or_nil(None)),
                    Err(reason) => return Err(CommandError::new(format!("IDONTKNOW {reason}"))),
                };
                let (host, port) = host_and_port(&master);
                Reply::Array(vec![Reply::text(host), Reply::text(port)])
            }
            (b"MASTER", Some(name)) => self.describe_master(&name, is_monitor)?,
            (b"MASTERS", None) => {
                let masters = self
                    .names
                    .iter()
                    .map(|name| self.describe_master(name, is_monitor));
                Reply::Array(masters.collect::<Result<_, _>>()?)
            }
            (b"SENTINELS", Some(_)) => Reply::Array(self.other_sentinels(is_monitor)),
            (b"CKQUORUM", Some(_)) => self.check_quorum()?,
            (b"REPLICAS" | b"SLAVES", Some(_)) => Reply::Array(Vec::new()),
            (b"MYID", None) => Reply::text(run_id(&self.address)),
            _ => {
                return Err(CommandError::new(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. This Sentinel supports GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS, REPLICAS, CKQUORUM and MYID",
                    sanitize_name(subcommand)
                )));
            }
        })
    }

    /// If there is no master, clients get an error so that they try another Sentinel. Monitors get
    /// a reply so that they go on to check the quorum.
    fn describe_master(&self, name: &str, is_monitor: bool) -> CommandReply {
        let mut fields = match self.master_address() {
            Err(_) if is_monitor => {
                server_fields(name, &self.redis.availability.address, "s_down,master")
            }
            master => server_fields(name, &master?, "master"),
        };
        let numbers = [
            ("num-slaves", 0),
            ("num-other-sentinels", self.other_sentinels(false).len()),
            ("quorum", 1),
            ("config-epoch", 0),
        ];
        fields.extend(numbers.map(|(name, number)| (name, Reply::text(number.to_string()))));
        fields.push(("role-reported", Reply::text("master")));
        Ok(Reply::Map(fields))
    }

    /// An available master implies a quorum, because a node serves only while a majority of voters
    /// is up.
    fn check_quorum(&self) -> CommandReply {
        let has_sentinel = |member: &&RedisEndpoint| member.is_serving && member.sentinel.is_some();
        let usable = 1 + self.members().values().filter(has_sentinel).count();
        match self.master_address() {
            Ok(_) => Ok(Reply::OwnedStatus(format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            ))),
            Err(_) => Err(CommandError::new(format!(
                "NOQUORUM {usable} usable Sentinels. No node that this Sentinel can reach has a leader"
            ))),
        }
    }

    /// `INFO`
    pub(super) fn info(&self) -> Reply {
        let (status, address) = match self.master_address() {
            Ok(address) => ("ok", address),
            Err(_) => ("sdown", self.redis.availability.address.clone()),
        };
        let (host, port) = host_and_port(&address);
        let sentinels = self.other_sentinels(false).len() + 1;
        let masters = self.names.iter().enumerate().map(|(index, name)| {
            format!("master{index}:name={name},status={status},address={host}:{port},slaves=0,sentinels={sentinels}\r\n")
        });
        Reply::text(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\r\n# Sentinel\r\nsentinel_masters:{}\r\n{}",
            self.names.len(),
            masters.collect::<String>()
        ))
    }

    /// Lists the other Sentinels, including those that are down. Only monitors see the down flag,
    /// because node-redis would discard flagged Sentinels and have none left if this node fails.
    fn other_sentinels(&self, is_monitor: bool) -> Vec<Reply> {
        let describe = |member: &RedisEndpoint| {
            let address = member.sentinel.as_deref()?;
            let flags = if is_monitor && !member.is_serving {
                "s_down,sentinel"
            } else {
                "sentinel"
            };
            Some(Reply::Map(server_fields(&run_id(address), address, flags)))
        };
        self.members().values().filter_map(describe).collect()
    }
}

fn server_fields(name: &str, address: &str, flags: &str) -> Vec<(&'static str, Reply)> {
    let (host, port) = host_and_port(address);
    let id = run_id(address);
    let fields = [
        ("name", name),
        ("ip", host),
        ("port", port),
        ("runid", &id),
        ("flags", flags),
    ];
    fields.map(|(name, text)| (name, Reply::text(text))).into()
}
