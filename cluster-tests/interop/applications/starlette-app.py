"""Starlette, or FastAPI, with starsessions. Its sessions are in the store at REDIS_URL."""

import asyncio
import os

import uvicorn
from redis.asyncio import Redis
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from starsessions import (
    SessionAutoloadMiddleware,
    SessionMiddleware,
    generate_session_id,
    get_session_handler,
    regenerate_session_id,
)
from starsessions.stores.redis import RedisStore

# store: begin
store = RedisStore(os.environ["REDIS_URL"])
# store: end


async def show(request):
    session = request.session
    session["visits"] = session.get("visits", 0) + 1
    return PlainTextResponse(f"visits={session['visits']} user={session.get('user_id', '')}")


async def slow(request):
    await asyncio.sleep(int(request.query_params["ms"]) / 1000)
    return await show(request)


async def log_in(request):
    regenerate_session_id(request)
    request.session["user_id"] = request.query_params["user"]
    return PlainTextResponse("logged in")


async def log_out(request):
    request.session.clear()
    return PlainTextResponse("logged out")


async def new_id(request: Request) -> PlainTextResponse:
    await asyncio.sleep(int(request.query_params["ms"]) / 1000)
    regenerate_session_id(request)
    return PlainTextResponse("new id")


async def rename(request: Request) -> PlainTextResponse:
    await asyncio.sleep(int(request.query_params["before"]) / 1000)
    session_id, handler = generate_session_id(), get_session_handler(request)
    async with Redis.from_url(os.environ["REDIS_URL"]) as plain:
        await plain.rename(store.prefix(handler.session_id), store.prefix(session_id))
    await asyncio.sleep(int(request.query_params["after"]) / 1000)
    handler.session_id = session_id
    return PlainTextResponse("new id")


app = Starlette(
    routes=[
        Route("/", show),
        Route("/slow", slow),
        Route("/login", log_in),
        Route("/logout", log_out),
        Route("/new-id", new_id),
        Route("/rename", rename),
    ],
    middleware=[
        Middleware(SessionMiddleware, store=store, lifetime=86_400, cookie_https_only=False),
        Middleware(SessionAutoloadMiddleware),
    ],
)

if __name__ == "__main__":
    uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), log_level="warning")
