"""The cases of stamp.json (chapter 36). Keys, times and replies come from labels."""
from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from base import ITEM, KEY_USE, LIMIT, TIME_END, ZERO, H, u
from log import (
    LOG_KEY,
    WITNESS_KEY,
    Checkpoint,
    LogProof,
    VerifierKey,
    b64,
    leaf_hash,
    merkle_path,
    merkle_root,
    origin_of,
)
from mesh_cases import ID, OTHER, SEALED, T0, Node, admit, key, seed, withheld
from reader import KeyList, Layer, ListedKey, Message, verify
from stamps import (
    PREFIX,
    CheckpointStamp,
    Json,
    ReceiptStamp,
    Sealed,
    Stamp,
    covered_bytes,
    encode_data,
    encode_file,
)

NOTES = {
    "File": ("BASIC", "a stamp file, whatever its stamps cover", "TSP-1"),
    "Malformed": ("CONFUSION", "another version, member, kind, type or encoding", "TSP-1 LOG-9"),
    "Limit": ("EDGE", "the number of stamps in a file", "TSP-1"),
    "Receipt": ("BASIC", "a receipt stamp covers its message, also after redaction", "TSP-2"),
    "Batch": ("WRONG_PREIMAGE", "the stamped bytes are the input of the tree's last hash", "TSP-2"),
    "OtherBytes": ("FORGERY", "a changed stamp still covers the message, but its reply is for other bytes", "TSP-2 TSP-4"),
    "Path": ("EDGE", "the path does not have the length that index and count require", "TSP-2"),
    "OtherData": ("FORGERY", "data is that of another message, or has another layout", "TSP-2"),
    "OtherList": ("FORGERY", "the stamped key list is invalid or foreign, or does not allow the seal", "TSP-2 RCP-2 RCP-8"),
    "Renewal": ("BASIC", "a stamp has the hash of an earlier reply", "TSP-2 TSP-6"),
    "Checkpoint": ("BASIC", "a node's stamp of a checkpoint with the message's entry", "TSP-2 LOG-16"),
    "OtherCheckpoint": ("FORGERY", "the proof does not lead to a checkpoint that the node's log signed", "TSP-2 LOG-16"),
    "Stolen": ("EDGE", "the earliest mark that covers the seal's key", "TSP-7 RCP-16 RCP-17"),
}

NODE = Node("notary")
NEVER = TIME_END - 1
DAY = 86_400_000_000
ISSUED = T0 - DAY
INDEX = 7  # the index that `Node.seal` gives its entry

# --- building blocks ----------------------------------------------------------------------------------------------------


def row(use: str, since: int = ISSUED, until: int = NEVER, label: str = "") -> ListedKey:
    return ListedKey(KEY_USE[use], key(f"notary {label or use}"), since, until)


def mark(until: int, size: int = 20) -> ListedKey:
    return ListedKey(KEY_USE["mark"], H(u(size, 64)), size, until)


def key_list(*rows: ListedKey, number: int = 2, node: Node = NODE) -> KeyList:
    return KeyList(node.root, number, sorted(rows)).sign(seed(node.name))


KEYS = key_list(row("layer"), row("log"))


def exchange(body: bytes) -> list[Layer]:
    origin = NODE.layer("origin", 0, None, 0, message_id=ID, audience=NODE.root, target=b"0xS:echo", not_after=u(T0 + 60_000_000, 64))
    return [origin.sign(seed("caller"), 0, ZERO), admit(NODE), NODE.layer("serve", 200, body)]


def stored(layers: list[Layer], keys: KeyList = KEYS) -> bytes:
    seal = NODE.seal(layers, "0xS")
    seal.items[ITEM["keys"]] = keys.encode()
    file = Message(layers, [], seal).encode()
    assert verify(Message.decode(file), NODE.root).verdict != "invalid"
    return file


LAYERS = exchange(b"paid")
MESSAGE, ANOTHER = stored(LAYERS), stored(exchange(b"not paid"))
REDACTED = stored(withheld([*LAYERS[:2], LAYERS[2].withhold_body()], 0, 1))
VALUES = [*Sealed.decode(MESSAGE).values(), KEYS.encode()]


