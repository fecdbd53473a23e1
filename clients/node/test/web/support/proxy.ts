import { createServer, request as send } from "node:http";
import type { AddressInfo } from "node:net";

/** A proxy in front of a node that counts requests. */
export interface NodeProxy {
  readonly url: string;
  readonly authenticateCount: () => number;
  readonly close: () => void;
}

export async function startProxy(node: string): Promise<NodeProxy> {
  let authenticateCount = 0;
  const server = createServer((request, response) => {
    if (request.url === "/v1/sessions/authenticate") authenticateCount += 1;
    if (request.url === "/v1/batch") {
      let body = "";
      request.on("data", (chunk: Buffer) => (body += chunk.toString()));
      request.on("end", () => (authenticateCount += body.split('"path":"/v1/sessions/authenticate"').length - 1));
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
    close: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
