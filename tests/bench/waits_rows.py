"""The features that waits.py times, as shell commands.

$N is the size of the input. $OLD names a file, key or channel that the feature's setup fills, and $NEW is an unused
name. $UPSTREAM is the API itself over TLS, and $WEB and $SHOP are APIs at the node's gateway.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import NamedTuple

NEAR, FAR = "loopback", "50 ms"
Check = Callable[[bytes, int], bool]


class Feature(NamedTuple):
    """Each interface has a row for each round trip in `sizes`."""

    name: str
    unit: str
    # The small and the large input.
    sizes: dict[str, tuple[int, int]]
    # Whether a command's output is right for a size.
    check: Check
    interfaces: dict[str, str]
    # At most one name and command.
    peer: Mapping[str, str] = MappingProxyType({})
    # Runs on loopback, once for each size. What it starts in the background lives until that size is measured.
    setup: str = ""
    # Runs on loopback once a command has printed `caught-up`. The time is from then until the command prints `the-end`.
    trigger: str = ""


class Target(NamedTuple):
    """The highest ratio of `cmtp` to the peer."""

    feature: str
    place: str
    size: int
    ratio: float


def both(small: int, large: int) -> dict[str, tuple[int, int]]:
    return {NEAR: (small, large), FAR: (small, large)}


def has_each(word: bytes) -> Check:
    return lambda output, size: output.count(word) >= size


def has(word: bytes) -> Check:
    return lambda output, _: word in output


def has_size(output: bytes, size: int) -> bool:
    return len(output) >= size


def states_size(output: bytes, size: int) -> bool:
    return output.strip() == str(size).encode()


def libraries(job: str) -> dict[str, str]:
    return {"Python": f"python library.py {job}", "Node.js": f"node library.mjs {job}"}


def calls(api: str, path: str, file: str = "", only: str = "") -> dict[str, str]:
    """One call of an API through each interface, or through those in `only`."""
    url = f"${api.upper()}/{path}"
    call = f"cmtp call {api}/{path}" + (file and f" --data @{file}")
    found = {
        "cmtp": call,
        "Tunnel": f"CMTP_TRANSPORT=tcp {call}",
        **libraries(f"call {api}/{path} {file}"),
        "HTTPS": curl(url, file)["curl"] + f' -H "authorization: Bearer ${api.upper()}_KEY"',
    }
    if api == "web":
        found["Inline proof"] = call.replace(f"web/{path}", f"{url} --pin $DID --token $WEB_KEY")
        found["Door"] = curl(f"--unix-socket $DOOR http://localhost/{path}", file)["curl"]
    return {name: command for name, command in found.items() if not only or name in only}


def curl(url: str, file: str = "") -> dict[str, str]:
    kind = "json" if file.endswith(".json") else "octet-stream"
    return {"curl": f"curl {url}" + (file and f" --data-binary @{file} -H content-type:application/{kind}")}


def jetstream(job: str) -> dict[str, str]:
    return {"JetStream": f"python jetstream.py {job} $OLD"}


def etcd_batch(prefix: str, keys: str = "$N") -> str:
    return f"{{ echo; seq {keys} | sed \"s|.*|put {prefix}/item& x|\"; echo; echo; }} | etcdctl txn"


def batch(prefix: str, keys: str = "$N") -> str:
    return f"seq {keys} | sed 's/.*/put item& x/' | cmtp batch 0x001:{prefix}"


MB = 1_000_000
ITEMS = has_each(b"item")
# For jobs that wait for the link once for each item.
IN_TURN = {NEAR: (20, 200), FAR: (2, 10)}
BYTES = "head -c $N /dev/urandom >$OLD"
STREAM = "python jetstream.py create $OLD"
LINES = "yes item | head -n $N"
BACKLOG = f"{STREAM}; python jetstream.py lines $OLD; {LINES} | cmtp pub $OLD --lines --concurrency 256"
LOGINS = """python -c "import json; print(json.dumps([{'item': it, 'password': f'secret-{it}'} for it in range($N)]))" >$OLD.json"""
PROOF = f"{BYTES}; cmtp call 0xS:echo --data @$OLD --save $OLD.cmtp"
REQUESTS = "seq $N | sed 's/.*/&;0xSW:0x001:mined&;item/'"
MINE = "cmtpd mine --write '0xS:0x001:**'"
SERVE = "cmtpd serve --listen 127.0.0.1:0 --data $OLD"
OWN_NODE = f"{SERVE} >$OLD.log & until grep -qs 'listens on' $OLD.log; do sleep 0.02; done"
POLICY = 'permit (principal == Persona::"api_key/u&", action == Action::"read", resource in Fqmn::"0xS:web:c&");'
POLICIES = f"{OWN_NODE}; seq $N | sed 's|.*|{POLICY}|' >$OLD/policies/many.cedar; cmtpd reload --data $OLD"
KEYS = "$first $((first + 999 < N ? first + 999 : N))"

TARGETS = [
    Target("Consumer group", NEAR, 1000, 1),
    Target("Consumer group", FAR, 20, 1),
    Target("Download", FAR, 15 * MB, 1.3),
    Target("Upload", FAR, 15 * MB, 1.3),
    Target("One read", FAR, 256, 1),
]

FEATURES = [
    Feature("One read", "B", both(256, 10_000), has_size, calls("web", "bytes/$N"), curl("$UPSTREAM/bytes/$N")),
    Feature("Download", "B", both(MB, 15 * MB), has_size, calls("web", "bytes/$N"), curl("$UPSTREAM/bytes/$N")),
    Feature("Upload", "B", both(MB, 15 * MB), states_size, calls("web", "count", "$OLD"), curl("$UPSTREAM/count", "$OLD"), BYTES),
    Feature(
        "Reads in turn", "calls", IN_TURN, lambda output, size: len(output) == 256 * size,
        {
            **libraries("calls web/bytes/256"),
            "HTTPS": 'curl "$WEB/bytes/256/[1-$N]" -H "authorization: Bearer $WEB_KEY"',
            "Door": 'curl --unix-socket $DOOR "http://localhost/bytes/256/[1-$N]"',
        },
        curl('"$UPSTREAM/bytes/256/[1-$N]"'),
    ),
    Feature(
        "Masked call", "passwords", both(10, 10_000), has_each(b"secret-"),
        calls("web", "echo", "$OLD.json", "cmtp HTTPS"), curl("$UPSTREAM/echo", "$OLD.json"), LOGINS,
    ),
    Feature(
        "Server-sent events", "events", both(10, 5000), ITEMS,
        calls("web", "events/$N", only="cmtp HTTPS Door"), curl("$UPSTREAM/events/$N"),
    ),
    Feature(
        "NATS write", "B", both(256, MB // 2), has_size,
        calls("shop", "echo", "$OLD", "cmtp Python Node.js HTTPS"), curl("$UPSTREAM/echo", "$OLD"), BYTES,
    ),
    Feature("NATS stream", "chunks", both(10, 1000), ITEMS, calls("shop", "stream/$N", only="cmtp HTTPS"), curl("$UPSTREAM/events/$N")),
    # The service waits for an answer to each chunk, which the HTTP upstream does not.
    Feature(
        "NATS stream with flow control", "chunks", {NEAR: (10, 1000)}, ITEMS,
        calls("shop", "paced/$N", only="cmtp HTTPS"), {"nats-py": "python paced.py nats://127.0.0.1:4222 shop.paced.$N"},
    ),
    Feature("Inner calls", "calls", both(2, 100), ITEMS, calls("shop", "order/$N", "/dev/null", "cmtp HTTPS")),
    Feature(
        "Put", "B", both(256, MB), has(b""),
        {"cmtp": "cmtp put 0x001:$NEW @- <$OLD", **libraries("put 0x001:$NEW $OLD")}, {"etcdctl": "etcdctl put $NEW <$OLD"}, BYTES,
    ),
    Feature(
        "Get", "B", both(256, MB), has_size,
        {"cmtp": "cmtp get 0x001:$OLD", **libraries("get 0x001:$OLD")}, {"etcdctl": "etcdctl get $OLD"},
        f"{BYTES}; cmtp put 0x001:$OLD @- <$OLD; etcdctl put $OLD <$OLD",
    ),
    Feature(
        "Batch", "keys", both(10, 1000), has_each(b"\n"),
        {"cmtp": batch("$NEW"), **libraries("batch 0x001:$NEW")}, {"etcdctl": etcd_batch("$NEW")},
    ),
    Feature(
        "List", "keys", both(100, 20_000), ITEMS,
        {"cmtp": "cmtp list 0x001:$OLD", **libraries("list 0x001:$OLD")}, {"etcdctl": "etcdctl get --prefix --keys-only $OLD/"},
        f"for first in $(seq 1 1000 $N); do {batch('$OLD', KEYS)}; {etcd_batch('$OLD', KEYS)}; done",
    ),
    Feature(
        "History", "versions", both(10, 500), has_each(b"version"),
        {"cmtp": "cmtp history 0x001:$OLD", **libraries("history 0x001:$OLD")},
        setup=f'seq $N | sed "s/.*/&;0xSW:0x001:$OLD;x/" | {MINE} - --data node',
    ),
    Feature(
        "Watch", "changes", both(10, 500), has(b"the-end"),
        {"cmtp": "cmtp watch 0x001:$NEW", **libraries("watch 0x001:$NEW")},
        {"etcdctl": "etcdctl watch --prefix $NEW/ --rev $(etcdctl put $NEW/ caught-up -w fields | awk '/Revision/ { print $3 }')"},
        trigger="""if [ $INTERFACE = etcdctl ]
            then { echo; seq 2 $N | sed "s|.*|put $NEW/item& x|"; echo put $NEW/z the-end; echo; echo; } | etcdctl txn
            else { seq 2 $N | sed 's/.*/put item& x/'; echo put z the-end; } | cmtp batch 0x001:$NEW; fi""",
    ),
    Feature(
        "Publish lines", "events", both(10, 1000), has_each(b"\n"),
        {"cmtp": f"{LINES} | cmtp pub $NEW --lines", **libraries("lines $NEW")}, jetstream("lines"), STREAM,
    ),
    Feature("Publish in turn", "events", IN_TURN, has_each(b"\n"), libraries("publish $NEW"), jetstream("publish"), STREAM),
    Feature("Publish and receive in turn", "events", IN_TURN, ITEMS, libraries("relay $NEW"), jetstream("relay"), STREAM),
    Feature(
        "Backlog", "events", both(100, 2000), ITEMS,
        {"cmtp": "cmtp sub $OLD --from 1 --count $N", **libraries("subscribe $OLD")}, jetstream("subscribe"), BACKLOG,
    ),
    Feature(
        "Consumer group", "events", {NEAR: (100, 1000), FAR: (2, 20)}, ITEMS,
        {"cmtp": "cmtp sub $OLD --group $NEW --count $N", **libraries("group $OLD")}, jetstream("group"), BACKLOG,
    ),
    Feature(
        "Contract call", "B", both(10, 10_000), has_size, {"cmtp": "cmtp contract call $OLD greet $(printf %0${N}d 0)"},
        setup="cmtp contract deploy $OLD greeter.wasm",
    ),
    Feature(
        "Verify", "B", {NEAR: (MB, 15 * MB)}, has(b"200"),
        {"cmtp": "cmtp verify $OLD.cmtp --pin $DID", "cmtp --json": "cmtp verify $OLD.cmtp --pin $DID --json", **libraries("verify $OLD.cmtp")},
        setup=PROOF,
    ),
    Feature(
        "Journal", "requests", {NEAR: (300, 3000)}, has(b""),
        {
            "cmtp audit verify": "cmtp audit verify $OLD --pin $(cmtpd did --data $OLD)",
            "cmtp audit search": "cmtp audit search $OLD --text item",
            "cmtpd backup": "cmtpd backup $NEW --data $OLD",
        },
        setup=f"{OWN_NODE}; {REQUESTS} | {MINE} - --data $OLD",
    ),
    Feature("Miner", "requests", {NEAR: (300, 3000)}, has(b""), {"cmtpd mine": f"{REQUESTS} >$NEW; {MINE} $NEW --data node"}),
    Feature(
        "Policies", "policies", {NEAR: (200, 2000)}, has(b""),
        {
            "cmtpd policy check": "cmtpd policy check --data $OLD",
            "cmtpd policy allow": "cmtpd policy allow 0xS:0x001:$NEW --as $ME --data $OLD",
            "cmtpd status": "cmtpd status --data $OLD",
        },
        setup=POLICIES,
    ),
]
