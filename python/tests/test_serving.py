"""Programs in any language look up by model, rank candidates and log predictions: over JSON, gRPC and in Python."""

import base64
import contextlib
import datetime
import json
import re
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import lineate
import pyarrow as pa
import pytest
from lineate._connection import Retry
from losing import losing
from program import Lineate, clustered, serving
from shop import ask
from wire import Refused, Wire

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
DAY = datetime.timedelta(days=1)
LARGE = 2**63 - 1
"""A key that JavaScript would round."""
DEFINITIONS = """\
project: shop
entities:
  - {name: user, keys: [{name: user_id, type: int64}]}
  - {name: item, keys: [{name: item_id, type: int64}]}
views:
  - {name: users, entity: user, event_time: ts, features: [{name: age, type: int64}, {name: city, type: string}]}
  - {name: clicks, entity: user, event_time: ts, identity: row, features: [{name: seconds, type: float64}]}
  - {name: recent, entity: user, events: clicks, aggregates: [{name: spent, sum: seconds, over: [36500d]}]}
  - name: items
    entity: item
    event_time: ts
    ttl: 30000d
    from: {item_id: Item}
    features: [{name: price, type: float64}, {name: shape, type: "vector<float32,2>"}]
services:
  - name: ranking
    features: [users.*, recent.*, items.*]
    request: [{name: budget, type: float64}]
    on_demand: [{name: share, expression: items__price / budget}]
  - {name: people, features: [users.age]}
  - {name: pairs, features: [users.age, items.price]}
"""
ITEMS = 200
ABSENT, EXPIRED = ITEMS, ITEMS + 1


@dataclass
class Shop:
    address: str
    store: lineate.Store
    program: Lineate

    def model(self, name: str, dataset: str = "ranking") -> str:
        """Registers a version, and gives it the alias `production`."""
        version = self.store.register_model(name, datasets=[f"{dataset}_set"])
        self.store.promote(version, "production")
        return version.node.removeprefix("model:")

    def post(self, path: str, **body) -> dict:
        answer = ask(self.address, path, body)
        assert answer.status == 200, answer.text
        return answer.json

    def rank(self, name: str, user: int | str, items, **options) -> dict:
        entities, shared = [{"item_id": item} for item in items], {"user_id": user, "budget": 4}
        return self.post(f"/v1/lookup/{name}", entities=entities, shared=shared, **options)

    def logged(self, model: str, *columns: str) -> list[tuple]:
        rows = self.store.history(f"{model}_predictions").to_arrow(columns=list(columns)).to_pylist()
        return sorted((tuple(row.values()) for row in rows), key=repr)


def prepare(store: lineate.Store) -> None:
    store.apply(DEFINITIONS, quiet=True)
    users = [{"user_id": user, "ts": START, "age": user, "city": f"c{user}"} for user in (*range(ITEMS), LARGE)]
    store.push("users", users)
    store.push("clicks", [{"user_id": 7, "ts": START + number * DAY, "seconds": 1.5} for number in range(3)])
    items = [{"item_id": item, "ts": START, "price": item / 2, "shape": [item, 0.5]} for item in range(ITEMS)]
    store.push("items", [*items, items[0] | {"item_id": EXPIRED, "ts": START - 40_000 * DAY}])
    labels = [{"user_id": one, "item_id": one, "budget": 4.0, "event_timestamp": START + DAY} for one in range(ITEMS)]
    for service in ("ranking", "people"):
        store.training_set(labels, service, name=f"{service}_set", mode="event")


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("serving")) as server, lineate.connect(server.address) as store:
        prepare(store)
        yield Shop(server.address, store, server.client)


@pytest.fixture
def stub(messages, shop):
    """Calls a method of `Serving` with a generated client."""
    with contextlib.closing(Wire(messages, shop.address)) as wire:
        serving_stub = messages.ServingStub(wire.channel)
        requests = {"Lookup": messages.LookupColumnsRequest, "LogPredictions": messages.LogPredictionsRequest}
        yield lambda method, **fields: wire.call(getattr(serving_stub, method), requests[method](**fields))


