/**
 * Lets you test your application without a cluster or an API key. Import this module before the application. An
 * in-memory fake then replaces the nodes, while your guards, cookies, and streams run unchanged.
 *
 *     import { cluster } from "curfew/testing";
 *     const { headers } = cluster.login("ada", { claims: { role: "admin" } });
 *
 * `startNode()` starts a real node instead.
 *
 * @module
 */
import { SettingsError } from "./errors.js";
import { globalState } from "./fake-cluster-hook.js";
import { TestCluster } from "./testing/cluster.js";

export type { RotatingTestLogin, TestCluster, TestLogin, TestLoginOptions } from "./testing/cluster.js";
export { startNode, type NodeOptions, type RunningNode } from "./testing/node.js";

if (process.env.NODE_ENV === "production") {
  throw new SettingsError(
    "curfew/testing can log in any user, so it does not run with NODE_ENV=production; import it only in tests",
  );
}
if (globalState.wasRealUsed === true && globalState.standIn === undefined) {
  throw new SettingsError(
    'the application already uses a real cluster; import "curfew/testing" before it, or in `setupFiles`',
  );
}

// After `jest.resetModules`, the fake is an instance of an earlier copy of the class.
const shared = globalState as { standIn?: TestCluster };

/** The fake cluster that every `curfew()`, `Sessions`, `Client`, and `Verifier` in this test uses. */
export const cluster = shared.standIn ?? new TestCluster();
globalState.standIn = cluster;
