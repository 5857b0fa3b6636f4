"""The cases of door.json (chapter 33): the user that a reader names. Every origin names `api_key/ada`."""
from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from api import door_user
from base import ZERO, H, u
from mesh_cases import AT_BANK, BANK, ID, SHOP, T0, admit, seed, withheld
from reader import Field, Layer, Message, Private, chain, door_of, grades, verify

NOTES = {
    "User": ("BASIC", "a door names its user in a signed origin, and the node's listener in any origin", "DOR-9 DOR-21 DOR-22"),
    "Forged": ("FORGERY", "a caller, a door or a peer passes its origin off as the listener's", "DOR-9 DOR-22"),
    "Withheld": ("FORGERY", "a copy without the admit layer names no user", "DOR-9 DOR-30"),
}

IN_NODE, DOOR = Field("door-in-node", b"true"), b"\2"
USER = Field("door-user", b'{"attributes":{},"groups":[],"id":"api_key/ada"}')


def run_door(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    message = Message.decode(case["input"])
    verdict = verify(message, case["pin"])
    field = message.layers[0].get("door-user") if door_of(message.layers) else None
    return {"verdict": verdict.verdict, "grade": grades(message, verdict)[0], "user": door_user(field.decode()) if field else None}


def origin(target: str = "0xS:orders", audience: bytes = BANK.root) -> Layer:
    layer = SHOP.layer("origin", 0, None, 0, message_id=ID, audience=audience, target=target.encode(), not_after=u(T0 + 60_000_000, 64))
    return replace(layer, private=[Private(H(USER.value)[:16], USER)])


def signed(layer: Layer) -> Layer:
    return layer.sign(seed("caller"), 0, ZERO)


def marked(layer: Layer) -> Layer:
    return replace(layer, public=[*layer.public, IN_NODE])


def served() -> list[Layer]:
    """A peer's request, whose admit layer looks like that of the server's listener."""
    layers = [signed(origin(f"0xP:{AT_BANK}:0xS:orders", SHOP.root)), marked(SHOP.layer("admit", 0, None, 0, connection_kind=DOOR))]
    forward = SHOP.layer("forward", peer=BANK.root).sign(seed("shop layer"), 2, chain(layers)[-1])
    return [*layers, forward, admit(BANK), BANK.layer("dispatch", 403)]


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file("door", **NOTES)
    file.group("door")

    def case(comment: str, flag: str, layers: list[Layer], pin: bytes | None = BANK.root) -> None:
        kind = "refusal" if layers[-1].status >= 400 else "exchange"
        file.case(comment, flag, input=BANK.file(layers, "0xS", kind), pin=pin)

    direct, door = (BANK.layer("admit", 0, None, 0, connection_kind=kind) for kind in (b"\0", DOOR))
    response, rejection = [BANK.layer("dispatch"), BANK.layer("serve", 200, b"order 7")], BANK.layer("dispatch", 400)
    read, signed_read = [origin(), marked(door), *response], [signed(origin()), marked(door), *response]
    case("the listener's unsigned read", "User", read)
    case("the same without a pin", "User", read, None)
    case("the same without its origin", "User", withheld(read, 0))
    case("the listener's signed read", "User", signed_read)
    case("a door's signed read", "User", [signed(origin()), door, *response])

    case("a caller's unsigned origin", "Forged", [origin(), direct, rejection])
    case("a door's unsigned origin", "Forged", [origin(), door, rejection])
    case("door-in-node in a caller's origin", "Forged", [marked(origin()), direct, rejection])
    case("door-in-node in a door's origin", "Forged", [marked(origin()), door, rejection])
    case("door-in-node in a dispatch layer", "Forged", [origin(), door, marked(rejection)])
    case("door-in-node without the kind door", "Forged", [origin(), marked(direct), rejection])
    case("door-in-node in a peer's admit layer", "Forged", served())

    case("the listener's unsigned read without its admit layer", "Withheld", withheld(read, 1))
    case("the listener's signed read without its admit layer", "Withheld", withheld(signed_read, 1))
    case("door-in-node in a door's origin, without the admit layer", "Withheld", withheld([marked(origin()), door, rejection], 1))
    case("a peer's request without its forward layer", "Withheld", withheld(served(), 2))
    return file
