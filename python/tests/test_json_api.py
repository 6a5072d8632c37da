"""The JSON API, with plain HTTP, and with tools that know only `/openapi.json`."""

import json
import subprocess
import sys
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from openapi_spec_validator import validate
from program import DEADLINE_S, Lineate, clustered, environment, serving
from shop import ask

DEFINITIONS = """\
project: shop
entities: [{name: customer, keys: [{name: customer_id, type: int64}]}]
views:
  - {name: sales, entity: customer, event_time: date, identity: row, features: [{name: amount, type: float64}]}
  - {name: recent, entity: customer, events: sales, aggregates: [{name: bought, count: "*", over: [36500d]}]}
  - {name: rate, event_time: date, features: [{name: euro, type: float64}]}
services:
  - {name: sales_model, features: [sales.amount]}
  - {name: counts, features: ["recent.*"]}
  - {name: rates, features: [rate.euro]}
  - name: priced
    features: [sales.amount]
    request: [{name: price, type: float64}]
    on_demand: [{name: share, expression: price / sales__amount}]
"""


def sale(customer, amount=1.0, date="2024-01-01T00:00:00Z"):
    return {"customer_id": customer, "date": date, "amount": amount}


def bought(address, customer, token=None):
    answer = ask(address, "/v1/lookup/counts", {"entities": [{"customer_id": customer}]}, token).json
    return answer["entities"][0]["features"]["recent__bought_36500d"]["value"]


def training_set(client):
    client.write("labels.csv", "customer_id,event_timestamp\n1,2024-02-01T00:00:00Z\n")
    client.json("dataset", "create", "labelled", "--spine", "labels.csv", "--service", "sales_model")
    return "labelled"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("json")) as served:
        served.client.json("apply", "-", stdin=DEFINITIONS)
        yield served


@pytest.mark.parametrize("indent", [None, 2])
def test_nan_and_infinities_are_read_in_any_layout_of_rows(server, indent):
    keys = [700 + 10 * (indent or 0) + number for number in range(4)]
    rows = [sale(key, float(amount)) for key, amount in zip(keys, ["nan", "inf", "-inf", "nan"], strict=True)]
    for body in (rows[:3], rows[3]):
        assert ask(server.address, "/v1/push/sales", json.dumps(body, indent=indent).encode()).status == 200
    answer = ask(server.address, "/v1/lookup/sales_model", {"entities": [{"customer_id": key} for key in keys]}).json
    values = [entity["features"]["sales__amount"]["value"] for entity in answer["entities"]]
    assert values == ["NaN", "Infinity", "-Infinity", "NaN"]
    refused = ask(server.address, "/v1/push/sales", [sale("NaN Infinity")])
    assert (refused.status, "NaN Infinity" in refused.json["message"]) == (400, True)


def test_a_limit_that_a_repetition_would_exceed_too_is_not_503(server):
    statement = "SELECT repeat(repeat('x', 1000), 9000 + value) FROM range(1)"
    answer = ask(server.address, "/v1/sql", {"statement": statement})
    assert (answer.status, answer.json["kind"]) == (422, "resource_exhausted")


def test_every_object_of_the_document_can_have_fields(server):
    """Generators of TypeScript allow no field in an object that names none."""

    def closed(part):
        if isinstance(part, dict) and part.get("type") == "object":
            yield from [] if {"properties", "additionalProperties"} & set(part) else [part]
        for inner in part.values() if isinstance(part, dict) else part if isinstance(part, list) else []:
            yield from closed(inner)

    assert list(closed(ask(server.address, "/openapi.json").json)) == []


def test_lookup_has_the_values_of_the_command_with_all_their_digits(server):
    key, amount = 2**63 - 1, 0.9452706955539223
    assert ask(server.address, "/v1/push/shop/sales@v1", [sale(key, amount), sale(1, None)]).json["rows"] == 2
    entities = [{"customer_id": key}, {"customer_id": "1"}, {"customer_id": key - 1}, {"customer_id": None}]
    answer = ask(server.address, "/v1/lookup/sales_model", {"entities": entities}).json
    assert [entity["keys"] for entity in answer["entities"]] == entities
    found = [entity["features"]["sales__amount"] for entity in answer["entities"]]
    assert [one["status"] for one in found] == ["present", "null", "absent", "absent"] and found[0]["value"] == amount
    command = server.client.json("get", "sales_model", "--entity", f"customer_id={key}")
    assert command["entities"][0]["features"] == answer["entities"][0]["features"]

    ask(server.address, "/v1/push/sales", sale(key, 4.0, "2024-01-02T00:00:00Z"))
    then = ask(server.address, "/v1/lookup/sales_model", {"entities": entities, "at": answer["as_of"]}).json
    assert (then["entities"], then["mode"]) == (answer["entities"], "served")
    dated = ask(server.address, "/v1/lookup/rates", {"entities": [{}], "at": "2024-01-02"}).json
    assert dated["at"] == "2024-01-02T00:00:00.000000Z"
    priced = ask(server.address, "/v1/lookup/priced", {"entities": [{"customer_id": key, "price": 1}]}).json
    assert priced["entities"][0]["features"]["share"] == {"value": 0.25, "status": "present", "event_time": None}
    ask(server.address, "/v1/push/rate", {"date": "2024-01-01T00:00:00Z", "euro": 1.1})
    keyless = ask(server.address, "/v1/lookup/rates", {"entities": [{}], "max_staleness": "5s"}).json
    assert keyless["entities"][0]["features"]["rate__euro"]["value"] == 1.1


