"""A server whose memory is too small for the rows of its services."""

import json
import time
import urllib.request

from program import DEADLINE_S, Lineate, serving

SHOP = """
project: shop
entities: [{name: user, keys: [{name: id, type: int64}]}]
views:
  - {name: users, entity: user, event_time: ts, features: [{name: spent, type: int64}]}
  - {name: unserved, entity: user, event_time: ts, features: [{name: spent, type: int64}]}
services: [{name: s, features: [users.spent]}]
"""


def page(server, path):
    with urllib.request.urlopen(f"http://{server.address}{path}") as answer:
        return answer.read().decode()


def probe_when(server, holds):
    until = time.monotonic() + DEADLINE_S
    while not holds(probe := json.loads(page(server, "/health/ready"))):
        assert time.monotonic() < until, probe
        time.sleep(0.05)
    return probe


def test_loads_status_probe_and_console_say_that_the_rows_do_not_fit(tmp_path):
    with serving(tmp_path, LINEATE_CACHE_BYTES="128KiB") as server:
        client = Lineate(tmp_path, ("--addr", server.address))

        def warnings_of_load(view, keys):
            client.write("rows.csv", "id,ts,spent\n" + "".join(f"{key},2024-01-01T00:00:00Z,{key}\n" for key in keys))
            notices = client.json("ingest", view, "rows.csv")["notices"]
            return [notice["message"] for notice in notices if "cache_bytes" in notice["message"]]

        client.json("apply", client.write("shop.yaml", SHOP), "--yes")
        assert warnings_of_load("users", range(100)) == []
        assert probe_when(server, lambda probe: probe["hot"])["reasons"] == []
        assert client.json("cluster", "status")["memory_warning"] is None

        (warning,) = warnings_of_load("users", range(5_000))
        assert "raise `cache_bytes`" in warning
        probe = probe_when(server, lambda probe: probe["reasons"])
        assert (probe["state"], probe["hot"], probe["reasons"]) == ("ready", False, [warning])
        assert client.json("cluster", "status")["memory_warning"] == warning
        assert warning in client.run("cluster", "status", "--format", "text").stdout
        assert "do not fit into" in page(server, "/operations")
        assert warnings_of_load("unserved", range(5_000)) == []


def test_the_load_that_fills_the_memory_warns_although_it_would_fit_alone(tmp_path):
    with serving(tmp_path, LINEATE_CACHE_BYTES="128KiB") as server:
        client = Lineate(tmp_path, ("--addr", server.address))
        client.json("apply", client.write("shop.yaml", SHOP), "--yes")

        def warns(day, keys):
            client.write("rows.csv", "id,ts,spent\n" + "".join(f"{key},2024-01-0{day}T00:00:00Z,1\n" for key in keys))
            return any("cache_bytes" in one["message"] for one in client.json("ingest", "users", "rows.csv")["notices"])

        assert not warns(1, range(400))
        assert not warns(2, range(400)), "the same keys need no more room"
        assert warns(3, range(400, 1_000))