def test_every_route_names_the_versions_that_answered(shop, stub):
    def versions(**when):
        past = {name: time.isoformat() for name, time in when.items()}
        at_us = {"at_us": lineate._times.to_us(when["at"])} if when else {}
        words = [word for time in past.values() for word in ("--at", time)]
        in_json = shop.post("/v1/lookup/model:moving@production", entities=[{"user_id": 7}], **past)
        in_grpc = stub("Lookup", service="model:moving@production", entities={"user_id": {"integers": [7]}}, **at_us)
        in_python = shop.store.get("model:moving@production", {"user_id": 7}, **when)
        batch = shop.store.get_batch("model:moving@production", {"user_id": [7]}, **when)
        assert not in_python.to_arrow().schema.metadata and b"lineate.model" not in (batch.schema.metadata or {})
        found = {(one.model, one.service.removeprefix("shop/")) for one in (in_grpc, in_python, batch)}
        for whose in (["--entity", "user_id=7"], ["--all", "--output", "all.parquet", "--force"]):
            said = shop.program.json("get", "model:moving@production", *whose, *words)
            found.add((said["model"].removeprefix("model:"), said["service"].removeprefix("shop/")))
        return found | {(in_json["model"], in_json["service"])}

    first = shop.model("moving", "people")
    assert versions() == {(first, "people@v1")}
    then = shop.store.get("people", {"user_id": 7}).as_of
    # The columns stay the same, so a client that remembers them must still learn of the new version.
    second = shop.model("moving", "people")
    assert versions() == {(second, "people@v1")}
    shop.store.remove("model:moving@production", yes=True)
    assert versions(at=then) == {(first, "people@v1")}
    assert ask(shop.address, "/v1/lookup/model:moving@production", {"entities": [{"user_id": 7}]}).status == 404
    assert "model" not in shop.post("/v1/lookup/people", entities=[{"user_id": 7}])


def test_a_model_without_one_service_is_refused(shop):
    shop.store.register_model("untrained")
    shop.store.register_model("mixed", datasets=["people_set", "ranking_set"])
    for name, status, said in [
        ("untrained", 404, "no training set"),
        ("mixed", 400, "shop/people@v1, shop/ranking@v1"),
    ]:
        answer = ask(shop.address, f"/v1/lookup/model:{name}", {"entities": [{"user_id": 7}]})
        assert (answer.status, said in answer.json["message"]) == (status, True), answer.text
    shop.model("keyed", "people")
    with pytest.raises(lineate.MissingKeyError, match="the keys of shop/people@v1"):
        shop.store.get("model:keyed@production", {"user": 7})
    assert "--entity user_id=VALUE" in shop.program.run("get", "model:keyed@production").stderr


def test_columns_have_the_values_and_statuses_of_rows_in_at_most_twice_their_bytes(shop, stub):
    items = [3, ABSENT, EXPIRED, 4]
    rows = shop.post("/v1/lookup/ranking", entities=[{"user_id": 7, "item_id": item, "budget": 4} for item in items])
    features = [entity["features"] for entity in rows["entities"]]
    # The event time of an aggregate is that of the lookup.
    assert [entity["features"] for entity in shop.rank("ranking", 7, items, at=rows["as_of"])["entities"]] == features
    columns = shop.rank("ranking", 7, items, format="columns")["columns"]
    assert [column["name"] for column in columns] == list(features[0])
    for column in columns:
        cells = [one[column["name"]] for one in features]
        assert column["values"] == [cell["value"] for cell in cells]
        for status in ("absent", "expired"):
            assert column[status] == [at for at, cell in enumerate(cells) if cell["status"] == status]
    assert {"name": "items__price", "values": [1.5, None, None, 2.0], "absent": [1], "expired": [2]} in columns

    shared = {"user_id": {"integers": [7]}, "budget": {"doubles": [4]}}
    reply = stub("Lookup", service="ranking", entities={"Item": {"integers": items}}, shared=shared)
    found = {one.name: one for one in reply.columns}
    assert (found["users__age"].values.integers, found["users__city"].values.texts) == ([7] * 4, ["c7"] * 4)
    price, shape = found["items__price"], found["items__shape"]
    assert (price.values.doubles, price.values.nulls, price.statuses) == ([1.5, 0, 0, 2], [1, 2], [1, 3, 4, 1])
    assert (shape.type, shape.values.doubles) == ("vector<float32,2>", [3, 0.5, 0, 0, 0, 0, 4, 0.5])

    for many in (range(500), range(9_000, 9_500)):
        body = {"entities": [{"item_id": item} for item in many], "shared": {"user_id": 7}, "format": "columns"}
        answer = ask(shop.address, "/v1/lookup/pairs", body)
        values = json.dumps([column["values"] for column in answer.json["columns"]], separators=(",", ":"))
        assert len(answer.text) <= 2 * len(values)


