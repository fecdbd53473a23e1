//! Time and memory use grow at most linearly with the value, even for adversarial input.

use proptest::prelude::*;

use crate::field_names::SPRING_CONTEXT;
use crate::fields::Value;
use crate::formats::nested;
use crate::scan::Scan;
use crate::{ParseStatus, StoredHash, Survey, extract_text, inspect, work_counter};

/// Generates a value from a string and an element count.
type Generator = fn(&str, usize) -> Vec<u8>;

const WORST_CASE_GENERATORS: &[Generator] = &[
    // igbinary: many Symfony firewalls share one login.
    |text, count| {
        let length = text.len() / 8;
        let login = format!("a:1:{{i:1;a:{length}:{{{}}}}}", "i:0;i:0;".repeat(length));
        let start = b"\0\0\0\x02\x14\x01\x11\x0f_sf2_attributes\x16";
        let fields = concat_numbered(count, |index| {
            format!("\x11\x0e_security_{index:04}\x0e\x02")
        });
        let count = encode_u32(count + 1);
        let length = encode_u32(login.len());
        let first = [b"\x11\x01a\x13", &length[..], login.as_bytes()].concat();
        [start, &count[..], &first, &fields].concat()
    },
    // igbinary: an object repeats one long private name.
    |text, count| {
        let name = [&encode_u32(text.len() + 1)[..], b"\0", text.as_bytes()].concat();
        let start = [
            b"\0\0\0\x02\x17\x01A\x16",
            &encode_u32(count + 1)[..],
            b"\x13",
        ]
        .concat();
        [start, name, vec![0], b"\x0e\x01\0".repeat(count)].concat()
    },
    // Pickle and Marshal repeat one long name.
    |text, count| {
        let repeats = "g1\nNs".repeat(count);
        format!("(dp0\nVlogin_{text}\np1\nNs{repeats}.").into_bytes()
    },
    |text, count| {
        let repeats = "g1\nNs".repeat(count);
        format!("(dp0\nV\\u20ac{text}\np1\nNs{repeats}.").into_bytes()
    },
    |text, count| {
        let number = |value: usize| [&[4], &value.to_le_bytes()[..4]].concat();
        let name = format!("warden.user.{text}.key0").into_bytes();
        let start = [b"\x04\x08{", &number(count + 1)[..], b"\""].concat();
        [start, number(name.len() - 1), name, b"@\x060".repeat(count)].concat()
    },
    // Many Warden scopes and Laravel guards.
    |_, count| {
        let fields = concat_numbered(count, |index| {
            format!(r#""warden.user.{index}.key":[[1]],"#)
        });
        [b"{", &fields[..], b"\"a\":1}"].concat()
    },
    |_, count| {
        let fields = concat_numbered(count, |index| format!("login_{index}_{index:040}|i:1;"));
        [b"_token|N;_flash|N;", &fields[..]].concat()
    },
    // Pickle: many fields refer to one long string or to their parent.
    |text, count| {
        let fields = concat_numbered(count, |index| format!("Vlogin_{index:04}\ng1\ns"));
        [
            format!("(dp0\nVa\nV\t{text}\np1\ns").as_bytes(),
            &fields,
            b".",
        ]
        .concat()
    },
    |_, count| {
        let fields = concat_numbered(count, |index| format!("Vlogin_{index:04}\ng0\ns"));
        [b"(dp0\n", &fields[..], b"."].concat()
    },
    // msgpack: deeply nested relevant fields.
    |_, count| [b"\x81\xa4user".repeat(count), vec![1]].concat(),
    // gob: many relevant fields.
    |_, count| {
        let fields = concat_numbered(count, |index| {
            format!("\x06string\x0c\x0c\0\x0alogin_{index:04}\0")
        });
        let map = [b"\xff\x80\0\xfc", &encode_u32(count)[..], &fields].concat();
        let types = b"\x0d\x7f\x04\x01\x02\xff\x80\0\x01\x10\x01\x10\0\0\xfc";
        [types, &encode_u32(map.len())[..], &map].concat()
    },
];

fn concat_numbered(count: usize, part: fn(usize) -> String) -> Vec<u8> {
    (0..count)
        .flat_map(|index| part(index).into_bytes())
        .collect()
}

fn encode_u32(number: usize) -> [u8; 4] {
    u32::try_from(number)
        .expect("the number fits in a u32")
        .to_be_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    fn work_and_memory_are_linear(length in 300..20_000_usize, count in 1..2000_usize) {
        let paths = ["user.user.id", "_security_*.id", "k*=login_*.login_*"].map(String::from);
        for (number, generate) in WORST_CASE_GENERATORS.iter().enumerate() {
            let value = generate(&"n".repeat(length), count);
            let is_parsed = crate::formats::read(&value, &Scan::new(b"", &[])).is_some();
            prop_assert!(is_parsed, "value {number} is damaged");

            let survey = || {
                let mut survey = Survey::default();
                survey.add(b"key", &value, true);
                survey.finish();
            };
            // The survey also allocates a bounded number of paths.
            let calls: [(&dyn Fn(), usize); 3] = [
                (&|| drop(inspect(b"key", &value, &paths)), 0),
                (&|| drop(extract_text(b"key", &value, &paths)), 0),
                (&survey, 4000),
            ];
            for (call, extra) in calls {
                work_counter::STEPS.set(0);
                let memory = allocation_counter::measure(call);
                let steps = work_counter::STEPS.get();
                let bytes = memory.bytes_total as usize;
                let steps_max = 8 * value.len() + 200 + 2 * extra;
                let bytes_max = 64 * value.len() + 4096 + 1024 * extra;
                prop_assert!(steps <= steps_max, "value {number}: {steps} steps");
                prop_assert!(bytes <= bytes_max, "value {number}: {bytes} bytes");
            }
        }
    }
}

/// Returns streams with many references to a long name, a long string, or the enclosing map.
fn worst_case_java_streams(text: &str, count: usize) -> [Vec<u8>; 3] {
    let length_prefixed = |value: &str| [&encode_u32(value.len())[2..], value.as_bytes()].concat();
    let class =
        |name, rest: &[u8]| [b"r", &length_prefixed(name)[..], &[0; 8], rest, b"xp"].concat();
    let array = [b"u", &class("[L", b"\x02\0\0")[..], &encode_u32(count + 1)].concat();
    let object = class("A", &[b"\x02\0\x01Z", &length_prefixed(text)[..]].concat());
    let objects = [
        &array[..],
        b"s",
        &object,
        b"\x01",
        &b"sq\0\x7e\0\x02\x01".repeat(count),
    ]
    .concat();
    let map = [
        b"s",
        &class("java.util.HashMap", b"\x03\0\0")[..],
        b"t\0\x01at",
        &length_prefixed(&format!("a|s:1:{text}")),
    ]
    .concat();
    let texts = concat_numbered(count, |index| {
        format!("t\0\x0alogin_{index:04}q\0\x7e\0\x03")
    });
    let cycles = concat_numbered(count, |index| {
        format!("t\0\x0alogin_{index:04}q\0\x7e\0\x01")
    });
    [
        objects,
        [&map[..], &texts, b"x"].concat(),
        [&map[..], &cycles, b"x"].concat(),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10))]

    #[test]
    fn work_on_java_streams_is_linear(length in 300..20_000_usize, count in 1..2000_usize) {
        let paths = ["sessionAttr:*.login_*.login_*.id".to_owned()];
        for stream in worst_case_java_streams(&"n".repeat(length), count) {
            let stream = [b"\xac\xed\0\x05", &stream[..]].concat();
            let attribute = Value::SpringAttribute(&stream);
            prop_assert!(nested::read(attribute, &Scan::all_fields(), |_, _| ()).is_ok());
            let value = StoredHash([(SPRING_CONTEXT.as_bytes(), &stream[..])].into()).encode();

            work_counter::STEPS.set(0);
            let memory = allocation_counter::measure(|| {
                inspect(b"key", &value, &paths);
            });
            let steps = work_counter::STEPS.get();
            let bytes = memory.bytes_total as usize;
            prop_assert!(steps <= 8 * value.len() + 200, "{steps} steps");
            prop_assert!(bytes <= 128 * value.len() + 4096, "{bytes} bytes");
        }
    }
}

