import { createCipheriv, createDecipheriv, createHmac, randomBytes } from "../../builtins.js";
import type { SessionShape } from "../../client/api.js";
import { shortHash } from "../data/changes.js";
import type { WebRequest } from "../request.js";
import type { Cookie } from "./cookies.js";
import type { SessionCookie } from "./session-cookie.js";

const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const FOUND_MAX = 8;

/**
 * Records which logins have a browser's data, in case another response overwrites or deletes the login cookie. Each cookie
 * contains an encrypted session token, which can be read only with the same `owner`.
 */
export class DataCookie {
  readonly #cookie: SessionCookie;
  readonly #key: Buffer;

  constructor(cookie: SessionCookie, apiKey: string) {
    this.#cookie = cookie;
    this.#key = createHmac("sha256", apiKey).update("curfew data cookie").digest();
  }

  /** Returns the newest cookie first. */
  find(request: WebRequest, owner: string): { name: string; token: string | undefined }[] {
    const found = this.#cookie.find(request).slice(-FOUND_MAX).reverse();
    return found.map(({ name, token }) => ({ name, token: this.#decrypt(Buffer.from(token, "base64url"), owner) }));
  }

  remove(request: WebRequest, name: string): Cookie {
    return this.#cookie.remove(request, name);
  }

  /** Each token has its own cookie, so that no response overwrites one. */
  create(request: WebRequest, owner: string, token: string, session: SessionShape): Cookie {
    const nonce = randomBytes(NONCE_BYTES);
    const cipher = createCipheriv(CIPHER, this.#key, nonce).setAAD(Buffer.from(owner));
    const encrypted = Buffer.concat([nonce, cipher.update(token), cipher.final(), cipher.getAuthTag()]);
    const cookie = this.#cookie.create(request, encrypted.toString("base64url"), session);
    return { ...cookie, name: `${cookie.name}-${shortHash(token)}` };
  }

  isSetBy(header: string): boolean {
    return this.#cookie.isSetBy(header);
  }

  #decrypt(encrypted: Buffer, owner: string): string | undefined {
    const decipher = createDecipheriv(CIPHER, this.#key, encrypted.subarray(0, NONCE_BYTES));
    decipher.setAAD(Buffer.from(owner)).setAuthTag(encrypted.subarray(-TAG_BYTES));
    try {
      return Buffer.concat([decipher.update(encrypted.subarray(NONCE_BYTES, -TAG_BYTES)), decipher.final()]).toString();
    } catch {
      return undefined;
    }
  }
}
