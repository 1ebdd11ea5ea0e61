"""A program with global clients, for a WSGI server, an ASGI server and Celery. Each request counts under a lock."""

from __future__ import annotations

from typing import Any

from celery import Celery
from django.utils.asyncio import async_unsafe
from kv_client import AsyncClient, Client, Unavailable

kv = Client(timeout=2)
kv.put("loaded", "")  # A server that preloads this module forks a client that is in use.
async_kv = AsyncClient(timeout=2)

celery = Celery(broker="filesystem://localhost")
celery.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}


@async_unsafe  # Django makes this check before each query.
def count(key: str) -> bytes:
    with kv.lock(f"locks{key}") as lock, Client(timeout=2) as own:
        value = b"%d" % (int(own.get(key).value or 0) + 1)
        kv.txn(when=lock.guard, put={key: value})
    return value


count_later = celery.task(count, name="count")


def wsgi(environ: dict[str, Any], start_response: Any) -> list[bytes]:
    start_response("200 OK", [])
    try:
        return [count(environ["PATH_INFO"])]
    except Unavailable:
        return [b"unavailable"]


async def asgi(scope: dict[str, Any], receive: Any, send: Any) -> None:
    key = scope["path"]
    try:
        async with await async_kv.lock(f"locks{key}") as lock:
            value = b"%d" % (int(kv.get(key).value or 0) + 1)  # The synchronous client works in a loop, too.
            await async_kv.txn(when=lock.guard, put={key: value})
    except Unavailable:
        value = b"unavailable"
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": value})
