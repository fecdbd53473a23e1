"""The driver of scripts/overload."""

import argparse
import asyncio
import base64
import json
import random
import secrets
import subprocess
import sys
import tempfile
import time
from asyncio import StreamReader, StreamWriter
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

KEY = secrets.token_hex(32)
API, ADMIN, PEER, REDIS = range(4)
CART = "0123456789" * 2_000
SCENE_SECONDS = 15
LOGOUTS_PER_SECOND = 4
# A node may close a connection whose memory it needs.
DISCONNECTS = (OSError, asyncio.IncompleteReadError, asyncio.TimeoutError)


def port(node: int, listener: int) -> int:
    return 20_000 + 10 * node + listener


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    mib: int = 0
    peak_mib: int = 0

    def sample_memory(self) -> None:
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("RssAnon:"):
                self.mib = int(line.split()[1]) >> 10
                self.peak_mib = max(self.peak_mib, self.mib)


@contextmanager
def run_node(program: Path, number: int, count: int, mib: int, secret: str) -> Iterator[Node]:
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    parent, limit = ("memory" + own["memory"], "memory.limit_in_bytes") if "memory" in own else ("", "memory.max")
    settings = {"CURFEW_ROOT_KEY": KEY, "CURFEW_CLUSTER_SECRET": secret, "CURFEW__NODE__ID": str(number)}
    for listener, name in enumerate(["API", "ADMIN", "PEER", "REDIS"]):
        settings[f"CURFEW__{name}__LISTEN"] = f"127.0.0.1:{port(number, listener)}"
    member = '{{id={},peer="127.0.0.1:{}",api="127.0.0.1:{}"}}'
    members = ",".join(member.format(other, port(other, PEER), port(other, API)) for other in range(1, count + 1))
    with tempfile.TemporaryDirectory(prefix="curfew-overload.") as directory:
        group = Path("/sys/fs/cgroup", parent, Path(directory).name)
        group.mkdir()
        (group / limit).write_text(str(mib << 20))
        process = subprocess.Popen(
            [program, "serve"],
            cwd=directory,
            env={**settings, "CURFEW__CLUSTER__PEERS": f"[{members}]", "CURFEW__LOG__LEVEL": "warn"},
            stdout=subprocess.DEVNULL,
            preexec_fn=lambda: (group / "cgroup.procs").write_text("0"),
        )
        try:
            yield Node(process)
        finally:
            process.kill()
            process.wait()
            group.rmdir()


def encode_command(*words: str) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def encode_request(method: str, path: str, body: str = "") -> bytes:
    headers = f"Host: node\r\nAuthorization: Bearer {KEY}\r\nContent-Type: application/json\r\n"
    return f"{method} {path} HTTP/1.1\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode()


def login_value(user: str, cart: str = "") -> str:
    return f'{{"cookie":{{}},"passport":{{"user":"{user}"}},"at":{time.time_ns()},"cart":"{cart}"}}'


def encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


IMPORTED = [{"key": encode_base64(f"sess:{n}"), "value": encode_base64(login_value(f"{n}", CART))} for n in range(140)]
IMPORT = json.dumps({"application": "shop", "sessions": IMPORTED})
INVALID_BATCHES = [json.dumps({"request": [{"a": 1}] * count}) for count in (100, 10_000, 400_000)]


@dataclass
class Connection:
    reader: StreamReader
    writer: StreamWriter

    async def command(self, *words: str) -> str:
        """Returns the first line of the reply."""
        self.writer.write(encode_command(*words))
        return await self.read_reply()

    async def read_reply(self) -> str:
        line = (await self.reader.readuntil(b"\r\n")).decode().strip()
        if line[0] == "$" and line != "$-1":
            await self.reader.readexactly(int(line[1:]) + 2)
        for _ in range(int(line[1:]) if line[0] == "*" else 0):
            await self.read_reply()
        return line

    async def request(self, method: str, path: str, body: str = "") -> tuple[int, bytes]:
        self.writer.write(encode_request(method, path, body))
        head = (await self.reader.readuntil(b"\r\n\r\n")).decode().lower()
        length = head.partition("content-length: ")[2].partition("\r")[0]
        return int(head[9:12]), await self.reader.readexactly(int(length or 0))


