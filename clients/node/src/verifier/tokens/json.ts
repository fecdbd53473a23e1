/**
 * Parses a JSON object strictly, because attackers can exploit a document that two parsers interpret differently (RFC
 * 8725, section 2.4).
 */
import { isUtf8 } from "../../builtins.js";

type Members = Readonly<Record<string, unknown>>;

/** A JSON object, read in two ways. */
export interface StrictObject {
  readonly members: Members;
  /** The same, with -1 for each number that is not an integer by {@link isIntegerText}. `members` cannot tell 1.0 from 1. */
  readonly integral: Members;
}

const DIGITS = /^(?:0|[1-9]\d{0,15})$/;
/** 2^53, the largest integer that every JSON parser reads alike. */
const INTEGER_MAX = "9007199254740992";
const HALF_A_PAIR = /\p{Surrogate}/u;
const NUMBER = /[\d.eE+-]+/y;

/** Whether a string is an integer up to 2^53, written without a sign, fraction, or exponent. */
export function isIntegerText(text: string): boolean {
  return DIGITS.test(text) && (text.length < INTEGER_MAX.length || text <= INTEGER_MAX);
}

/** Whether a value of {@link StrictObject.integral} is an integer. */
export function isInteger(value: unknown): value is number {
  return typeof value === "number" && value >= 0;
}

/** Reads one object that is nested at most `depthMax` deep, or returns `null` if anything about it is ambiguous. */
export function strictObject(json: Uint8Array | string, depthMax: number): StrictObject | null {
  if (typeof json !== "string" && !isUtf8(json)) return null;
  const text = typeof json === "string" ? json : Buffer.from(json.buffer, json.byteOffset, json.length).toString("utf8");
  const value = parse(text);
  if (typeof value !== "object" || value === null || Array.isArray(value)) return null;
  const pieces = check(text, depthMax);
  if (pieces === null) return null;
  return { members: value as Members, integral: (pieces.length === 1 ? value : JSON.parse(pieces.join("-1"))) as Members };
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Checks what `JSON.parse` lets pass: names that occur twice, depth, halves of surrogate pairs, and numbers beyond a
 * double. The text is valid JSON already. Returns its pieces around the numbers that are not integers.
 */
function check(text: string, depthMax: number): string[] | null {
  const pieces: string[] = [];
  const open: (Set<string> | null)[] = [];
  let names: Set<string> | null = null;
  let last = "";
  let pieceStart = 0;
  for (let at = 0; at < text.length; at++) {
    const char = text.charAt(at);
    if (char === '"') {
      const end = closingQuote(text, at);
      last = text.slice(at + 1, end);
      if (last.includes("\\")) {
        last = JSON.parse(`"${last}"`) as string;
        if (HALF_A_PAIR.test(last)) return null;
      }
      at = end;
    } else if (char === ":") {
      if (names === null || names.has(last)) return null;
      names.add(last);
    } else if (char === "{" || char === "[") {
      if (open.push(names) > depthMax) return null;
      names = char === "{" ? new Set() : null;
    } else if (char === "}" || char === "]") {
      names = open.pop() ?? null;
    } else if (char === "-" || (char >= "0" && char <= "9")) {
      NUMBER.lastIndex = at;
      const number = NUMBER.exec(text)?.[0] ?? char;
      if (!isIntegerText(number)) {
        if (!Number.isFinite(Number(number))) return null;
        pieces.push(text.slice(pieceStart, at));
        pieceStart = at + number.length;
      }
      at += number.length - 1;
    }
  }
  pieces.push(text.slice(pieceStart));
  return pieces;
}

/** Where the string that begins at `start` ends: at the first quote after an even number of backslashes. */
function closingQuote(text: string, start: number): number {
  for (let end = text.indexOf('"', start + 1); ; end = text.indexOf('"', end + 1)) {
    let backslashes = 0;
    while (text[end - backslashes - 1] === "\\") backslashes++;
    if (backslashes % 2 === 0) return end;
  }
}
