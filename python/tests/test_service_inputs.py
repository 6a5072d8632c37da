"""Stored lists as keys, hidden features, and expressions over the time, the keys and other expressions.

test_ranking_features.py compares lists from aggregates with the oracle. The tests here share a server, and each changes
only the rows of its own user and movies.
"""

import datetime
import json
import re
from unittest import mock

import lineate
import pyarrow as pa
import pytest
import redis
import shop
from program import module_of, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
AT = START + datetime.timedelta(days=4)
VIEWS = """
project: cinema
entities:
  - {name: user, keys: [{name: u, type: int64}]}
  - {name: movie, keys: [{name: m, type: int64}]}
  - {name: pair, keys: [{name: m, type: int64}, {name: u, type: int64}]}
views:
  - name: users
    entity: user
    event_time: at
    features: [{name: seen, type: "list<int64>"}, {name: paid, type: int64}, {name: names, type: "list<string>"}]
  - name: movies
    entity: movie
    event_time: at
    features: [{name: title, type: string}, {name: year, type: int32}, {name: emb, type: "list<float64>"}]
  - {name: rated, entity: pair, event_time: at, features: [{name: stars, type: int64}]}
"""
SERVICES = """
services:
  - name: taste
    features:
      - {view: users, features: [seen, paid], hidden: true}
      - {view: movies, as: each, keys: {m: users.seen}, features: [title]}
      - {view: movies, as: mean, keys: {m: users.seen}, features: [emb], pool: avg}
      - {view: movies, as: mean, keys: {m: users.seen}, features: [year], pool: avg, hidden: true}
      - {view: rated, keys: {m: users.seen}}
    on_demand:
      - {name: year_now, expression: "CAST(extract(year FROM as_of()) AS BIGINT)", hidden: true}
      - {name: age, expression: year_now - mean__year}
      - {name: score, expression: users__paid + u}
  - name: listed
    features: [users.seen, {view: movies, keys: {m: users.seen}, features: [title]}]
"""
SEEN = {1: [1, 9, 2, None, 1], 2: [], 3: [1, 3], 5: [5], 6: [1, 6], 7: list(range(10_001))}
EMBEDDINGS = {1: [1.0, 2.0], 2: [4.0, 8.0], 3: [1.0], 5: [0.0, 0.0], 6: [3.0, 4.0]}
# Of the users 1 to 4. The embeddings of user 3 have different lengths, and user 4 has no row.
EXPECTED = {
    "each__title": [["t1", None, "t2", None, "t1"], [], ["t1", "t3"], None],
    "mean__emb": [[2.0, 4.0], None, None, None],
    "rated__stars": [[None, None, 5, None, None], [], [None, None], None],
    "age": [20.0, None, 18.0, None],
    "score": [101, 102, 103, None],
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("inputs"), LINEATE_RESP="127.0.0.1:0") as server:
        server.client.json("apply", "-", stdin=VIEWS + SERVICES)
        push(server, "users", *({"u": u, "seen": seen, "paid": 100, "names": None} for u, seen in SEEN.items()))
        movies = ({"m": m, "title": f"t{m}", "year": 2000 + 3 * m, "emb": emb} for m, emb in EMBEDDINGS.items())
        push(server, "movies", *movies)
        push(server, "rated", {"m": 2, "u": 1, "stars": 5})
        yield server


@pytest.fixture(scope="module")
def store(server):
    with lineate.connect(server.address) as store:
        yield store


def push(server, view, *rows):
    lines = "".join(json.dumps(row | {"at": START.isoformat()}) + "\n" for row in rows)
    server.client.json("push", view, stdin=lines)


def labels(*users):
    return pa.table({"u": users, "event_timestamp": [AT] * len(users)})