def test_the_row_of_a_repeated_key_is_found_once(shop):
    def found_rows():
        counts = re.findall(r"^lineate_cache_(?:hits|misses)_total (\d+)", ask(shop.address, "/metrics").text, re.M)
        return sum(map(int, counts))

    before = found_rows()
    entities = {"user_id": [7] * ITEMS, "item_id": list(range(ITEMS)), "budget": [4.0] * ITEMS}
    now = shop.store.get("ranking", entities)
    assert found_rows() - before == ITEMS + 2
    for features in (now, shop.store.get("ranking", entities, at=now.as_of)):
        values = features.to_dict()
        assert (values["recent__spent_36500d"], values["users__age"]) == ([4.5] * ITEMS, [7] * ITEMS)
        assert values["share"] == [item / 8 for item in range(ITEMS)]
    plain = shop.store.get("pairs", {"user_id": [7] * 2_000, "item_id": [1, 2] * 1_000}).to_dict()
    assert plain == {"users__age": [7] * 2_000, "items__price": [0.5, 1.0] * 1_000}


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"shared": {"user_id": 7, "item_id": 1}}, "send it once"),
        ({"shared": {"user_id": 7, "user": 1}}, "not a key"),
        ({"shared": {"user_id": "7" * 20_000}}, "the shared values take"),
        ({"shared": dict.fromkeys(range(4_096), 1)}, "4097 fields"),
        ({"shared": {"user_id": 7}, "format": "table"}, "`rows` or `columns`"),
    ],
)
def test_a_ranking_request_is_checked_before_it_is_expanded(shop, more, said):
    answer = ask(shop.address, "/v1/lookup/pairs", {"entities": [{"item_id": 1}] * 1_000, **more})
    assert (answer.status, said in answer.json["message"]) == (400, True), answer.text


def test_all_languages_log_the_same_rows_and_an_erasure_finds_them(shop, stub):
    version, items = shop.model("ranker"), [3, ABSENT, 5]
    chosen = {"rows": [2, 1], "request_id": "r-17"}
    lookups = [shop.rank("model:ranker@production", str(user), items, receipt=True) for user in (LARGE, 8)]
    shared = {"user_id": {"integers": [LARGE]}, "budget": {"doubles": [4]}}
    keys = {"entities": {"Item": {"integers": items}}, "shared": shared}
    in_grpc = stub("Lookup", service="model:ranker@production", with_receipt=True, **keys)
    in_python = shop.store.get(
        "model:ranker@production", [{"user_id": LARGE, "Item": one, "budget": 4} for one in items]
    )
    # Neither changes what the model got.
    shop.store.push("users", {"user_id": LARGE, "ts": START + DAY, "age": 1, "city": "later"})
    shop.model("ranker")

    for lookup in lookups:
        shop.post("/v1/predictions", receipt=lookup["receipt"], outputs=[0.5, None], **chosen)
    stub("LogPredictions", receipt=in_grpc.receipt, outputs={"doubles": [0.5, 0], "nulls": [1]}, **chosen)
    log = shop.store.log_predictions(in_python.model)
    log.add(in_python, [0.5, None], **chosen)
    log.close()

    def expected(user):
        same = (version, "shop/ranking@v1", "r-17", user, user, f"c{user}", 4.0)
        return [(*same, 5, [5, 0.5], 0.625, 0.5), (*same, ABSENT, None, None, None)]

    columns = "model service request_id user_id users_age users_city budget item_id items_shape share output".split()
    assert shop.logged("ranker", *columns) == sorted(expected(LARGE) * 3 + expected(8), key=repr)
    times = {in_python.as_of, lineate._times.from_us(in_grpc.as_of_us)}
    times |= {datetime.datetime.fromisoformat(lookup["as_of"]) for lookup in lookups}
    assert {time for (time,) in shop.logged("ranker", "as_of")} == times

    shop.program.json("erase", "--entity", f"user={LARGE}", "--order", "case 7", "--yes")
    assert shop.logged("ranker", *columns) == sorted(expected(8), key=repr)
    late = shop.post("/v1/predictions", receipt=lookups[0]["receipt"], outputs=[1, 2, 3])
    assert (late["rows"], len(shop.logged("ranker", "user_id"))) == (0, 2)