def test_push_takes_lines_a_list_or_one_object_and_all_of_its_rows_or_none(server):
    row = sale(2)
    for body in [f"{json.dumps(row)}\r\n{json.dumps(row)}", json.dumps([row], indent=1), json.dumps(row, indent=1)]:
        assert ask(server.address, "/v1/push/sales", body.encode("utf-8-sig")).status == 200
    refused = ask(server.address, "/v1/push/sales", [row, sale(2, "much")])
    assert refused.status == 400 and "much" in refused.json["message"]
    assert ask(server.address, "/v1/push/sales?strict=true", row | {"other": 1}).status == 400
    assert bought(server.address, 2) == 4
    [notice] = ask(server.address, "/v1/push/sales", row | {"other": 1}).json["notices"]
    assert (notice["kind"], notice["column"]) == ("ignored", "other")
    del row["amount"]
    assert [ask(server.address, f"/v1/push/sales{query}", row).status for query in ("", "?allow_absent=true")] == [
        400,
        200,
    ]


def test_push_with_a_key_takes_effect_once_also_at_the_same_time_and_after_a_crash(tmp_path):
    def push(address, rows, key="4711", view="sales"):
        return ask(address, f"/v1/push/{view}", rows, idempotency_key=key)

    with serving(tmp_path) as first:
        first.client.json("apply", "-", stdin=DEFINITIONS)
        assert push(first.address, [sale(3, "wrong")]).status == 400
        with ThreadPoolExecutor(8) as threads:
            answers = list(threads.map(lambda _: push(first.address, [sale(3)]).json, range(8)))
        assert sorted(answer["duplicate"] for answer in answers) == [False] + [True] * 7
        first.kill()
    with serving(tmp_path) as second:
        again = push(second.address, [sale(3)], view="shop/sales").json
        assert again["duplicate"] and {answer["commit_time"] for answer in answers} == {again["commit_time"]}
        other = push(second.address, [sale(3, 2.0)])
        assert other.status == 409 and "other rows" in other.json["message"]
        assert bought(second.address, 3) == 1
        assert not push(second.address, [sale(3)], "4712").json["duplicate"] and bought(second.address, 3) == 2
        assert not push(second.address, [sale(3)], view="sales@v1").json["duplicate"]


def test_sql_binds_parameters_as_values(server):
    def result(statement, *parameters):
        return ask(server.address, "/v1/sql", {"statement": statement, "parameters": parameters}).json

    text = "'; DROP TABLE sales --"
    assert result("SELECT ? AS t, ? AS n, ? AS f, ? AS b", text, 2**63 - 1, 0.1, True) == {
        "columns": ["t", "n", "f", "b"],
        "rows": [{"t": text, "n": 2**63 - 1, "f": 0.1, "b": True}],
    }
    assert result("SELECT amount FROM sales WHERE customer_id = ?", -5) == {"columns": ["amount"], "rows": []}
    assert "64 bits" in result("SELECT ?", 2**64)["message"]
    assert "two columns" in result("SELECT a.amount, b.amount FROM sales a, sales b")["message"]


def test_methods_without_streams_take_json(server):
    listed = ask(server.address, "/lineate.v1.Catalog/List", b"").json
    assert listed["default_project"] == "shop" and "sales" in [
        one.get("view", {}).get("name") for one in listed["definitions"]
    ]
    sent = {"name": "churn", "datasets": [training_set(server.client)], "metrics": {"auc": "0.7"}}
    model = ask(server.address, "/lineate.v1.Models/Register", sent).json
    assert (model["version"], model["aliases"]) == (1, []) and model["commit_time_us"].isdigit()
    assert server.client.json("model", "list")["models"][0]["record"] == model["record"]


