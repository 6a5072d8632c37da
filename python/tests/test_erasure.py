"""A person's logged predictions and the queries that name them are erased with the person."""

import datetime
import json
import urllib.request
import uuid

import lineate
import pytest
from lineate import Entity, Feature, Service, View
from program import Lineate, clustered, serving
from test_derived_views import eventually

START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
LATER = datetime.datetime(2100, 1, 1, tzinfo=datetime.UTC)
pytestmark = pytest.mark.filterwarnings("ignore:.*labels lie after the snapshot")
ADA, BOB = "zq.heliotrope@17", "wv.marigold@44"
SECRET = "jxw-umbrella-4"
"""A feature of Ada."""
USER = Entity("user", {"k": "string"})
NOTES = View("notes", USER, {"note": "string"})


def files_with(directory, *texts):
    """The files that have one of the texts."""
    found = []
    for path in directory.rglob("*"):
        try:
            content = path.read_bytes()
        except (IsADirectoryError, FileNotFoundError):
            continue
        if any(text.encode() in content for text in texts):
            found.append(path)
    return found


def prepare(store):
    """Defines Ada and Bob, and returns the log of a model."""
    store.apply(NOTES, Service("s", [NOTES]), quiet=True)
    store.push(NOTES, [{"k": k, "event_timestamp": START, "note": note} for k, note in [(ADA, SECRET), (BOB, "fine")]])
    store.register_model("churn", {"weights": b"1"})
    return store.log_predictions("churn")


def predict(store, log, service, **entities):
    """Logs a prediction for each entity, with the name of the argument as its id."""
    log.add(store.get(service, list(entities.values())), [0.5] * len(entities), ids=list(entities))
    assert log.flush(60) and log.left_out == 0


def logged(store):
    rows = store.sql("SELECT prediction_id FROM churn_predictions__history ORDER BY 1").to_arrow()
    return rows["prediction_id"].to_pylist()


def erase(place, *entities):
    """Erases, and checks that the preview said the same."""
    words = ["erase", *(word for entity in entities for word in ("--entity", entity)), "--order", "case 7"]
    planned, erased = place.json(*words, "--plan"), place.json(*words, "--yes")
    for field in ("rows", "datasets", "models", "queries"):
        assert planned[field] == erased[field], field
    assert erased["left"] == []
    return erased


def counts(found):
    """Rows by the name of a view or training set."""
    rows = {}
    for one in found:
        name = one["name"].partition("/")[2].partition("@")[0]
        rows[name] = rows.get(name, 0) + one["rows"]
    return rows


@pytest.fixture
def client(opened, tmp_path):
    return Lineate(tmp_path, ("--addr", opened.address))


@pytest.fixture
def server(tmp_path):
    with serving(tmp_path) as started:
        yield started


@pytest.fixture
def remote(server):
    with lineate.connect(server.address) as store:
        yield store


def test_predictions_are_erased_wherever_they_were_copied(opened, client, tmp_path):
    log = prepare(opened)
    predict(opened, log, "s", a1={"k": ADA}, b1={"k": BOB})
    shops = View("shops", Entity("shop", {"shop": "int64"}), {"size": "int64"})
    audit = Service("audit", [opened.view(log.view).use("notes_note")])
    keyed = Service("keyed", [opened.view(log.view).use("k")])
    opened.apply(shops, Service("of_shop", [shops]), audit, keyed, quiet=True)
    labels = [{"prediction_id": one, "event_timestamp": LATER} for one in ("a1", "b1", "unknown")]
    for service in ("audit", "keyed"):
        opened.training_set(labels, service)
    for name, service in [("replay", "s"), ("copied", "of_shop")]:
        query = "SELECT *, 3 AS shop, as_of AS event_timestamp FROM churn_predictions"
        client.json("dataset", "create", name, "--service", service, "--spine-sql", query)
    client.json("export", log.view, "--as", "delta", "--in-place")
    predict(opened, log, "s", a2={"k": ADA}, b2={"k": BOB})
    assert opened.get("audit", {"prediction_id": "a2"})[0] == {"churn_predictions__notes_note": SECRET}
    waiting = opened.get("s", [{"k": ADA}, {"k": BOB}])
    client.json("backup", "before")
    assert files_with(tmp_path / "store/delta", ADA) and files_with(tmp_path / "before", ADA)

    erased = erase(client, f"user={ADA}")
    assert counts(erased["views"]) == {"notes": 1, "churn_predictions": 2}
    assert counts(erased["datasets"]) == {"audit": 1, "keyed": 1, "replay": 1, "copied": 1}
    assert erased["queries"] == ["dataset:main/copied@v1", "dataset:main/replay@v1"]
    assert opened.dataset("audit").to_arrow()["prediction_id"].to_pylist() == ["b1", "unknown"]
    found = opened.get("audit", [{"prediction_id": one} for one in ("a1", "a2", "b2")])
    assert found.to_dict() == {"churn_predictions__notes_note": [None, None, "fine"]}

    # A process writes late what it had looked up before.
    log.add(waiting, [0.5, 0.5], ids=["a3", "b3"])
    assert log.flush(60) and logged(opened) == ["b1", "b2", "b3"]
    assert erase(client, f"user={ADA}")["rows"] == 0
    client.verified()
    client.json("backup", "after")
    Lineate(tmp_path, ("--data-dir", "restored")).json("restore", "before", "--erasures-from", opened.address)
    for directory in ("store", "after", "restored"):
        assert files_with(tmp_path / directory, ADA, SECRET) == [], directory
        assert files_with(tmp_path / directory, BOB), directory
    Lineate(tmp_path, ("--data-dir", "restored")).verified()

    predict(opened, log, "s", back={"k": ADA})
    assert "back" in logged(opened)


