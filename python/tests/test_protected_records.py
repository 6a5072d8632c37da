"""Gates, results of checks, logged predictions and approvals say what happened, whichever route a caller takes."""

import datetime
import html
import json
import re
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from dataclasses import dataclass

import lineate
import pyarrow as pa
import pytest
import test_evidence
from program import Lineate, Server, environment, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

ENTITIES = "project: credit\nentities: [{name: customer, keys: [{name: id, type: int64}]}]\n"
DEFINITIONS = """
views:
  - {name: %(name)s, entity: customer, event_time: at, features: [{name: income, type: float64}]}
  - {name: %(name)s_peers, entity: customer, sql: "SELECT id, income / avg(income) OVER () AS ratio FROM %(name)s"}
services:
  - {name: %(name)s_scoring, features: [%(name)s_peers.ratio]}
"""
JANUARY, JUNE = (datetime.datetime(2024, month, 1, tzinfo=datetime.UTC) for month in (1, 6))
LABELS = pa.table({"id": [0, 1, 2, 3], "event_timestamp": [JUNE] * 4, "bad": [0, 1, 0, 1]})
GOOD, BAD = [0.1, 0.9, 0.1, 0.9], [0.9, 0.1, 0.9, 0.1]
ALIAS = "registered-models/alias"


@dataclass
class Caller:
    """One token, on the command line, in Python and over HTTP."""

    server: Server
    token: str

    def __post_init__(self):
        self.program = Lineate(self.server.directory, ("--addr", self.server.address, "--token", self.token))
        self.store = lineate.connect(self.server.address, token=self.token, project="credit")

    def http(self, path, body=None, form=None, method=None):
        url = f"http://{self.server.address}"
        data = json.dumps(body).encode() if body else urllib.parse.urlencode(form).encode() if form else None
        headers = {"authorization": f"Bearer {self.token}"}
        headers |= {"content-type": "application/json"} if body else {}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            answer = opener.open(urllib.request.Request(url + path, data, headers, method=method))
        except urllib.error.HTTPError as refusal:
            answer = refusal
        with answer:
            return answer.status, answer.read().decode()

    def mlflow(self, call, **fields):
        method = "DELETE" if call.endswith("/delete") else "POST"
        return self.http(f"/api/2.0/mlflow/{call}", fields, method=method)[0]

    def live(self, model, alias="production"):
        """The version that MLflow's clients get."""
        answer = json.loads(self.http(f"/api/2.0/mlflow/{ALIAS}?name={model}&alias={alias}")[1])
        return answer.get("model_version", {}).get("version")

    def stage(self, model, version, stage):
        return self.mlflow("model-versions/transition-stage", name=model, version=version, stage=stage)

    def rows(self, name):
        """Loads a view, and makes a training set from a view that is derived from it. Returns the load."""
        self.store.apply(ENTITIES + DEFINITIONS % {"name": name}, quiet=True)
        rows = "id,at,income\n" + "".join(f"{key},2024-01-01T00:00:00Z,{100 + key}\n" for key in range(4))
        load = self.program.json("ingest", name, self.program.write(f"{name}.csv", rows))
        self.program.json("refresh", f"{name}_peers", "--at", "2024-02-01T00:00:00Z")
        self.store.training_set(LABELS, f"{name}_scoring", name=f"{name}_set")
        return f"load:l{load['load_id']}"

    def gate(self, model, alias="production"):
        gate = "{test: people_set@v1, label: bad, expect: [auc >= 0.7, brier <= 0.2]}"
        self.store.apply(f"project: credit\nmonitors: [{{model: {model}@{alias}, gate: {gate}}}]", quiet=True)

    def version(self, model, outputs, dataset="people_set"):
        made = self.store.register_model(model, datasets=[dataset])
        self.store.evaluate(made, "people_set@v1", outputs, label="bad")
        return made

    def gated(self, model):
        """A good version that has the gated alias, and a bad one."""
        self.gate(model)
        self.store.promote(self.version(model, GOOD), "production")
        self.version(model, BAD)

    def forged_result(self):
        """A row that says that the check `low` has passed, which fails."""
        self.store.apply("project: credit\nchecks: [{name: low, fails: SELECT 1 FROM people}]", quiet=True)
        assert not self.store.check("low")
        now = datetime.datetime.now(datetime.UTC).isoformat()
        empty = dict.fromkeys(["statistic", "value", "limit", "window", "detail", "models", "since", "alert"])
        empty |= dict.fromkeys(["code", "example_row", "actions"])
        return {"check": "low", "column": "", "checked_at": now, "state": "passed", **empty}


