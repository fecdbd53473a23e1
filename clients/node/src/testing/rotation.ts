/** The fake cluster's refresh tokens, which have the same format and rules as a real node's. */
import { randomBytes } from "../builtins.js";
import { isRefreshToken } from "../web/cookies.js";

const ROTATION_AGE_MS = 600_000;

/** The rotation state for one secret. */
export class Rotation {
  readonly firstToken: string;
  readonly #secret = randomBytes(32);
  /** The nonce of the last token that was rotated. Only that token and its successors are valid. */
  #anchor: Buffer | null = null;

  constructor(startedAt: string) {
    this.firstToken = this.#encode(Buffer.alloc(16), Buffer.alloc(16), Date.parse(startedAt));
  }

  owns(token: unknown): boolean {
    return isRefreshToken(token) && decode(token).secret.equals(this.#secret);
  }

  refresh(token: string): { refresh_token?: string } | "reused" {
    const { parent, nonce, issuedAtMs } = decode(token);
    if (this.#anchor?.equals(nonce) !== true) {
      if (this.#anchor?.equals(parent) === false) return "reused";
      if (Date.now() - issuedAtMs < ROTATION_AGE_MS) return {};
      this.#anchor = nonce;
    }
    return { refresh_token: this.#encode(nonce, randomBytes(16), Date.now()) };
  }

  #encode(parent: Buffer, nonce: Buffer, issuedAtMs: number): string {
    const bytes = Buffer.concat([this.#secret, parent, nonce], 72);
    bytes.writeBigUInt64BE(BigInt(issuedAtMs), 64);
    return `cft_${bytes.toString("base64url")}`;
  }
}

function decode(token: string): { secret: Buffer; parent: Buffer; nonce: Buffer; issuedAtMs: number } {
  const bytes = Buffer.from(token.slice("cft_".length), "base64url");
  return {
    secret: bytes.subarray(0, 32),
    parent: bytes.subarray(32, 48),
    nonce: bytes.subarray(48, 64),
    issuedAtMs: Number(bytes.readBigUInt64BE(64)),
  };
}
