"""A view of aggregates has no rows. Whatever reads or writes rows says so, or shows how its features are computed."""

import html
import json
import urllib.request

import lineate
import pyarrow as pa
import pyarrow.flight as flight
import pytest
from routes import Refused, Routes

NO_ROWS = "card_stats@v1 has no rows"
WRITE_EVENTS = f"{NO_ROWS} of its own, but aggregates those of `payments`"


@pytest.fixture(scope="module")
def routes(bank):
    routes = Routes(bank.server.address, bank.server.directory)
    yield routes
    routes.close()


@pytest.fixture
def rows(bank) -> pa.Table:
    return pa.table({"card_id": ["c0"], "paid_at": [bank.end], "spent_3h": [1.0]})


@pytest.mark.parametrize(
    "words",
    [
        ("export", "card_stats", "--output", "stats.parquet"),
        ("export", "card_stats", "--as", "delta", "--output", "stats"),
        ("export", "card_stats", "--as", "delta", "--in-place"),
        ("sql", "SELECT * FROM card_stats"),
        ("sql", "SELECT * FROM card_stats WHERE card_id = 'c0'"),
        ("sql", "SELECT count(*) FROM card_stats__history"),
        ("sql", "SELECT * FROM latest_at('card_stats', now())"),
        ("recall", "view:card_stats"),
        ("fill", "card_stats"),
        ("fill", "cards", "--from", "card_stats"),
        ("ingest", "card_stats", "payments-0.parquet"),
        ("push", "card_stats"),
    ],
    ids=" ".join,
)
def test_commands_are_refused(bank, words):
    assert NO_ROWS in bank.program.refused(*words, stdin='{"card_id": "c0"}\n')
    assert list(bank.server.directory.glob("stats*")) == []


def test_the_package_is_refused(bank, rows, tmp_path):
    for attempt in (
        lambda: bank.store.history("card_stats").to_arrow(),
        lambda: bank.store.export("card_stats", tmp_path / "stats.parquet"),
        lambda: bank.store.push("card_stats", rows),
        lambda: bank.store.ingest("card_stats", rows),
    ):
        with pytest.raises(lineate.InvalidError, match=NO_ROWS):
            attempt()


def test_flight_is_refused(routes, rows):
    view = flight.FlightDescriptor.for_path("view", "card_stats")
    for attempt in (routes.flight.get_flight_info, routes.flight.get_schema):
        with pytest.raises(pa.ArrowInvalid, match=NO_ROWS):
            attempt(view)
    with pytest.raises(pa.ArrowInvalid, match=WRITE_EVENTS):
        writer, _ = routes.flight.do_put(view, rows.schema)
        with writer:
            writer.write_table(rows)


def test_feast_can_neither_write_nor_materialize(routes, rows):
    columns = {"card_id": ["c0"], "event_timestamp": [0], "spent_3h": [1.0]}
    for path, field in [("/push", "push_source_name"), ("/write-to-online-store", "feature_view_name")]:
        with pytest.raises(Refused, match=WRITE_EVENTS):
            routes.post(path, json.dumps({field: "card_stats", "df": columns}))
    command = {"project": "bank", "data_source_name": "card_stats", "timestamp_field": "paid_at"}
    command |= {"feature_view_names": ["card_stats"], "feature_refs": ["card_stats:spent_3h"]}

    def descriptor(api: str) -> flight.FlightDescriptor:
        return flight.FlightDescriptor.for_command(json.dumps(command | {"api": api}))

    # Without an entity data frame, the labels would be the rows of the view.
    placeholder = pa.table({"key": ["mock_key"]})
    for api in ("pull_latest_from_table_or_query", "pull_all_from_table_or_query", "get_historical_features"):
        with pytest.raises(pa.ArrowInvalid, match=NO_ROWS):
            writer, reader = routes.flight.do_exchange(descriptor(api))
            with writer:
                writer.begin(placeholder.schema)
                writer.done_writing()
                reader.read_all()
    with pytest.raises(pa.ArrowInvalid, match=WRITE_EVENTS):
        writer, _ = routes.flight.do_put(descriptor("offline_write_batch"), rows.schema)
        with writer:
            writer.write_table(rows)


def test_sql_lists_their_features_but_no_table(bank):
    tables = bank.store.sql("SHOW TABLES").to_arrow().to_pylist()
    names = {table["table_name"] for table in tables if table["table_schema"] == "bank"}
    endings = ("", "__events", "__history")
    assert names == {view + ending for view in ("payments", "cards", "merchants") for ending in endings}
    features = bank.store.sql("SELECT name, aggregate FROM system.features").to_arrow().to_pylist()
    how = {feature["name"]: feature["aggregate"] for feature in features}
    assert (how["spent_3h"], how["amount"]) == ("sum(amount) over 3h where amount > 0", None)


def test_the_console_shows_how_they_are_computed(bank):
    def page(path: str) -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{bank.server.address}{path}") as answer:
            return html.unescape(answer.read().decode())

    assert page("/node?name=view:bank/payments").count("Computed view") == 2
    assert "sum(amount) over 3h where amount > 0" in page("/node?name=view:bank/card_stats")


def test_the_package_reads_definitions_that_change_nothing(bank):
    views = [bank.store.view(name) for name in ("payments", "card_stats", "merchant_stats")]
    assert views[0].identity == ["payment_id"]
    assert views[1].features["spent"] == lineate.Sum("amount", over=["3h", "7d"], where="amount > 0")
    assert str(bank.store.plan(*views)) == "nothing to change in project bank"
    assert str(bank.store.plan(f"project: bank\n{views[1]}")) == "nothing to change in project bank"
