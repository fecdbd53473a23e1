"""Prints what redis-py's Lock and limits answer, as JSON. The row `libraries` runs it with these packages."""

import importlib
import json
import math
import os
import time

# By name, because the environment of the type checker lacks them.
redis, limits = importlib.import_module("redis"), importlib.import_module("limits")
URL = os.environ["REDIS_URL"]
TLS = {"ssl_ca_certs": os.environ["CURFEW_CA_FILE"]} if URL.startswith("rediss:") else {}


def tens(seconds: float) -> int:
    return math.ceil(seconds / 10) * 10


def use_lock() -> list[object]:
    client = redis.Redis.from_url(URL, **TLS)
    lock, rival = (client.lock("lock:py", timeout=60, blocking=False) for _ in range(2))
    seen: list[object] = [lock.acquire(), rival.acquire()]
    for change in (lambda: lock.extend(60), lambda: lock.extend(30, replace_ttl=True), lock.reacquire):
        change()
        seen.append(tens(client.ttl("lock:py")))
    client.delete("lock:py")
    seen.append(rival.acquire())
    try:
        lock.release()
    except redis.exceptions.LockError as error:
        seen.append(type(error).__name__)
    rival.release()
    return [*seen, rival.locked()]


def use_limits() -> list[object]:
    limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(URL, **TLS))
    limit = limits.parse("2/minute")
    seen: list[object] = [limiter.hit(limit, "a") for _ in range(3)]
    window = limiter.get_window_stats(limit, "a")
    seen += [window.remaining, tens(window.reset_time - time.time() - 1)]
    limiter.clear(limit, "a")
    return [*seen, limiter.test(limit, "a"), limiter.hit(limit, "a", cost=2), limiter.hit(limit, "a")]


if __name__ == "__main__":
    print(json.dumps({"redis-py": use_lock(), "limits": use_limits()}))
