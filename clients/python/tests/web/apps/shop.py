"""The FastAPI application that the web tests share."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from fastapi import FastAPI, WebSocket
from fastapi.responses import StreamingResponse

from curfew.fastapi import CurfewMiddleware, Session, UserId, devices

app = FastAPI()
app.add_middleware(
    CurfewMiddleware,
    leeway_seconds=0,
    trusted_origins=["https://friend.example"],
)
app.add_route("/devices", devices, ["GET", "POST"])


@app.post("/login")
async def login(session: Session, user: str = "ada", idle: int | None = None) -> None:
    options: Any = {} if idle is None else {"idle_timeout_seconds": idle}
    await session.login(user, factors=["pwd"], **options)


@app.post("/logout")
async def logout(session: Session) -> None:
    await session.logout()


@app.post("/logout-everywhere")
async def logout_everywhere(session: Session) -> None:
    await session.logout_everywhere()


@app.get("/me")
async def me(session: Session, user_id: UserId) -> dict[str, Any]:
    return {"user_id": user_id, "session_id": session.session_id, "claims": session.claims}


@app.post("/role")
async def role(session: Session, role: str) -> Any:
    await session.change(claims={"role": role})
    return (session.claims or {})["role"]


async def ticks(count: int) -> AsyncIterator[str]:
    for tick in range(count):
        yield f"{tick}\n"
        await asyncio.sleep(0.1)


@app.get("/silent")
async def silent(user_id: UserId) -> StreamingResponse:
    async def parts() -> AsyncIterator[str]:
        yield "begin"
        await asyncio.sleep(3600)

    return StreamingResponse(parts())


@app.post("/goodbye")
async def goodbye(session: Session) -> StreamingResponse:
    await session.logout()
    return StreamingResponse(ticks(15))


@app.websocket("/socket")
async def socket(socket: WebSocket, session: Session) -> None:
    await socket.accept()
    await socket.send_text(str(session.user_id))
    async for text in socket.iter_text():
        await socket.send_text(text)


@app.post("/act-as/{user}")
async def act_as(session: Session, user: str) -> None:
    await session.login(user, actor={"reason": "ticket 4711"})