def single(values: list[bytes], reply: bytes = b"reply") -> ReceiptStamp:
    return ReceiptStamp(encode_data(values), 0, 1, (), reply)


def tree(leaf: bytes, index: int, count: int) -> list[bytes]:
    return [leaf_hash(leaf if number == index else u(number, 32)) for number in range(count)]


def batched(index: int, count: int) -> ReceiptStamp:
    leaves = tree(encode_data(VALUES), index, count)
    stamp = ReceiptStamp(encode_data(VALUES), index, count, tuple(merkle_path(leaves, index)), b"reply")
    assert H(stamp.stamped_bytes()) == merkle_root(leaves)
    return stamp


def logged(index: int = INDEX, size: int = 11, origin: str = origin_of(NODE.root, 0), by: str = "notary log") -> LogProof:
    leaves = tree(Sealed.decode(MESSAGE).entry, index, size)
    text = Checkpoint(origin, size, merkle_root(leaves)).text()
    note = text + "\n" + VerifierKey(origin, LOG_KEY, key(by)).sign(seed(by), text)
    return LogProof(index, merkle_path(leaves, index), Checkpoint.parse(note))


def of_node(proof: LogProof, more: str = "") -> CheckpointStamp:
    return CheckpointStamp(proof.encode() + more, b"reply to the node")


