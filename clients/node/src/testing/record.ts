import type { SessionShape } from "../client/api.js";
import type { Rotation } from "./rotation.js";

export interface SessionRecord {
  readonly session: SessionShape;
  /** Never revealed if the session rotates. */
  token: string;
  rotation: Rotation | null;
  /** Credentials that were replaced. They can only revoke the session. */
  readonly replaced: Pick<SessionRecord, "token" | "rotation">[];
  readonly browserId: string | undefined;
  /** The log index at which the session started. */
  readonly rev: number;
  /** The log index of the last change that was applied immediately. */
  changeIndex: number;
  /** The log index at which the token was last replaced. */
  replacedIndex: number;
  /** When the session expires, unless its maximum age ends it earlier. */
  ttlEndMs: number;
  data: { readonly bytes: Buffer; readonly version: number } | null;
}
