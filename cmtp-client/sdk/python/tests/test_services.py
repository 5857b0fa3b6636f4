"""State, events, groups, names and contracts."""

from datetime import timedelta
from itertools import islice

import cmtp
import pytest
from world import ROOT


def test_state_has_versions_and_conditions(node):
    state, key = node.state, "0x002:color"
    assert state.get(key) is None
    first = state.put(key, b"\xff", if_version=0, content_type="a/b")
    with pytest.raises(cmtp.Rejected) as caught:
        state.put(key, "red", if_version=0)
    assert caught.value.status == 412
    second = state.put(key, b"", if_version=first, ttl=3600)
    assert state.get(key).data == b""
    assert state.get(key, version=first) == cmtp.Value(b"\xff", first, "a/b")
    [row] = state.list("0x002")
    assert (row.key, row.version, row.size) == (key, second, 0)
    assert abs(row.expires - row.time - timedelta(hours=1)) < timedelta(minutes=5)
    third = state.delete(key, if_version=second)
    assert [(it.version, it.size) for it in state.history(key)] == [(third, None), (second, 0), (first, 1)]
    with pytest.raises(cmtp.UsageError, match="invalid key"):
        state.get("a::b")


def test_batch_is_atomic_and_a_watch_sees_it(node):
    old = node.state.put("0x003:old", "1")
    with node.state.watch("0x003") as updates:
        with pytest.raises(cmtp.Rejected):
            node.state.batch("0x003", {"new": cmtp.Put("2"), "old": cmtp.Delete(if_version=old + 1)})
        versions = node.state.batch("0x003", {"new": cmtp.Put(b"\xfe"), "old": cmtp.Delete()})
        assert list(islice(updates, 4)) == [
            cmtp.Update("put", "0x003:old", old, b"1", None),
            cmtp.Update("caught-up", "", 0, None, None),
            cmtp.Update("put", "0x003:new", versions["new"], b"\xfe", None),
            cmtp.Update("delete", "0x003:old", versions["old"], None, None),
        ]
    assert list(updates) == []


def test_buffered_items_need_no_wait(node):
    keys = [f"k{number}" for number in range(10, 60)]
    node.state.batch("0x031", dict.fromkeys(keys, cmtp.Put("x")))
    with node.state.watch("0x031") as updates:
        assert [updates.get(timeout=0).key for _ in keys] == [f"0x031:{key}" for key in keys]


def test_many_events_are_published_in_order(node):
    events = [str(number).encode() for number in range(200)]
    assert node.publish_all("many", iter(events), key="k") == list(range(1, 201))
    assert [event.data for event in islice(node.subscribe("many", start="first"), 200)] == events
    with pytest.raises(cmtp.Rejected) as rejected:
        node.publish_all("many", ["a", "b", bytes(17 << 20), "c"])
    assert (rejected.value.published, node.publish("many", "d")) == (2, 203)
    with pytest.raises(cmtp.UsageError):
        node.publish_all("many", "text")


def test_subscription_starts_where_it_is_told(node):
    assert [node.publish("starts", data) for data in [b"\x00\xff", "b", "c"]] == [1, 2, 3]
    first, second = islice(node.subscribe("starts", start="first"), 2)
    assert (first.sequence, first.data, first.missed) == (1, b"\x00\xff", range(0))
    for start, expected in [(3, 3), (second.time, 2), (second.position, 3), (str(second.position), 3), ("2@", 3)]:
        assert next(node.subscribe("starts", start=start)).sequence == expected
    with node.subscribe("starts") as events:
        with pytest.raises(cmtp.Timeout):
            events.get(timeout=0.01)
        node.publish("starts", "d")
        assert events.get().data == b"d"
        node.call("0xEW:starts", "e", fields={"content-type": "a/b"})
        assert events.get().content_type == "a/b"
    with pytest.raises(cmtp.Rejected, match="412"):
        node.subscribe("starts", start=cmtp.Position(2, first.time))
    with pytest.raises(cmtp.UsageError, match="'first'"):
        node.subscribe("starts", start="last")


def test_group_redelivers_until_an_outcome_is_reported(node):
    group = node.group("jobs", "workers")
    with group.subscribe() as jobs:
        for data in "abc":
            node.publish("jobs", data, key="one")
        group.ack(next(jobs))
        group.nack(next(jobs))
        again = next(jobs)
        assert (again.data, again.tries, again.key, again.publisher) == (b"b", 2, "one", node.caller)
        group.bury(again.sequence, reason="bad")
        assert next(jobs).data == b"c"
    assert [(it.data, it.reason) for it in group.dead_letters()] == [(b"b", "bad")]
    with group.subscribe() as jobs:
        assert next(jobs).data == b"c"
    group.seek("first")
    with group.subscribe() as jobs:
        assert next(jobs).data == b"a"
    unused = node.group("jobs", "unused")
    unused.seek("now")
    unused.remove()
    with pytest.raises(cmtp.Rejected, match="404"):
        unused.remove()


def test_names_are_registered_and_given_away(node):
    record = node.names.register("Bücher.mcom", "0xS:echo")
    assert (record["name"], record["owner"]) == ("xn--bcher-kva.mcom", node.caller)
    assert node.names.renew("bücher.mcom")["target"] == "0xS:echo"
    assert record["name"] in [it["name"] for it in node.names.list()]
    node.names.transfer("bücher.mcom", node.did)
    assert node.names.whois("bücher.mcom")["owner"] == node.did
    with pytest.raises(cmtp.Rejected):
        node.names.release("bücher.mcom")
    with pytest.raises(cmtp.UsageError, match="at a peer"):
        node.names.register("a.mcom", "@bank/0xS:rates")


def test_contract_is_deployed_called_and_managed(node):
    contracts, module = node.contracts, (ROOT / "cmtp-server/demo/greeter.wasm").read_bytes()
    record = contracts.deploy("host", module, reads=["0xS:0x001:*"], upgrade="owner after 1 days", max_rows=9)
    assert (record["version"], record["reads"], record["quota"]["rows"]) == ("1.0.0", ["0xS:0x001:*"], 9)
    assert contracts.call("host", {"greet": ["Zoë"]}).text == "Hello, Zoë!"
    assert contracts.pause("host")["paused"]
    with pytest.raises(cmtp.Rejected):
        contracts.call("host", {"greet": ["Ada"]})
    assert contracts.query("host", {"count": {}}).json() == 1
    assert not contracts.resume("host")["paused"]
    contracts.upgrade("host", module, version="1.1.0", reads=[], announce=True)
    announced = contracts.info("host")["announced"]
    assert (announced["version"], announced["reads"]) == ("1.1.0", [])
    assert "host" in contracts.list()
    with pytest.raises(cmtp.UsageError, match="invalid settings"):
        contracts.deploy("other", module, version="one")
