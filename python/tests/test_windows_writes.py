"""Writes of events that would make windows wrong are refused, or get a notice."""

import json

import pytest

DEFINITIONS = """
project: bank
entities:
  - {{name: card, keys: [{{name: card_id, type: int64}}]}}
  - {{name: merchant, keys: [{{name: merchant_id, type: int64}}]}}
views:
  - name: payments
    entity: card
    event_time: paid_at
    {identity}
    features: [{{name: id, type: int64}}, {{name: merchant_id, type: int64}}]
"""
STATS = """
  - {name: stats, entity: merchant, events: payments, aggregates: [{name: paid, count: "*", over: [1d]}]}
"""
ROW = {"card_id": 1, "paid_at": "2020-01-01T00:00:00Z", "id": 1, "merchant_id": 7}


def define(place, identity, stats=""):
    place.json("apply", "-", "--yes", stdin=DEFINITIONS.format(identity=identity) + stats)


def rows(place, row):
    (place.directory / "rows.ndjson").write_text(json.dumps(row) + "\n")
    return "rows.ndjson"


@pytest.mark.parametrize("route", ["push", "ingest"])
def test_an_event_counts_under_the_second_key_of_its_latest_version(place, route):
    define(place, "identity: [id]", STATS + "services: [{name: s, features: [stats.paid_1d]}]")

    def counts_after(change):
        assert "null in a deletion" not in str(place.json(route, "payments", rows(place, ROW | change)))
        merchants = ["--entity", "merchant_id=7", "--entity", "merchant_id=8"]
        found = place.json("get", "s", *merchants, "--at", "2020-01-01T01:00:00Z")
        return [entity["features"]["stats__paid_1d"]["value"] for entity in found["entities"]]

    assert counts_after({}) == [1, 0]
    assert counts_after({"merchant_id": 8}) == [0, 1]
    assert counts_after({"merchant_id": None, "__deleted": True}) == [0, 0]


def test_every_version_of_events_follows_the_identity_that_aggregates_read(place):
    define(place, "")
    define(place, "identity: [id]", STATS)
    without_id = rows(place, ROW | {"id": None, "__deleted": True})
    assert "must not be null in a deletion" in place.refused("ingest", "payments@v1", without_id)
    define(place, "")
    assert "must not be null in a deletion" in place.refused("ingest", "payments", without_id)


def test_a_file_is_not_loaded_again_while_aggregates_count_every_row(place):
    define(place, "identity: row", STATS)
    place.json("ingest", "payments", rows(place, ROW))
    define(place, "identity: [id]")
    assert "would count twice" in place.refused("ingest", "payments", "rows.ndjson", "--again")