def test_a_column_is_a_key_only_if_the_service_of_the_row_says_so(opened, client):
    log = prepare(opened)
    shops = View("shops", Entity("shop", {"k": "string"}), {"size": "int64"})
    asks = Service("asks", [shops.use(keys={"k": "at"})], request={"k": "string"}, on_demand={"long": "length(k)"})
    pays = Service("pays", [NOTES.use(alias="from", keys={"k": "payer"}), NOTES.use(alias="to", keys={"k": "model"})])
    orders = View("orders", Entity("order", {"id": "int64"}), {"k": "string", "service": "string"})
    opened.apply(shops, orders, Service("of_shop", [shops]), asks, pays, quiet=True)
    opened.push(orders, {"id": 1, "event_timestamp": START, "k": ADA, "service": "s@v1"})
    predict(opened, log, "s", user={"k": ADA})
    predict(opened, log, "of_shop", shop={"k": ADA})
    predict(opened, log, "asks", request={"k": ADA, "at": "x"})
    pairs = {"payer": (ADA, BOB), "payee": (BOB, ADA), "both": (ADA, ADA), "neither": (BOB, BOB)}
    predict(opened, log, "pays", **{one: {"payer": a, "model": b} for one, (a, b) in pairs.items()})
    with lineate.connect(opened.address, project="twin") as twin:
        predict(twin, prepare(twin), "s", own={"k": ADA})
        predict(twin, log, "s", twin={"k": ADA})
        predict(opened, log, "main/s", qualified={"k": ADA})
        assert counts(erase(client, f"user={ADA}")["views"]) == {"notes": 1, "churn_predictions": 5}
        assert logged(opened) == ["neither", "request", "shop", "twin"]
        assert logged(twin) == ["own"]


def test_predictions_that_share_an_id_are_told_apart(opened, client):
    log = prepare(opened)
    times = []
    for k in (ADA, BOB):
        predict(opened, log, "s", shared={"k": k})
        times.append(opened.get("s", {"k": k}).as_of)
    opened.apply(Service("audit", [opened.view(log.view).use("notes_note")]), quiet=True)
    opened.training_set([{"prediction_id": "shared", "event_timestamp": at} for at in times], "audit")
    erase(client, f"user={ADA}")
    assert opened.sql("SELECT k FROM churn_predictions__history").to_arrow()["k"].to_pylist() == [BOB]
    assert opened.dataset("audit").to_arrow()["churn_predictions__notes_note"].to_pylist() == ["fine"]


