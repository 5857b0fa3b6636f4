"""nginx, HAProxy and Varnish in front of the listener. Caches store only the responses to calls without a key."""

import httpx
import pytest
from servers import FRONTS
from shop import CATALOG, REPORT, TIMEOUT_SECONDS, words_in

PLAIN_TEXT = {"accept-encoding": "identity"}


@pytest.fixture(scope="session")
def sites(servers):
    return servers.start_fronts()


@pytest.mark.parametrize("name", [f"{prefix}{front}" for front in FRONTS for prefix in ("", "open-")])
def test_each_kind_of_call_leaves_a_proof(caller_of, sites, name):
    # [INL-1] [INL-3]
    caller = caller_of(sites[name])
    with httpx.Client(base_url=caller.start_door(), timeout=TIMEOUT_SECONDS) as client:
        for _ in range(2):
            catalog = client.get("/v1/catalog")
            assert (catalog.status_code, catalog.headers["content-encoding"], catalog.json()) == (200, "gzip", CATALOG)
        order = client.post("/v1/orders", json={"item": "tea"})
        assert (order.status_code, order.json()) == (201, {"item": "tea", "id": 7})

        report = client.get("/files/report.txt", headers=PLAIN_TEXT)
        assert (report.status_code, report.headers.get("content-encoding"), report.content) == (200, None, REPORT)
        head = client.head("/files/report.txt", headers=PLAIN_TEXT)
        assert (head.status_code, head.headers["content-length"], head.content) == (200, str(len(REPORT)), b"")
        part = client.get("/files/report.txt", headers={"range": "bytes=80-159", **PLAIN_TEXT})
        assert (part.status_code, part.headers["content-range"], part.content) == (206, f"bytes 80-159/{len(REPORT)}", REPORT[80:160])
        unchanged = client.get("/files/report.txt", headers={"if-none-match": report.headers["etag"]})
        assert (unchanged.status_code, unchanged.headers["etag"], unchanged.content) == (304, report.headers["etag"], b"")

        for status in 404, 503:
            error = client.get(f"/v1/errors/{status}")
            assert (error.status_code, error.json()) == (status, {"detail": "as requested"})
        with client.stream("GET", "/v1/events") as events:
            caller.shop.follow(words_in(events.iter_lines()))
    caller.check_proofs(10)
    assert "has added" not in caller.door.log.read_text()


@pytest.mark.parametrize("name", ["open-nginx", "open-varnish"])
def test_a_cache_keeps_proofs_and_plain_responses_apart(caller_of, sites, name):
    # [INL-3] The door sends this `accept-encoding` too, so only `vary: cmtp-proof` separates the two.
    caller, path = caller_of(sites[name]), "/v1/catalog?cached"
    with httpx.Client(headers=PLAIN_TEXT, timeout=TIMEOUT_SECONDS) as client:
        assert [client.get(caller.site.url + path).json() for _ in range(2)] == [CATALOG] * 2
        assert len(caller.shop.calls) == 1, "the proxy has not cached the response"
        caller.shop.calls.clear()
        door = caller.start_door()
        assert [client.get(door + path).json() for _ in range(2)] == [CATALOG] * 2
        caller.check_proofs(2)
        assert client.get(caller.site.url + path).json() == CATALOG
