import type { IncomingMessage } from "node:http";
import type { WebResponse } from "../cookies/cookies.js";
import type { Forwarded } from "../request.js";
import type { RequestSession } from "../session.js";

/** The part of `Sessions` that the handlers use. */
export interface SessionOpener {
  open(request: IncomingMessage | Request, forwarded?: Forwarded, response?: WebResponse): Promise<RequestSession>;
  corsHeaders(origin: string | null | undefined): Record<string, string>;
}