def test_keys_of_every_type_are_found_whatever_their_columns_are_called(opened, client):
    log = prepare(opened)
    predict(opened, log, "s", stays={"k": BOB})
    first, second = uuid.UUID(int=1), uuid.UUID(int=2)
    # Every entity calls its key `k`, so the log needs other names.
    cases = {
        "int64": (17, 170, "17"),
        "bool": (True, False, "true"),
        "uuid": (first, second, str(first)),
        "date": (START.date(), LATER.date(), "2024-01-01"),
        "timestamp": (START, LATER, "2024-01-01T00%3A00%3A00Z"),
        "bytes": (b"abc", b"abd", "YWJj"),
    }
    for kind, (erased, other, _) in cases.items():
        view = View(f"of_{kind}", Entity(kind, {"k": kind}), {"x": "int64"})
        opened.apply(view, Service(kind, [view]), quiet=True)
        predict(opened, log, kind, **{f"erased {kind}": {"k": erased}, kind: {"k": other}})
    long = "a_" + "very_" * 11 + "long_"
    pairs = View("pairs", Entity("pair", {long: "string", "k": "int64"}), {"x": "int64"}, sources={"k": "Number"})
    opened.apply(pairs, Service("pair", [pairs]), quiet=True)
    keys = {"erased pair": ("a", 1), "pair 1": ("a", 2), "pair 2": ("b", 1)}
    predict(opened, log, "pair", **{one: {long: text, "k": k} for one, (text, k) in keys.items()})
    predict(opened, log, "pair", **{"erased by source": {long: "a", "Number": 1}})
    erase(client, "pair=a:1", *(f"{kind}={text}" for kind, (_, _, text) in cases.items()))
    assert logged(opened) == sorted([*cases, "pair 1", "pair 2", "stays"])


def test_predictions_are_found_after_definitions_have_changed(opened, client, tmp_path):
    log = prepare(opened)
    opened.apply(Service("old", [NOTES]), quiet=True)
    predict(opened, log, "old", a={"k": ADA}, b={"k": BOB})
    opened.remove("service:old", yes=True)
    view = opened.view(log.view)
    features = {one: found for one, found in view.features.items() if one != "k"}
    renamed = View(view.name, view.entity, features | {"who": Feature("string", was="k")}, event_time="as_of")
    opened.apply(renamed, quiet=True, yes=True)
    erase(client, f"user={ADA}")
    assert logged(opened) == ["b"]
    assert files_with(tmp_path / "store", ADA, SECRET) == []


def test_queries_of_runs_are_erased_but_no_sentences_or_foreign_events(tmp_path, server, remote):
    client = server.client
    prepare(remote)
    remote.apply(View("visits", Entity("guest", {"guest_no": "int64"}), {"x": "int64"}), quiet=True)
    queries = {
        "text": f"SELECT * FROM t WHERE email = '{ADA}'",
        "other": f"SELECT * FROM t WHERE email = '{BOB}'",
        "number": "DELETE FROM t WHERE guest_no = 17",
        "amount": "SELECT * FROM sales WHERE amount > 17",
        "sentence": "Update for 17 guest segments",
    }
    for job, query in queries.items():
        with remote.run(job, parameters={"query": query, "depth": "wv-deep"}):
            pass
        event = {
            "eventType": "COMPLETE",
            "eventTime": START.isoformat(),
            "run": {"runId": str(uuid.uuid4())},
            "job": {"namespace": "prod", "name": f"dbt_{job}", "facets": {"sql": {"query": query.lower()}}},
        }
        url, headers = f"http://{server.address}/api/v1/lineage", {"Content-Type": "application/json"}
        urllib.request.urlopen(urllib.request.Request(url, json.dumps(event).encode(), headers), timeout=60).close()
    erased = erase(client, f"user={ADA}", "guest=17")
    assert erased["queries"] == [f"run:main/{job}@v1" for job in ("number", "text")]
    kept = [job for job, query in queries.items() if files_with(tmp_path / "store", query)]
    assert kept == ["other", "amount", "sentence"]
    assert all(files_with(tmp_path / "store", query.lower()) for query in queries.values())
    assert "wv-deep" in client.run("show", "run:text").stdout
    client.verified()


def payments(place, identity, views):
    """Card 1 has paid at shop 7, and a correction has moved that payment to shop 8."""
    definitions = f"""
project: bank
entities: [{{name: card, keys: [{{name: id, type: int64}}]}}, {{name: shop, keys: [{{name: m, type: int64}}]}}]
views:
- {{name: pay, entity: card, event_time: at, identity: {identity},
   features: [{{name: m, type: int64}}, {{name: amount, type: int64}}]}}
"""
    place.json("apply", "-", stdin=definitions + "".join(f"- {one}\n" for one in views))
    for shop in (7, 8):
        place.json("push", "pay", place.write("pay.csv", f"id,at,m,amount\n1,2024-01-01T00:00:00Z,{shop},5\n"))


