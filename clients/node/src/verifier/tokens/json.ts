/**
 * Parses a JSON object strictly, because attackers can exploit a document that two parsers interpret differently (RFC
 * 8725, section 2.4).
 */
import { isUtf8 } from "../../builtins.js";

type JsonObject = Readonly<Record<string, unknown>>;

export interface StrictObject {
  readonly fields: JsonObject;
  /** Like `fields`, but numbers that fail {@link isIntegerLiteral} become -1. This distinguishes 1.0 from 1. */
  readonly integerFields: JsonObject;
}

const DIGITS = /^(?:0|[1-9]\d{0,15})$/;
/** 2^53. JSON parsers may disagree about larger integers. */
const INTEGER_MAX = "9007199254740992";
const LONE_SURROGATE = /\p{Surrogate}/u;
const NUMBER = /[\d.eE+-]+/y;

/** Whether a string is an integer up to 2^53, written without a sign, fraction, or exponent. */
export function isIntegerLiteral(text: string): boolean {
  return DIGITS.test(text) && (text.length < INTEGER_MAX.length || text <= INTEGER_MAX);
}

/** Valid only for values from {@link StrictObject.integerFields}. */
export function isInteger(value: unknown): value is number {
  return typeof value === "number" && value >= 0;
}

/** Returns `null` if the object is invalid, ambiguous, or nested deeper than `depthMax`. */
export function parseStrictObject(json: Uint8Array | string, depthMax: number): StrictObject | null {
  if (typeof json !== "string" && !isUtf8(json)) return null;
  const text =
    typeof json === "string" ? json : Buffer.from(json.buffer, json.byteOffset, json.length).toString("utf8");
  const value = parse(text);
  if (typeof value !== "object" || value === null || Array.isArray(value)) return null;
  const segments = validateAndSplit(text, depthMax);
  if (segments === null) return null;
  return {
    fields: value as JsonObject,
    integerFields: (segments.length === 1 ? value : JSON.parse(segments.join("-1"))) as JsonObject,
  };
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/**
 * Splits valid JSON at each non-integer number. Returns `null` for problems that `JSON.parse` ignores: duplicate keys,
 * excessive depth, lone surrogates, and numbers that overflow a double.
 */
function validateAndSplit(text: string, depthMax: number): string[] | null {
  const segments: string[] = [];
  const stack: (Set<string> | null)[] = [];
  let names: Set<string> | null = null;
  let lastString = "";
  let segmentStart = 0;
  for (let index = 0; index < text.length; index++) {
    const char = text.charAt(index);
    if (char === '"') {
      const end = findClosingQuote(text, index);
      lastString = text.slice(index + 1, end);
      if (lastString.includes("\\")) {
        lastString = JSON.parse(`"${lastString}"`) as string;
        if (LONE_SURROGATE.test(lastString)) return null;
      }
      index = end;
    } else if (char === ":") {
      if (names === null || names.has(lastString)) return null;
      names.add(lastString);
    } else if (char === "{" || char === "[") {
      if (stack.push(names) > depthMax) return null;
      names = char === "{" ? new Set() : null;
    } else if (char === "}" || char === "]") {
      names = stack.pop() ?? null;
    } else if (char === "-" || (char >= "0" && char <= "9")) {
      NUMBER.lastIndex = index;
      const number = NUMBER.exec(text)?.[0] ?? char;
      if (!isIntegerLiteral(number)) {
        if (!Number.isFinite(Number(number))) return null;
        segments.push(text.slice(segmentStart, index));
        segmentStart = index + number.length;
      }
      index += number.length - 1;
    }
  }
  segments.push(text.slice(segmentStart));
  return segments;
}

/** A quote closes the string if it follows an even number of backslashes. */
function findClosingQuote(text: string, start: number): number {
  for (let end = text.indexOf('"', start + 1); ; end = text.indexOf('"', end + 1)) {
    let backslashes = 0;
    while (text[end - backslashes - 1] === "\\") backslashes++;
    if (backslashes % 2 === 0) return end;
  }
}
