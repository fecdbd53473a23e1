//! Answers the subcommands of `SENTINEL`.

use super::members::Sentinel;
use crate::availability::{host_and_port, run_id};
use crate::client::shown;
use crate::commands::call::CommandReply;
use crate::error::CommandError;
use crate::reply::Reply;
use crate::request::Words;

impl Sentinel {
    /// `SENTINEL subcommand [name]`
    pub(super) fn answer(&self, words: Words<'_>) -> CommandReply {
        let subcommand = words.get(1).unwrap_or_default();
        let name = words.get(2).map(String::from_utf8_lossy);
        Ok(match (&*subcommand.to_ascii_uppercase(), name) {
            (b"GET-MASTER-ADDR-BY-NAME", Some(_)) => {
                // Predis asks the next Sentinel only after IDONTKNOW, and redis-rb 4 only after nil. Of
                // these two, only redis-rb writes the command in small letters.
                let master = match self.master() {
                    Ok(master) => master,
                    Err(_) if words.name() == b"sentinel" => return Ok(Reply::value(None)),
                    Err(why) => return Err(CommandError::new(format!("IDONTKNOW {why}"))),
                };
                let (host, port) = host_and_port(&master);
                Reply::Array(vec![Reply::text(host), Reply::text(port)])
            }
            (b"MASTER", Some(name)) => self.master_facts(&name, &self.master()?),
            (b"MASTERS", None) => {
                let master = self.master()?;
                Reply::Array(
                    self.names
                        .iter()
                        .map(|name| self.master_facts(name, &master))
                        .collect(),
                )
            }
            (b"SENTINELS", Some(_)) => Reply::Array(self.others()),
            (b"REPLICAS" | b"SLAVES", Some(_)) => Reply::Array(Vec::new()),
            (b"MYID", None) => Reply::text(run_id(&self.address)),
            _ => {
                return Err(CommandError::new(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. This Sentinel knows GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS, REPLICAS and MYID",
                    shown(subcommand)
                )));
            }
        })
    }

    fn master_facts(&self, name: &str, address: &str) -> Reply {
        let mut facts = server_facts(name, address, "master");
        let numbers = [
            ("num-slaves", 0),
            ("num-other-sentinels", self.others().len()),
            ("quorum", 1),
            ("config-epoch", 0),
        ];
        facts.extend(numbers.map(|(name, number)| (name, Reply::text(number.to_string()))));
        facts.push(("role-reported", Reply::text("master")));
        Reply::Map(facts)
    }

    /// Also those that are down, without a flag for it: node-redis would forget them, and have none left
    /// when this node fails.
    fn others(&self) -> Vec<Reply> {
        let members = self.members();
        let addresses = members
            .values()
            .filter_map(|member| member.sentinel.as_deref());
        addresses
            .map(|it| Reply::Map(server_facts(&run_id(it), it, "sentinel")))
            .collect()
    }
}

fn server_facts(name: &str, address: &str, flags: &str) -> Vec<(&'static str, Reply)> {
    let ((host, port), id) = (host_and_port(address), run_id(address));
    let facts = [
        ("name", name),
        ("ip", host),
        ("port", port),
        ("runid", &id),
        ("flags", flags),
    ];
    facts.map(|(name, text)| (name, Reply::text(text))).into()
}
