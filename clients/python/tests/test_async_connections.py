"""How concurrent asyncio calls share connections."""

import asyncio

from curfew import AsyncClient

TASKS = 20
CALLS_PER_TASK = 20


class Node:
    """Responds immediately. It runs in the client's event loop, so the machine's speed is irrelevant."""

    def __init__(self) -> None:
        self.responses = 0
        self.connections: list[asyncio.Event] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.append(closed := asyncio.Event())
        while line := await reader.readline():
            if line == b"\r\n":
                self.responses += 1
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
        writer.close()
        closed.set()


def test_busy_client_starves_no_call_and_reuses_its_connections() -> None:
    node = Node()
    overtaken: list[int] = []

    async def call_repeatedly(client: AsyncClient) -> None:
        for _ in range(CALLS_PER_TASK):
            before = node.responses
            await client.request("GET", "/v1/sessions")
            overtaken.append(node.responses - before)

    async def main() -> None:
        async with await asyncio.start_server(node.serve, "127.0.0.1") as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            async with AsyncClient(nodes=[url], api_key="cfk_test", timeout=120) as client:
                await client.request("GET", "/v1/sessions")
                await asyncio.gather(*(call_repeatedly(client) for _ in range(TASKS)))
            await asyncio.wait_for(asyncio.gather(*(closed.wait() for closed in node.connections)), 120)

    asyncio.run(main())
    assert max(overtaken) <= 3 * TASKS
    assert len(node.connections) <= TASKS
