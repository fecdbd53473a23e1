/** Parses the cluster's JSON Web Key Set (JWKS). */
import type { KeyObject, webcrypto } from "node:crypto";
import { createPublicKey, verify } from "../../builtins.js";
import { parseStrictObject } from "./json.js";

type JsonWebKey = webcrypto.JsonWebKey & Readonly<Record<string, unknown>>;

export const JWKS_MAX_BYTES = 256 * 1024;
const KEYS_MAX = 64;
const DEPTH_MAX = 6;
const KID = /^[A-Za-z0-9_-]{1,64}$/;
const RSA_MIN_BITS = 2048;
const RSA_MAX_BITS = 8192;
const RSA_EXPONENT_MAX = 2n ** 32n - 1n;

interface Algorithm {
  readonly kty: string;
  readonly crv?: string;
  /** The base64url parameters to import. All others are ignored, so private key material is never loaded. */
  readonly parameters: readonly string[];
}

/** The supported algorithms and the key type that each requires. */
const ALGORITHMS: Readonly<Record<string, Algorithm>> = {
  ES256: { kty: "EC", crv: "P-256", parameters: ["x", "y"] },
  EdDSA: { kty: "OKP", crv: "Ed25519", parameters: ["x"] },
  RS256: { kty: "RSA", parameters: ["n", "e"] },
};
const KEY_TYPES = ["EC", "OKP", "RSA"];

/** Public keys by `kid`. */
export type Keys = ReadonlyMap<string, PublicKey>;

/** The entire key set is rejected, and the previous one remains in use. */
export class InvalidKeySet extends Error {}

/** Whether a value is a well-formed `kid`. */
export function isKid(text: unknown): text is string {
  return typeof text === "string" && KID.test(text);
}

/** A public key that is bound to one algorithm. */
export class PublicKey {
  readonly #key: KeyObject;

  constructor(
    readonly alg: string,
    key: KeyObject,
  ) {
    this.#key = key;
  }

  equals(other: PublicKey): boolean {
    return this.alg === other.alg && this.#key.equals(other.#key);
  }

  verifySignature(bytes: Uint8Array, signature: Uint8Array): boolean {
    if (this.alg === "ES256") {
      return (
        signature.length === 64 && verify("sha256", bytes, { key: this.#key, dsaEncoding: "ieee-p1363" }, signature)
      );
    }
    return verify(this.alg === "EdDSA" ? null : "sha256", bytes, this.#key, signature);
  }
}

/** Throws {@link InvalidKeySet} if any key is malformed. */
export function parseJwks(body: Uint8Array): Keys {
  const jwks = body.length <= JWKS_MAX_BYTES ? parseStrictObject(body, DEPTH_MAX)?.fields.keys : undefined;
  if (!Array.isArray(jwks) || jwks.length > KEYS_MAX)
    throw new InvalidKeySet("the response is not a set of public keys");
  const kids = new Set<string>();
  const keys = new Map<string, PublicKey>();
  for (const jwk of jwks as unknown[]) {
    const { kid, kty, alg } = (jwk ?? {}) as Record<string, unknown>;
    if (!isKid(kid)) throw new InvalidKeySet("a key has no valid kid");
    if (kids.has(kid)) throw new InvalidKeySet(`two keys have the kid ${kid}`);
    if (kty === "oct") throw new InvalidKeySet(`the key ${kid} is secret`);
    kids.add(kid);
    // Skip unknown key types and algorithms, which a later release may add.
    const isKnown =
      (typeof kty !== "string" || KEY_TYPES.includes(kty)) &&
      (typeof alg !== "string" || Object.hasOwn(ALGORITHMS, alg));
    if (isKnown) keys.set(kid, parseJwk(kid, jwk as JsonWebKey));
  }
  return keys;
}

function parseJwk(kid: string, jwk: JsonWebKey): PublicKey {
  const algorithm = typeof jwk.alg === "string" ? ALGORITHMS[jwk.alg] : undefined;
  const isForSignatures =
    (jwk.use === undefined || jwk.use === "sig") && (jwk.key_ops === undefined || allowsVerify(jwk.key_ops));
  const key = algorithm !== undefined && isForSignatures ? importKey(jwk, algorithm) : null;
  if (key === null || typeof jwk.alg !== "string") throw new InvalidKeySet(`the key ${kid} cannot be used`);
  return new PublicKey(jwk.alg, key);
}

function allowsVerify(operations: unknown): boolean {
  return (
    Array.isArray(operations) &&
    operations.every((operation) => typeof operation === "string") &&
    operations.includes("verify")
  );
}

/** Returns `null` unless the parameters are a valid key of this algorithm in its canonical form. */
function importKey(jwk: JsonWebKey, { kty, crv, parameters }: Algorithm): KeyObject | null {
  if (jwk.kty !== kty || (crv !== undefined && jwk.crv !== crv)) return null;
  const publicJwk: JsonWebKey = Object.fromEntries(["kty", "crv", ...parameters].map((name) => [name, jwk[name]]));
  try {
    const key = createPublicKey({ key: publicJwk, format: "jwk" });
    const exported = key.export({ format: "jwk" }) as JsonWebKey;
    const isCanonical = parameters.every((name) => exported[name] === jwk[name]);
    return isCanonical && (kty !== "RSA" || isUsableRsa(key, exported.n ?? "")) ? key : null;
  } catch {
    return null;
  }
}

/** OpenSSL accepts any modulus and exponent, even an exponent of 1, which lets anyone forge signatures. */
function isUsableRsa(key: KeyObject, modulus: string): boolean {
  const { modulusLength: bits = 0, publicExponent: e = 0n } = key.asymmetricKeyDetails ?? {};
  const areOdd = e % 2n === 1n && (Buffer.from(modulus, "base64url").at(-1) ?? 0) % 2 === 1;
  return areOdd && bits >= RSA_MIN_BITS && bits <= RSA_MAX_BITS && e > 1n && e <= RSA_EXPONENT_MAX;
}
