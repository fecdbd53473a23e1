//! The one script that this listener knows: "delete the key if its value is mine". PHP releases the
//! lock of a session with it.

use super::call::{CommandCall, CommandReply, integer};
use crate::error::CommandError;

const RELEASE_LOCK: &str = r#"if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end"#;
/// SHA-1 of that text, as the Redis extension of PHP writes it.
const RELEASE_LOCK_SHA1: &str = "b70c2384248f88e6b75b9f89241a180f856ad852";

/// `EVAL script 1 key value`
pub(crate) async fn eval(call: CommandCall<'_>) -> CommandReply {
    if is_release(call.key()) {
        release(call).await
    } else {
        Err(CommandError::new(
            "ERR this script is not for sessions. Curfew runs no Lua: give locks, counters and caches a Redis connection of their own",
        ))
    }
}

/// `EVALSHA sha1 1 key value`
pub(crate) async fn eval_by_hash(call: CommandCall<'_>) -> CommandReply {
    if call
        .key()
        .eq_ignore_ascii_case(RELEASE_LOCK_SHA1.as_bytes())
    {
        release(call).await
    } else {
        Err(CommandError::new(
            "NOSCRIPT No matching script. Please use EVAL.",
        ))
    }
}

async fn release(call: CommandCall<'_>) -> CommandReply {
    let (Some(keys), Some(key), Some(value), 5) = (
        call.words.get(2),
        call.words.get(3),
        call.words.get(4),
        call.words.len(),
    ) else {
        return Err(CommandError::SYNTAX);
    };
    if integer(keys)? != 1 {
        return Err(CommandError::SYNTAX);
    }
    let is_ended = call.store.remove_if_equal(key, value).await?;
    Ok(is_ended.into())
}

/// Compares a script without its white space and with one kind of quotes.
fn is_release(script: &[u8]) -> bool {
    let letters = |script: &'_ [u8]| {
        let letters = script.iter().filter(|byte| !byte.is_ascii_whitespace());
        letters
            .map(|byte| if *byte == b'\'' { b'"' } else { *byte })
            .collect::<Vec<_>>()
    };
    script.len() < 2 * RELEASE_LOCK.len() && letters(script) == letters(RELEASE_LOCK.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

    #[test]
    fn release_script_is_recognised() {
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, RELEASE_LOCK.as_bytes());
        let hex: String = hash.as_ref().iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(hex, RELEASE_LOCK_SHA1);
        let spaced = RELEASE_LOCK.replace(' ', "\n  ").replace('"', "'");
        assert!(is_release(spaced.as_bytes()));
        assert!(!is_release(RELEASE_LOCK.replace("del", "get").as_bytes()));
    }
}