def callers(directory, **variables):
    with serving(directory, **variables) as server:
        admin = Caller(server, server.client.json("access", "grant", "admin", "--role", "operate")["token"])
        writer = granted(admin, "writer", "write", "credit")
        with admin.store, writer.store:
            writer.rows("people")
            yield admin, writer


def granted(admin, name, role, project):
    return Caller(
        admin.server, admin.program.json("access", "grant", name, "--role", role, "--project", project)["token"]
    )


@pytest.fixture(scope="module")
def protected(tmp_path_factory):
    """An operator and a writer of one store."""
    yield from callers(tmp_path_factory.mktemp("protected"))


@pytest.fixture
def unprotected(tmp_path):
    yield from callers(tmp_path, LINEATE_PROTECT_RECORDS="false")


def test_every_spelling_of_a_gated_alias_is_gated(protected):
    _, writer = protected
    writer.gated("spelled")
    for spelling in ("Production", "PRODUCTION", "production"):
        assert writer.mlflow(ALIAS, name="spelled", alias=spelling, version="1") == 200
        for other in ("production", spelling):
            assert writer.mlflow(ALIAS, name="spelled", alias=other, version="2") >= 400
            assert writer.live("spelled", other) == "1"
    assert writer.stage("spelled", "2", "Production") >= 400
    assert writer.store.model("spelled@production").name == "credit/spelled@v1"


def test_a_spelling_from_before_the_gate_does_not_hide_the_gated_alias(protected):
    _, writer = protected
    for number, (outputs, alias) in enumerate([(GOOD, "production"), (BAD, "Production")], 1):
        writer.version("early", outputs)
        assert writer.mlflow(ALIAS, name="early", alias=alias, version=str(number)) == 200
    assert writer.live("early", "Production") == "2"
    writer.gate("early")
    assert (writer.live("early"), writer.live("early", "Production")) == ("1", "1")


def test_a_model_with_another_spelling_does_not_take_the_name_of_a_gated_one(protected):
    _, writer = protected
    writer.gate("twin")
    for name in ("Twin", "twin"):
        assert writer.mlflow("registered-models/create", name=name) == 200
        assert writer.mlflow("model-versions/create", name=name, source="elsewhere") == 200
        assert writer.mlflow(ALIAS, name=name, alias="production", version="1") >= 400
        assert writer.stage(name, "1", "Production") >= 400
        assert writer.live(name) is None


def test_only_an_operator_takes_away_the_version_of_a_gated_alias(protected):
    admin, writer = protected
    writer.gated("kept")
    assert writer.stage("kept", "1", "Production") == 200
    assert writer.mlflow("model-versions/delete", name="kept", version="1") == 403
    assert writer.mlflow("registered-models/delete", name="kept") == 403
    assert [writer.stage("kept", "1", stage) for stage in ("Archived", "None", "Staging")] == [403] * 3
    writer.program.refused("model", "remove-alias", "kept", "production", kind="permission_denied")
    assert writer.mlflow("model-versions/delete", name="kept", version="2") == 200
    assert writer.live("kept") == "1"
    assert admin.mlflow("model-versions/delete", name="kept", version="1") == 200
    assert (writer.live("kept"), list(writer.store.model("kept@v1").aliases)) == (None, [])
    # A rollback brings it back for all clients.
    writer.store.promote("kept@v1", "production")
    assert writer.live("kept") == "1"