@pytest.mark.parametrize(("users", "state"), [(range(ITEMS), "passed"), ([-1] * ITEMS, "failed")])
def test_a_monitor_judges_what_was_logged_over_json(shop, users, state):
    name = f"watched_{state}"
    shop.model(name, "people")
    shop.store.apply(
        f"project: shop\nmonitors: [{{model: {name}@production, limits: {{users__age: 0.3}}}}]", quiet=True
    )
    entities = [{"user_id": user} for user in users]
    for at in (START + 2 * DAY, START + 3 * DAY):
        past = {"at": at.isoformat(), "mode": "event"}
        lookup = shop.post(f"/v1/lookup/model:{name}@v1", entities=entities, receipt=True, **past)
        shop.post("/v1/predictions", receipt=lookup["receipt"], outputs=[0.5] * ITEMS)
    (result,) = shop.store.check(f"model:{name}@production", at=START + 4 * DAY).results
    assert {one.column: one.state for one in result.findings}["users__age"] == state, result


def test_new_ids_begin_with_their_time(shop):
    log = shop.store.log_predictions(shop.model("timed", "people"))
    entities = [{"user_id": 7}] * 2
    lookup = shop.post("/v1/lookup/model:timed", entities=entities, receipt=True)
    ids = shop.post("/v1/predictions", receipt=lookup["receipt"], outputs=[0.5] * 2)["prediction_ids"]
    ids += log.add(shop.store.get("people", entities), [0.5] * 2)
    log.flush()
    assert len(set(ids)) == 4 and shop.logged("timed", "prediction_id") == sorted((one,) for one in ids)
    for one in map(uuid.UUID, ids):
        time = datetime.datetime.fromtimestamp((one.int >> 80) / 1000, datetime.UTC)
        assert one.version == 7 and abs(datetime.datetime.now(datetime.UTC) - time) < DAY


def test_a_request_takes_effect_once_also_at_the_same_time_and_while_the_log_grows(shop):
    shop.model("retried", "people")
    lookups = [shop.post("/v1/lookup/model:retried", entities=[{"user_id": 7}], receipt=True) for _ in range(2)]
    requests = [{"receipt": lookup["receipt"], "outputs": [0.5]} for lookup in lookups]
    requests.append(requests[0] | {"outputs": ["stays"], "output_type": "string", "request_id": "r"})
    with ThreadPoolExecutor(9) as threads:
        answers = list(threads.map(lambda request: shop.post("/v1/predictions", **request), requests * 3))
    assert sum(not answer["duplicate"] for answer in answers) == 3
    ids = [answer["prediction_ids"] for answer in answers]
    assert ids == ids[:3] * 3 and shop.logged("retried", "prediction_id") == sorted(map(tuple, ids[:3]))

    log = shop.store.log_predictions("retried")
    with losing(shop.address, "Serving.LogPredictionRows") as (address, lost), lineate.connect(address) as store:
        log._writer.table._store = store
        log.add(store.get_batch("people", {"user_id": [1]}), [0.5], ids=["lost"])
    assert lost and shop.logged("retried", "prediction_id").count(("lost",)) == 1


def test_python_logs_once_after_more_lost_answers_than_a_request_has_attempts(shop, monkeypatch):
    name, method = "outage", "Serving.LogPredictionRows"
    log = shop.store.log_predictions(shop.model(name, "people"))
    monkeypatch.setattr(Retry, "_is_used_up", lambda retry, error: True)
    monkeypatch.setattr(lineate.predictions, "_REQUEST_ROWS", 1)
    with losing(shop.address, method, losses=2) as (address, lost), lineate.connect(address) as store:
        log._writer.table._store = store
        log.add(shop.store.get("people", {"user_id": [1, 2]}), [0.5, 0.25], ids=["a", "b"])
        assert log.flush(60)
    assert (len(lost), log.left_out, shop.logged(name, "prediction_id")) == (2, 0, [("a",), ("b",)])


