/** Signs the fake cluster's JWTs and notifies its verifiers of keys and revocations, without timers or sockets. */
import { generateKeyPairSync, hash, randomUUID, sign } from "node:crypto";
import { readIssuers } from "../settings.js";
import type { VerifierHandle } from "../fake-cluster-hook.js";
import { parseJwks } from "../verifier/tokens/keys.js";
import type { Revocation } from "../verifier/revocation-store.js";
import { levelClaims } from "./levels.js";
import { deadlineOf, JWT_TTL_SECONDS, type SessionRecord } from "./record.js";

const KID = "stand-in";

export class Feed {
  readonly #keyPair = generateKeyPairSync("ed25519");
  readonly #keys = parseJwks(
    Buffer.from(
      JSON.stringify({ keys: [{ ...this.#keyPair.publicKey.export({ format: "jwk" }), kid: KID, alg: "EdDSA" }] }),
    ),
  );
  readonly #verifiers = new Set<VerifierHandle>();
  #revocations: Revocation[] = [];
  #isAvailable = true;
  #issuer = readIssuers(process.env.CURFEW_ISSUER)?.[0] ?? "https://stand-in.invalid";

  get isAvailable(): boolean {
    return this.#isAvailable;
  }

  /** The default audience for new sessions, which every verifier in the test accepts. */
  get audience(): string[] {
    const audiences = new Set([...this.#verifiers].map(({ audience }) => audience));
    return audiences.size > 0 ? [...audiences] : [process.env.CURFEW_AUDIENCE ?? "curfew"];
  }

  add(verifier: VerifierHandle, signal: AbortSignal): void {
    const { core } = verifier;
    this.#verifiers.add(verifier);
    signal.addEventListener("abort", () => this.#verifiers.delete(verifier), { once: true });
    if (!verifier.issuers.includes(this.#issuer)) this.#issuer = verifier.issuers[0] ?? this.#issuer;
    for (const registered of this.#verifiers) registered.core.setIssuer(this.#issuer);
    core.addRevocations(this.#revocations, core.clock.read());
    this.#syncAvailability(verifier);
  }

  setAvailable(isAvailable: boolean): void {
    this.#isAvailable = isAvailable;
    for (const verifier of this.#verifiers) this.#syncAvailability(verifier);
  }

  publish(revocation: Revocation): void {
    if (revocation.scope === "all") this.#revocations = [];
    this.#revocations.push(revocation);
    for (const { core, watches } of this.#verifiers) {
      core.addRevocations([revocation], core.clock.read());
      watches.onRevocations([revocation]);
    }
  }

  sign({ session, rev, changeIndex, idleMs }: SessionRecord): string {
    const ttlSeconds = Math.min(JWT_TTL_SECONDS, Math.ceil(idleMs / 2000));
    const iat = Math.floor(Date.now() / 1000);
    const claims = {
      ...session.claims,
      iss: this.#issuer,
      sub: session.user_id,
      aud: session.audience.length === 1 ? session.audience[0] : session.audience,
      ...{ sid: session.session_id, client_id: KID, jti: randomUUID(), rev, iat },
      exp: Math.min(iat + ttlSeconds, Math.ceil(Date.parse(deadlineOf(session)) / 1000)),
      ...levelClaims(session),
      ...(changeIndex > 0 ? { curfew_change: changeIndex } : {}),
      ...(session.tags && { curfew_tags: hash("sha256", JSON.stringify(session.tags), "base64url").slice(0, 22) }),
      ...(session.actor ? { act: { sub: session.actor.user_id } } : {}),
    };
    const signingInput = [{ alg: "EdDSA", typ: "at+jwt", kid: KID }, claims]
      .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
      .join(".");
    return `${signingInput}.${this.#signature(signingInput)}`;
  }

  /** Ed25519 is deterministic, so comparing signatures is sufficient. */
  hasSigned(jwt: string): boolean {
    const end = jwt.lastIndexOf(".");
    return jwt.slice(end + 1) === this.#signature(jwt.slice(0, end));
  }

  #signature(signingInput: string): string {
    return sign(null, Buffer.from(signingInput), this.#keyPair.privateKey).toString("base64url");
  }

  /** Grants an infinite lease. An outage is simulated with a pending key fetch, which makes the verifier stale. */
  #syncAvailability({ core, onChange }: VerifierHandle): void {
    const now = core.clock.read();
    core.renew({ asOfUs: now.bootUs, untilUs: Infinity, jumps: now.jumps, maxStalenessMs: 0 }, now);
    core.keyFetch.beginFetch();
    core.setKeys(this.#isAvailable ? this.#keys : new Map());
    if (!this.#isAvailable) core.keyFetch.requestFetch();
    onChange();
  }
}