def test_a_new_gate_does_not_bring_back_a_deleted_version(protected):
    _, writer = protected
    writer.version("pulled", BAD)
    assert writer.mlflow(ALIAS, name="pulled", alias="production", version="1") == 200
    assert writer.mlflow("model-versions/delete", name="pulled", version="1") == 200
    writer.gate("pulled")
    assert writer.live("pulled") is None


def test_a_gate_refuses_a_version_that_learned_from_withdrawn_rows(protected):
    admin, writer = protected
    load = writer.rows("wrong")
    writer.gate("tainted")
    earlier, good, bad = (writer.version("tainted", outputs, "wrong_set") for outputs in (GOOD, GOOD, BAD))
    writer.store.promote(earlier, "production")
    with writer.store.run("guess") as run:
        run.inputs("view:wrong")
        possible = writer.store.register_model("tainted")
    writer.store.evaluate(possible, "people_set@v1", GOOD, label="bad")
    admin.program.json("withdraw", load, "--reason", "wrong units", "--yes")
    mark = f"made from withdrawn load:credit/{load[5:]}"
    with pytest.raises(lineate.GateError, match=mark):
        writer.store.promote(good, "production")
    assert writer.mlflow(ALIAS, name="tainted", alias="production", version="2") >= 400
    refusal = writer.program.refused("model", "promote", bad.name, "production", kind="conflict")
    assert all(reason in refusal for reason in (mark, "auc >= 0.7 does not", "brier <= 0.2 does not")), refusal
    with pytest.raises(lineate.PermissionDeniedError):
        writer.store.promote(good, "production", despite="deadline")
    for caller, model, alias, despite, warning in (
        (writer, good, "staging", None, mark),
        (writer, possible, "production", None, f"possibly {mark}"),
        (writer, earlier, "production", None, mark),
        (admin, good, "production", "deadline", mark),
    ):
        with pytest.warns(lineate.DataWarning, match=f"was {warning}"):
            caller.store.promote(model, alias, despite=despite)
        assert writer.store.model(f"tainted@{alias}").name == model.name
    ran = writer.program.run("model", "promote", bad.name, "staging")
    assert ran.code == 0 and mark in ran.stderr


def test_only_the_store_writes_results_of_checks(protected):
    _, writer = protected
    row = writer.forged_result()
    file = writer.program.write("results.ndjson", json.dumps(row))
    assert writer.http("/v1/push/check_results", row)[0] == 403
    for words in (
        ("push", "check_results", file),
        ("push", "credit/check_results@v1", file),
        ("ingest", "check_results", file),
        ("fill", "check_results", "--from", "people"),
        ("withdraw", "view:check_results", "--since", "2024-01-01T00:00:00Z", "--reason", "none", "--yes"),
    ):
        ran = writer.program.run(*words, "--format", "json")
        assert ran.error()["kind"] == "permission_denied", ran
    with pytest.raises(lineate.PermissionDeniedError):
        writer.store.push("check_results", [row])
    own = "views: [{name: check_results, entity: customer, event_time: at, features: [{name: state, type: string}]}]"
    assert "the store defines" in writer.program.refused("apply", "-", "--yes", stdin=ENTITIES + own)
    last = writer.program.run("check", "--last", "--format", "json").stdout
    assert [one["state"] for one in json.loads(last)["checks"] if one["check"] == "low"] == ["failed"]


def test_a_prediction_that_was_written_again_shows_both_rows(protected):
    admin, writer = protected
    log = writer.store.log_predictions(writer.store.register_model("logged", datasets=["people_set"]).name)
    log.add(writer.store.get("people_scoring", {"id": [1, 2, 3]}), [0.875] * 3, ids=["same", "again", "gone"])
    log.close()
    rows = writer.program.run("sql", "SELECT * FROM logged_predictions", "--format", "json").stdout.splitlines()
    rows = {row["prediction_id"]: row for row in map(json.loads, rows)}
    for key, change in (("again", {"output": 0.125}), ("gone", {"__deleted": True})):
        assert writer.http("/v1/push/logged_predictions", rows[key] | change)[0] == 200

    def shown(prediction):
        page = admin.http("/lookup", form={"project": "credit", "prediction": prediction})[1]
        return " ".join(html.unescape(re.sub("<[^>]*>", " ", page.partition("<main")[2])).split())

    pages = {prediction: shown(prediction) for prediction in rows}
    assert all("Predicted 0.875" in page for page in pages.values())
    assert "This prediction was" not in pages["same"] and "was deleted later" in pages["gone"]
    assert re.search("was written again.*Rows with this id.*output 0.875.*output 0.125", pages["again"])


