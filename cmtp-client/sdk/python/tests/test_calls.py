"""Connecting, calls and their errors."""

import pickle
import socket
from concurrent.futures import ThreadPoolExecutor

import cmtp
import pytest
from world import IS_TUNNELED, Server, until


def test_response_has_a_proof_that_cmtp_verifies(world, server, node, tmp_path):
    response = node.call("0xS:echo", "hé", fields={"journal": "wal"})
    assert (response.status, response.text, node.did, node.caller) == (200, "hé", server.did, world.caller)
    response.save(tmp_path / "a.cmtp")
    world.run("cmtp", "verify", tmp_path / "a.cmtp", "--pin", server.did, "--asked", "0xS:echo", "--data", "hé", "--id", response.id)
    with pytest.raises(FileNotFoundError, match="missing"):
        response.save(tmp_path / "missing/a.cmtp")


def test_bodies_arguments_and_http_requests_pass_unchanged(node):
    data = bytes(range(256)) * 4096
    assert node.call("0xS:echo", memoryview(data)).body == data
    proof = node.call("0xS:echo", args=["Zoë", 2**60, None]).proof
    assert cmtp.verify(proof, node=node.did).args == ["Zoë", 2**60, None]
    response = node.call("0xSW:web:a:b?page=2", bytearray(b"x"), method="put")
    assert [response.json()[key] for key in ["method", "path", "body"]] == ["PUT", "/a/b?page=2", "x"]
    assert response.fields["content-type"] == "application/json"


def test_a_call_without_data_removes_a_value_only_on_request(node):
    version = node.state.put("0x0b7:color", "blue")
    with pytest.raises(cmtp.Rejected, match="would remove the value"):
        node.call("0xSW:0x0b7:color")
    node.call("0xSW:0x0b7:color", fields={"if-state-version": str(version)})
    node.state.put("0x0b7:color", "red")
    node.call("0xSW:0x0b7:color", method="delete")
    assert list(node.state.list("0x0b7")) == []


def test_rejection_has_status_remedy_and_proof(node):
    with pytest.raises(cmtp.Rejected, match="403") as caught:
        node.call("0xS:forbidden")
    error = pickle.loads(pickle.dumps(caught.value))
    assert (error.status, error.remedy) == (403, "ask-access")
    exchange = cmtp.verify(error.proof, node=node.did, asked="0xS:forbidden")
    assert (exchange.status, exchange.id) == (403, error.id)


def test_unknown_outcome_is_no_rejection(node):
    with pytest.raises(cmtp.OutcomeUnknown) as caught:
        node.call("0xSW:web:drop:now", "pay")
    assert not isinstance(caught.value, cmtp.Rejected)
    assert caught.value.remedy == "look-before-retry"
    assert cmtp.verify(caught.value.proof, node=node.did).status == caught.value.status


def test_timeout_of_a_write_is_an_unknown_outcome(node, gate):
    with pytest.raises(cmtp.Timeout):
        node.call(f"0xS:web:wait:{gate.name}", timeout=0.05)
    with pytest.raises(cmtp.OutcomeUnknown):
        node.call(f"0xSW:web:wait:{gate.name}", timeout=0.05)


@pytest.mark.parametrize(
    ("error", "message", "target", "options"),
    [
        (cmtp.UsageError, "invalid target", "0xS::a", {}),
        (cmtp.UsageError, "invalid field", "0xS:echo", {"fields": {"a b": "c"}}),
        (cmtp.UsageError, "whole number", "0xS:echo", {"fields": {"if-state-version": "x"}}),
        (cmtp.UsageError, "would be stored", "0xS:echo", {"fields": {"Authorization": "secret"}}),
        (cmtp.UsageError, "invalid timeout", "0xS:echo", {"timeout": float("nan")}),
        (cmtp.UsageError, "no peer", "@nobody/0xS:echo", {}),
        (cmtp.UsageError, "data of type int", "0xS:echo", {"data": 3}),
        (cmtp.UsageError, "expected a list", "0xS:echo", {"args": "Ada"}),
    ],
)
def test_bad_arguments_are_explained(node, error, message, target, options):
    with pytest.raises(error, match=message):
        node.call(target, **options)


def test_no_session_is_opened_without_login(world, server):
    # [SES-19]
    did, home = world.identity("careful"), world.folder / "careful"
    with cmtp.connect(server.url, home=home) as node, pytest.raises(cmtp.Rejected, match="login") as caught:
        node.call("0xS:echo")
    assert (caught.value.status, str(caught.value).count("cmtp login")) == (511, 1)
    assert did not in server.cmtpd("sessions", "--json")
    for login in [True, False]:
        with cmtp.connect(server.url, home=home, login=login) as node:
            assert node.call("0xS:echo").status == 200
    assert did in server.cmtpd("sessions", "--json")


