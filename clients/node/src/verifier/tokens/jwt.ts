/** Parses a JWT and runs the checks that don't depend on time: structure, header, signature, and claim types. */
import { isInteger, parseStrictObject } from "./json.js";
import { isKid, type PublicKey } from "./keys.js";

const JWT_MAX_LENGTH = 8192;
const HEADER_DEPTH_MAX = 4;
export const CLAIMS_DEPTH_MAX = 16;
/** The maximum time between `iat` and `exp`. */
const MAX_LIFETIME_SECONDS = 3600;

const JWT_FORMAT = /^([\w-]+)\.([\w-]+)\.([\w-]+)$/;
const TYP = /^(?:(?:application\/)?at\+jwt|jwt)$/i;
const SESSION_ID = /^ses_[\w-]{21}[AQgw]$/;
/** These parameters would change the meaning of the signature or the source of its key. */
const FORBIDDEN_HEADERS = ["crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c"];

/** The claims of an accepted JWT. Any custom claims that your application added are also included. */
export interface Claims {
  readonly iss: string;
  readonly sub: string;
  readonly aud: string | readonly string[];
  /** The session ID. */
  readonly sid: string;
  readonly client_id: string;
  readonly jti: string;
  /** Seconds since the Unix epoch. */
  readonly iat: number;
  /** Seconds since the Unix epoch. */
  readonly exp: number;
  readonly nbf?: number;
  /** The index of the log entry that started the session. */
  readonly rev: number;
  /** The index of the log entry for the last session change that was applied immediately. */
  readonly curfew_change?: number;
  readonly [name: string]: unknown;
}

/** A decoded JWT that hasn't been verified. */
export interface ParsedJwt {
  readonly kid: string;
  readonly alg: string;
  readonly signingInput: Uint8Array;
  readonly payload: Uint8Array;
  readonly signature: Uint8Array;
}

/** The message must never include any part of the JWT. */
export class InvalidJwt extends Error {}

export function isSessionId(value: unknown): value is string {
  return typeof value === "string" && SESSION_ID.test(value);
}

/** Decodes a JWT and validates its header. Accepts `unknown` because JavaScript callers can pass anything. */
export function parseJwt(jwt: unknown): ParsedJwt {
  const parts = typeof jwt === "string" && jwt.length <= JWT_MAX_LENGTH ? JWT_FORMAT.exec(jwt) : null;
  const [token = "", ...encoded] = parts ?? [];
  const [header, payload, signature] = encoded.map(decode);
  if (!header || !payload || !signature) throw new InvalidJwt("it does not have the form of a JWT");
  const fields = parseStrictObject(header, HEADER_DEPTH_MAX)?.fields;
  if (fields === undefined) throw new InvalidJwt("its header cannot be read");
  const { kid, alg, typ } = fields;
  if (typeof typ !== "string" || !TYP.test(typ)) throw new InvalidJwt("typ in its header is not at+jwt");
  if (FORBIDDEN_HEADERS.some((name) => Object.hasOwn(fields, name)))
    throw new InvalidJwt("its header has a field that is not allowed");
  if (!isKid(kid) || typeof alg !== "string") throw new InvalidJwt("its header has no valid kid and alg");
  return { kid, alg, signingInput: Buffer.from(token.slice(0, token.lastIndexOf(".")), "latin1"), payload, signature };
}

/** Returns `null` unless the input is canonical base64url. */
function decode(text: string): Buffer | null {
  const bytes = Buffer.from(text, "base64url");
  return bytes.toString("base64url") === text ? bytes : null;
}

/** The key, not the JWT header, determines the algorithm. */
export function checkSignature(jwt: ParsedJwt, key: PublicKey): void {
  if (jwt.alg !== key.alg) throw new InvalidJwt("alg in its header does not match its key");
  if (!key.verifySignature(jwt.signingInput, jwt.signature)) throw new InvalidJwt("its signature is invalid");
}

/** Parses the claims and runs the checks that don't depend on the current time. */
export function readClaims(payload: Uint8Array, issuers: readonly string[], audience: string): Claims {
  const object = parseStrictObject(payload, CLAIMS_DEPTH_MAX);
  if (object === null) throw new InvalidJwt("its claims cannot be read");
  const { fields, integerFields } = object;
  if (typeof fields.iss !== "string" || !issuers.includes(fields.iss)) {
    throw new InvalidJwt(`its issuer is not ${issuers.join(" or ")}`);
  }
  const audiences = Array.isArray(fields.aud) ? (fields.aud as unknown[]) : [fields.aud];
  if (!audiences.every(isNonEmptyString) || !audiences.includes(audience))
    throw new InvalidJwt(`its audience does not include ${audience}`);
  if (Object.hasOwn(fields, "cnf")) throw new InvalidJwt("it is bound to a key, so it is not a bearer token");
  const invalidString = ["sub", "client_id", "jti"].find((name) => !isNonEmptyString(fields[name]));
  if (invalidString !== undefined) throw new InvalidJwt(`its claim ${invalidString} is not a string`);
  if (!isSessionId(fields.sid)) throw new InvalidJwt("its claim sid is not a session id");
  const optional = Object.hasOwn(fields, "nbf") ? ["nbf"] : [];
  const invalidInteger = ["exp", "iat", "rev", ...optional].find((name) => !isInteger(integerFields[name]));
  if (invalidInteger !== undefined) throw new InvalidJwt(`its claim ${invalidInteger} is not an integer`);
  // Treat a non-integer value as absent.
  if (!isInteger(integerFields.curfew_change)) Reflect.deleteProperty(fields, "curfew_change");
  const claims = fields as unknown as Claims;
  if (claims.exp <= claims.iat || claims.exp - claims.iat > MAX_LIFETIME_SECONDS)
    throw new InvalidJwt("exp must be after iat, by at most an hour");
  return claims;
}

function isNonEmptyString(value: unknown): value is string {
  return typeof value === "string" && value !== "";
}
