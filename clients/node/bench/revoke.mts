/**
 * Measures how long it takes many Node.js processes to reject a JWT after its revocation is acknowledged.
 *
 *     npm run bench:revoke -- 100
 */
import { Client } from "../src/index.js";
import { Cluster, missingBinary } from "../test/support/cluster.js";
import { Service } from "../test/support/service.js";

const PROCESSES = Number(process.argv[2] ?? 100);
const REVOCATIONS = 9;

if (missingBinary !== false) throw new Error(missingBinary);
await using cluster = await Cluster.start();
const client = new Client(cluster.settings);
const services: Service[] = [];
// Start a few at a time, because startup is CPU-intensive.
while (services.length < PROCESSES)
  services.push(...(await Promise.all([1, 2, 3, 4].map(() => Service.start(cluster.settings)))));

const firstMs: number[] = [];
const lastMs: number[] = [];
for (let count = 0; count < REVOCATIONS; count++) {
  const { session, session_jwt } = await client.start({ user_id: "ada" });
  await Promise.all(services.map((service) => service.request(`watch ${session_jwt}`)));
  await client.revoke({ session_id: session.session_id });
  const acknowledgedAt = process.hrtime.bigint();
  const latenciesMs = await Promise.all(
    services.map(async (service) => Number(BigInt(await service.read()) - acknowledgedAt) / 1e6),
  );
  firstMs.push(Math.min(...latenciesMs));
  lastMs.push(Math.max(...latenciesMs));
}

function median(values: readonly number[]): string {
  return ([...values].sort((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN).toFixed(1);
}

console.log(`${PROCESSES} processes, ${REVOCATIONS} revocations, from the acknowledgement to the refusal:`);
console.log(
  `the first process ${median(firstMs)} ms, the last ${median(lastMs)} ms (medians), at worst ${Math.max(...lastMs).toFixed(1)} ms`,
);
client.close();
await Promise.all(services.map((service) => service[Symbol.asyncDispose]()));
