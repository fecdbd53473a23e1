import { createServer, request as send } from "node:http";
import type { AddressInfo } from "node:net";

/** A proxy in front of a node, which counts the requests and can refuse one. */
export interface NodeProxy {
  readonly url: string;
  /** The number of `authenticate` requests so far. */
  readonly authenticateCount: () => number;
  /** Answers the next request for this path with 400, as a node does that does not know a member. */
  readonly rejectOnce: (path: string) => void;
  readonly close: () => void;
}

export async function startProxy(node: string): Promise<NodeProxy> {
  let authenticateCount = 0;
  let pathToReject: string | null = null;
  const server = createServer((request, response) => {
    if (request.url === "/v1/sessions/authenticate") authenticateCount += 1;
    if (request.url === pathToReject) {
      pathToReject = null;
      response.writeHead(400).end('{"code":"unknown_field"}');
      return;
    }
    const forward = send(new URL(request.url ?? "/", node), { method: request.method, headers: request.headers }, (upstream) => {
      upstream.pipe(response.writeHead(upstream.statusCode ?? 502, upstream.headers));
    });
    forward.on("error", () => response.destroy());
    response.on("close", () => forward.destroy());
    request.pipe(forward);
  });
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    authenticateCount: () => authenticateCount,
    rejectOnce: (path) => {
      pathToReject = path;
    },
    close: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
