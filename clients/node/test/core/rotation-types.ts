/** The types must show which token a login returns. `npm run typecheck` checks this file; it never runs. */
/* eslint-disable @typescript-eslint/no-unsafe-argument -- Parsed JSON has the type `any`. */
import type { Client } from "../../src/index.js";
import type { TestCluster } from "../../src/testing.js";
import type { RequestSession } from "../../src/web/index.js";

declare const client: Client;
declare const cluster: TestCluster;
declare const session: RequestSession;
declare const json: string;

export async function readTokens(): Promise<string[]> {
  const parsed = await client.start(JSON.parse(json));
  const login = cluster.login("ada", JSON.parse(json));
  return [
    (await client.start({ user_id: "ada" })).session_token,
    (await client.start({ user_id: "ada", rotation: true })).refresh_token,
    cluster.login("ada", { rotation: "body" }).refreshToken,
    parsed.session_token,
    parsed.refresh_token,
    login.sessionToken,
    login.refreshToken,
  ];
}

export async function mistakes(): Promise<string[]> {
  // @ts-expect-error A login must specify how the refresh token is delivered.
  await session.login("ada", { rotation: true });
  const rotating = await client.start({ user_id: "ada", rotation: true });
  const { refresh_token } = await client.start({ user_id: "ada" });
  // @ts-expect-error A rotating session has no session token.
  const started: { session_token: string } = rotating;
  // @ts-expect-error A rotating login has no session token.
  const login: { sessionToken: string } = cluster.login("ada", { rotation: "body" });
  // @ts-expect-error Only a rotating session has a refresh token.
  return [started.session_token, login.sessionToken, refresh_token];
}
