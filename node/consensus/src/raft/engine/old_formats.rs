//! Reads the membership formats that earlier releases wrote.

use curfew_model::codec::{self, DecodeError};
use curfew_model::domain::{NodeId, NodeKeyHash, StoreUuid};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// The tag of the format that added node keys. The first format has no tag.
const FORMAT_WITH_KEYS: u8 = b'K';

/// A member's peer address, API address, store, and TLS key.
pub(super) type OldMember = (String, String, StoreUuid, Option<NodeKeyHash>);
type Record<M> = (Vec<BTreeSet<NodeId>>, BTreeMap<NodeId, M>);

/// Returns the sets of voters and the members.
pub(super) fn decode_membership(bytes: &[u8]) -> Result<Record<OldMember>, DecodeError> {
    match bytes.split_first() {
        Some((&FORMAT_WITH_KEYS, rest)) => decode(rest, |member| member),
        _ => decode(bytes, |(peer, api, store)| (peer, api, store, None)),
    }
}

fn decode<M: DeserializeOwned>(
    bytes: &[u8],
    convert: fn(M) -> OldMember,
) -> Result<Record<OldMember>, DecodeError> {
    let (voters, members) = codec::decode::<Record<M>>(bytes)?;
    let members = members.into_iter().map(|(id, old)| (id, convert(old)));
    Ok((voters, members.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_old_formats_are_read() {
        // One set with voter 1, and member 1 with the addresses "p" and "a".
        let keyless = [&[2, 1, 1, 1, 1, 1, 1, b'p', 1, b'a'][..], &[7; 16]].concat();
        let with_key = [&b"K"[..], &keyless, &[1], &[9; 32]].concat();
        for (bytes, key) in [(keyless, None), (with_key, Some(NodeKeyHash([9; 32])))] {
            let member = ("p".to_owned(), "a".to_owned(), StoreUuid([7; 16]), key);
            assert_eq!(
                decode_membership(&bytes).unwrap(),
                (vec![[1].into()], [(1, member)].into())
            );
        }
    }
}
