//! Replaces invisible characters with escapes such as `<U+202E>`. Otherwise, they could move the
//! terminal's cursor, reverse the direction of a line, or make two user IDs look identical.
//!
//! The console applies the same rule in `visible.js`. `node/tests/visible.json` contains the test
//! cases for both.

use icu_properties::props::{
    DefaultIgnorableCodePoint, EmojiModifier, ExtendedPictographic, GeneralCategory,
    GeneralCategoryGroup, Ideographic,
};
use icu_properties::{CodePointMapData, CodePointSetData};

/// The flags of England, Scotland and Wales. No other emoji has tag characters.
const FLAG_EMOJI: [&str; 3] = [
    "\u{1f3f4}\u{e0067}\u{e0062}\u{e0065}\u{e006e}\u{e0067}\u{e007f}",
    "\u{1f3f4}\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    "\u{1f3f4}\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}",
];

/// Escapes a string that may be part of a longer line.
pub(crate) fn escape_text(text: &str) -> String {
    escape(text, false)
}

/// Escapes a complete value, such as a user ID, including a leading or trailing space.
pub(crate) fn escape_value(text: &str) -> String {
    escape(text, true)
}

fn escape(text: &str, escape_outer_spaces: bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut offset = 0;
    while let Some(character) = text[offset..].chars().next() {
        if let Some(flag) = FLAG_EMOJI
            .iter()
            .find(|flag| text[offset..].starts_with(**flag))
        {
            escaped.push_str(flag);
            offset += flag.len();
            continue;
        }
        let before = &text[..offset];
        let after = &text[offset + character.len_utf8()..];
        let needs_escape = match character {
            ' ' => escape_outer_spaces && (before.is_empty() || after.is_empty()),
            _ => is_invisible(character) && !is_valid_in_context(before, character, after),
        };
        if needs_escape {
            escaped.push_str(&format!("<U+{:04X}>", u32::from(character)));
        } else {
            escaped.push(character);
        }
        offset += character.len_utf8();
    }
    escaped
}

fn is_invisible(character: char) -> bool {
    is_in_category(GeneralCategoryGroup::Control, character)
        || is_in_category(GeneralCategoryGroup::Format, character)
        || is_in_category(GeneralCategoryGroup::Separator, character)
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(character)
        // The empty Braille pattern, and the object replacement character.
        || matches!(character, '\u{2800}' | '\u{fffc}')
}

/// Whether the invisible character is a legitimate part of the surrounding emoji or word.
fn is_valid_in_context(before: &str, character: char, after: &str) -> bool {
    let Some(previous) = before.chars().next_back() else {
        return false;
    };
    let next = after.chars().next();
    let is_letter = |c| is_in_category(GeneralCategoryGroup::Letter, c);
    let joins_letters = || {
        is_in_joining_script(previous)
            && (is_in_category(GeneralCategoryGroup::Mark, previous)
                || next.is_some_and(is_in_joining_script))
    };
    match character {
        '\u{200c}' => joins_letters(),
        '\u{200d}' => {
            joins_letters() || ends_with_emoji(before) && next.is_some_and(is_pictographic)
        }
        '\u{fe0e}' => is_pictographic(previous),
        '\u{fe0f}' => {
            let is_keycap = matches!(previous, '0'..='9' | '#' | '*') && next == Some('\u{20e3}');
            is_pictographic(previous) || is_keycap
        }
        // Variation selectors choose an ideograph's form in Japanese names.
        '\u{fe00}'..='\u{fe02}' | '\u{e0100}'..='\u{e01ef}' => {
            CodePointSetData::new::<Ideographic>().contains(previous)
        }
        // Mongolian variation selectors and the vowel separator, after a Mongolian letter.
        '\u{180b}'..='\u{180f}' => matches!(previous, '\u{1820}'..='\u{18aa}'),
        // The wide space between a family name and a given name.
        '\u{3000}' => is_letter(previous) && next.is_some_and(is_letter),
        _ => false,
    }
}

/// Whether this is a letter or mark in a script that uses joiners, such as Arabic or a South Asian
/// script.
fn is_in_joining_script(character: char) -> bool {
    matches!(character, '\u{620}'..='\u{dff}')
        && (is_in_category(GeneralCategoryGroup::Letter, character)
            || is_in_category(GeneralCategoryGroup::Mark, character))
}

fn ends_with_emoji(text: &str) -> bool {
    let is_modifier = |c| c == '\u{fe0f}' || CodePointSetData::new::<EmojiModifier>().contains(c);
    let bare = text.strip_suffix(is_modifier).unwrap_or(text);
    bare.ends_with(is_pictographic)
}

fn is_pictographic(character: char) -> bool {
    CodePointSetData::new::<ExtendedPictographic>().contains(character)
}

fn is_in_category(group: GeneralCategoryGroup, character: char) -> bool {
    group.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_become_escapes() {
        // Each case has a description, an input, and the expected output if it differs.
        let cases: Vec<(String, String, Option<String>)> =
            serde_json::from_str(include_str!("../../../tests/visible.json")).unwrap();
        for (description, input, expected) in &cases {
            assert_eq!(
                &escape_value(input),
                expected.as_ref().unwrap_or(input),
                "{description}"
            );
        }
        assert_eq!(escape_text(" a\u{202e} "), " a<U+202E> ");
    }
}
