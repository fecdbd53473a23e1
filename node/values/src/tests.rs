//! Time and memory grow no faster than the value, also if it is made to be expensive.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{inspect, work};

/// Writes a value with a text of the given length, and the given number of further parts.
type Writer = fn(&str, usize) -> Vec<u8>;

const EXPENSIVE: &[Writer] = &[
    // igbinary: many firewalls of Symfony have the same login.
    |text, count| {
        let length = text.len() / 8;
        let login = format!("a:1:{{i:1;a:{length}:{{{}}}}}", "i:0;i:0;".repeat(length));
        let start = b"\0\0\0\x02\x14\x01\x11\x0f_sf2_attributes\x16";
        let fields = numbered(count, |it| format!("\x11\x0e_security_{it:04}\x0e\x02"));
        let (count, length) = (long(count + 1), long(login.len()));
        let first = [b"\x11\x01a\x13", &length[..], login.as_bytes()].concat();
        [start, &count[..], &first, &fields].concat()
    },
    // igbinary: an object repeats one long private name.
    |text, count| {
        let name = [&long(text.len() + 1)[..], b"\0", text.as_bytes()].concat();
        let start = [b"\0\0\0\x02\x17\x01A\x16", &long(count + 1)[..], b"\x13"].concat();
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
        let number = |it: usize| [&[4], &it.to_le_bytes()[..4]].concat();
        let name = format!("warden.user.{text}.key0").into_bytes();
        let start = [b"\x04\x08{", &number(count + 1)[..], b"\""].concat();
        [start, number(name.len() - 1), name, b"@\x060".repeat(count)].concat()
    },
    // Many scopes of Warden, and many guards of Laravel.
    |_, count| {
        let fields = numbered(count, |it| format!(r#""warden.user.{it}.key":[[1]],"#));
        [b"{", &fields[..], b"\"a\":1}"].concat()
    },
    |_, count| {
        let fields = numbered(count, |it| format!("login_{it}_{it:040}|i:1;"));
        [b"_token|N;_flash|N;", &fields[..]].concat()
    },
    // msgpack: deep groups whose names matter.
    |_, count| [b"\x81\xa4user".repeat(count), vec![1]].concat(),
    // gob: many fields whose names matter.
    |_, count| {
        let fields = numbered(count, |it| {
            format!("\x06string\x0c\x0c\0\x0alogin_{it:04}\0")
        });
        let map = [b"\xff\x80\0\xfc", &long(count)[..], &fields].concat();
        let types = b"\x0d\x7f\x04\x01\x02\xff\x80\0\x01\x10\x01\x10\0\0\xfc";
        [types, &long(map.len())[..], &map].concat()
    },
];

fn numbered(count: usize, part: fn(usize) -> String) -> Vec<u8> {
    (0..count).flat_map(|it| part(it).into_bytes()).collect()
}

fn long(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("it is small").to_be_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(17),
        ..ProptestConfig::with_cases(20)
    })]

    #[test]
    fn work_and_memory_are_linear(length in 300..20_000_usize, count in 1..2000_usize) {
        let paths = ["user.user.id".to_owned(), "_security_a.id".to_owned()];
        for (number, write) in EXPENSIVE.iter().enumerate() {
            let value = write(&"n".repeat(length), count);
            let is_read = crate::formats::read(&value, crate::Names::new(&[])).is_some();
            prop_assert!(is_read, "value {number} is damaged");

            work::STEPS.set(0);
            let memory = allocation_counter::measure(|| drop(inspect(&value, &paths)));
            let (steps, bytes) = (work::STEPS.get(), memory.bytes_total as usize);
            prop_assert!(steps <= 8 * value.len() + 200, "value {number}: {steps} steps");
            prop_assert!(bytes <= 64 * value.len() + 4096, "value {number}: {bytes} bytes");
        }
    }
}

/// Each of these is ten times as long as the bound, or says so.
#[test]
fn compressed_content_has_a_bound() {
    let zstandard = [b"\x28\xb5\x2f\xfd\0\x38", &b"\x02\0\x10x".repeat(1280)[..]].concat();
    let lzf = [b"\0x", &b"\xe0\xff\0".repeat(640_000)[..]].concat();
    let lz4 = (0..=255).map(|checksum| vec![checksum, 0, 0, 0, 10, 0x10, b'x']);
    for value in lz4.chain([zstandard, lzf]) {
        let memory = allocation_counter::measure(|| assert_eq!(inspect(&value, &[]).user, None));
        assert!(memory.bytes_max < 80 << 20, "{}", memory.bytes_max);
    }
}

#[test]
fn number_of_parts_has_a_bound() {
    let pickle = [b"\x80\x04}", &b"N".repeat(12 << 20)[..]].concat();
    let memory = allocation_counter::measure(|| assert_eq!(inspect(&pickle, &[]).user, None));
    assert!(memory.bytes_max < 80 << 20, "{}", memory.bytes_max);
}