#[test]
fn decompressed_size_is_limited() {
    let zstandard = [b"\x28\xb5\x2f\xfd\0\x38", &b"\x02\0\x10x".repeat(1280)[..]].concat();
    let lzf = |start: &[u8]| [start, &b"\xe0\xff\0".repeat(640_000)[..]].concat();
    let block = |length: usize| [b"\x1fx\x01\0", &vec![0xff; length][..], b"\0\x10x"].concat();
    let framed = [&1007_u32.to_le_bytes()[..], &block(1000)].concat();
    let frame = [b"\x04\x22\x4d\x18\x40\x70\0", &framed.repeat(100)[..]].concat();
    let deflate = miniz_oxide::deflate::compress_to_vec(&vec![0; 17 << 20], 1);
    let gzip = [b"\x1f\x8b\x08\0\0\0\0\0\0\0", &deflate[..], &[0; 8]].concat();
    for value in [zstandard, lzf(b"\x02s:9"), frame, gzip] {
        assert_eq!(
            parse_with_memory_check(&value),
            ParseStatus::TooLarge,
            "{:?}",
            &value[..4]
        );
    }
    assert_eq!(
        parse_with_memory_check(&lzf(b"\0x")),
        ParseStatus::Unreadable
    );

    // Exactly one of the 256 checksums is valid.
    for (block, expected) in [(block(140_000), 1), (vec![0x19; 140_000], 0)] {
        let values = (0..=255).map(|checksum| [&[checksum, 0, 0, 0, 2], &block[..]].concat());
        let rejected =
            values.filter(|value| parse_with_memory_check(value) == ParseStatus::TooLarge);
        assert_eq!(rejected.count(), expected);
    }
}

#[test]
fn element_count_is_limited() {
    let pickle = [b"\x80\x04}", &b"N".repeat(12 << 20)[..]].concat();
    assert_eq!(parse_with_memory_check(&pickle), ParseStatus::TooLarge);
}

#[test]
fn quick_inspection_skips_large_values() {
    for (item_count, is_quick) in [(100, true), (50_000, false), (200_000, false)] {
        let value = format!(r#"{{"basket":[{}0],"id":7}}"#, "0,".repeat(item_count));
        let value = miniz_oxide::deflate::compress_to_vec_zlib(value.as_bytes(), 1);
        let paths = ["id".to_owned()];
        let full = inspect(b"", &value, &paths);
        assert_eq!(full.user.as_deref(), Some("7"));
        let quick = crate::inspect_quickly(b"", &value, &paths);
        assert_eq!(quick, is_quick.then_some(full));
    }
}

fn parse_with_memory_check(value: &[u8]) -> ParseStatus {
    let mut status = ParseStatus::Parsed;
    let memory = allocation_counter::measure(|| status = inspect(b"", value, &[]).status);
    assert!(memory.bytes_max < 80 << 20, "{}", memory.bytes_max);
    status
}
