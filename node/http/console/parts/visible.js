// Finds invisible characters, which could reverse the direction of a line or make two user IDs look the same. The page
// shows them as escape sequences: `evil<U+202E>gnp.exe`.
//
// The CLI implements the same rule in `escape.rs`. Both use the test cases in `node/tests/visible.json`.

const { raw } = String;

/** The last two are the empty Braille pattern, and the object replacement character. */
const INVISIBLE = raw`[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800\ufffc]`;
const PICTURE = raw`\p{Extended_Pictographic}`;
/** Arabic, its neighboring scripts, and South Asian scripts use joiners in normal spelling. */
const JOINING = raw`(?=[\u0620-\u0dff])`;
const tags = (letters) => String.fromCodePoint(...[...letters].map((letter) => 0xe0000 + letter.codePointAt(0)));

/** Where an emoji or a word needs an invisible character. */
const SPELLING = [
  raw`(?<=${JOINING}\p{M})[\u200c\u200d]`,
  raw`(?<=${JOINING}\p{L})[\u200c\u200d](?=${JOINING}[\p{L}\p{M}])`,
  raw`(?<=${PICTURE}[\ufe0f\p{Emoji_Modifier}]?)\u200d(?=${PICTURE})`,
  raw`(?<=${PICTURE})[\ufe0e\ufe0f]`,
  raw`(?<=[\d#*])\ufe0f(?=\u20e3)`,
  // The flags of England, Scotland and Wales.
  raw`\u{1f3f4}(?:${['gbeng', 'gbsct', 'gbwls'].map(tags).join('|')})\u{e007f}`,
  // Japanese names choose the form of an ideograph, and have a wide space.
  raw`(?<=\p{Ideographic})[\ufe00-\ufe02\u{e0100}-\u{e01ef}]`,
  raw`(?<=\p{L})\u3000(?=\p{L})`,
  // The selectors and the vowel separator of Mongolian, after one of its letters.
  raw`(?<=[\u1820-\u18aa])[\u180b-\u180f]`,
].join('|');

const hiddenExcept = (space) => new RegExp(`${SPELLING}|${space}|(${INVISIBLE})`, 'gu');
const IN_TEXT = hiddenExcept('[ \\n]');
const IN_VALUE = hiddenExcept('(?<!^) (?!$)');

/**
 * Splits a string into parts, with escape sequences at the odd indexes. `isWhole` means that the string is a complete
 * value, such as a user ID, in which case line breaks and leading or trailing spaces are also escaped.
 */
export function escaped(text, isWhole = false) {
  if (!isWhole && /^[ -~]*$/.test(text)) return [text];
  const parts = [];
  let from = 0;
  for (const { 1: hidden, index } of text.matchAll(isWhole ? IN_VALUE : IN_TEXT)) {
    if (!hidden) continue;
    parts.push(text.slice(from, index), `<U+${hidden.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}>`);
    from = index + hidden.length;
  }
  return [...parts, text.slice(from)];
}

const IS_INVISIBLE = new RegExp(INVISIBLE, 'u');

/** The text that the page shows as `shown`. */
export const unescaped = (shown) =>
  shown.replace(/<U\+((?:10|[\dA-F])?[\dA-F]{4})>/g, (escape, digits) => {
    const character = String.fromCodePoint(parseInt(digits, 16));
    return IS_INVISIBLE.test(character) ? character : escape;
  });
