/** Installs fakes of the APIs that an origin's tabs share. */
export function installBrowserGlobals(): void {
  let queue = Promise.resolve<unknown>(null);
  const locks = {
    request: (_name: string, _options: object, action: () => unknown) => (queue = queue.then(action, action)),
  };
  const channels: BroadcastChannel[] = [];
  class BroadcastChannel {
    onmessage?: (event: object) => void;
    constructor() {
      channels.push(this);
    }
    postMessage(data: unknown): void {
      for (const channel of channels) setImmediate(() => channel.onmessage?.({ data }));
    }
  }
  for (const [name, value] of Object.entries({ isSecureContext: true, navigator: { locks }, BroadcastChannel })) {
    Object.defineProperty(globalThis, name, { value, configurable: true });
  }
}