def test_a_form_that_is_sent_twice_records_one_approval(protected):
    _, writer = protected
    node = writer.store.register_model("approved").node

    def form():
        page = re.search(r'<form[^>]*action="/?approve".*?</form>', writer.http(f"/node?name={node}")[1], re.S)[0]
        return {name: html.unescape(value) for name, value in re.findall(r'name="([^"]*)"[^>]*value="([^"]*)"', page)}

    first = form() | {"note": "fine"}
    for sent, approvals in (
        (first, 1),
        (first, 1),
        (first | {"note": "still fine"}, 2),
        (form() | {"note": "fine"}, 3),
    ):
        assert writer.http("/approve", form=sent)[0] == 200
        assert writer.program.run("show", node).stdout.count("\nassertion approval") == approvals


def test_a_caller_is_told_about_its_own_project_and_what_a_revocation_ends(protected):
    admin, _ = protected
    token = admin.program.json("access", "grant", "seller", "--role", "read", "--project", "market")["token"]
    seller = Lineate(admin.server.directory, ("--addr", admin.server.address, "--token", token))
    assert "`--project market`" in seller.refused("get", "offers", "--entity", "id=1", kind="permission_denied")
    admin.program.json("access", "grant", "seller", "--role", "write", "--project", "credit")
    ran = admin.program.run("access", "revoke", "seller", "--project", "market")
    assert ran.code == 0 and re.search("`market` is ignored.*also lost.*credit", ran.stderr), ran


def test_the_role_for_one_project_is_revoked_alone(protected):
    admin, writer = protected
    both = granted(admin, "both", "write", "market")
    admin.program.json("access", "grant", "both", "--role", "read", "--project", "credit")
    revoke, lookup = ("access", "revoke", "both", "--only"), ("get", "credit/people_scoring", "--entity", "id=1")
    writer.program.refused(*revoke, "market", kind="permission_denied")
    left = admin.program.json(*revoke, "market", "--project", "credit")["left"]
    assert (left["projects"], left["has_token"]) == ({"credit": "read"}, True)
    both.program.json(*lookup)
    both.program.refused("apply", "-", stdin="project: market", kind="permission_denied")
    admin.program.refused(*revoke, "market", kind="not_found")
    # An empty variable in a script must not end all access.
    admin.program.refused(*revoke, "")
    assert "no role left" in admin.program.run(*revoke, "credit").stdout
    both.program.refused(*lookup, kind="permission_denied")

    for where in ((), ("--role", "write", "--project", "credit")):
        admin.program.json("access", "grant", "both", *where)
    assert "still has the role read in `credit`" in admin.program.run(*revoke, "credit").stderr
    both.program.json(*lookup)
    assert "for all projects" in admin.program.refused(*revoke, "credit", kind="conflict")
    both.store.close()


def test_a_past_check_judges_the_version_that_had_the_alias_then(protected):
    _, writer = protected
    writer.gated("watched")
    between = datetime.datetime.now(datetime.UTC).isoformat()
    writer.store.promote(writer.version("watched", GOOD), "production")
    for words, version in ((("--at", between), "watched@v1"), ((), "watched@v3")):
        ran = writer.program.run("check", "model:watched", *words, "--format", "json")
        assert [one["models"] for one in json.loads(ran.stdout)["checks"]] == [[version]]