def test_lookups_training_sets_and_certificates_agree(server, store, capsys):
    users = pa.table({"u": [1, 2, 3, 4]})
    assert store.get("taste", users, at=AT).to_arrow().to_pydict() == EXPECTED
    assert store.get_batch("taste", users, at=AT).to_arrow().drop_columns("u").to_pydict() == EXPECTED
    made = store.training_set(labels(1, 2, 3, 4), "taste", name="agree")
    assert made.to_arrow().drop_columns(["u", "event_timestamp"]).to_pydict() == EXPECTED
    assert made.verify().verified

    # The list of a repeated key is looked up once.
    now = store.get("taste", [{"u": 1}] * 3)
    first = {name: values[0] for name, values in EXPECTED.items()}
    assert now.to_arrow().to_pylist() == [first | {"age": now.as_of.year - 2004.0}] * 3
    host, port = server.resp.rsplit(":", 1)
    with redis.Redis(host, int(port)) as client:
        assert client.hgetall("taste:1").keys() == {name.encode() for name in EXPECTED}
        assert client.hmget("taste:4", ["each__title", "@status"]) == [None, b"absent"]

    directory = server.directory / "agree"
    server.client.json("dataset", "certify", "agree", "--output", directory)
    leaks = module_of(directory / "leaks.py")
    evidence = leaks.Evidence((directory / "evidence.cbor").read_bytes())
    assert leaks.check(evidence) == 0
    assert "of its hidden input users__paid, no value is from after" in capsys.readouterr().out
    # The stored results do not follow from another hidden input.
    _, expressions = evidence.form(evidence.dataset[3])[4]
    expressions[0][1] += " + 1"
    (directory / "corrected.txt").unlink(missing_ok=True)
    assert leaks.check(evidence) == 1
    assert "age: 2 values are not the result of" in capsys.readouterr().out


UNCERTIFIED = """
project: cinema
services:
  - name: partly
    features: [{view: users, features: [paid], hidden: true}]
    request: [{name: since, type: timestamp}, {name: doc, type: string}]
    on_demand:
      - {name: product, expression: users__paid * 9223372036854775807, hidden: true}
      - {name: overflow, expression: product}
      - {name: midnights, expression: "date_diff('day', since, as_of())"}
      - {name: field, expression: "doc ->> 'a'"}
      - {name: days, expression: "floor(extract(epoch FROM as_of() - since) / 86400)"}
      - {name: more, expression: users__paid + 1}
"""


def test_certify_and_its_script_name_only_the_overflow(server, store, capsys):
    store.apply(UNCERTIFIED, quiet=True)
    spine = pa.table({"u": [1], "event_timestamp": [AT], "since": [START], "doc": ['{"a": "b"}']})
    (row,) = store.training_set(spine, "partly", name="partly").to_arrow().to_pylist()
    assert [row[name] for name in ("overflow", "midnights", "field", "days", "more")] == [None, 4, "b", 4, 101]

    directory, named = server.directory / "partly", ["overflow"]
    run = server.client.run("dataset", "certify", "partly", "--output", directory, "--format", "json")
    assert (run.code, json.loads(run.stdout)["not_recomputed_columns"]) == (1, named)
    with mock.patch("sys.argv", ["leaks.py"]):
        assert module_of(directory / "leaks.py").main() == 2
    printed = capsys.readouterr()
    assert re.findall(r"(\w+): not recomputed", printed.out) == named
    assert "all other columns are right" in printed.err


def test_recall_names_the_columns_that_a_hidden_feature_changes(server, store):
    made = store.training_set(labels(2, 5), "taste", name="recalled")
    late = server.client.write("late.csv", "u,at,seen,paid,names\n5,2024-01-02T00:00:00Z,[5],7,\n")
    server.client.json("ingest", "users", late)
    found = server.client.json("recall", "load:l1")
    (changed,) = found["datasets"]
    assert "recalled" in changed["dataset"] and made.verify().verified
    assert (changed["changed"], changed["columns"]) == (1, [{"name": "score", "changed": 1}])


def test_an_erased_key_in_a_list_takes_values_and_logged_predictions(server, store):
    store.training_set(labels(1, 6), "taste", name="erased")
    store.register_model("ranker", {"weights": b"1"})
    log = store.log_predictions("ranker")
    log.add(store.get("listed", [{"u": 1}, {"u": 6}]), [0.1, 0.6], ids=["1", "6"])
    log.add(store.get("taste", {"u": 2}), 0.2, ids=["2"])
    assert log.flush(60) and log.left_out == 0

    left = server.client.json("erase", "--entity", "movie=6", "--order", "case 1", "--yes")["left"]
    # The log has no list of `taste`, which hides it.
    assert sum("logged predictions in cinema/ranker_predictions may keep values" in one for one in left) == 1
    for place in ("cinema/rated has the key columns of movie", "cinema/users has keys of movie in its column seen"):
        assert sum(place in one for one in left) == 1, place
    kept, cleared = store.sql("SELECT * FROM erased__dataset ORDER BY u").to_arrow().to_pylist()
    assert {name: kept[name] for name in EXPECTED} == {name: values[0] for name, values in EXPECTED.items()}
    assert [cleared[name] for name in ("each__title", "mean__emb", "age", "score")] == [None, None, None, 106]
    logged = store.sql("SELECT * FROM ranker_predictions ORDER BY prediction_id").to_arrow()
    assert logged["prediction_id"].to_pylist() == ["1", "2"]
    assert not {"users_paid", "mean_year", "year_now"} & set(logged.column_names)
    page = shop.ask(server.address, "/verify", b"name=dataset:erased").text
    assert "Partly verified" in page and "1 training set could not be compared" in page