@pytest.mark.parametrize(
    ("path", "body", "status", "said"),
    [
        ("/v1/lookup/sales_modle", {"entities": [{}]}, 404, "did you mean `sales_model`"),
        ("/v1/lookup/sales_model", {"entities": [{"customer": 1}]}, 400, "customer_id"),
        ("/v1/lookup/sales_model", {"entities": [{"customer_id": 1.5}]}, 400, "1.5"),
        ("/v1/lookup/sales_model", {"entities": [{"customer_id": 1}, {}]}, 400, "entity 2"),
        ("/v1/lookup/sales_model", {"entities": [{"customer_id": 1}], "as_of": 1}, 400, "unknown field `as_of`"),
        ("/v1/lookup/sales_model", b"{", 400, '{"entities"'),
        ("/v1/lookup/sales_model", None, 405, "POST"),
        ("/v1/lookup/sales_model", {"entities": [dict.fromkeys(range(5000), 1)]}, 400, "5000 fields"),
        ("/v1/push/sales", [sale(1)] * 65_537, 400, "split it"),
        ("/v1/push/sales", b" ", 400, "no rows"),
        ("/v1/push/recent", sale(1), 400, "aggregates"),
        ("/v1/push/sales?stict=true", sale(1), 400, "stict"),
        ("/v1/sql", {"statement": "SELECT 1 / 0"}, 400, "zero"),
        ("/v1/nothing", {}, 404, "/openapi.json"),
        ("/lineate.v1.Catalog/List", {"projekt": "x"}, 400, "projekt"),
        ("/lineate.v1.Catalog/List", None, 405, "POST"),
        ("/lineate.v1.Catalog/Describe", {"node": "view:sale"}, 404, "did you mean"),
        ("/lineate.v1.Lineage/Verify", {}, 400, "stream"),
        ("/lineate.peer.v1.Peer/Send", {}, 404, None),
    ],
)
def test_every_refusal_is_json_that_says_what_to_do(server, path, body, status, said):
    answer = ask(server.address, path, body)
    assert answer.status == status, answer
    assert said is None or said in answer.json["message"], answer


@pytest.mark.long
def test_any_node_of_a_cluster_answers_with_the_role_of_the_caller(tmp_path):
    with clustered(tmp_path) as addresses:
        cluster = Lineate(tmp_path, ("--addr", ",".join(addresses)))
        cluster.json("apply", "-", stdin=DEFINITIONS)
        cluster.json("model", "register", "churn", "--dataset", training_set(cluster))
        admin = cluster.json("access", "grant", "admin", "--role", "operate")["token"]
        reader = cluster.json("--token", admin, "access", "grant", "ann", "--role", "read")["token"]
        for number, address in enumerate(addresses):
            assert ask(address, "/v1/push/sales", [sale(7)], admin, idempotency_key="k").json["duplicate"] == (
                number > 0
            )
            assert bought(address, 7, reader) == 1
            assert ask(address, "/v1/sql", {"statement": "SELECT count(*) AS n FROM sales"}, reader).json["rows"] == [
                {"n": 1}
            ]
            promote = {"model": "churn@v1", "alias": f"json_{number}"}
            for path, body in [("/lineate.v1.Models/Promote", promote), ("/v1/push/sales", [sale(7)])]:
                kinds = [ask(address, path, body, token).json["kind"] for token in (None, reader)]
                assert kinds == ["unauthenticated", "permission_denied"]
            assert ask(address, "/lineate.v1.Models/Promote", promote, admin).json["alias"] == promote["alias"]
            form = urllib.parse.urlencode({"name": "model:churn@v1", "alias": f"form_{number}"}).encode()
            assert ask(address, "/promote", form, admin, origin="http://site.test").status == 403
            changed = ask(address, "/promote", form, admin, origin=f"http://{address}")
            assert changed.status == 303, changed
            assert f"form_{number}" in ask(address, "/" + changed.headers["location"], token=reader).text
        assert ask(addresses[0], "/operations", token=reader).text.count("follower") == 2


@pytest.mark.long
def test_tools_that_only_know_the_document_accept_the_api(tmp_path):
    with serving(tmp_path) as served:
        served.client.json("apply", "-", stdin=DEFINITIONS)
        token = served.client.json("access", "grant", "admin", "--role", "operate")["token"]
        validate(ask(served.address, "/openapi.json", token=token).json)
        # Valid requests name things that do not exist, and protobuf takes more spellings than the document names.
        skipped = "positive_data_acceptance,negative_data_rejection"
        words = ["run", f"http://{served.address}/openapi.json", "--header", f"authorization: Bearer {token}"]
        # Most random names would end at "not found".
        names = '[parameters]\n"path.service" = "priced"\n"path.view" = "sales"\n'
        served.client.write("schemathesis.toml", names)
        words += ["--checks", "all", "--exclude-checks", skipped, "--phases", "examples,fuzzing", "--max-examples", "4"]
        words += ["--generation-deterministic", "--suppress-health-check", "all", "--request-timeout", str(DEADLINE_S)]
        tool = [sys.executable, "-c", "from schemathesis.cli import schemathesis; schemathesis()"]
        options = {"cwd": tmp_path, "env": environment(no_proxy="*"), "capture_output": True, "text": True}
        ended = subprocess.run([*tool, *words], timeout=5 * DEADLINE_S, check=False, **options)
        assert ended.returncode == 0, ended.stdout[-8000:] + ended.stderr