def warnings_about_shop(place, words):
    """Erases shop 8, and returns the warnings that have some words. The plan must have the same."""
    command = ("erase", "--entity", "shop=8", "--order", "case 7")
    planned, erased = (
        [one for one in place.json(*command, how)["left"] if words in one] for how in ("--plan", "--yes")
    )
    assert planned == erased
    return erased


def shops_in(place, table):
    lines = place.run("sql", f"SELECT m FROM {table}", "--format", "json").stdout.splitlines()
    return {json.loads(line)["m"] for line in lines}


BY_SHOP = "{name: by_shop, entity: shop, events: pay, aggregates: [{name: took, sum: amount, over: [30d]}]}"
TOTALS = "{name: totals, entity: shop, sql: 'SELECT m, sum(amount) AS took FROM pay__history GROUP BY m'}"
COMPUTED = TOTALS.replace("SELECT m,", "SELECT abs(m) AS m,")


@pytest.mark.parametrize(("views", "warns"), [([COMPUTED], True), ([TOTALS], False), ([COMPUTED, BY_SHOP], False)])
def test_no_refresh_brings_an_erased_key_back(place, views, warns):
    payments(place, "row", views)
    place.json("refresh", "totals")
    said = warnings_about_shop(place, "until a view of their entity has a new row")
    assert ["bank/totals@v1" in one and "pay@v1.m," in one for one in said] == [True] * warns
    assert shops_in(place, "totals") == {7}
    place.json("refresh", "totals")
    assert shops_in(place, "totals") == {7}


@pytest.mark.long
@pytest.mark.parametrize(("card", "shows_return"), [("id", "pay"), ("abs(id)", "pay"), ("abs(id)", "pairs")])
def test_an_erased_key_of_two_columns_stays_out_until_one_row_has_both(place, card, shows_return):
    payments(place, "row", [])
    definitions = f"""
project: bank
entities: [{{name: pair, keys: [{{name: id, type: int64}}, {{name: m, type: int64}}]}}]
views:
- {{name: pairs, entity: pair, event_time: at, features: [{{name: amount, type: int64}}]}}
- {{name: totals, entity: pair, sql: 'SELECT {card} AS id, m, sum(amount) AS took FROM pay__history GROUP BY 1, 2'}}
"""
    place.json("apply", "-", stdin=definitions)
    place.json("erase", "--entity", "pair=1:8", "--order", "case 7", "--yes")
    now = datetime.datetime.now(datetime.UTC).isoformat()
    for view, rows, expected in [("pay", f"2,{now},8,5\n1,{now},7,8", {7}), (shows_return, f"1,{now},8,5", {7, 8})]:
        place.json("push", view, place.write("pay.csv", f"id,at,m,amount\n{rows}\n"))
        place.json("refresh", "totals")
        assert shops_in(place, "totals__history WHERE id = 1") == expected


LATEST = "{name: latest, entity: card, sql: 'SELECT id, m AS shop, amount FROM pay'}"
OF_LATEST = "{name: totals, entity: shop, sql: 'SELECT shop AS m, sum(amount) AS took FROM latest GROUP BY shop'}"


@pytest.mark.long
@pytest.mark.parametrize("views", [[TOTALS.replace("__history", "__events")], [LATEST, OF_LATEST]])
def test_a_refresh_leaves_an_erased_key_out_until_a_new_row_has_it(place, views):
    payments(place, "[]", views)
    place.json("refresh", "totals")
    assert len(warnings_about_shop(place, "leaves the erased keys out")) == 1
    now = datetime.datetime.now(datetime.UTC).isoformat()
    # Neither a late row of the shop nor the same number in other columns means that it is back.
    for rows, expected in [(f"2,2024-01-02T00:00:00Z,8,5\n8,{now},7,8", {7}), (f"3,{now},8,5", {7, 8})]:
        place.json("push", "pay", place.write("pay.csv", f"id,at,m,amount\n{rows}\n"))
        place.json("refresh", "totals")
        assert shops_in(place, "totals__history") == expected


