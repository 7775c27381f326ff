"""The shop's web server in FastAPI. It keeps no state: the rules are in src/lib.rs."""

import json
import os
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Any, AsyncIterator

import aspen
from fastapi import Depends, FastAPI, Header, Request
from fastapi.encoders import jsonable_encoder
from fastapi.responses import JSONResponse, StreamingResponse
from fastapi.staticfiles import StaticFiles

from shop import AsyncShop, Hold, Receipt

#: How long a customer has to check out, in milliseconds.
HOLD_MS = int(os.environ.get("HOLD_MS", 60_000))


@asynccontextmanager
async def connected(app: FastAPI) -> AsyncIterator[None]:
    async with await aspen.connect_async() as client:
        app.state.client = client
        yield


app = FastAPI(title="shop", lifespan=connected)


async def idempotent(idempotency_key: Annotated[str, Header()] = "") -> AsyncShop:
    """Returns the functions with the request's idempotency key."""
    return AsyncShop(app.state.client.with_idempotency_key(idempotency_key))


Idempotent = Annotated[AsyncShop, Depends(idempotent)]


@app.post("/carts/{cart}/items/{item}")
async def reserve(shop: Idempotent, cart: str, item: str) -> Hold:
    return await shop.reserve(item, cart, HOLD_MS)


@app.delete("/carts/{cart}/items/{item}")
async def release(shop: Idempotent, cart: str, item: str) -> int:
    return await shop.release(item, cart)


@app.post("/carts/{cart}/checkout")
async def checkout(shop: Idempotent, cart: str) -> Receipt:
    return await shop.checkout(cart)


@app.get("/products")
async def products() -> StreamingResponse:
    return stream(AsyncShop(app.state.client).subscribe.products())


@app.get("/carts/{cart}")
async def holds(cart: str) -> StreamingResponse:
    return stream(AsyncShop(app.state.client).subscribe.holds(cart))


@app.exception_handler(aspen.errors.AspenError)
async def failed(_: Request, error: aspen.errors.AspenError) -> JSONResponse:
    if isinstance(error, aspen.errors.FunctionError):
        return JSONResponse({"error": error.value}, 409)
    statuses = {aspen.errors.IdempotencyMismatch: 422, aspen.errors.InvalidArgument: 400}
    # After a 503, the browser repeats the request with the same idempotency key.
    return JSONResponse({"error": str(error)}, statuses.get(type(error), 503))


def stream(subscription: aspen.AsyncSubscription[Any]) -> StreamingResponse:
    """Sends each result of a live query as a server-sent event."""

    async def events() -> AsyncIterator[str]:
        async with subscription:
            async for result in subscription:
                yield f"data: {json.dumps(jsonable_encoder(result), separators=(',', ':'))}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


app.mount("/", StaticFiles(directory=Path(__file__).parent / "public", html=True))
