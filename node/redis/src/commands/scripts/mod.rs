//! Emulates the scripts of lock libraries and rate limiters. Curfew does not run Lua. Instead, it
//! recognizes each script by the hash of its source and runs a native equivalent.

mod call;
mod locks;
mod rate_limits;

use super::call::{CommandCall, CommandReply, is_option};
use super::lifetime::TimeUnit::{self, Milliseconds, Seconds};
use crate::error::{CommandError, CommandResult};
use crate::reply::Reply;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use call::ScriptCall;
use curfew_crypto::secret::hex;
use curfew_model::domain::RejectionKind;
use futures::future::LocalBoxFuture;
use locks::{ReplyFormat, TakeoverPolicy};
use rate_limits::ArgumentLayout;

struct KnownScript {
    /// The SHA-1 of the source, as used by `EVALSHA`.
    sha1: &'static str,
    /// The SHA-1 after removing whitespace and normalizing quotes.
    normalized_sha1: &'static str,
    run: for<'a> fn(ScriptCall<'a>) -> LocalBoxFuture<'a, CommandReply>,
}

macro_rules! scripts {
    ($( $sha1:literal $normalized:literal => |$script:ident| $run:expr; )+) => {
        static SCRIPTS: &[KnownScript] = &[
            $( KnownScript { sha1: $sha1, normalized_sha1: $normalized, run: |$script| Box::pin($run) } ),+
        ];
    };
}

scripts! {
    // PHP
    "b70c2384248f88e6b75b9f89241a180f856ad852" "8495ec8158ab82a537af96feaa2f098671909b2f"
        => |script| locks::release_each(script);
    // Laravel
    "647c65a442733a1aa440f99908d249d13b4d6c4a" "8495ec8158ab82a537af96feaa2f098671909b2f"
        => |script| locks::release_each(script);
    // bsm/redislock 0.9
    "80a1b5f2cfccec3b7119ba7721d2127682b691a7" "492da1978cc398e899decee8cbd0c36bf1488be0"
        => |script| locks::acquire(script, TakeoverPolicy::SamePrefix, ReplyFormat::Status);
    "a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf" "69c83c2c72f194f785721733b61d8e231462a0f3"
        => |script| locks::refresh(script, ReplyFormat::Count);
    "cf0e94b2e9ffc7e04395cf88f7583fc309985910" "8495ec8158ab82a537af96feaa2f098671909b2f"
        => |script| locks::release_each(script);
    "6484da7d58920897fdc22b7f9afd1a3d47524ea8" "a9b3a6c5d9e3fed40e2efc9c55553f9edf3e4022"
        => |script| locks::remaining_ttl(script, Reply::Integer(-3));
    // bsm/redislock 0.10
    "eb0c00d98f6f33b4262419a509002884540f30be" "1d40ebcf0091ab1b66e48a5540e92a38ab28a1a9"
        => |script| locks::acquire(script, TakeoverPolicy::SamePrefix, ReplyFormat::Status);
    "5a22d7e8431313862816d4416b5e46dd70fc340d" "fca916ecf2b34cc7f68671fe593249cbccbe802f"
        => |script| locks::refresh(script, ReplyFormat::Status);
    "9470c810040e272ee6c579d8d4331aaf6332a7b1" "73d1a8ad4b0716d5f3434696a3265d2042453898"
        => |script| locks::release_all(script);
    "66e1084c2d842a7e8c271925aae90219fac4e129" "c343ed885a1878dac648dd5dd7201e7c986f4df1"
        => |script| locks::remaining_ttl(script, Reply::Nil);
    // redsync 4
    "e950836ed1e694540c503ef9972b8de518044d3b" "2ea7ef39ff5a76bbe06104d922109cf7b350c615"
        => |script| locks::release_with_status(script);
    "d75bb8b5bd13532ddedd17762e772346e39b321e" "73aeac928c58e4ab9f93d2059f266e8f34c4f44d"
        => |script| locks::refresh(script, ReplyFormat::Count);
    "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79" "caae21a89f3ab5a5e52866eff6774f067c90a21b"
        => |script| locks::acquire(script, TakeoverPolicy::SameToken, ReplyFormat::Count);
    // redis-py 5 to 8
    "c3f8721cbb97f72bc19e972846bd7aaf91901658" "d214d855453090fb73077dd608bef0fdf06d89f0"
        => |script| locks::release_each(script);
    "a4e8783852e6b949f9ef3a97212805108459a890" "e2fec663793074635604e47026e7592ce9835275"
        => |script| locks::extend(script);
    "f335028e570b0f7f958d558097d9857b8dd9b09b" "bfa99aa09f06aa82462ba50f3cbb3e387249a945"
        => |script| locks::extend(script);
    "1cac51482acf5858da00f6d685d68f886cd6b6b2" "409f8ac7e94a48cdbc580ae97a2fef60def449e3"
        => |script| locks::refresh(script, ReplyFormat::Count);
    "86adac77e1e4eac7090cbbe12386ad98a2b4124c" "b3031b1d508ffce78f2774627fbb73da9bab4070"
        => |script| locks::refresh(script, ReplyFormat::Count);
    // redlock 4 for Node.js
    "e5a322e2634ef59a516e8ea150cb085afafee684" "f58c50c68a5d23dfb4a1637080166f66c5813ecc"
        => |script| locks::acquire(script, TakeoverPolicy::Never, ReplyFormat::Count);
    "ce46f80993d5dac20dd066eb301a4e37994bdbed" "077d55620a9fab00b88b6e373bd1c7b1dff5a480"
        => |script| locks::refresh(script, ReplyFormat::Count);
    "0f0f23b9048b36752b5be114f357ba083449f908" "69ea89707d7e3932bc39aea7a535386b5a51c645"
        => |script| locks::release_each(script);
    // redlock 5
    "96da70f7716f27d278a5218544df37fd8b0a5e4c" "f58c50c68a5d23dfb4a1637080166f66c5813ecc"
        => |script| locks::acquire(script, TakeoverPolicy::Never, ReplyFormat::Count);
    "aed6f382e410db8ba7926d4e5e9aab410bf2a78a" "077d55620a9fab00b88b6e373bd1c7b1dff5a480"
        => |script| locks::refresh(script, ReplyFormat::Count);
    "e4612211c9f8f51c257e26e056b0a654b3187242" "69ea89707d7e3932bc39aea7a535386b5a51c645"
        => |script| locks::release_each(script);
    // Better Auth 1.7
    "ebd3cc05b1e73798b9e59a5db2d6c5dc10c862cc" "edf571acaf51218e412f25deb56d44c42a5861c3"
        => |script| rate_limits::increment(script, window_layout(None, 0, Seconds));
    // limits 5 for Python
    "628bd136a573a06b346879695681af12ccef300f" "8a3f78546d7bb9b0f135ef571391f23083f4494d"
        => |script| rate_limits::increment(script, window_layout(Some(1), 0, Seconds));
    // rate-limit-redis 4
    "81dbecea94d2d10514719b20ed51faf711529d9d" "428629da7fbee2d912ee6c35b9fac77c21da13b0"
        => |script| rate_limits::increment_with_restart(script, restarting_window(1));
    // rate-limit-redis 6
    "895b92e1712734e1b464999be23953485475357b" "a974551c4f74ccf648558ffad23f1351a7245945"
        => |script| rate_limits::increment_with_ttl(script, restarting_window(0));
    // rate-limit-redis 4 and 6
    "6aeb97ed6086dcdeafdc6fda3999a0d0e38ec96a" "dd7ee88758cc431cb9c58497ca3b531bfa5ac01e"
        => |script| rate_limits::get_with_ttl(script);
    // rate-limiter-flexible 11
    "a1de965f42e177aa339706bd580f049065eca79a" "40779c26c761a48579608667ec8f17b55bc1fd11"
        => |script| rate_limits::increment_with_ttl(script, window_layout(Some(0), 1, Seconds));
}