class Load:
    def __init__(self, nodes: int, seed: int) -> None:
        self.nodes = nodes
        self.random = random.Random(seed)
        self.keys: list[str] = []
        self.session_ids: list[str] = []
        self.page_tokens: list[str] = []
        self.outcomes: Counter[str] = Counter()

    @asynccontextmanager
    async def connect(self, listener: int) -> AsyncIterator[Connection]:
        node = self.random.randint(1, self.nodes)
        connection = Connection(*await asyncio.open_connection("127.0.0.1", port(node, listener)))
        try:
            if listener == REDIS:
                await connection.command("AUTH", KEY)
            yield connection
        finally:
            connection.writer.transport.abort()

    def count(self, reply: str | tuple[int, bytes], refusals: tuple[str, ...] = ()) -> None:
        """Counts a reply, which must be a success or a refusal that names its cause."""
        text = reply if isinstance(reply, str) else f"{reply[0]} {reply[1][:300]!r}"
        is_refusal = text.startswith(("-LOADING", "-OOM", "503", "504", "-ERR the values of these keys", *refusals))
        is_success = text.startswith(("+", "$", "*", "20"))
        self.outcomes["served" if is_success else "refused" if is_refusal else f"unexpected: {text}"] += 1

    async def fill(self, mib: int, logins: int) -> list[str]:
        """Fills 80% of the memory for sessions, and returns the tokens that are to be logged out."""
        tokens = []
        async with self.connect(ADMIN) as admin:
            await admin.request("PUT", "/admin/v1/applications/shop", json.dumps({"key": secrets.token_hex(32)}))
        async with self.connect(API) as api, self.connect(REDIS) as redis:
            for number in range(logins):
                session = json.loads((await api.request("POST", "/v1/sessions", f'{{"user_id":"a{number}"}}'))[1])
                assert await redis.command("SET", f"sess:a{number}", login_value(f"a{number}")) == "+OK"
                tokens += [session["session_token"], f"sess:a{number}"]
            for _ in range(50):
                session = json.loads((await api.request("POST", "/v1/sessions", '{"user_id":"shopper"}'))[1])
                self.session_ids.append(session["session"]["session_id"])
                assert (await api.request("PUT", f"/v1/sessions/{self.session_ids[-1]}/data", CART * 3))[0] == 204
                session = json.loads((await api.request("POST", "/v1/sessions", '{"user_id":"reader"}'))[1])
                self.page_tokens.append(session["session_token"])
        room = ((mib - 96) << 19) * 8 // 10 - 1_000 * len(tokens) - 50 * 4 * len(CART)
        self.keys = [f"sess:{number}" for number in range(room // (len(CART) + 800))]

        async def store(keys: list[str]) -> None:
            async with self.connect(REDIS) as redis:
                for key in keys:
                    while (reply := await redis.command("SET", key, login_value(key, CART))) != "+OK":
                        assert reply.startswith("-LOADING"), reply

        await asyncio.gather(*(store(self.keys[first::8]) for first in range(8)))
        return tokens

    def pick_keys(self, count: int) -> list[str]:
        return self.random.choices(self.keys, k=count)

    async def save(self, redis: Connection) -> None:
        key = self.random.choice(self.keys)
        self.count(await redis.command("SET", key, login_value(key, CART)))

    async def read_many(self, redis: Connection) -> None:
        self.count(await redis.command("MGET", *self.pick_keys(self.random.choice([50, 500, 1_500]))))

    async def put_data(self, api: Connection) -> None:
        self.count(await api.request("PUT", f"/v1/sessions/{self.random.choice(self.session_ids)}/data", CART * 3))

    async def update_at_once(self, api: Connection) -> None:
        body = json.dumps({"claims": {"role": self.random.random()}, "apply": "now"})
        self.count(await api.request("PATCH", f"/v1/sessions/{self.random.choice(self.session_ids)}", body))

    async def import_sessions(self, admin: Connection) -> None:
        self.count(await admin.request("POST", "/admin/v1/sessions/import", IMPORT))

    async def send_batch(self, api: Connection) -> None:
        def call(token: str) -> dict[str, object]:
            if self.random.random() < 0.5:
                return {"path": "/v1/sessions/authenticate", "body": {"session_token": token}}
            return {"path": "/v1/sessions/data", "body": {"session_token": token, "set": {"cart": CART}}}

        calls = [call(token) for token in self.random.choices(self.page_tokens, k=self.random.choice([8, 64]))]
        status, body = await api.request("POST", "/v1/batch", json.dumps({"requests": calls}))
        self.count((status, body))
        for response in json.loads(body).get("responses", []):
            self.count((response["status"], json.dumps(response["body"]).encode()))

    async def send_invalid_batch(self, api: Connection) -> None:
        status, body = await api.request("POST", "/v1/batch", self.random.choice(INVALID_BATCHES))
        self.count((status, body), refusals=("400",))

    async def subscribe_slowly(self, api: Connection) -> None:
        api.writer.write(encode_request("GET", "/v1/revocations/stream"))
        while True:
            await api.reader.readexactly(100)
            await asyncio.sleep(1)

    async def save_and_idle(self, redis: Connection) -> None:
        await self.save(redis)
        await redis.reader.read()

    async def put_and_idle(self, api: Connection) -> None:
        await self.put_data(api)
        await api.reader.read()

    async def never_read_replies(self, redis: Connection) -> None:
        await stall(redis, b"".join(encode_command("GET", key) for key in self.pick_keys(1_000)))

    async def never_read_responses(self, api: Connection) -> None:
        await stall(api, encode_request("GET", f"/v1/sessions/{self.random.choice(self.session_ids)}/data") * 300)

    async def never_finish_headers(self, api: Connection) -> None:
        await stall(api, b"GET /readyz HTTP/1.1\r\nHost: node\r\nCookie: " + b"a" * 120_000)

    async def never_finish_value(self, redis: Connection) -> None:
        await stall(redis, encode_command("SET", "sess:unfinished", CART * 10)[:-10])

    async def repeat(self, listener: int, step: Callable[[Connection], Awaitable[None]]) -> None:
        while True:
            with suppress(*DISCONNECTS):
                async with self.connect(listener) as connection:
                    while True:
                        await step(connection)
            self.outcomes["disconnected"] += 1
            await asyncio.sleep(5 * self.random.random())

    async def run_scenes(self, seed: int, nodes: list[Node]) -> None:
        scenes = [
            (64, REDIS, self.save),
            (600, REDIS, self.save),
            (8, REDIS, self.read_many),
            (200, API, self.put_data),
            (32, API, self.update_at_once),
            (32, ADMIN, self.import_sessions),
            (32, API, self.send_batch),
            (8, API, self.send_invalid_batch),
            (300, API, self.subscribe_slowly),
            (1_500, REDIS, self.save_and_idle),
            (1_500, API, self.put_and_idle),
            (100, REDIS, self.never_read_replies),
            (100, API, self.never_read_responses),
            (3_000, API, self.never_finish_headers),
            (500, REDIS, self.never_finish_value),
        ]
        order = random.Random(seed)
        while True:
            chosen = order.sample(scenes, 3)
            names = ", ".join(f"{count} {step.__name__}" for count, _, step in chosen)
            print(f"{max(node.mib for node in nodes):>5} MiB; next: {names}", flush=True)
            clients = [self.repeat(listener, step) for count, listener, step in chosen for _ in range(count)]
            tasks = [asyncio.create_task(client) for client in clients]
            # A client finishes only if it crashes.
            for crashed in (await asyncio.wait(tasks, timeout=SCENE_SECONDS))[0]:
                crashed.result()
            for task in tasks:
                task.cancel()

    async def log_out(self, token: str) -> str | None:
        """Logs out once, on a new connection. Returns the reason if that fails."""
        try:
            if token.startswith("sess:"):
                async with self.connect(REDIS) as redis:
                    replies = [await redis.command("DEL", token), await redis.command("GET", token)]
                return None if replies == [":1", "$-1"] else str(replies)
            async with self.connect(API) as api:
                status, body = await api.request("POST", "/v1/sessions/revoke", json.dumps({"session_token": token}))
            return None if status == 200 and json.loads(body)["revoked"] == 1 else body.decode()
        except DISCONNECTS as error:
            return f"{error!r} for {'DEL' if token.startswith('sess:') else 'a revocation'}"


async def stall(connection: Connection, data: bytes) -> None:
    connection.writer.write(data)
    await asyncio.Event().wait()


async def wait_until_ready(node: int) -> None:
    while True:
        with suppress(*DISCONNECTS):
            connection = Connection(*await asyncio.open_connection("127.0.0.1", port(node, API)))
            if (await connection.request("GET", "/readyz"))[0] == 200:
                return
        await asyncio.sleep(0.1)


async def overload(nodes: list[Node], mib: int, minutes: float, seed: int) -> bool:
    for number in range(1, len(nodes) + 1):
        await asyncio.wait_for(wait_until_ready(number), 60)
    load = Load(len(nodes), seed)
    tokens = await load.fill(mib, int(minutes * 60 * LOGOUTS_PER_SECOND / 2))
    scenes = asyncio.create_task(load.run_scenes(seed, nodes))
    logouts = []
    # The flood can delay this event loop until a node closes a new connection as idle, so each logout has its own.
    threads = ThreadPoolExecutor(len(tokens))
    for token in tokens:
        if scenes.done() or any(node.process.poll() is not None for node in nodes):
            break
        for node in nodes:
            node.sample_memory()
        logouts.append(asyncio.wrap_future(threads.submit(asyncio.run, load.log_out(token))))
        await asyncio.sleep(1 / LOGOUTS_PER_SECOND)
    scenes.cancel()
    with suppress(asyncio.CancelledError):
        await scenes
    failures = Counter(filter(None, await asyncio.wait_for(asyncio.gather(*logouts), 60)))
    killed = sum(node.process.poll() is not None for node in nodes)
    for outcome, count in (load.outcomes + failures).most_common(20):
        print(f"{count:>9,} {outcome}")
    peak_mib = max(node.peak_mib for node in nodes)
    print(f"{killed} nodes killed; peak {peak_mib} of {mib} MiB; {failures.total()} of {len(logouts)} logouts failed")
    return not (killed or failures or any(outcome.startswith("unexpected") for outcome in load.outcomes))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--mib", type=int, default=256)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9))
    parser.add_argument("--node", type=Path, required=True)
    options = parser.parse_args()
    print(f"To repeat this run, pass --seed {options.seed}.", flush=True)
    secret = secrets.token_hex(32)
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(run_node(options.node.resolve(), number, options.nodes, options.mib, secret))
            for number in range(1, options.nodes + 1)
        ]
        sys.exit(not asyncio.run(overload(nodes, options.mib, options.minutes, options.seed)))


if __name__ == "__main__":
    main()
