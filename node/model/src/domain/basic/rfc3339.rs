//! A strict parser for RFC 3339 timestamps. General-purpose libraries also accept other ISO 8601
//! forms, such as `2026-01-01T10Z`.

const SECONDS_PER_DAY: i64 = 86_400;
const DAYS_IN_MONTH: [i64; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/// Parses a timestamp into milliseconds since the Unix epoch. Returns `None` if it is malformed.
///
/// As section 5.6 allows, `T` and `Z` may be lowercase, and a space may replace the `T`. A leap
/// second (`:60`) is accepted at the end of a UTC day and maps to the first second of the next day.
pub(crate) fn parse_unix_ms(text: &[u8]) -> Option<i64> {
    let [
        y1,
        y2,
        y3,
        y4,
        b'-',
        mo1,
        mo2,
        b'-',
        d1,
        d2,
        b'T' | b't' | b' ',
        h1,
        h2,
        b':',
        mi1,
        mi2,
        b':',
        s1,
        s2,
        rest @ ..,
    ] = text
    else {
        return None;
    };
    let year = parse_digits(&[*y1, *y2, *y3, *y4])?;
    let month = parse_digits(&[*mo1, *mo2])?;
    let day = parse_digits(&[*d1, *d2])?;
    let hour = parse_digits(&[*h1, *h2])?;
    let minute = parse_digits(&[*mi1, *mi2])?;
    let second = parse_digits(&[*s1, *s2])?;
    let (ms, offset) = parse_fraction(rest)?;
    let days = days_since_epoch(year, month, day)?;
    if hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let seconds = days * SECONDS_PER_DAY + hour * 3_600 + minute * 60 + second
        - parse_offset_seconds(offset)?;
    if second == 60 && seconds % SECONDS_PER_DAY != 0 {
        return None;
    }
    Some(seconds * 1_000 + ms)
}

fn parse_digits(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |number, digit| {
        digit
            .is_ascii_digit()
            .then(|| number * 10 + i64::from(digit - b'0'))
    })
}

/// Parses optional fractional seconds. Returns the milliseconds, rounded down, and the remaining
/// input.
fn parse_fraction(text: &[u8]) -> Option<(i64, &[u8])> {
    let Some(text) = text.strip_prefix(b".") else {
        return Some((0, text));
    };
    let (digits, rest) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let digit_at = |index: usize| digits.get(index).map_or(0, |digit| i64::from(digit - b'0'));
    (!digits.is_empty()).then(|| (digit_at(0) * 100 + digit_at(1) * 10 + digit_at(2), rest))
}

/// Parses `Z` or an offset such as `+02:00`.
fn parse_offset_seconds(text: &[u8]) -> Option<i64> {
    match text {
        b"Z" | b"z" => Some(0),
        [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2] => {
            let hours = parse_digits(&[*h1, *h2])?;
            let minutes = parse_digits(&[*m1, *m2])?;
            let offset = hours * 3_600 + minutes * 60;
            (hours <= 23 && minutes <= 59).then_some(if *sign == b'-' { -offset } else { offset })
        }
        _ => None,
    }
}

