// Passes each request's call to the Node.js SDK's fake, and returns the result or the error's code.
import "../../node/dist/testing.js";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Client } from "../../node/dist/index.js";

const client = new Client();

async function outcome({ method, path, body, bearer }) {
  try {
    return await client.request({
      method,
      path,
      body: body ?? undefined,
      bearer: bearer ?? undefined,
    });
  } catch (error) {
    // The client rejects an empty criterion itself.
    if (/has no value/.test(error.message)) return { error: "invalid_field" };
    return { error: error.code ?? error.stack, status: error.status };
  }
}

createServer(async (request, response) => {
  const result =
    request.method === "POST" ? await outcome(await json(request)) : null;
  response
    .setHeader("content-type", "application/json")
    .end(JSON.stringify(result ?? null));
}).listen(process.env.PORT, "127.0.0.1");
