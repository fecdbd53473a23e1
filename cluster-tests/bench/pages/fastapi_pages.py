"""The pages of express-pages.mjs in FastAPI. The baseline is starsessions."""

import os
import secrets
from typing import Annotated

import redis.asyncio
import starsessions
from curfew.fastapi import CurfewMiddleware, UserId
from fastapi import Depends, FastAPI, Request
from fastapi.responses import PlainTextResponse
from starsessions.stores.redis import RedisStore

SESSIONS = os.environ["SESSIONS"]

app = FastAPI(default_response_class=PlainTextResponse)
if SESSIONS == "redis":
    store = RedisStore(connection=redis.asyncio.from_url(os.environ["REDIS_URL"]))
    app.add_middleware(starsessions.SessionAutoloadMiddleware)
    app.add_middleware(starsessions.SessionMiddleware, store=store, lifetime=86_400, rolling=True)
elif SESSIONS == "login":
    app.add_middleware(CurfewMiddleware)
else:
    app.add_middleware(CurfewMiddleware, session=True, user_key="user")


async def stored_user(request: Request) -> str:
    user: str = request.session["user"]
    return user


User = UserId if SESSIONS == "login" else Annotated[str, Depends(stored_user)]


@app.get("/login/{items}/{user}")
async def log_in(request: Request, items: int, user: str) -> str:
    notes = {f"item{index}": {"note": secrets.token_hex(190)} for index in range(items)}
    request.session.update(notes, user=user, visits=0)
    return ""


@app.get("/user")
async def show_user(user: User) -> str:
    return user.upper()


@app.get("/read")
async def show_item(request: Request) -> str:
    return f"{request.session['item0']['note']:.16}"


@app.get("/write")
async def count_visit(request: Request) -> str:
    request.session["visits"] += 1
    return f"{request.session['item0']['note']:.16}{request.session['visits']}"