def test_a_name_means_the_version_that_it_meant_at_the_lookup(shop):
    def look_up(**when):
        return shop.post("/v1/lookup/people", entities=[{"user_id": 7}], receipt=True, **when)

    def log_rows(name, *lookups):
        count, times = len(lookups), [datetime.datetime.fromisoformat(lookup["as_of"]) for lookup in lookups]
        own = pa.table({"prediction_id": ["p", "q"][:count], "output": [0.5] * count, "as_of": times})
        values = pa.table({"user_id": [7] * count, "users__age": [7] * count})
        own, values = map(lineate.features._ipc, (own, values))
        request = lineate._wire.LogPredictionRowsRequest(
            model=name, service="people@v1", predictions=own, values=values
        )
        return shop.store._client.change("Serving.LogPredictionRows", request).model

    unregistered = look_up()
    first, before = shop.model("replaced", "people"), look_up()
    second, after = shop.model("replaced", "people"), look_up()
    past = look_up(at=before["as_of"])
    for name in ("replaced@production", "replaced"):
        for lookup, version in [(before, first), (after, second), (past, second), (unregistered, second)]:
            assert (
                shop.post("/v1/predictions", receipt=lookup["receipt"], outputs=[0.5], model=name)["model"] == version
            )
            assert log_rows(name, lookup) == version
        with pytest.raises(lineate.InvalidError, match="name the version that predicted"):
            log_rows(name, before, after)
    assert log_rows(second, before, after) == second

    by_model = shop.post(
        "/v1/lookup/model:replaced@production", entities=[{"user_id": 7}], receipt=True, at=before["as_of"]
    )
    for name, version in [("replaced@production", first), ("replaced", first), (second, second)]:
        assert shop.post("/v1/predictions", receipt=by_model["receipt"], outputs=[0.5], model=name)["model"] == version

    shop.store.remove("model:replaced@production", yes=True)
    assert log_rows("replaced@production", after) == second
    at = {"entities": [{"user_id": 7}], "receipt": True, "at": before["as_of"]}
    by_model = shop.post("/v1/lookup/model:replaced@production", **at)
    shop.model("replaced", "people")
    for name in ("replaced@production", "shop/replaced@production"):
        assert shop.post("/v1/predictions", receipt=by_model["receipt"], outputs=[0.5], model=name)["model"] == first


def test_a_log_keeps_what_its_owner_has_defined(shop):
    shop.model("owned", "people")
    definition = """project: shop
entities: [{name: prediction, keys: [{name: prediction_id, type: string}]}]
views:
  - {name: owned_predictions, entity: prediction, event_time: as_of, ttl: 9d, retention: 9d, owner: ann, fresh: 1d,
     tags: {team: risk}, rules: [{name: share, check: output <= 1, else: reject}],
     features: [{name: output, type: float64, description: A share}, {name: user_id, type: string}%s]}
"""
    shop.store.apply(definition % "", quiet=True)
    past = {"at": START.isoformat(), "mode": "event"}
    lookup = shop.post("/v1/lookup/model:owned", entities=[{"user_id": 9}], receipt=True, **past)
    (notice,) = shop.post("/v1/predictions", receipt=lookup["receipt"], outputs=[0.5])["notices"]
    assert (notice["kind"], notice["column"]) == ("renamed", "user_id_int64")
    as_of = datetime.datetime.fromisoformat(lookup["as_of"])
    assert shop.logged("owned", "user_id_int64", "as_of", "looked_up_at") == [(9, as_of, START)]
    added = {"model": "string", "service": "string", "user_id_int64": "int64", "users_age": "int64"}
    added = "".join(
        f", {{name: {name}, type: {kind}}}" for name, kind in (added | {"looked_up_at": "timestamp"}).items()
    )
    assert {change.kind for change in shop.store.plan(definition % added).changes} == {"unchanged"}
    assert ask(shop.address, "/v1/predictions", {"receipt": lookup["receipt"], "outputs": [2]}).status == 400


