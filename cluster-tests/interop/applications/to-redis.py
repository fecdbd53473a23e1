"""Copies the sessions of an application from Curfew into Redis."""

import os

from redis import Redis

curfew = Redis.from_url(os.environ["CURFEW_REDIS_URL"])
store = Redis.from_url(os.environ["REDIS_URL"])
for key in curfew.scan_iter(count=1000):
    left_ms = curfew.pttl(key)
    if curfew.type(key) == b"hash":
        if fields := curfew.hgetall(key):
            store.hset(key, mapping=fields)
    elif (value := curfew.get(key)) is not None:
        store.set(key, value)
    if left_ms > 0:
        store.pexpire(key, left_ms)