ONE, FIFTH, PROOF = single(VALUES), batched(4, 7), logged()
UNSIGNED = replace(PROOF, checkpoint=replace(PROOF.checkpoint, signatures=[]))
COSIGNATURE = VerifierKey("witness.example", WITNESS_KEY, key("witness")).sign(seed("witness"), PROOF.checkpoint.text(), T0 // 1_000_000)

# --- cases --------------------------------------------------------------------------------------------------------------


def make(new_file: Callable[..., Any]) -> Any:
    file = new_file("stamp", **NOTES)
    _files(file)
    file.group("stamp")

    def case(comment: str, flag: str, *stamps: Stamp, message: bytes = MESSAGE) -> None:
        expect = "TSP-2" if flag in ("Path", "OtherData", "OtherList", "OtherCheckpoint") else "valid"
        file.case(comment, flag, expect, message=message, input=encode_file(list(stamps)).decode())

    for add in (_receipts, _paths, _data, _lists, _renewals, _checkpoints):
        add(case)
    _thefts(file)
    return file


def _files(file: Any) -> None:
    file.group("stamp-file")
    receipt, checkpoint = ReceiptStamp(b"data", 0, 2, (H(),), b"reply").json(), of_node(PROOF).json()

    def case(comment: str, value: Any, flag: str = "Malformed", expect: str = "TSP-1") -> None:
        file.case(comment, flag, expect, input=value if isinstance(value, str) else json.dumps(value))

    def having(*stamps: Any) -> Json:
        return {"cmtp-stamp": 0, "stamps": list(stamps)}

    text = json.dumps(having(receipt))
    case("a receipt stamp", having(ONE.json()), "File", "valid")
    case("a checkpoint stamp", having(checkpoint), "File", "valid")
    case("both kinds", having(checkpoint, FIFTH.json()), "File", "valid")
    case("white space, and members in another order", json.dumps({"stamps": [receipt], "cmtp-stamp": 0}, indent=1).replace(
        '"kind": "receipt",', "").replace('"index"', '"kind": "receipt", "index"') + "\n", "File", "valid")
    case("a byte order mark", "\ufeff" + text, "File", "valid")
    case("data that covers no message", text, "File", "valid")
    case("a count of 2^32 - 1", having(receipt | {"count": 2**32 - 1}), "File", "valid")
    case("stamps-max stamps", having(*[receipt] * LIMIT["stamps-max"]), "Limit", "valid")
    case("one stamp more", having(*[receipt] * (LIMIT["stamps-max"] + 1)), "Limit")
    case("no stamp", having(), "Limit")
    case("an empty file", "")
    case("a truncated file", text[:-1])
    case("two objects", text + text)
    case("the index -0", text.replace('"index": 0', '"index": -0'))
    case("an array instead of the object", [0, [receipt]])
    for version in (1, "0", 0.0, False, None):
        case(f"the version {json.dumps(version)}", having(receipt) | {"cmtp-stamp": version})
    case("no version", {"stamps": [receipt]})
    case("no member stamps", {"cmtp-stamp": 0})
    case("stamps is an object", {"cmtp-stamp": 0, "stamps": receipt})
    case("an unknown member of the file", having(receipt) | {"note": ""})
    case("the version twice", text.replace("{", '{"cmtp-stamp": 0, ', 1))
    case("the index twice", text.replace('"index"', '"index": 1, "index"'))
    case("the kind twice", text.replace('"index"', '"kind": "receipt", "index"'))
    case("a stamp is an array", having(list(checkpoint.values())))
    case("a stamp is null", having(receipt, None))
    case("an unknown kind after a known one", having(receipt, receipt | {"kind": "archive"}))
    case("a kind in upper case", having(receipt | {"kind": "Receipt"}))
    case("a receipt stamp with a proof", having(receipt | {"proof": checkpoint["proof"]}))
    case("a checkpoint stamp with an index", having(checkpoint | {"index": INDEX}))
    for stamp in (receipt, checkpoint):
        case(f"a {stamp['kind']} stamp with an unknown member", having(stamp | {"note": None}))
        for name in stamp:
            case(f"a {stamp['kind']} stamp without {name}", having({other: value for other, value in stamp.items() if other != name}))
    for name in ("index", "count"):
        for number in (-1, 2**32, 1.0, "1", True, None):
            case(f"the {name} {json.dumps(number)}", having(receipt | {name: number}))
    for name in ("data", "reply"):
        for comment, value in (("without padding", "/w"), ("with unused bits set", "/x=="), ("in base64url", "_w=="),
                               ("with a line break", "/w==\n"), ("with padding in the middle", "/w==/w=="), ("as an array", [255])):
            case(f"{name} {comment}", having(receipt | {name: value}))
    for size in (0, 31, 33):
        case(f"a hash of {size} bytes", having(receipt | {"path": [b64(bytes(size))]}))
    case("a path that is a string", having(receipt | {"path": b64(H())}))
    case("a proof that is an array", having(checkpoint | {"proof": checkpoint["proof"].splitlines()}))
    case("a proof with an extra line", having(checkpoint | {"proof": PROOF.encode().replace("\nindex", "\nextra AAAA\nindex")}))
    case("a checkpoint instead of a proof", having(checkpoint | {"proof": PROOF.checkpoint.note()}))
    case("a checkpoint without signatures", having(of_node(UNSIGNED).json()))


def _receipts(case: Callable[..., None]) -> None:
    case("one leaf", "Receipt", ONE)
    case("a redacted message", "Receipt", ONE, message=REDACTED)
    case("the message has a newer key list by now", "Receipt", ONE, message=stored(LAYERS, key_list(row("layer"), row("tls"), number=3)))
    case("a stamp of another message, and one of this", "Receipt", single([*Sealed.decode(ANOTHER).values(), KEYS.encode()]), ONE)
    for count, indices in ((2, (0, 1)), (3, (0, 1, 2)), (4, (1, 2)), (5, (3, 4)), (7, (4, 5, 6)), (8, (0, 7)), (1000, (511, 512, 999))):
        for index in indices:
            case(f"leaf {index} of {count}", "Batch", batched(index, count))
    hashes = tuple(H(u(level, 8)) for level in range(32))
    case("the first leaf of 2^32 - 1", "Batch", replace(ONE, count=2**32 - 1, path=hashes))
    case("the last leaf of 2^32 - 1", "Batch", replace(ONE, index=2**32 - 2, count=2**32 - 1, path=hashes[:31]))


def _paths(case: Callable[..., None]) -> None:
    for comment, stamp in (
        ("a changed first hash", replace(FIFTH, path=(ZERO, *FIFTH.path[1:]))),
        ("a changed last hash", replace(FIFTH, path=(*FIFTH.path[:-1], ZERO))),
        ("a reversed path", replace(FIFTH, path=FIFTH.path[::-1])),
        ("another index with a path of the same length", replace(FIFTH, index=5)),
    ):
        assert covered_bytes(stamp, Sealed.decode(MESSAGE)) != FIFTH.stamped_bytes()
        case(f"leaf 4 of 7 with {comment}", "OtherBytes", stamp)
    case("a hash too few", "Path", replace(FIFTH, path=FIFTH.path[:-1]))
    case("a hash too many", "Path", replace(FIFTH, path=(*FIFTH.path, ZERO)))
    case("one leaf with a path", "Path", replace(ONE, path=(ZERO,)))
    case("two leaves without a path", "Path", replace(ONE, count=2))
    case("another index, which needs a shorter path", "Path", replace(FIFTH, index=6))
    case("another count, which needs a longer path", "Path", replace(FIFTH, count=9))
    case("the index is the count", "Path", replace(FIFTH, index=7))
    case("leaf 1 of 1", "Path", replace(ONE, index=1))
    case("no leaves", "Path", replace(ONE, count=0))


def _data(case: Callable[..., None]) -> None:
    case("another message", "OtherData", ONE, message=ANOTHER)
    for number, name in enumerate(("F", "statement", "signature")):
        value = Sealed.decode(ANOTHER).values()[number]
        case(f"the {name} of another message", "OtherData", single([*VALUES[:number], value, *VALUES[number + 1:]]))
    case("the signature before the statement", "OtherData", single([VALUES[0], VALUES[2], VALUES[1], VALUES[3]]))
    case("no key list", "OtherData", single(VALUES[:3]))
    for size in (0, 31, 33):
        case(f"a further value of {size} bytes", "OtherData", single([*VALUES, bytes(size)]))
    for comment, data in (
        ("empty data", b""),
        ("another prefix", ONE.data.replace(b"cmtp/0 stamp", b"cmtp/1 stamp")),
        ("a length before the prefix", u(len(PREFIX), 32) + ONE.data),
        ("values without lengths", PREFIX + b"".join(VALUES)),
        ("a byte after the last value", ONE.data + b"\0"),
        ("a truncated last value", ONE.data + u(32, 32) + bytes(31)),
    ):
        case(comment, "OtherData", replace(ONE, data=data))


def _lists(case: Callable[..., None]) -> None:
    def listing(keys: KeyList) -> ReceiptStamp:
        return single([*VALUES[:3], keys.encode()])

    case("a newer list than the message's", "Receipt", listing(key_list(row("layer"), number=3)))
    case("a list in which the key is valid only at the time of R0", "Receipt", listing(key_list(row("layer", SEALED, SEALED + 1))))
    case("a list of another root key", "OtherList", listing(key_list(row("layer"), node=OTHER)))
    case("a list that another key signed", "OtherList", listing(KEYS.sign(seed("notary layer"))))
    case("a list with a signature of zeros", "OtherList", listing(replace(KEYS, signature=bytes(64))))
    case("a list with a changed number", "OtherList", listing(replace(KEYS, number=3)))
    case("a list without its signature", "OtherList", listing(replace(KEYS, signature=b"")))
    case("a byte after the list", "OtherList", single([*VALUES[:3], KEYS.encode() + b"\0"]))
    case("a list without the seal's key", "OtherList", listing(key_list(row("layer", label="next layer"))))
    case("a list with the seal's key for another use", "OtherList", listing(key_list(row("tls", label="layer"))))
    case("a list that ends the key at the time of R0", "OtherList", listing(key_list(row("layer", until=SEALED))))
    case("a list that starts the key after R0", "OtherList", listing(key_list(row("layer", SEALED + 1))))


def _renewals(case: Callable[..., None]) -> None:
    second, node = single([*VALUES, H(ONE.reply)], b"second reply"), of_node(PROOF)
    case("a renewal", "Renewal", ONE, second)
    case("a renewal of a renewal", "Renewal", ONE, second, single([*VALUES, H(second.reply)], b"third reply"))
    case("a renewal of both kinds", "Renewal", ONE, node, single([*VALUES, H(ONE.reply), H(node.reply)], b"second reply"))
    case("a second stamp that renews nothing", "Renewal", ONE, single(VALUES, b"second reply"))
    case("a renewal of a reply that the file lacks", "Renewal", replace(ONE, reply=b"other reply"), second)
    case("the hash of the earlier data instead of its reply", "Renewal", ONE, single([*VALUES, H(ONE.data)], b"second reply"))


def _checkpoints(case: Callable[..., None]) -> None:
    case("a checkpoint", "Checkpoint", of_node(PROOF))
    case("a checkpoint whose last leaf is the entry", "Checkpoint", of_node(logged(size=INDEX + 1)))
    case("a checkpoint with a cosignature", "Checkpoint", of_node(PROOF, COSIGNATURE))
    case("a checkpoint, and a redacted message", "Checkpoint", of_node(PROOF), message=REDACTED)
    case("a checkpoint by a log key that has expired", "Checkpoint", of_node(PROOF), message=stored(LAYERS, key_list(row("layer"), row("log", until=T0))))
    case("the entry at another index than R0's", "Checkpoint", of_node(logged(index=INDEX - 1)))
    case("a later log than R0's", "Checkpoint", of_node(logged(origin=origin_of(NODE.root, 1))))
    case("a checkpoint for another message", "OtherCheckpoint", of_node(PROOF), message=ANOTHER)
    name, signature = PROOF.checkpoint.signatures[0]
    for comment, proof in (
        ("a proof with a changed hash", replace(PROOF, path=[ZERO, *PROOF.path[1:]])),
        ("a proof with a hash too few", replace(PROOF, path=PROOF.path[:-1])),
        ("a proof with a changed index", replace(PROOF, index=INDEX - 1)),
        ("a checkpoint that the layer key signed", logged(by="notary layer")),
        ("a checkpoint that an unlisted key signed", logged(by="thief")),
        ("a checkpoint with an invalid signature", replace(PROOF, checkpoint=replace(PROOF.checkpoint, signatures=[(name, signature[:-32] + ZERO)]))),
        ("the log of another node", logged(origin=origin_of(OTHER.root, 0))),
    ):
        case(comment, "OtherCheckpoint", of_node(proof))
    case("a checkpoint that only a witness signed", "OtherCheckpoint", of_node(UNSIGNED, COSIGNATURE))


def _thefts(file: Any) -> None:
    file.group("stolen")
    ended, successor = T0 + DAY, row("layer", T0 + DAY, label="next layer")
    retired = row("layer", until=ended)

    def case(comment: str, stolen: int | None, *rows: ListedKey, number: int = 3) -> None:
        file.case(comment, "Stolen", message=MESSAGE, keyList=key_list(*rows, number=number).encode())
        assert file.groups[-1]["tests"][-1]["stolen"] == stolen, comment

    case("the message's own list", None, *KEYS.keys, number=2)
    case("a rotation without a mark", None, retired, successor)
    case("a mark at the key's end", ended, retired, successor, mark(ended))
    case("a mark after the key's end", ended + DAY, retired, successor, mark(ended + DAY))
    case("a mark just before the key's end", None, retired, successor, mark(ended - 1))
    case("a mark, and the key does not expire", None, row("layer"), mark(ended))
    case("the earliest of the marks that cover the key", ended + 1, retired, mark(ended - 1, 10), mark(ended + DAY, 20), mark(ended + 1, 30))
    case("a mark between the ends of two rows of the key", None, retired, row("layer", ended + 1, ended + DAY), mark(ended))
    case("a mark in an older list", ended, retired, mark(ended), number=1)
    case("a mark that is dated before the seal", T0, row("layer", until=T0), mark(T0))
    case("a newer list lacks the key, and has no mark", None, successor)
    case("a newer list lacks the key, and has a mark", ended, successor, mark(ended))
    case("a newer list lacks the key, and has a mark at its start", ISSUED, successor, mark(ISSUED))
    case("a newer list lacks the key, and has a mark before its start", None, successor, mark(ISSUED - 1))
    case("a newer list lacks the key, and has marks before and after its start", ended, successor, mark(ISSUED - 1, 10), mark(ended), mark(ended + 1, 30))
    case("a list with the same number lacks the key, and has a mark", None, successor, mark(ended), number=2)
    case("an older list lacks the key, and has a mark", None, successor, mark(ended), number=1)