VISITS = """
project: cinema
entities: [{name: hall, keys: [{name: h, type: int64}]}]
views:
  - name: visits
    entity: user
    event_time: at
    identity: []
    features: [{name: m, type: int64}, {name: h, type: int64}]
  - {name: past, entity: user, events: visits, aggregates: [{name: seen, last_k: m, k: 3, over: [30d]}]}
  - {name: busy, entity: hall, events: visits, aggregates: [{name: seen, last_k: m, k: 1, over: [30d]}]}
services:
  - name: shown
    features: [past.seen_30d, {view: movies, keys: {m: past.seen_30d}, features: [title]}]
  - name: unshown
    features: [{view: past, hidden: true}, {view: movies, keys: {m: past.seen_30d}, features: [title]}]
"""


def test_a_key_whose_event_was_erased_earlier_is_found_or_its_training_set_is_named(server, store):
    store.apply(VISITS, quiet=True)
    push(server, "movies", {"m": 8, "title": "t8", "year": 2008, "emb": None})
    push(server, "visits", {"u": 8, "m": 8, "h": 1})
    for name in ("shown", "unshown"):
        assert store.training_set(labels(8), name, name=name).to_arrow()["movies__title"].to_pylist() == [["t8"]]

    def named(*words):
        return re.findall(r"cinema/(\w+)@v1", " ".join(server.client.json("erase", "--entity", *words)["left"]))

    assert "unshown" not in named("movie=8", "--plan")
    of_movie, of_user = (server.client.run("erase", "--entity", key, "--plan").stdout for key in ("movie=8", "user=8"))
    assert "cinema/visits has keys of movie in its column m" in of_movie and "has keys of" not in of_user
    named("hall=1", "--order", "case 2", "--yes")
    assert {"shown", "unshown"} & set(named("movie=8", "--order", "case 3", "--yes")) == {"unshown"}
    (row,) = store.sql("SELECT * FROM shown__dataset").to_arrow().to_pylist()
    assert (row["past__seen_30d"], row["movies__title"]) == (None, None)


def test_a_failure_of_an_expression_that_others_use_counts_once(store):
    part = "{name: part, expression: CAST(6 AS BIGINT) / (u - 1), hidden: true}"
    fields = f"on_demand: [{part}, {{name: a, expression: part}}, {{name: b, expression: a + part}}]"
    store.apply(f"project: cinema\nservices: [{{name: parts, features: [users.paid], {fields}}}]", quiet=True)
    with pytest.warns(lineate.DataWarning, match="`part`, an on-demand feature, failed once"):
        made = store.training_set(labels(1, 2), "parts", name="parts")
    assert made.to_arrow()["b"].to_pylist() == [None, 12]


def test_too_long_a_list_is_refused(store):
    for ask in (lambda: store.get("taste", {"u": 7}), lambda: store.training_set(labels(7), "taste", name="long")):
        with pytest.raises(lineate.InvalidError, match="10001 elements, but the limit is 10000"):
            ask()


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ("features: [{view: users, hidden: true}]", "must return at least one"),
        ("features: [{view: movies, pool: avg}]", "none of its keys comes from a list"),
        ("features: [{view: movies, pool: sum}]", "write `pool: avg`"),
        ("features: [users.seen, {view: movies, keys: {m: users.seen}, pool: avg}]", "`movies.title` has type string"),
        ("features: [users.seen, {view: movies, keys: {m: users.names}}]", "each element of `users.names` has string"),
        ("features: [users.seen, {view: rated, keys: {m: users.seen, u: users.seen}}]", "and only one may"),
        ("features: [users.paid], on_demand: [{name: a, expression: u, hidden: true}]", "no later one uses it"),
        ("features: [users.paid], on_demand: [{name: a, expression: b}, {name: b, expression: u}]", "define it before"),
    ],
)
def test_invalid_services_are_refused_with_the_way_out(store, fields, why):
    with pytest.raises(lineate.InvalidError, match=re.escape(why)):
        store.apply(f"project: cinema\nservices: [{{name: bad, {fields}}}]\n", quiet=True)


def test_a_query_has_no_time_of_a_label(server):
    assert "only the on-demand features of a service" in server.client.refused("sql", "SELECT as_of()")
