"""An online store. FastAPI serves HTTP; the business logic runs in the `inventory` component.

Order requests are idempotent because each order has an ID. Run with `uvicorn shop:app`.
"""

import os
from contextlib import asynccontextmanager
from typing import AsyncIterator

import aspen
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

from inventory import AsyncInventory, Levels

#: How long a customer has to pay, in milliseconds.
RESERVED_MS = 15 * 60 * 1000


@asynccontextmanager
async def connected(app: FastAPI) -> AsyncIterator[None]:
    async with await aspen.connect_async(os.environ.get("ASPEN_CONNECT", ".aspen")) as client:
        app.state.inventory = AsyncInventory(client)
        yield


app = FastAPI(title="shop", lifespan=connected)


class Units(BaseModel):
    units: int = Field(ge=1, lt=2**32)


def inventory() -> AsyncInventory:
    found: AsyncInventory = app.state.inventory
    return found


@app.exception_handler(aspen.errors.FunctionError)
async def function_error(_: Request, error: aspen.errors.FunctionError) -> JSONResponse:
    return JSONResponse({"error": error.value}, status_code=409)


@app.get("/items/{item}")
async def show(item: str) -> Levels:
    return await inventory().show(item, key=f"{{{item}}}", query=True)


@app.post("/items/{item}/stock")
async def restock(item: str, stock: Units) -> Levels:
    return await inventory().restock(item, stock.units, key=f"{{{item}}}")


@app.put("/items/{item}/orders/{order}")
async def reserve(item: str, order: str, request: Units) -> dict[str, int]:
    return {
        "until": await inventory().reserve(
            item, order, request.units, RESERVED_MS, key=f"{{{item}}}"
        )
    }


@app.put("/items/{item}/orders/{order}/payment")
async def confirm(item: str, order: str) -> Levels:
    return await inventory().confirm(item, order, key=f"{{{item}}}")


@app.delete("/items/{item}/orders/{order}")
async def release(item: str, order: str) -> dict[str, bool]:
    return {"released": await inventory().release(item, order, key=f"{{{item}}}")}
