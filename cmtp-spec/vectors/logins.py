"""The IRMA login text (chapter 24), invitations (chapter 32), and the cases of logins.json."""
from __future__ import annotations

from collections.abc import Callable
from typing import Any

from base import H
from ed25519 import did_of, public_key, sign
from session import b64


def run_irma_text(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    code = H(b"cmtp0/ir", case["exporter"], case["node"], case["persona"])[:16].hex(" ", 2)
    return {"text": f"I log in to the CMTP node\n{did_of(case['node'])}\nas\n{did_of(case['persona'])}\nCode: {code}"}


def run_invitation(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    return {
        "secret": f"cmtp-invite-{b64(case['seed'])}",
        "invitation": did_of(public_key(case["seed"])),
        "signature": b64(sign(case["seed"], "invitation", case["node"] + case["persona"])),
    }


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file("logins", Bound=("BASIC", "the result depends on every party", "ISS-21 TEM-3"))
    node, persona, other = (public_key(H(b"seed ", name)) for name in (b"root", b"persona", b"other"))
    changes = {"a login": {}, "another node": {"node": other}, "another persona": {"persona": other}}
    for kind, secret in (("irma-text", "exporter"), ("invitation", "seed")):
        file.group(kind)
        usual = {secret: H(secret.encode()), "node": node, "persona": persona}
        for comment, change in (changes | {f"another {secret}": {secret: H(b"other")}}).items():
            file.case(f"{kind}: {comment}", "Bound", **(usual | change))
    return file
