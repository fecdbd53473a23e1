/** Sends a request from a worker thread while the calling thread waits. Only a process that serves one request at a time can afford this. */
import { loadWorkerThreads } from "../builtins.js";
import { trustedCertificates } from "./certificates.js";
import type { HttpRequest } from "./http.js";

const WORKER_START_TIMEOUT_MS = 5000;

/** A string, because bundlers neither copy a separate file nor leave a function's source intact. */
const WORKER_SOURCE = `
const { url, options, body, timeoutMs, port, done } = require("node:worker_threads").workerData;
const finish = (response) => {
  port.postMessage(response);
  Atomics.store(done, 0, 1);
  Atomics.notify(done, 0);
};
const fail = () => finish(null);
setTimeout(fail, timeoutMs);
require(url.startsWith("https:") ? "node:https" : "node:http").request(url, options, (response) => {
  require("node:stream/consumers").json(response).then((json) => finish({ status: response.statusCode, json }), fail);
}).on("error", fail).end(body);
`;

interface JsonResponse {
  readonly status: number;
  readonly json: unknown;
}

/** Returns `null` unless the node responds with JSON in time. */
export function sendBlocking(
  { node, path, method, headers, body, timeoutMs }: HttpRequest,
  ca: string | null,
): JsonResponse | null {
  const { MessageChannel, receiveMessageOnPort, Worker } = loadWorkerThreads();
  const { port1, port2 } = new MessageChannel();
  const done = new Int32Array(new SharedArrayBuffer(4));
  const options = { method, headers, agent: false, ...(node.protocol === "https:" && { ca: trustedCertificates(ca) }) };
  const workerData = { url: node.origin + path, options, body, timeoutMs, port: port2, done };
  const worker = new Worker(WORKER_SOURCE, { eval: true, execArgv: [], env: {}, workerData, transferList: [port2] });
  worker.on("error", (error: Error) => {
    process.emitWarning(error);
  });
  Atomics.wait(done, 0, 0, WORKER_START_TIMEOUT_MS + timeoutMs);
  const response = receiveMessageOnPort(port1)?.message as JsonResponse | null | undefined;
  void worker.terminate();
  return response ?? null;
}