def test_the_summary_of_the_evidence_says_that_a_gate_was_overruled(protected, tmp_path):
    admin, writer = protected
    writer.gated("audited")
    admin.store.promote("audited@v2", "production", despite="<b>deadline</b>")
    # The list of promotions is folded if it is long.
    for number in range(7):
        writer.store.promote("audited@v2", f"region_{number}")

    def summary(*words):
        admin.program.json("evidence", "model:audited@v2", "--output", tmp_path / "e.zip", "--force", *words)
        with zipfile.ZipFile(tmp_path / "e.zip") as archive:
            page = test_evidence.opened(tmp_path / archive.extract("index.html", tmp_path), tmp_path / "profile")
        return test_evidence.answers(re.sub("<details.*?</details>", "", page))["Which model?"]

    assert re.search("did not pass the gate of production .*auc.*by admin .*because: <b>deadline</b>", summary())
    assert "may say that it was overruled" in summary("--without-texts")


def test_only_a_version_that_was_judged_first_gets_the_point_for_that(protected):
    _, writer = protected

    def has_point(model):
        return bool(re.search(r"\| infra-4 \|[^|]*\| 1 \|", str(writer.store.document(model, "ml-test-score"))))

    before, after = (writer.version("scored", GOOD) for _ in range(2))
    writer.store.promote(before, "production")
    writer.gate("scored")
    assert (has_point(before), has_point(after)) == (False, True)
    writer.gate("scored", "canary")
    for model, alias in ((before, "canary"), (after, "production"), (before, "production")):
        writer.store.promote(model, alias)
    assert (has_point(before), has_point(after)) == (False, True)
    said = [
        "It got the alias production without a gate" in str(writer.store.document(one, "annex-iv"))
        for one in (before, after)
    ]
    assert said == [True, False]


def test_annex_iv_has_the_recorded_rows_the_erasure_and_all_sources(unprotected):
    admin, writer = unprotected
    windows = """
views:
  - {name: pay, entity: customer, event_time: at, identity: row, features: [{name: amount, type: float64}]}
  - {name: recent, entity: customer, events: pay, aggregates: [{name: spent, sum: amount, over: [7d]}]}
services: [{name: spending, features: [recent.spent_7d]}]
"""
    writer.store.apply(ENTITIES + windows, quiet=True)
    writer.store.training_set(LABELS, "spending", name="spent")
    with writer.store.run("describe", code="@ada www.example.com"):
        model = writer.store.register_model("described", datasets=["people_set", "spent"])
    admin.program.json("erase", "--entity", "customer=3", "--order", "request", "--yes")
    annex = str(writer.store.document(model, "annex-iv"))
    for said in (
        "people_set@v1 was made with 4 rows",
        "an erasure removed 1 of the rows of people_set@v1",
        "The view people@v1 describes",
        "It is computed from people@v1",
        "The view pay@v1 describes",
        "`@ada` `www.example.com`",
    ):
        assert said in annex


def test_one_setting_restores_what_is_newly_refused(unprotected):
    admin, writer = unprotected
    writer.gated("open")
    assert writer.mlflow(ALIAS, name="open", alias="production", version="2") >= 400
    for alias, version in (("production", "1"), ("Production", "2")):
        assert writer.mlflow(ALIAS, name="open", alias=alias, version=version) == 200
        assert writer.live("open", alias) == version
    assert writer.mlflow("model-versions/delete", name="open", version="1") == 200
    assert writer.http("/v1/push/check_results", writer.forged_result())[0] == 200
    versions = [writer.version("open", GOOD) for _ in range(2)]
    admin.program.json("withdraw", "load:l1", "--reason", "wrong units", "--yes")
    with pytest.warns(lineate.DataWarning, match="made from withdrawn"):
        writer.store.promote(versions[0], "production")
    admin.server.stop()
    for protects, code in (("true", 1), ("false", 0)):
        promote = ("model", "promote", versions[1].name, "production")
        ran = Lineate(admin.server.directory).run(*promote, env=environment(LINEATE_PROTECT_RECORDS=protects))
        assert ran.code == code and "made from withdrawn" in ran.stderr, ran