def test_token_and_persona_select_the_credentials(world, server):
    world.identity("two")
    home = world.folder / "two"
    did = world.run("cmtp", "id", "persona", "add", "work", CMTP_HOME=str(home))
    token = server.cmtpd("grant", "--to", did, "--read", "0xS:echo")
    with cmtp.connect(server.url, home=home, persona="work", token=token) as node:
        assert cmtp.verify(node.call("0xS:echo").proof, node=server.did).caller == did
    with pytest.raises(cmtp.UsageError, match=r"^token: .*absent"):
        cmtp.connect(server.url, home=home, token="@absent")


def test_identity_comes_from_one_variable(world, server, monkeypatch, tmp_path):
    did = world.identity("job")
    world.run("cmtp", "id", "export", "main", "-o", tmp_path / "job", CMTP_HOME=str(world.folder / "job"))
    monkeypatch.setenv("CMTP_HOME", str(tmp_path / "empty"))
    with pytest.raises(cmtp.UsageError, match="cmtp id new"):
        cmtp.connect(server.url, login=True)
    monkeypatch.setenv("CMTP_IDENTITY", (tmp_path / "job").read_text())
    with cmtp.connect(server.url) as node:
        assert cmtp.verify(node.call("0xS:echo").proof, node=server.did).caller == did


def test_connect_checks_the_url_and_the_node(world, server):
    for error, message, url in [
        (cmtp.Untrusted, server.did, f"cmtp://{world.caller}@{server.address}"),
        (cmtp.UsageError, "CMTP_URL", None),
        (cmtp.UsageError, "invalid URL", f"ftp://{server.address}"),
        (cmtp.UsageError, "must not have a target", f"{server.url}/0xS:echo"),
    ]:
        with pytest.raises(error, match=message):
            cmtp.connect(url, home=world.home)


def test_silent_address_is_unreachable(world):
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        with pytest.raises(cmtp.Unreachable, match="no tunnel" if IS_TUNNELED else "UDP"):
            cmtp.connect(f"cmtp://127.0.0.1:{silent.getsockname()[1]}", home=world.home)


def test_close_ends_streams_and_later_calls(world, server):
    with ThreadPoolExecutor() as pool:
        with cmtp.connect(server.url, home=world.home, login=True) as node:
            waiting = pool.submit(list, node.subscribe("silent"))
        assert waiting.result() == []
    node.close()
    for use in [lambda: node.call("0xS:echo"), lambda: node.state.get("0x001:a"), lambda: node.subscribe("a")]:
        with pytest.raises(cmtp.Closed):
            use()


def test_threads_share_a_node_while_one_waits(node, gate):
    with ThreadPoolExecutor(8) as pool:
        # The service is a thread of this process too, so it responds only if the GIL is free.
        waiting = pool.submit(node.call, f"0xS:web:wait:{gate.name}")
        gate.reached.wait()
        texts = [str(number) for number in range(50)]
        assert list(pool.map(lambda text: node.call("0xS:echo", text).text, texts)) == texts
        gate.opened.set()
        assert waiting.result().body == b"late"


def test_subscription_and_calls_continue_after_a_restart(world):
    server = Server(world, "restarted").start()
    with cmtp.connect(server.url, home=world.home, login=True) as node, node.subscribe("a") as events:
        node.publish("a", "before")
        server.process.drain()
        server.start()
        node.publish("a", "after")
        assert [next(events).data, next(events).data] == [b"before", b"after"]
    server.process.stop()


def test_peer_signs_a_forwarded_call(world):
    bank, shop = Server(world, "bank").start(), Server(world, "shop").start()
    bank.cmtpd("peer", "add", "shop", shop.did, "--read", "0xS:echo", "--config", "bank.toml")
    shop.cmtpd("peer", "add", "bank", bank.url, "--callers", world.caller, "--config", "shop.toml")
    until(lambda: " up " in shop.cmtpd("peer", "list"))
    with cmtp.connect(shop.url, home=world.home, login=True) as node:
        for response in [node.call("@bank/0xS:echo", "hi"), node.at_peer("bank").call("0xS:echo", "hi")]:
            assert cmtp.verify(response.proof, node=shop.did, peer=bank.did, asked="0xS:echo", data="hi").peer == bank.did
        with pytest.raises(cmtp.Rejected, match="from the peer"):
            node.at_peer(bank.did).state.get("0x001:a")
    for server in [bank, shop]:
        server.process.stop()
