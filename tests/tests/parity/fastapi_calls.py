"""A FastAPI app under uvicorn, called by a client that is generated from its OpenAPI document."""

import hashlib
import io
import subprocess
import sys
from pathlib import Path
from typing import Annotated

from compare import TIMEOUT_SECONDS, compare, door_tap, serve_asgi
from fastapi import Depends, FastAPI, File, Header, HTTPException, Query, Response
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from pydantic import BaseModel, Field

TOKEN = "credential-marker-8f03a6c1d97e"


def authenticate(credentials: Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())]):
    if credentials.credentials != TOKEN:
        raise HTTPException(401, "invalid token", {"WWW-Authenticate": "Bearer"})


app = FastAPI(title="shop", dependencies=[Depends(authenticate)], generate_unique_id_function=lambda it: it.name)
items = {}


class Item(BaseModel):
    name: str
    price: int = Field(gt=0)


class Price(BaseModel):
    price: int


@app.post("/items/", status_code=201)
def create_item(item: Item, response: Response) -> Item:
    items[item.name] = item
    response.headers["Location"] = f"/items/{len(items)}"
    return item


@app.get("/items/")
def list_items(x_tenant: Annotated[str, Header()], name: Annotated[list[str], Query()], response: Response) -> list[Item]:
    response.headers["X-Tenant"] = x_tenant
    return [items[it] for it in name]


@app.get("/items/{name}")
def read_item(name: str) -> Item:
    if name not in items:
        raise HTTPException(404, "no such item")
    return items[name]


@app.put("/items/{name}")
def replace_item(name: str, item: Item) -> Item:
    items[name] = item
    return item


@app.patch("/items/{name}")
def change_price(name: str, change: Price) -> Item:
    items[name].price = change.price
    return items[name]


@app.delete("/items/{name}", status_code=204)
def delete_item(name: str) -> None:
    del items[name]


@app.post("/files")
def upload(file: Annotated[bytes, File(json_schema_extra={"format": "binary"})]) -> str:
    return hashlib.sha256(file).hexdigest()


def generate_client():
    """Generates the package `shop` from the document that the door serves."""
    directory = Path(sys.argv[3]).parent
    (directory / "config.json").write_text('{"post_hooks": []}')
    url = f"{door_tap().url}/openapi.json"
    options = ["--url", url, "--meta", "none", "--output-path", "shop", "--config", "config.json", "--fail-on-warning"]
    subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", *options], cwd=directory, check=True)
    sys.path.insert(0, str(directory))


def calls(base):
    from shop import AuthenticatedClient, models, types
    from shop.api.default import (
        change_price,
        create_item,
        delete_item,
        list_items,
        read_item,
        replace_item,
        upload,
    )

    def connect(token):
        return AuthenticatedClient(base, token, timeout=TIMEOUT_SECONDS, follow_redirects=True)

    client = connect(TOKEN)

    def call(status, operation, client=client, **arguments):
        response = operation.sync_detailed(client=client, **arguments)
        assert response.status_code == status, f"{operation.__name__} at {base}: {response}"
        return response

    names = ["tea", "crème brûlée: 50%"]
    for name in names:
        call(201, create_item, body=models.Item(name, 3))
        assert call(200, read_item, name=name).parsed.name == name
    call(200, replace_item, name="tea", body=models.Item("tea", 4))
    call(200, change_price, name="tea", body=models.Price(5))
    listed = call(200, list_items, x_tenant="north", name=names)
    assert ([item.price for item in listed.parsed], listed.headers["x-tenant"]) == ([5, 3], "north")
    assert call(422, create_item, body=models.Item("free", 0)).parsed.detail[0].loc == ["body", "price"]
    call(401, read_item, client=connect(f"wrong-{TOKEN}"), name="tea")

    content = bytes(range(256)) * 400
    body = models.BodyUpload(types.File(io.BytesIO(content), "all bytes.bin"))
    assert call(200, upload, body=body).parsed == hashlib.sha256(content).hexdigest()

    # FastAPI redirects to an absolute URL with the missing slash, and the client sends the body again.
    http = client.get_httpx_client()
    redirected = http.post("/items", json={"name": "tea", "price": 6})
    assert (redirected.history[0].status_code, redirected.status_code) == (307, 201)
    assert redirected.url == f"{base}/items/"
    assert http.post("/items/tea").status_code == 405
    assert http.get("/openapi.json").status_code == 200

    for name in names:
        call(204, delete_item, name=name)
    call(404, read_item, name="tea")


serve_asgi(app)
generate_client()
compare(calls)