def test_what_cannot_be_logged_is_refused_and_defines_nothing(shop, stub):
    shop.model("refusing", "people")
    receipt = shop.post("/v1/lookup/people", entities=[{"user_id": 1}, {"user_id": 2}], receipt=True)["receipt"]
    damaged = bytearray(base64.b64decode(receipt))
    damaged[len(damaged) // 2] ^= 1
    right = {"receipt": receipt, "outputs": [1, 2], "model": "refusing@v1"}
    for wrong, said in [
        ({"model": None}, "named no model"),
        ({"receipt": base64.b64encode(damaged).decode()}, "damaged"),
        ({"receipt": ""}, "missing"),
        ({"outputs": [1]}, "1 outputs for 2 entities"),
        ({"outputs": [1, "much"]}, "much"),
        ({"rows": [0, 2]}, "`rows` has 2"),
        ({"rows": [1, 1]}, "at most once"),
        ({"rows": []}, "leave it out"),
        ({"prediction_ids": ["a"]}, "1 ids"),
        ({"request_id": "r" * 256}, "255"),
        ({"output_type": "number"}, "number"),
        ({"retention": "long"}, "retention"),
    ]:
        answer = ask(shop.address, "/v1/predictions", right | wrong)
        assert (answer.status, said in answer.json["message"]) == (400, True), answer.text
    for outputs, said in [
        ({"doubles": [1], "texts": ["a"]}, "several lists"),
        ({"bools": [1, 0], "nulls": [2]}, "null"),
    ]:
        with pytest.raises(Refused) as refusal:
            stub("LogPredictions", receipt=base64.b64decode(receipt), model="refusing", outputs=outputs)
        assert said in refusal.value.message
    assert not [view for view in shop.store.views() if "refusing" in view]
    assert shop.post("/v1/predictions", **right)["rows"] == 2


def test_python_logs_a_batch_whole(shop):
    name = "whole_scorer"
    version = shop.model(name, "people")
    log = shop.store.log_predictions(f"{name}@production", most_waiting=10, retention="400d")
    users = list(range(25_000))
    batch = shop.store.get_batch(f"model:{name}", pa.table({"user_id": users, "note": ["other"] * len(users)}))
    assert None not in log.add(batch, [user / 2 for user in users])
    log.add(batch, [-1, -2], rows=[24_999, 3], request_id="top")
    past = shop.store.get(f"model:{name}@v1", {"user_id": "4"}, at=START, mode="event")
    log.add(past, -3, request_id="past")
    log.close()
    assert (past.model, log.model, log.left_out) == (version, version, 0)
    expected = [(user, user if user < ITEMS else None, user / 2, None, None) for user in users]
    expected += [(24_999, None, -1.0, "top", None), (3, 3, -2.0, "top", None), (4, 4, -3.0, "past", START)]
    assert shop.logged(name, "user_id", "users_age", "output", "request_id", "looked_up_at") == sorted(
        expected, key=repr
    )
    assert set(shop.logged(name, "service", "as_of")) == {("shop/people@v1", one.as_of) for one in (batch, past)}
    for rows in ([0, 0], [-1, 0], [True, False]):
        with pytest.raises(lineate.InvalidError, match="positions"):
            log.add(batch, [1, 2], rows=rows)


@pytest.mark.long
def test_every_node_follows_a_promotion_at_once_and_checks_the_caller(tmp_path):
    with clustered(tmp_path) as addresses:
        program = Lineate(tmp_path, ("--addr", ",".join(addresses)))
        with lineate.connect(",".join(addresses)) as store:
            prepare(store)
            store.apply("project: other\nentities: [{name: thing, keys: [{name: k, type: int64}]}]", quiet=True)
            versions = [store.register_model("shop/m", datasets=["shop/people_set"]).node for _ in range(2)]
        admin = program.json("access", "grant", "admin", "--role", "operate")["token"]
        grant = ["--token", admin, "access", "grant"]
        reader, writer, stranger = (
            program.json(*grant, role + project, "--role", role, "--project", project)["token"]
            for role, project in [("read", "shop"), ("write", "shop"), ("write", "other")]
        )
        path, body = "/v1/lookup/model:shop/m@production", {"entities": [{"user_id": 7}], "receipt": True}
        for turn in range(6):
            version = versions[turn % 2].removeprefix("model:")
            promotion = {"model": version, "alias": "production"}
            assert ask(addresses[turn % 3], "/lineate.v1.Models/Promote", promotion, writer).status == 200
            answers = [ask(address, path, body, reader).json for address in addresses]
            assert [answer["model"] for answer in answers] == [version] * 3
        request = {"receipt": answers[0]["receipt"], "outputs": [0.5]}
        in_protobuf = {"service": "model:shop/m@production", "entities": {"user_id": {"integers": [7]}}}
        for number, address in enumerate(addresses):
            assert ask(address, path, body, stranger).status == 403
            assert ask(address, "/lineate.v1.Serving/Lookup", in_protobuf, reader).json["model"] == version
            assert [ask(address, "/v1/predictions", request, token).status for token in (reader, stranger)] == [403] * 2
            assert ask(address, "/v1/predictions", request, writer).json["duplicate"] == (number > 0)
