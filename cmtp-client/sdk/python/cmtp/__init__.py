"""A client for CMTP nodes, which sign every response.

Start from `connect`, `cmtp.aio.connect` or `verify`. `cmtp.asgi`, `cmtp.wsgi` and `cmtp.nats` are for services.
"""

import importlib
from types import ModuleType
from typing import TYPE_CHECKING

from ._api import ApiProof, proof_of
from ._caller import Caller
from ._errors import (
    Closed,
    CmtpError,
    OutcomeUnknown,
    Rejected,
    Timeout,
    Unreachable,
    Untrusted,
    UsageError,
    VerificationError,
)
from ._native import VERSION
from ._node import Contracts, Group, Names, Node, State, connect
from ._streams import Stream
from ._values import Delete, Event, KeyInfo, Position, Put, Response, Update, Value
from ._verify import Exchange, verify

__version__ = VERSION
__all__ = [
    "ApiProof",
    "Caller",
    "Closed",
    "CmtpError",
    "Contracts",
    "Delete",
    "Event",
    "Exchange",
    "Group",
    "KeyInfo",
    "Names",
    "Node",
    "OutcomeUnknown",
    "Position",
    "Put",
    "Rejected",
    "Response",
    "State",
    "Stream",
    "Timeout",
    "Unreachable",
    "Untrusted",
    "Update",
    "UsageError",
    "Value",
    "VerificationError",
    "aio",
    "asgi",
    "connect",
    "proof_of",
    "verify",
    "wsgi",
]

if TYPE_CHECKING:
    from . import aio, asgi, wsgi
    from . import nats as nats  # Not in __all__, because `import *` would hide nats-py.
else:

    def __getattr__(name: str) -> ModuleType:
        if name in ("aio", "asgi", "nats", "wsgi"):
            return importlib.import_module(f"{__name__}.{name}")
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
