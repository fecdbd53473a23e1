import { createServer, request as send } from "node:http";
import type { AddressInfo } from "node:net";

/** A proxy in front of a node that counts requests and can reject them. */
export interface NodeProxy {
  readonly url: string;
  readonly authenticateCount: () => number;
  /** Returns 400 for the next request to this path, as a node does for an unknown field. */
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
    const forward = send(
      new URL(request.url ?? "/", node),
      { method: request.method, headers: request.headers },
      (upstream) => {
        upstream.pipe(response.writeHead(upstream.statusCode ?? 502, upstream.headers));
      },
    );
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
