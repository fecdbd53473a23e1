use super::*;
use proptest::prelude::*;

const LIMITS: RequestLimits = RequestLimits {
    word_max_bytes: 100,
    request_max_bytes: 400,
    words_max: 8,
};

/// A request's arguments and the limit that it exceeds, if any.
type Read = (Vec<Vec<u8>>, Option<TooLarge>);

fn read(sent: &[u8], piece: usize) -> Result<Vec<Read>, ProtocolError> {
    let (mut reader, mut found) = (RequestReader::default(), Vec::new());
    for piece in sent.chunks(piece) {
        reader.space().extend_from_slice(piece);
        while let Some(words) = reader.next(&LIMITS)? {
            let copies = words.from(0).map(<[u8]>::to_vec).collect();
            found.push((copies, words.refused()));
        }
    }
    Ok(found)
}

fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut sent = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        sent.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        sent.extend_from_slice(word);
        sent.extend_from_slice(b"\r\n");
    }
    sent
}

fn accepted(words: &[&str]) -> Read {
    let words = words.iter().map(|word| word.as_bytes().to_vec());
    (words.collect(), None)
}

#[test]
fn typed_lines_are_split_into_words() {
    let sent = b"\r\nPING\n  set  key 'a \"b\" c' \"\"\r\n*0\r\n*-1\r\nGET key\r\n";
    let expected = vec![
        accepted(&["PING"]),
        accepted(&["set", "key", "a \"b\" c", ""]),
        accepted(&["GET", "key"]),
    ];
    for piece in 1..sent.len() {
        assert_eq!(read(sent, piece), Ok(expected.clone()), "{piece}");
    }
}

#[test]
fn request_after_a_refused_one_is_read() {
    let long = "x".repeat(101);
    let filler = "y".repeat(90);
    for (words, exceeded) in [
        (vec!["SET", "key", &long, "EX", "9"], TooLarge::Word(101)),
        (
            vec!["DEL", &filler, &filler, &filler, &filler, &filler],
            TooLarge::Request,
        ),
        (vec!["DEL"; 9], TooLarge::Words(9)),
    ] {
        let mut sent = encode(&words);
        sent.extend_from_slice(&encode(&["GET", "key"]));
        for piece in [1, 7, 100, sent.len()] {
            let found = read(&sent, piece).unwrap();
            let (refused, next) = (&found[0], &found[1]);
            assert_eq!(found.len(), 2);
            assert!(
                refused
                    .0
                    .iter()
                    .zip(&words)
                    .all(|(read, sent)| read == sent.as_bytes())
            );
            assert_eq!(refused.1, Some(exceeded));
            assert_eq!(next, &accepted(&["GET", "key"]));
        }
    }
}

#[test]
fn word_after_a_long_name_is_no_command() {
    let sent = encode(&["x".repeat(101), "FLUSHALL".to_owned()]);
    assert_eq!(
        read(&sent, 7),
        Ok(vec![(Vec::new(), Some(TooLarge::Word(101)))])
    );
}

#[test]
fn refused_word_takes_no_memory() {
    let mut reader = RequestReader::default();
    reader
        .space()
        .extend_from_slice(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n");
    let refused = reader
        .next(&LIMITS)
        .unwrap()
        .and_then(|words| words.refused());
    assert_eq!(refused, Some(TooLarge::Word(500_000_000)));
    for _ in 0..10_000 {
        assert!(reader.next(&LIMITS).unwrap().is_none());
        reader.space().extend_from_slice(&[b'x'; 1000]);
    }
    assert!(reader.buffer.capacity() <= 4 * READ_BYTES);
}

#[test]
fn other_protocols_are_recognised() {
    for (sent, error) in [
        (
            &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
            ProtocolError::Http,
        ),
        (b"\x16\x03\x01\x02\x00", ProtocolError::Tls),
        (b"*1\r\n:3\r\n", ProtocolError::BulkString),
        (b"*1\r\n$-1\r\n", ProtocolError::Length),
        (b"*1\r\n$3\r\nabcde", ProtocolError::BulkString),
        (b"*1\r\n$600000000\r\n", ProtocolError::Length),
        (b"*x\r\n", ProtocolError::Length),
        (b"*1\n", ProtocolError::Length),
        (
            b"*111111111111111111111111111111111111",
            ProtocolError::Length,
        ),
        (&[b'a'; INLINE_MAX_BYTES], ProtocolError::Line),
    ] {
        assert_eq!(read(sent, sent.len()), Err(error));
    }
}

proptest! {
    #[test]
    fn requests_are_read_from_any_pieces(
        requests in prop::collection::vec(
            prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..6),
            1..6,
        ),
        piece in 1_usize..200,
    ) {
        let sent: Vec<u8> = requests.iter().flat_map(|words| encode(words)).collect();
        let expected: Vec<Read> = requests.into_iter().map(|words| (words, None)).collect();
        prop_assert_eq!(read(&sent, piece), Ok(expected));
    }

    #[test]
    fn any_bytes_give_the_same_result_in_pieces(
        sent in prop::collection::vec(
            prop_oneof![
                Just(&b"*2\r\n"[..]), Just(&b"*9\r\n"[..]), Just(&b"$3\r\n"[..]),
                Just(&b"abc\r\n"[..]), Just(&b"$101\r\n"[..]), Just(&b"\r\n"[..]),
                Just(&b"*"[..]), Just(&b"$"[..]), Just(&b"-1"[..]), Just(&b"'a b"[..]),
                Just(&[b'x'; 60][..]), Just(&b"\x16"[..]), Just(&b"1"[..]),
            ],
            0..30,
        ),
        piece in 1_usize..50,
    ) {
        let sent = sent.concat();
        let (whole, pieces) = (read(&sent, sent.len().max(1)), read(&sent, piece));
        prop_assert_eq!(whole, pieces);
    }
}
