import { createServer, request as send } from "node:http";
import type { AddressInfo } from "node:net";

/** A proxy in front of a node, which counts the requests and can refuse one. */
export interface Gate {
  readonly url: string;
  /** The number of `authenticate` requests so far. */
  readonly authenticated: () => number;
  /** Answers the next request for this path with 400, as a node does that does not know a member. */
  readonly refuseOnce: (path: string) => void;
  readonly close: () => void;
}

export async function startGate(node: string): Promise<Gate> {
  let authenticated = 0;
  let refused: string | null = null;
  const server = createServer((request, response) => {
    if (request.url === "/v1/sessions/authenticate") authenticated += 1;
    if (request.url === refused) {
      refused = null;
      response.writeHead(400).end('{"code":"unknown_field"}');
      return;
    }
    const forward = send(new URL(request.url ?? "/", node), { method: request.method, headers: request.headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    forward.on("error", () => response.destroy());
    response.on("close", () => forward.destroy());
    request.pipe(forward);
  });
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    authenticated: () => authenticated,
    refuseOnce: (path) => {
      refused = path;
    },
    close: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
