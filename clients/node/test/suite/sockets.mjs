import { WebSocketServer } from "ws";
import { chat } from "./shop.mjs";

export function addSockets(server, sessions) {
  const sockets = new WebSocketServer({ noServer: true });
  server.on("upgrade", async (request, socket, head) => {
    const session = await sessions.upgrade(request, socket);
    if (session !== null) sockets.handleUpgrade(request, socket, head, (connection) => chat(connection, session));
  });
}