fn window_layout(
    amount_index: Option<usize>,
    duration_index: usize,
    unit: TimeUnit,
) -> ArgumentLayout {
    ArgumentLayout {
        amount_index,
        duration: (duration_index, unit),
        reset_if_no_ttl: false,
    }
}

fn restarting_window(duration_index: usize) -> ArgumentLayout {
    ArgumentLayout {
        reset_if_no_ttl: true,
        ..window_layout(None, duration_index, Milliseconds)
    }
}

/// `EVAL script count key .. argument ..`
pub(crate) async fn eval(call: CommandCall<'_>) -> CommandReply {
    (find_by_source(call.key())?.run)(ScriptCall::parse(call)?).await
}

/// `EVALSHA sha1 count key .. argument ..`
pub(crate) async fn eval_by_hash(call: CommandCall<'_>) -> CommandReply {
    let unknown = CommandError::new("NOSCRIPT No matching script. Please use EVAL.");
    (find_by_hash(call.key()).ok_or(unknown)?.run)(ScriptCall::parse(call)?).await
}

/// `SCRIPT LOAD source` and `SCRIPT EXISTS sha1 ..`. All known scripts are always loaded.
pub(crate) async fn script(call: CommandCall<'_>) -> CommandReply {
    match call.args.get(2) {
        Some(source) if is_option(call.key(), "LOAD") => {
            Ok(Reply::text(find_by_source(source)?.sha1))
        }
        Some(_) if is_option(call.key(), "EXISTS") => {
            let results = call
                .args
                .iter_from(2)
                .map(|sha1| find_by_hash(sha1).is_some().into());
            Ok(Reply::Array(results.collect()))
        }
        _ => Err(CommandError::new(
            "ERR unknown subcommand; this endpoint supports SCRIPT LOAD and SCRIPT EXISTS",
        )),
    }
}

fn find_by_hash(sha1: &[u8]) -> Option<&'static KnownScript> {
    SCRIPTS.iter().find(|script| is_option(sha1, script.sha1))
}

fn find_by_source(source: &[u8]) -> CommandResult<&'static KnownScript> {
    let sha1_hex = |bytes: &[u8]| hex(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref());
    let sha1 = sha1_hex(source);
    let find_normalized = || {
        let normalized = source.iter().filter(|byte| !byte.is_ascii_whitespace());
        let normalized = normalized.map(|byte| if *byte == b'\'' { b'"' } else { *byte });
        let normalized_sha1 = sha1_hex(&normalized.collect::<Vec<_>>());
        SCRIPTS
            .iter()
            .find(|script| script.normalized_sha1 == normalized_sha1)
    };
    find_by_hash(sha1.as_bytes()).or_else(find_normalized).ok_or_else(|| {
        CommandError::rejection(RejectionKind::Script, format!(
            "ERR this script is not supported: Curfew recognizes no lock or counter script with the SHA-1 {sha1}. Curfew does not run Lua: use a separate Redis server for this script"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_lookup_ignores_whitespace_and_quote_style() {
        let release = "if redis.call('get', KEYS[1]) == ARGV[1] then\r\n\treturn redis.call('del', KEYS[1])\nelse return 0 end";
        assert_eq!(
            find_by_source(release.as_bytes()).map(|script| script.sha1),
            Ok(SCRIPTS[0].sha1)
        );
        assert!(find_by_source(release.replace("==", "~=").as_bytes()).is_err());
    }
}
