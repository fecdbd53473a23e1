use super::*;
use proptest::prelude::*;

const LIMITS: RequestLimits = RequestLimits {
    arg_max_bytes: 100,
    request_max_bytes: 400,
    args_max: 8,
};

/// A request's arguments and the limit that it exceeds, if any.
type ParsedRequest = (Vec<Vec<u8>>, Option<LimitExceeded>);

fn parse_in_chunks(input: &[u8], chunk_size: usize) -> Result<Vec<ParsedRequest>, ProtocolError> {
    let mut reader = RequestReader::default();
    let mut requests = Vec::new();
    for chunk in input.chunks(chunk_size) {
        reader.read_buffer().extend_from_slice(chunk);
        while let Some(args) = reader.next(&LIMITS)? {
            let copies = args.iter_from(0).map(<[u8]>::to_vec).collect();
            requests.push((copies, args.exceeded_limit()));
        }
    }
    Ok(requests)
}

fn encode(args: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut input = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args.iter().map(AsRef::as_ref) {
        input.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        input.extend_from_slice(arg);
        input.extend_from_slice(b"\r\n");
    }
    input
}

fn valid_request(args: &[&str]) -> ParsedRequest {
    let args = args.iter().map(|arg| arg.as_bytes().to_vec());
    (args.collect(), None)
}

#[test]
fn inline_commands_are_split_into_arguments() {
    let input = b"\r\nPING\n  set  key 'a \"b\" c' \"\"\r\n*0\r\n*-1\r\nGET key\r\n";
    let expected = vec![
        valid_request(&["PING"]),
        valid_request(&["set", "key", "a \"b\" c", ""]),
        valid_request(&["GET", "key"]),
    ];
    for chunk_size in 1..input.len() {
        assert_eq!(
            parse_in_chunks(input, chunk_size),
            Ok(expected.clone()),
            "{chunk_size}"
        );
    }
}

#[test]
fn parsing_resumes_after_oversized_request() {
    let long = "x".repeat(101);
    let filler = "y".repeat(90);
    for (args, exceeded) in [
        (
            vec!["SET", "key", &long, "EX", "9"],
            LimitExceeded::ArgSize(101),
        ),
        (
            vec!["DEL", &filler, &filler, &filler, &filler, &filler],
            LimitExceeded::RequestSize,
        ),
        (vec!["DEL"; 9], LimitExceeded::ArgCount(9)),
    ] {
        let mut input = encode(&args);
        input.extend_from_slice(&encode(&["GET", "key"]));
        for chunk_size in [1, 7, 100, input.len()] {
            let requests = parse_in_chunks(&input, chunk_size).unwrap();
            let rejected = &requests[0];
            let next = &requests[1];
            assert_eq!(requests.len(), 2);
            assert!(
                rejected
                    .0
                    .iter()
                    .zip(&args)
                    .all(|(actual, expected)| actual == expected.as_bytes())
            );
            assert_eq!(rejected.1, Some(exceeded));
            assert_eq!(next, &valid_request(&["GET", "key"]));
        }
    }
}

#[test]
fn argument_of_rejected_request_is_not_parsed_as_command() {
    let input = encode(&["x".repeat(101), "FLUSHALL".to_owned()]);
    assert_eq!(
        parse_in_chunks(&input, 7),
        Ok(vec![(Vec::new(), Some(LimitExceeded::ArgSize(101)))])
    );
}

#[test]
fn oversized_argument_is_not_buffered() {
    let mut reader = RequestReader::default();
    reader
        .read_buffer()
        .extend_from_slice(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n");
    let exceeded = reader
        .next(&LIMITS)
        .unwrap()
        .and_then(|args| args.exceeded_limit());
    assert_eq!(exceeded, Some(LimitExceeded::ArgSize(500_000_000)));
    for _ in 0..10_000 {
        assert!(reader.next(&LIMITS).unwrap().is_none());
        reader.read_buffer().extend_from_slice(&[b'x'; 1000]);
    }
    assert!(reader.buffer.capacity() <= 4 * READ_MIN_BYTES);
}

#[test]
fn malformed_input_returns_protocol_error() {
    for (input, error) in [
        (
            &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
            ProtocolError::Http,
        ),
        (b"\x16\x03\x01\x02\x00", ProtocolError::Tls),
        (b"*1\r\n:3\r\n", ProtocolError::InvalidBulkString),
        (b"*1\r\n$-1\r\n", ProtocolError::InvalidLength),
        (b"*1\r\n$3\r\nabcde", ProtocolError::InvalidBulkString),
        (b"*1\r\n$600000000\r\n", ProtocolError::InvalidLength),
        (b"*x\r\n", ProtocolError::InvalidLength),
        (b"*1\n", ProtocolError::InvalidLength),
        (
            b"*111111111111111111111111111111111111",
            ProtocolError::InvalidLength,
        ),
        (&[b'a'; INLINE_MAX_BYTES], ProtocolError::InlineTooLong),
    ] {
        assert_eq!(parse_in_chunks(input, input.len()), Err(error));
    }
}

proptest! {
    #[test]
    fn requests_parse_with_any_chunk_size(
        requests in prop::collection::vec(
            prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..6),
            1..6,
        ),
        chunk_size in 1_usize..200,
    ) {
        let input: Vec<u8> = requests.iter().flat_map(|args| encode(args)).collect();
        let expected: Vec<ParsedRequest> = requests.into_iter().map(|args| (args, None)).collect();
        prop_assert_eq!(parse_in_chunks(&input, chunk_size), Ok(expected));
    }

    #[test]
    fn chunking_does_not_change_parse_result(
        input in prop::collection::vec(
            prop_oneof![
                Just(&b"*2\r\n"[..]), Just(&b"*9\r\n"[..]), Just(&b"$3\r\n"[..]),
                Just(&b"abc\r\n"[..]), Just(&b"$101\r\n"[..]), Just(&b"\r\n"[..]),
                Just(&b"*"[..]), Just(&b"$"[..]), Just(&b"-1"[..]), Just(&b"'a b"[..]),
                Just(&[b'x'; 60][..]), Just(&b"\x16"[..]), Just(&b"1"[..]),
            ],
            0..30,
        ),
        chunk_size in 1_usize..50,
    ) {
        let input = input.concat();
        let unchunked = parse_in_chunks(&input, input.len().max(1));
        let chunked = parse_in_chunks(&input, chunk_size);
        prop_assert_eq!(unchunked, chunked);
    }
}
