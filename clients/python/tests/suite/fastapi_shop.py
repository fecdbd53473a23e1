"""FastAPI. The CORS middleware is inside Curfew's, and a `BaseHTTPMiddleware` is around both."""

import asyncio
from typing import Any

import common
from fastapi import FastAPI, Request, Response, WebSocket
from fastapi.middleware.cors import CORSMiddleware
from fastapi.responses import JSONResponse, StreamingResponse

from curfew.fastapi import CurfewMiddleware, Session, SyncSession, UserId, devices, require

app = FastAPI()
app.add_middleware(CORSMiddleware, **common.CORS)
app.add_middleware(CurfewMiddleware, **common.OPTIONS)
app.middleware("http")(lambda request, call_next: call_next(request))
app.add_route("/devices", devices, ["GET", "POST"])
app.get("/public")(lambda: Response("public", headers=common.PUBLIC_HEADERS))
app.get("/strong", dependencies=[require(**common.STEP_UP_OPTIONS)])(lambda: Response("strong"))


@app.get("/jwt")
async def jwt(request: Request, session: Session) -> Response:
    await asyncio.sleep(common.seconds(request.query_params))
    return Response(session.jwt)


@app.get("/poll")
async def poll(session: Session) -> Response:
    return Response(f"{session.user_id} {await session.data.get('cart')}")


@app.get("/hello")
async def hello(request: Request, session: Session) -> Response:
    await asyncio.sleep(common.seconds(request.query_params))
    return Response(session.user_id or "nobody", headers=common.VARY_HEADERS)


@app.api_route("/me", methods=["GET", "POST"])
async def me(request: Request, session: Session, _: UserId) -> Any:
    await asyncio.sleep(common.seconds(request.query_params))
    return common.me(session)


@app.get("/checked")
def checked(session: SyncSession) -> Response:
    session.require(acr="aal2")
    return Response("checked")


@app.get("/guard")
async def guard(request: Request) -> Response:
    return Response(common.try_guard(require, request.query_params))


@app.api_route("/login", methods=["GET", "POST"])
@app.post("/callback")
async def login(request: Request, session: Session, user: str) -> Response:
    await session.login(user, **common.login_options(request.query_params))
    return Response(headers=common.LOGIN_HEADERS)


@app.post("/logout")
async def logout(session: Session) -> None:
    await session.logout()


@app.post("/logout-everywhere")
async def logout_everywhere(session: Session, keep: bool = False) -> None:
    await session.logout_everywhere(keep_this=keep)


@app.post("/rotation")
async def rotation(request: Request, session: Session) -> Response:
    await common.rotation(session, request.query_params, await request.body())
    return JSONResponse(common.tokens(session), headers=common.PUBLIC_HEADERS)


@app.api_route("/data", methods=["GET", "POST"])
async def data(request: Request, session: Session) -> Any:
    return await common.adata(session, request.query_params)


@app.post("/role")
async def role(request: Request) -> Any:
    return await common.achange_role(request.query_params)


@app.post("/extend")
async def extend(session: Session, seconds: int) -> None:
    await session.extend(seconds)


@app.post("/factor")
async def factor(session: Session) -> None:
    await session.add_factor("otp")


@app.get("/download")
async def download(request: Request, _: UserId) -> Response:
    return StreamingResponse(common.athrottle(common.rows(request.query_params)), media_type="text/csv")


@app.get("/events")
async def events(session: Session, _: UserId) -> Response:
    return StreamingResponse(common.athrottle(common.events(session)), media_type="text/event-stream")


@app.websocket("/socket")
async def socket(socket: WebSocket, session: Session, _: UserId) -> None:
    await socket.accept()
    async for _text in socket.iter_text():
        await socket.send_text("{user_id} {role}".format(**common.me(session)))


@app.post("/client")
async def client(request: Request) -> Any:
    return common.call(await request.body())
