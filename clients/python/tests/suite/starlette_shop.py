"""Starlette inside `curfew.asgi`. Its streams use `until_ended` themselves."""

import asyncio
from typing import Any

import common
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket

from curfew.asgi import CurfewMiddleware, devices, login_required, session_of


async def handle(request: Request) -> Response:
    session = session_of(request.scope)
    query = request.query_params
    await asyncio.sleep(common.seconds(query))
    match request.url.path:
        case "/public":
            return Response("public", headers=common.PUBLIC_HEADERS)
        case "/hello":
            return Response(session.user_id or "nobody", headers=common.VARY_HEADERS)
        case "/poll":
            return Response(f"{session.user_id} {await session.data.get('cart')}")
        case "/jwt":
            return Response(session.jwt)
        case "/me":
            return JSONResponse(common.me(session))
        case "/checked":
            await session.require(acr="aal2")
        case "/guard":
            return Response(common.try_guard(login_required, query))
        case "/login" | "/callback":
            await session.login(query["user"], **common.login_options(query))
            return Response(headers=common.LOGIN_HEADERS)
        case "/logout":
            await session.logout()
        case "/logout-everywhere":
            await session.logout_everywhere(keep_this="keep" in query)
        case "/rotation":
            await common.rotation(session, query, await request.body())
            return JSONResponse(common.tokens(session), headers=common.PUBLIC_HEADERS)
        case "/data":
            return JSONResponse(await common.adata(session, query))
        case "/role":
            return JSONResponse(await common.achange_role(query))
        case "/extend":
            await session.extend(int(query["seconds"]))
        case "/factor":
            await session.add_factor("otp")
        case "/download":
            return StreamingResponse(session.until_ended(common.athrottle(common.rows(query))), media_type="text/csv")
        case "/events":
            events = session.until_ended(common.athrottle(common.events(session)))
            return StreamingResponse(events, media_type="text/event-stream")
        case "/client":
            return JSONResponse(common.call(await request.body()))
    return Response(request.url.path[1:])


async def handle_socket(socket: WebSocket) -> None:
    await socket.accept()
    async for _ in socket.iter_text():
        await socket.send_text("{user_id} {role}".format(**common.me(session_of(socket.scope))))


class Devices:
    """Starlette treats an object as an ASGI application, but a function as a handler."""

    __call__ = staticmethod(devices)


GET_AND_POST = ["GET", "POST"]
GUARD: Any = [Middleware(login_required)]
routes = [
    *(Route(path, handle, methods=GET_AND_POST, middleware=GUARD) for path in ("/me", "/download", "/events")),
    Route("/strong", handle, middleware=[Middleware(login_required(**common.STEP_UP_OPTIONS))]),
    Route("/devices", Devices()),
    WebSocketRoute("/socket", handle_socket, middleware=GUARD),
    Route("/{other}", handle, methods=GET_AND_POST),
]
cors = Middleware(CORSMiddleware, **common.CORS)
app = CurfewMiddleware(Starlette(routes=routes, middleware=[cors]), **common.OPTIONS)
