/** Parses a JWT and runs the checks that don't depend on time: structure, header, signature, and claim types. */
import { isInteger, strictObject } from "./json.js";
import { isKid, type PublicKey } from "./keys.js";

const JWT_MAX_LENGTH = 8192;
const HEADER_DEPTH_MAX = 4;
export const CLAIMS_DEPTH_MAX = 16;
/** The maximum time between `iat` and `exp`. */
const LIFE_MAX_SECONDS = 3600;

const FORM = /^([\w-]+)\.([\w-]+)\.([\w-]+)$/;
const TYP = /^(?:(?:application\/)?at\+jwt|jwt)$/i;
const SESSION_ID = /^ses_[\w-]{21}[AQgw]$/;
/** Members that change what a signature means, or where its key comes from. */
const FORBIDDEN = ["crit", "b64", "jwk", "jku", "x5u", "x5c", "zip", "enc", "cty", "p2c"];

/** The claims of an accepted JWT. Any custom claims that your application added are also included. */
export interface Claims {
  readonly iss: string;
  readonly sub: string;
  readonly aud: string | readonly string[];
  /** The id of the session. */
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

/** A JWT whose parts are read, but not trusted yet. */
export interface ParsedJwt {
  readonly kid: string;
  readonly alg: string;
  readonly signed: Uint8Array;
  readonly payload: Uint8Array;
  readonly signature: Uint8Array;
}

/** Why a JWT is refused whatever the time is. The text never has a part of the JWT. */
export class InvalidJwt extends Error {}

/** Whether a value is a session ID. */
export function isSessionId(text: unknown): text is string {
  return typeof text === "string" && SESSION_ID.test(text);
}

/** Reads the three parts and the header. A caller in JavaScript may pass anything. */
export function parseJwt(jwt: unknown): ParsedJwt {
  const parts = typeof jwt === "string" && jwt.length <= JWT_MAX_LENGTH ? FORM.exec(jwt) : null;
  const [whole = "", ...encoded] = parts ?? [];
  const [header, payload, signature] = encoded.map(decode);
  if (!header || !payload || !signature) throw new InvalidJwt("it does not have the form of a JWT");
  const members = strictObject(header, HEADER_DEPTH_MAX)?.members;
  if (members === undefined) throw new InvalidJwt("its header cannot be read");
  const { kid, alg, typ } = members;
  if (typeof typ !== "string" || !TYP.test(typ)) throw new InvalidJwt("typ in its header is not at+jwt");
  if (FORBIDDEN.some((name) => Object.hasOwn(members, name))) throw new InvalidJwt("its header has a field that is not allowed");
  if (!isKid(kid) || typeof alg !== "string") throw new InvalidJwt("its header has no valid kid and alg");
  return { kid, alg, signed: Buffer.from(whole.slice(0, whole.lastIndexOf(".")), "latin1"), payload, signature };
}

/** Returns `null` unless the text is the one canonical base64url of its bytes. */
function decode(text: string): Buffer | null {
  const bytes = Buffer.from(text, "base64url");
  return bytes.toString("base64url") === text ? bytes : null;
}

/** Checks the signature, with the algorithm of the key. */
export function checkSignature(jwt: ParsedJwt, key: PublicKey): void {
  if (jwt.alg !== key.alg) throw new InvalidJwt("alg in its header does not match its key");
  if (!key.hasSigned(jwt.signed, jwt.signature)) throw new InvalidJwt("its signature is invalid");
}

/** Reads the claims, and checks all that do not depend on the time. */
export function readClaims(payload: Uint8Array, issuers: readonly string[], audience: string): Claims {
  const object = strictObject(payload, CLAIMS_DEPTH_MAX);
  if (object === null) throw new InvalidJwt("its claims cannot be read");
  const { members, integral } = object;
  if (typeof members.iss !== "string" || !issuers.includes(members.iss)) {
    throw new InvalidJwt(`its issuer is not ${issuers.join(" or ")}`);
  }
  const audiences = Array.isArray(members.aud) ? (members.aud as unknown[]) : [members.aud];
  if (!audiences.every(isText) || !audiences.includes(audience)) throw new InvalidJwt(`its audience does not include ${audience}`);
  if (Object.hasOwn(members, "cnf")) throw new InvalidJwt("it is bound to a key, so it is not a bearer token");
  const text = ["sub", "client_id", "jti"].find((name) => !isText(members[name]));
  if (text !== undefined) throw new InvalidJwt(`its claim ${text} is not a string`);
  if (!isSessionId(members.sid)) throw new InvalidJwt("its claim sid is not a session id");
  const optional = Object.hasOwn(members, "nbf") ? ["nbf"] : [];
  const integer = ["exp", "iat", "rev", ...optional].find((name) => !isInteger(integral[name]));
  if (integer !== undefined) throw new InvalidJwt(`its claim ${integer} is not an integer`);
  // Anything but an integer counts as no change.
  if (!isInteger(integral.curfew_change)) Reflect.deleteProperty(members, "curfew_change");
  const claims = members as unknown as Claims;
  if (claims.exp <= claims.iat || claims.exp - claims.iat > LIFE_MAX_SECONDS) throw new InvalidJwt("exp must be after iat, by at most an hour");
  return claims;
}

function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "";
}