@pytest.mark.long
def test_an_erased_key_is_back_with_a_new_row_behind_another_derived_view(place):
    views = [
        "{name: shops, entity: shop, event_time: at, features: [{name: staff, type: int64}]}",
        "{name: staffed, entity: shop, sql: 'SELECT m, staff FROM shops'}",
        "{name: totals, entity: shop, sql: 'SELECT pay.m, staff FROM pay JOIN staffed ON pay.m = staffed.m'}",
    ]
    payments(place, "[]", views)
    place.json("erase", "--entity", "shop=8", "--order", "case 7", "--yes")
    place.json("push", "shops", place.write("shops.csv", f"m,at,staff\n8,{datetime.datetime.now(datetime.UTC)},3\n"))
    place.json("refresh", "totals")
    assert shops_in(place, "staffed") == {8}
    assert shops_in(place, "totals") == {8}


@pytest.mark.parametrize(("identity", "left"), [("[]", set()), ("[m]", {7}), ("row", {7})])
def test_an_erasure_revives_no_replaced_version(place, identity, left):
    payments(place, identity, [BY_SHOP.replace("30d", "all")])
    place.json("apply", "-", stdin="project: bank\nservices: [{name: s, features: [by_shop.took_all]}]")

    def answer():
        return place.json("get", "s", "--entity", "m=7")["entities"][0]["features"]["by_shop__took_all"]["value"]

    before = answer()
    assert place.json("erase", "--entity", "shop=8", "--plan")["rows"] == 2 - len(left)
    warnings = warnings_about_shop(place, "count again")
    assert ["pushed or loaded again" in one for one in warnings] == ([] if left else [True])
    assert shops_in(place, "pay__history") == left
    assert answer() == before
    place.json("verify")


DATED_PAYMENTS = f"""
project: bank
entities: [{{name: card, keys: [{{name: id, type: int64}}]}}, {{name: shop, keys: [{{name: m, type: int64}}]}}]
views:
- {{name: pay, entity: card, event_time: at, created_time: known, identity: [],
   features: [{{name: m, type: int64}}, {{name: amount, type: int64}}]}}
- {BY_SHOP}
"""


def test_an_erased_version_that_is_not_known_yet_leaves_the_current_one(place):
    place.json("apply", "-", stdin=DATED_PAYMENTS)
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=5)
    rows = f"id,at,known,m,amount\n1,{START},{START},7,5\n1,{START},{soon},8,5\n"
    place.json("push", "pay", place.write("pay.csv", rows))
    assert place.json("erase", "--entity", "shop=8", "--order", "case 7", "--yes")["rows"] == 1
    assert shops_in(place, "pay__history") == {7}


@pytest.mark.long
def test_a_restore_keeps_the_version_that_counted_at_the_erasure(place):
    place.json("apply", "-", stdin=DATED_PAYMENTS)
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=8)
    rows = f"id,at,known,m,amount\n1,{START},{START},7,5\n1,{START},{soon},8,5\n"
    place.json("push", "pay", place.write("pay.csv", rows))
    place.json("backup", "before")
    place.json("erase", "--entity", "shop=8", "--order", "case 7", "--yes")
    eventually(lambda: datetime.datetime.now(datetime.UTC), lambda now: now > soon)
    restored = Lineate(place.directory, ("--data-dir", "restored"))
    restored.json("restore", "before", "--erasures-from", "store")
    assert shops_in(restored, "pay__history") == shops_in(place, "pay__history")


@pytest.mark.long
def test_no_node_of_a_cluster_keeps_a_prediction_or_a_query(tmp_path):
    with clustered(tmp_path) as addresses, lineate.connect(",".join(addresses)) as store:
        client = Lineate(tmp_path, ("--addr", ",".join(addresses)))
        log = prepare(store)
        predict(store, log, "s", a1={"k": ADA}, b={"k": BOB})
        query = f"SELECT k, as_of AS event_timestamp FROM churn_predictions WHERE k <> '{ADA}'"
        client.json("dataset", "create", "t", "--service", "s", "--spine-sql", query)
        predict(store, log, "s", a2={"k": ADA})
        assert files_with(tmp_path / "cluster", ADA)
        erased = erase(client, f"user={ADA}")
        assert (erased["rows"], erased["queries"]) == (3, ["dataset:main/t@v1"])
        assert logged(store) == ["b"]
        assert files_with(tmp_path / "cluster", ADA, SECRET) == []
        log.close()