/// Returns the number of days from 1970-01-01 to a Gregorian date, or `None` if the date is
/// invalid.
fn days_since_epoch(year: i64, month: i64, day: i64) -> Option<i64> {
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let month = usize::try_from(month).ok()?.checked_sub(1)?;
    let length = DAYS_IN_MONTH.get(month)? + i64::from(is_leap && month == 1);
    if !(1..=length).contains(&day) {
        return None;
    }
    let leap_days_before =
        |year: i64| year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let before_year = (year - 1970) * 365 + leap_days_before(year - 1) - leap_days_before(1969);
    let before_month = DAYS_IN_MONTH[..month].iter().sum::<i64>() + i64::from(is_leap && month > 1);
    Some(before_year + before_month + day - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(text: &str) -> Option<i64> {
        parse_unix_ms(text.as_bytes())
    }

    const BASE_MS: i64 = 1_767_261_600_000;

    #[test]
    fn parses_valid_timestamps() {
        for (text, expected) in [
            ("2026-01-01T10:00:00Z", BASE_MS),
            ("2026-01-01t10:00:00z", BASE_MS),
            ("2026-01-01 10:00:00Z", BASE_MS),
            ("2026-01-01T10:00:00-00:00", BASE_MS),
            ("2026-01-01T12:30:00+02:30", BASE_MS),
            ("2025-12-31T22:00:00.5-12:00", BASE_MS + 500),
            ("2026-01-01T10:00:00.0789999999999999999999Z", BASE_MS + 78),
            ("2016-12-31T23:59:60Z", 1_483_228_800_000),
            ("2017-01-01T00:59:60.25+01:00", 1_483_228_800_250),
            ("0000-02-29T00:00:00Z", -62_162_121_600_000),
        ] {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_timestamps() {
        for invalid in [
            "",
            "2026-01-01",
            "2026-01-01T10Z",
            "2026-01-01T10:00Z",
            "2026-01-01T10:00:00",
            "2026-01-01T10:00:00Z[Europe/Berlin]",
            "2026-01-01T10:00:00+01:00[Europe/Berlin]",
            "2026-01-01T10:00:00+01",
            "2026-01-01T10:00:00+0100",
            "2026-01-01T10:00:00+24:00",
            "2026-01-01T10:00:00+01:60",
            "2026-01-01T10:00:00,5Z",
            "2026-01-01T10:00:00.Z",
            "2026-01-01T10:00:00.5",
            "2026-01-01_10:00:00Z",
            "20260101T100000Z",
            "+002026-01-01T10:00:00Z",
            "2026-W01-4T10:00:00Z",
            "2026-001T10:00:00Z",
            " 2026-01-01T10:00:00Z",
            "2026-01-01T10:00:00Z ",
            "2026-01-01T24:00:00Z",
            "2026-01-01T10:60:00Z",
            "2026-01-01T10:00:60Z",
            "2026-01-01T10:00:61Z",
            "2026-02-29T10:00:00Z",
            "1900-02-29T10:00:00Z",
            "2026-04-31T10:00:00Z",
            "2026-00-01T10:00:00Z",
            "2026-13-01T10:00:00Z",
            "2026-01-00T10:00:00Z",
            "\u{ff12}026-01-01T10:00:00Z",
        ] {
            assert_eq!(parse(invalid), None, "{invalid:?}");
        }
    }

    proptest! {
        #[test]
        fn timestamps_round_trip(expected in -62_135_596_800_000_i64..253_402_207_200_000, offset in -1_439_i64..1_440) {
            let local = jiff::Timestamp::from_millisecond(expected + offset * 60_000).unwrap_or_default();
            prop_assume!(local.as_millisecond() == expected + offset * 60_000);
            let sign = if offset < 0 { '-' } else { '+' };
            let minutes = offset.abs();
            let text = format!("{}{sign}{:02}:{:02}", format!("{local:.3}").trim_end_matches('Z'), minutes / 60, minutes % 60);
            prop_assert_eq!(parse(&text), Some(expected), "{}", text);
        }

        #[test]
        fn parsed_timestamps_match_jiff(text in "(19|20)[0-9]{2}-[01][0-9]-[0-3][0-9][Tt ][0-2][0-9]:[0-6][0-9]:[0-5][0-9](\\.[0-9]{1,9})?([Zz]|[+-][0-2][0-9]:[0-6][0-9])") {
            let expected = text.parse::<jiff::Timestamp>().ok().map(|stamp| stamp.as_nanosecond().div_euclid(1_000_000));
            if let Some(actual) = parse(&text) {
                prop_assert_eq!(Some(i128::from(actual)), expected, "{}", text);
            }
        }

        #[test]
        fn parsing_never_panics(bytes: Vec<u8>, text in "[0-9TZtz:.+ -]{0,40}") {
            let _ = (parse_unix_ms(&bytes), parse(&text));
        }
    }
}
