//! Connection commands, which identify the client and negotiate the protocol version.

use super::auth::{DEFAULT_USER, RedisLogin};
use super::client::{ClientState, sanitize_name};
use super::commands::call::{CommandReply, is_option};
use super::commands::server::REDIS_VERSION;
use super::error::{CommandError, CommandResult};
use super::reply::Reply;
use super::request::Args;
use bytes::Bytes;
use curfew_platform::clock::Clock;
use curfew_service::service::Service;

const CLIENT_NAME_MAX_BYTES: usize = 256;

impl ClientState {
    /// `AUTH password` or `AUTH user password`
    pub(crate) async fn auth(&mut self, node: Option<&Service>, args: Args<'_>) -> CommandReply {
        let (user, password) = match (args.get(1), args.get(2), args.len()) {
            (Some(password), None, 2) => (DEFAULT_USER, password),
            (Some(user), Some(password), 3) => (user, password),
            _ => return Err(CommandError::wrong_arity("auth")),
        };
        self.log_in(node, user, password).await?;
        Ok(Reply::OK)
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    pub(crate) async fn hello(&mut self, node: Option<&Service>, args: Args<'_>) -> CommandReply {
        let version = self.version.negotiate(args.get(1))?;
        let mut rest = args.iter_from(2);
        let mut name = None;
        while let Some(option) = rest.next() {
            if is_option(option, "AUTH") {
                let (user, password) = rest.next().zip(rest.next()).ok_or(CommandError::SYNTAX)?;
                self.log_in(node, user, password).await?;
            } else if is_option(option, "SETNAME") {
                name = Some(rest.next().ok_or(CommandError::SYNTAX)?);
            } else {
                return Err(CommandError::SYNTAX);
            }
        }
        if !self.is_authenticated() {
            return Err(CommandError::unauthenticated(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
            ));
        }
        if let Some(name) = name {
            self.set_name(name)?;
        }
        self.version = version;
        Ok(Reply::Map(vec![
            ("server", Reply::text("redis")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Integer(self.version.number())),
            ("id", Reply::Integer(self.peer.id)),
            ("mode", Reply::text("standalone")),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(Vec::new())),
        ]))
    }

    async fn log_in(
        &mut self,
        node: Option<&Service>,
        user: &[u8],
        password: &[u8],
    ) -> CommandResult<()> {
        self.has_sent_password = true;
        let node = node.ok_or(CommandError::STARTING)?;
        self.login = Some(RedisLogin::authenticate(node, user, password).await?);
        Ok(())
    }

    /// `CLIENT subcommand`. Unknown subcommands must fail, because some clients would expect push
    /// messages after `OK`.
    pub(crate) fn client(&mut self, clock: &Clock, args: Args<'_>) -> CommandReply {
        if !self.is_authenticated() {
            return Err(CommandError::NO_AUTH);
        }
        let subcommand = args.get(1).unwrap_or_default();
        let is_subcommand = |name| is_option(subcommand, name);
        match args.get(2) {
            Some(name) if is_subcommand("SETNAME") => self.set_name(name).map(|()| Reply::OK),
            Some(_)
                if is_subcommand("SETINFO")
                    || is_subcommand("NO-EVICT")
                    || is_subcommand("NO-TOUCH") =>
            {
                Ok(Reply::OK)
            }
            None if is_subcommand("GETNAME") => {
                let name = Some(self.name.clone());
                Ok(Reply::bytes_or_nil(name.filter(|name| !name.is_empty())))
            }
            None if is_subcommand("INFO") => Ok(Reply::text(self.info(clock))),
            None if is_subcommand("ID") => Ok(Reply::Integer(self.peer.id)),
            _ => Err(CommandError::new(format!(
                "ERR unknown subcommand '{}'. This endpoint supports CLIENT SETNAME, GETNAME, SETINFO, INFO and ID",
                sanitize_name(subcommand)
            ))),
        }
    }

    /// Formats the `CLIENT INFO` reply, including the Redis counters that clients expect.
    fn info(&self, clock: &Clock) -> String {
        format!(
            "id={} addr={} name={} age={} idle=0 flags=N db={} sub=0 psub=0 ssub=0 multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 \
             multi-mem=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd=client|info user={} redir=-1 resp={}\n",
            self.peer.id,
            self.peer
                .address
                .map(|address| address.to_string())
                .unwrap_or_default(),
            String::from_utf8_lossy(&self.name),
            clock.boot().ms_since(self.peer.connected_at) / 1000,
            self.context.database.get(),
            sanitize_name(self.caller().map_or("", |caller| caller.name()).as_bytes()),
            self.version.number(),
        )
    }

    fn set_name(&mut self, name: &[u8]) -> CommandResult<()> {
        if name.len() > CLIENT_NAME_MAX_BYTES || !name.iter().all(u8::is_ascii_graphic) {
            return Err(CommandError::new(format!(
                "ERR Client names cannot contain spaces, newlines or special characters, or more than {CLIENT_NAME_MAX_BYTES} bytes"
            )));
        }
        self.name = Bytes::copy_from_slice(name);
        Ok(())
    }
}
