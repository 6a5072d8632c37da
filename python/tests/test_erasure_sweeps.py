"""Erasures with a deadline change nothing until one sweep serves them all."""

import json

import lineate
import pytest
from program import DEADLINE_S, Lineate, serving
from test_alert_formats import alerting, chat, until
from test_erasure import files_with

SHOP = """
project: shop
entities: [{name: user, keys: [{name: k, type: string}]}, {name: card, keys: [{name: k, type: string}]}]
views:
- {name: users, entity: user, event_time: at, features: [{name: n, type: int64}]}
- {name: cards, entity: card, event_time: at, features: [{name: n, type: int64}]}
"""
ADA, BOB, CY = "ada.heliotrope", "bob.marigold", "cy.larkspur"


def fill(place, at="2024-01-01T00:00:00Z"):
    place.json("apply", "-", stdin=SHOP)
    for view in ("users", "cards"):
        place.json("push", view, place.write("rows.csv", "k,at,n\n" + "".join(f"{k},{at},1\n" for k in (ADA, BOB, CY))))


def request(place, key, within="28d"):
    return place.json("erase", "--entity", key, "--order", "case 7", "--within", within, "--yes")


def column(place, name, table):
    answer = place.run("sql", f"SELECT {name} FROM {table} ORDER BY 1", "--format", "json")
    assert answer.returncode == 0, answer.stderr
    return [json.loads(line)[name] for line in answer.stdout.splitlines()]


@pytest.mark.long
def test_a_server_sweeps_all_requests_after_a_crash(tmp_path):
    with serving(tmp_path) as server:
        fill(server.client)
        assert request(server.client, f"user={ADA}")["erased"] is False
        server.kill()
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        place = server.client
        fill(place, "2024-01-02T00:00:00Z")
        assert column(place, "k", "users__history").count(ADA) == 2
        assert column(place, "state", "system.erasures") == ["waiting"]
        with pytest.raises(TypeError, match="must be a list"):
            store.request_erasure("card", ADA, order="case 8", within="1s", yes=True)
        store.request_erasure("card", [ADA, BOB], order="case 8", within="1s", yes=True)
        until(lambda: column(place, "state", "system.erasures") == ["done", "done"])
        assert len(set(column(place, "done", "system.erasures"))) == 1
        assert set(column(place, "k", "users__history")) == {BOB, CY}
        assert set(column(place, "k", "cards__history")) == {CY}
        until(lambda: not files_with(tmp_path / "store", ADA))
        place.verified()


@pytest.mark.long
@pytest.mark.parametrize("later", ["store", "later"])
def test_a_restore_keeps_waiting_requests_and_repeats_sweeps(tmp_path, later):
    place = Lineate(tmp_path)
    place.json("init")
    fill(place)
    request(place, f"user={ADA}")
    place.json("backup", "backups")
    assert request(place, f"card={ADA}", "0s")["erased"] is True
    assert "no server runs" in request(place, f"user={BOB}")["left"][0]
    place.json("backup", "later")

    restored = Lineate(tmp_path, ("--data-dir", "restored"))
    restored.json("restore", "backups", "--erasures-from", later)
    waiting = "system.erasures WHERE state = 'waiting'"
    assert column(restored, "state", "system.erasures") == ["done", "waiting"]
    assert column(restored, "deadline", waiting) == column(place, "deadline", waiting)
    assert column(restored, "k", "users") == [BOB, CY]
    request(restored, f"card={CY}", "0s")
    assert column(restored, "k", "users") == [CY]
    restored.verified()


@pytest.mark.long
def test_an_overdue_request_alerts(tmp_path):
    place = Lineate(tmp_path)
    place.json("init")
    fill(place)
    request(place, f"user={ADA}", "3s")
    until(lambda: column(place, "state", "system.erasures") == ["overdue"])
    # A server looks for alerts before it looks for sweeps.
    with chat() as (url, requests), alerting(tmp_path, {"url": url, "format": "slack"}):
        for outcome in ("has failed", "passes again"):
            while f"`erasures:overdue` of project `shop` {outcome}" not in requests.get(timeout=DEADLINE_S)[2]:
                pass
