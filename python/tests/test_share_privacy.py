"""No route shows the consumer of a share the name or a value of another feature, in an answer or in an error."""

import fnmatch
import io
import json
import re
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import adbc_driver_flightsql.dbapi as adbc
import grpc
import lineate
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import redis
from google.protobuf import any_pb2, descriptor_pool, json_format, message_factory
from lineate import _parts, _pieces, _wire
from program import ROOT, Server, serving
from pyarrow import flight
from two_teams import CONSUMER, KEYS, LABELS, PRIVATE, Teams, ingest, two_teams

pytestmark = [pytest.mark.filterwarnings("ignore::lineate.DataWarning"), pytest.mark.long]

# An error must not suggest the name that this one is close to.
TYPO = "zqprivat_note"
NOTE = f"{PRIVATE}_note"
TARGETS = [f"{view}.{name}" for view in ("crm/profile", "profile") for name in (NOTE, TYPO)]
LOG = "view:fraud/risk_predictions"
OWN = ["service:fraud/risk", "dataset:fraud/risk_set", "model:fraud/risk", LOG]
FOREIGN = ["view:crm/profile", "view:crm/contact", "view:crm/calls", "load:crm/l1"]
NODES = [{"node": node} for node in OWN + FOREIGN]
NAMES = [{"name": node} for node in OWN + FOREIGN]
PROJECTS = [{"project": project} for project in ("", "fraud", "crm")]
PREDICTION = [{"project": "fraud", "prediction_id": "risk101"}]
PEOPLE = [{"entities": [{"entity": f"{project}/customer", "values": ["101"]}]} for project in ("fraud", "crm")]
PAIRS = [{"left": "model:fraud/risk", "right": "model:fraud/borrowed"}]
SELECTIONS = ["crm/profile.*", f"crm/profile.{TYPO}", "crm/calls.*", f"{{view: crm/profile, exclude: [{TYPO}]}}"]
SELECTIONS += [f"crm/profile.tenure, {{view: profile, as: own, keys: {{id: profile.{TYPO}}}}}"]
FILES = [f"project: fraud\nservices: [{{name: tried, features: [{one}]}}]" for one in SELECTIONS]
JOIN = "SELECT * FROM training_set((SELECT 101 AS id, now() AS event_timestamp), 'fraud.risk')"
STATEMENTS = [JOIN, f"EXPLAIN ANALYZE {JOIN}", "SELECT * FROM crm.profile", f"SELECT {TYPO} FROM crm.profile__history"]
STATEMENTS += ["SELECT * FROM information_schema.columns"]
SHARE = ("access", "share", "crm/profile", "--with", "fraud", "--features", "tenure")
FLIGHT_ERRORS = (OSError, pa.ArrowException, flight.FlightError)

# The methods of `lineate.v1`, with their requests. At least one request of each must be answered.
METHODS = {
    "Admin/Status Admin/Health Ledger/Sign Shares/List": [{}],
    "Catalog/Apply Catalog/ApplyWithProgress Catalog/PlanWithProgress": [
        {"files": [{"yaml": text}], "plan_only": True} for text in (CONSUMER, *FILES)
    ],
    "Catalog/Describe": [*NODES, {"node": LOG, "trace_column": "contact_calls_3650d"}],
    "Catalog/Search": [{"text": text} for text in ("zq", "profile", "calls", "tenure")],
    "Catalog/List Checks/List Checks/Run Datasets/List Models/List Runs/List Sources/List": PROJECTS,
    "Datasets/Show Datasets/Download Datasets/Verify RowHashes/Check": [{"dataset": "fraud/risk_set"}],
    "Leaks/Find": [{"dataset": "fraud/risk_set"}, {"dataset": "fraud/risk_set", "label": "id"}],
    "Explanations/Explain Explanations/Archive": PREDICTION,
    "Explanations/RecallPredictions Explanations/ChangedPredictions Lineage/Recall Lineage/RecallWithProgress": [
        *NODES,
        {"node": "view:fraud/profile"},
    ],
    "Ledger/Collect Ledger/Prove Lineage/Show Lineage/Verify": NODES,
    "Lineage/Trace": [one | {"drawing": drawing} for one in NODES for drawing in range(7)],
    "Lineage/Diff Lineage/DiffWithProgress": PAIRS,
    "Lineage/EraseRows Exclusions/Erase": [one | {"plan": True} for one in PEOPLE],
    "Lineage/Remove Lineage/RemoveWithProgress": [one | {"plan": True, "cascade": True} for one in NODES],
    "Models/Show": [{"model": "fraud/risk"}],
    "Reports/Report": PEOPLE,
    "Serving/Lookup": [
        {"service": service, "entities": {key: {"integers": KEYS}}, "with_receipt": True}
        for service in ("fraud/risk", "model:fraud/risk@production", "crm/profile")
        for key in ("id", TYPO)
    ],
}
DENIED = {
    "Store/CountRows Store/Fill Store/Refresh Store/LinkDeltaTable RowHashes/Record": {"view": "crm/profile"},
    "Store/Withdraw Lineage/Erase Lineage/Retire": {"node": "load:crm/l1", "plan": True},
    "Lineage/EraseRows Erasures/Schedule": PEOPLE[1] | {"order": "case 1"},
    "Exclusions/Erase Exclusions/Schedule Exclusions/Admit": PEOPLE[1] | {"order": "case 1"},
    "Erasures/Sweep Reports/Report": PEOPLE[1],
    "Online/GetBatch": {"service": "fraud/borrowed"},
    "Shares/Share Shares/Unshare": {"view": "crm/profile", "consumer": "fraud", "features": [TYPO]},
}
PAGES = {
    "/ /audit /checks /operations /metrics /predictions": PROJECTS,
    "/node /lineage /lineage.csv /profile /leaks": NAMES,
    "/feature": [
        {"view": view, "name": name} for view in (LOG, *FOREIGN) for name in ("tenure", "contact_calls_3650d", TYPO)
    ],
    "/check": [
        *(one | {"name": name} for one in PROJECTS for name in ("model:risk@production", "view:profile", *FOREIGN)),
        *(one | {"name": "model:risk@production", "show": "outputs"} for one in PROJECTS),
    ],
    "/differences": PAIRS,
    "/search /api/v1/search": [{"q": text} for text in ("zq", "profile")],
    "/v1/explain/risk101": [{"project": "fraud"}],
    "/api/v1/namespaces /api/v1/namespaces/fraud/datasets /api/v1/events/lineage /api/v1/jobs /api/v1/tags": [{}],
    "/api/2.0/mlflow/model-versions/search": [{}],
}
FORMS = {
    "/lookup": [{"name": "service:fraud/risk", "key.id": "101"}],
    "/rows": [{"name": name, "key": '["101"]'} for name in ("view:fraud/profile", *FOREIGN)],
    "/explain /archive": [{"project": "fraud", "prediction": "risk101"}],
    "/predictions": [{"project": "fraud", "entity": "crm/customer", "key": "101"}],
    "/report": [{"entity": f"{project}/customer", "key": "101"} for project in ("fraud", "crm")],
    "/verify": NAMES,
    "/sql": [{"statement": text} for text in STATEMENTS],
}
DOCUMENTS = {
    "/v1/lookup/fraud/risk": [{"entities": [{"id": key}]} for key in (101, "x")],
    "/v1/sql": [{"statement": text} for text in STATEMENTS],
    "/feast/fraud/get-online-features /get-online-features": [
        {"entities": {"id": KEYS}, **what}
        for what in (
            {"feature_service": "borrowed"},
            *({"features": [f"{view}:{TYPO}"]} for view in ("crm/profile", "profile")),
        )
    ],
}
BY_CLIENTS = """
Datasets/Create Datasets/Preview Online/GetFeatures */DoAction */DoGet */GetFlightInfo */GetSchema */ListFlights
CreatePreparedStatement ClosePreparedStatement */DoExchange create_dataset Online/GetFeaturesInPieces Parts/*
"""
NOT_EXERCISED = {
    "it has no definitions or rows": """
        */Handshake */ListActions */PollFlightInfo CancelFlightInfo CancelQuery CloseSession SetSessionOptions
        Ledger/Extend /ledger/checkpoint /ledger/tile/* /assets/* /health /health/ready /openapi.json /signin /signin/*
        /signout Store/CheckFileOptions Store/HoldUploads Store/OpenSession Store/Upload
    """,
    "it needs a role in the project of the view that it writes to, which no share gives": """
        */DoPut DerivedViews/RefreshOutdated Sources/Pause Sources/Replay Sources/Resume Sources/Retry Sources/Wait
        Store/FillValues Store/Ingest* Store/PlanIngest Store/Push /feast/*/push /feast/*/write-to-online-store /push
        Store/Backdate /v1/push/* /write-to-online-store
    """,
    "it records or returns what callers have sent": """
        Approvals/Approve Lineage/Approve Lineage/Link Models/DownloadFile Models/Evaluate Models/Promote
        Models/Register Runs/RecordEvent Runs/Start Serving/LogPredictionRows Serving/LogPredictions
        /v1/predictions /approve /promote
        /api/2.0/mlflow-artifacts/* /api/v1/column-lineage /api/v1/jobs/* /api/v1/lineage /api/v1/lineage/batch
        /api/v1/sources /api/v1/sources/* /api/v1/stats/*
    """,
}


def each(table: dict) -> dict:
    return {route: requests for routes, requests in table.items() for route in routes.split()}


def assert_private(answer: object) -> None:
    assert not re.findall(f".{{0,200}}{PRIVATE}.{{0,80}}", str(answer))


def assert_refusal_is_private(refusal: object, asked: object) -> None:
    """It may repeat the name that the caller has sent."""
    assert_private(str(refusal).replace(NOTE, "") if NOTE in str(asked) else refusal)


def assert_shared(rows: pa.Table) -> None:
    """The rows have the features of `risk` for all keys, and nothing private."""
    found = rows.to_pydict()
    features = {name: values for name, values in found.items() if name not in LABELS.column_names}
    assert features == {"profile__tenure": [7] * 3, "contact__calls_3650d": [1] * 3, "own__tenure": [1] * 3}
    assert_private((rows.schema.serialize().to_pybytes(), found))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serving(tmp_path_factory.mktemp("privacy"), LINEATE_RESP="127.0.0.1:0") as running:
        yield running


@pytest.fixture(scope="module")
def teams(server: Server) -> Iterator[Teams]:
    with two_teams(server.directory, server.address) as found:
        found.store.apply("project: fraud\nmonitors: [{model: risk@production}]", quiet=True)
        found.admin.json("default-project", "fraud")
        yield found


def call(address: str, token: str, route: str, fields: dict) -> tuple[grpc.StatusCode, object]:
    """The status of a method, and the bytes of its answers with the text of its error."""
    method = descriptor_pool.Default().FindMethodByName(f"lineate.v1.{route.replace('/', '.')}")
    request = json_format.ParseDict(fields, message_factory.GetMessageClass(method.input_type)()).SerializeToString()
    answers, metadata = [], [("authorization", f"Bearer {token}")]
    with grpc.insecure_channel(address) as channel:
        try:
            answers.extend(channel.unary_stream(f"/lineate.v1.{route}")(request, metadata=metadata, timeout=60))
        except grpc.RpcError as error:
            return error.code(), (answers, error.details(), error.trailing_metadata())
    return grpc.StatusCode.OK, answers


def fetch(request: urllib.request.Request, token: str) -> tuple[int, bytes]:
    request.add_header("authorization", f"Bearer {token}")
    try:
        answer = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        content = answer.read()
    if content.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            content = b"".join(map(archive.read, archive.namelist()))
    return answer.status, content


def flight_options(teams: Teams) -> flight.FlightCallOptions:
    return flight.FlightCallOptions(headers=[(b"authorization", f"Bearer {teams.token}".encode())], timeout=60)


def exchange(server: Server, teams: Teams, descriptor: flight.FlightDescriptor, rows: pa.Table) -> pa.Table:
    with flight.connect(f"grpc://{server.address}") as client:
        writer, reader = client.do_exchange(descriptor, flight_options(teams))
        with writer:
            writer.begin(rows.schema)
            writer.write_table(rows)
            writer.done_writing()
            chunks = list(reader)
    assert_private([bytes(chunk.app_metadata or b"") for chunk in chunks])
    return pa.Table.from_batches([chunk.data for chunk in chunks])


def test_every_route_is_exercised_or_has_a_reason() -> None:
    table = re.findall(r'route\(\s*"([^"]+)",\s*([\w:]+)', (ROOT / "crates/service/src/routes/table.rs").read_text())
    # No role in a single project admits a caller to the others.
    routes = {
        path.removeprefix("/lineate.v1.")
        for path, rule in table
        if rule not in ("OPERATE_STORE", "Rule::Backup", "Rule::Denied")
    }
    exercised = [route for one in (METHODS, DENIED, PAGES, FORMS, DOCUMENTS) for route in each(one)]
    left = {route for route in routes if not fnmatch.filter(exercised, route)}
    for pattern in " ".join([BY_CLIENTS, *NOT_EXERCISED.values()]).split():
        matched = fnmatch.filter(left, pattern)
        assert matched, pattern
        left -= set(matched)
    assert not left


@pytest.mark.usefixtures("messages")
def test_the_owner_sees_the_marker(server: Server, teams: Teams) -> None:
    assert PRIVATE in str(call(server.address, teams.owner.target[-1], "Catalog/Describe", {"node": FOREIGN[0]}))


@pytest.mark.usefixtures("messages")
@pytest.mark.parametrize("route", each(METHODS))
def test_methods(server: Server, teams: Teams, route: str) -> None:
    answers = [call(server.address, teams.token, route, fields) for fields in each(METHODS)[route]]
    assert grpc.StatusCode.OK in dict(answers), answers
    assert_private(answers)


@pytest.mark.usefixtures("messages")
@pytest.mark.parametrize("route", each(DENIED))
def test_a_consumer_cannot_list_or_change_the_owners_rows(server: Server, teams: Teams, route: str) -> None:
    code, answer = call(server.address, teams.token, route, each(DENIED)[route])
    assert code == grpc.StatusCode.PERMISSION_DENIED, answer
    assert_private(answer)


@pytest.mark.parametrize("path", each(PAGES) | each(FORMS) | each(DOCUMENTS))
def test_pages(server: Server, teams: Teams, path: str) -> None:
    url, request, encode = f"http://{server.address}{path}", urllib.request.Request, urllib.parse.urlencode
    as_json = {"content-type": "application/json"}
    for requests in (
        [request(f"{url}?{encode(fields)}") for fields in each(PAGES).get(path, [])],
        [request(url, encode(fields).encode()) for fields in each(FORMS).get(path, [])],
        [request(url, json.dumps(fields).encode(), as_json) for fields in each(DOCUMENTS).get(path, [])],
    ):
        answers = [fetch(one, teams.token) for one in requests]
        assert not answers or 200 in dict(answers), answers
        assert_private(answers)


def test_python(teams: Teams) -> None:
    store = teams.store
    tables = (
        store.sql("SELECT table_schema, table_name FROM information_schema.tables WHERE table_name <> 'df_settings'")
        .to_arrow()
        .to_pylist()
    )
    for statement in (JOIN, *('SELECT * FROM {table_schema}."{table_name}"'.format(**one) for one in tables)):
        try:
            rows = store.sql(statement).to_arrow()
            assert_private((rows.schema, rows.to_pylist()))
        except lineate.PermissionDeniedError as error:
            assert_private(error)
    for rows in (
        store.get("risk", {"id": KEYS}),
        store.get_batch("risk", {"id": KEYS}),
        store.preview(LABELS, FILES[0]),
        store.training_set(LABELS, "risk"),
    ):
        found = rows.to_arrow().to_pydict()
        assert found["profile__tenure"] == [7] * 3
        assert_private((rows, found))
    for text in FILES[1:]:
        with pytest.raises(lineate.LineateError) as refusal:
            store.preview(LABELS, text).to_arrow()
        assert_private(refusal.value)
    assert_private((store.profile(store.dataset("risk_set")), store.document("risk", "annex-iv")))


def test_flight_and_sql_drivers(server: Server, teams: Teams) -> None:
    url, bearer = f"grpc://{server.address}", f"Bearer {teams.token}"
    options = flight.FlightCallOptions(headers=[(b"authorization", bearer.encode())])
    with flight.connect(url) as client:
        assert_private([one.schema.names for one in client.list_flights(options=options)])
        for method in (client.get_schema, client.get_flight_info):
            with pytest.raises((OSError, flight.FlightError), match="role"):
                method(flight.FlightDescriptor.for_path("view", "crm/profile"), options)
    with adbc.connect(url, {"adbc.flight.sql.authorization_header": bearer}, autocommit=True) as driver:
        assert_private(driver.adbc_get_objects().read_all().to_pylist())
        with driver.cursor() as cursor:
            cursor.execute(JOIN)
            assert_private(cursor.fetch_arrow_table().to_pylist())


def test_lookups_in_streams(server: Server, teams: Teams) -> None:
    def exchanged(service: str, key: str) -> pa.Table:
        return exchange(server, teams, flight.FlightDescriptor.for_path("service", service), pa.table({key: KEYS}))

    def in_pieces(service: str, key: str) -> pa.Table:
        columns = {"columns": [{"name": key, "integers": {"values": KEYS}}]}
        request = _wire.GetFeaturesRequest(service=service, columns=columns).SerializeToString()
        (piece,) = teams.store._client.connection.stream("Online.GetFeaturesInPieces", _pieces.cut(request))
        assert_private(piece.data)
        return pa.ipc.open_stream(_wire.GetFeaturesReply.FromString(piece.data).features).read_all()

    for look_up in (exchanged, in_pieces):
        assert_shared(look_up("fraud/risk", "id"))
        for asked in (("fraud/risk", NOTE), ("fraud/risk", TYPO), ("crm/profile", "id")):
            with pytest.raises((lineate.LineateError, *FLIGHT_ERRORS), match="missing|key|role") as refusal:
                look_up(*asked)
            assert_refusal_is_private(refusal.value, asked)


def test_the_offline_store_of_feast(server: Server, teams: Teams) -> None:
    def ask(command: dict) -> dict:
        rows = pa.table({"key": [0]}) if "entity_df_sql" in command else LABELS
        return exchange(server, teams, flight.FlightDescriptor.for_command(json.dumps(command)), rows).to_pydict()

    def describe(source: str) -> dict:
        api = "get_table_column_names_and_types_from_data_source"
        return {"api": api, "data_source_proto": json.dumps({"name": source})}

    join = {"api": "get_historical_features", "project": "fraud", "feature_refs": ["profile:tenure"]}
    pull = {"data_source_name": "profile", "join_key_columns": ["id"], "timestamp_field": "at"}
    pulls = [pull | {"api": f"pull_{which}_from_table_or_query"} for which in ("all", "latest")]
    # Feast's names have no project, so `profile` is the consumer's own view.
    for command in (join, *(one | {"feature_name_columns": ["tenure"]} for one in pulls)):
        assert ask(command)["tenure"] == [1] * 3
    assert ask(describe("profile"))["name"] == ["id", "at", "tenure"]

    refused = [describe("calls"), describe("crm/profile"), join | {"entity_df_sql": "SELECT * FROM crm.profile"}]
    refused += [one | {"feature_name_columns": [name]} for one in pulls for name in (NOTE, TYPO)]
    for project in ("fraud", "crm"):
        refused += [join | {"project": project, "feature_refs": [one.replace(".", ":")]} for one in TARGETS]
    for command in refused:
        with pytest.raises(FLIGHT_ERRORS, match="not found|invalid argument|role") as refusal:
            ask(command)
        assert_refusal_is_private(refusal.value, command)


@pytest.mark.parametrize("project", ["crm", "fraud"])
def test_the_default_project_opens_no_view_to_feast(
    server: Server, teams: Teams, project: str, request: pytest.FixtureRequest
) -> None:
    request.addfinalizer(lambda: teams.admin.json("default-project", "fraud"))
    teams.admin.json("default-project", project)
    url, as_json = f"http://{server.address}/get-online-features", {"content-type": "application/json"}
    for feature in TARGETS:
        body = json.dumps({"entities": {"id": KEYS}, "features": [feature.replace(".", ":")]}).encode()
        status, answer = fetch(urllib.request.Request(url, body, as_json), teams.token)
        assert status in (400, 403, 404)
        assert_refusal_is_private(answer, feature)


def test_a_training_set_over_flight(server: Server, teams: Teams) -> None:
    def create(**fields: Any) -> bytes:
        with flight.connect(f"grpc://{server.address}") as client:
            writer, reader = client.do_put(flight.FlightDescriptor.for_path("spine"), LABELS.schema, options)
            with writer:
                writer.write_table(LABELS)
                writer.done_writing()
                upload = _wire.UploadReply.FromString(reader.read().to_pybytes()).upload_id
            body = any_pb2.Any()
            body.Pack(
                _wire.CreateDatasetRequest(name="fraud/flown", service="fraud/risk", spine_upload_id=upload, **fields)
            )
            (result,) = client.do_action(flight.Action("create_dataset", body.SerializeToString()), options)
            return result.body.to_pybytes()

    options = flight_options(teams)
    assert_private(create())
    assert_shared(teams.store.dataset("flown").to_arrow())
    for feature in TARGETS:
        with pytest.raises(FLIGHT_ERRORS, match="not found|invalid argument|role") as refusal:
            create(targets=[{"name": "later", "feature": feature, "after_us": 1_000_000}])
        assert_refusal_is_private(refusal.value, feature)


def test_a_training_set_in_parts(teams: Teams, tmp_path: Path) -> None:
    store, connection = teams.store, teams.store._client.connection
    with _parts.begin(store, LABELS.schema, "risk", name="parts", output=tmp_path) as making:
        written = list(making.job.join(connection, LABELS.to_batches()))
        made = making.commit(written)
    (part,) = tmp_path.glob("*.parquet")
    assert_shared(pq.read_table(part))
    listed = connection.read("Parts.List", _wire.ShowDatasetRequest(dataset="fraud/parts"))
    request = _wire.VerifyPartRequest(dataset="fraud/parts", content=part.read_bytes()).SerializeToString()
    verified = list(connection.stream("Parts.Verify", _pieces.cut(request)))
    assert verified[-1].report.verified
    assert_private((making.job.ticket, written, made, listed, verified))
    assert_private([path.read_bytes() for path in tmp_path.iterdir()])
    for feature in TARGETS:
        with pytest.raises(lineate.LineateError) as refusal:
            targets = {"later": lineate.Target(feature, "1d")}
            _parts.begin(store, LABELS.schema, "risk", output=tmp_path / "refused", targets=targets)
        assert_refusal_is_private(refusal.value, feature)


def test_revoking_stops_a_training_set_in_parts(teams: Teams, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    connection = teams.store._client.connection
    request.addfinalizer(lambda: teams.owner.json(*SHARE))
    with _parts.begin(teams.store, LABELS.schema, "risk", output=tmp_path) as making:
        written = list(making.job.join(connection, LABELS.to_batches()))
        teams.unshare()
        with pytest.raises(lineate.LineateError, match="no longer shares"):
            list(making.job.join(connection, LABELS.to_batches()))
        with pytest.raises(lineate.LineateError, match="no longer shares"):
            making.commit(written)


def test_lookups_that_read_the_disk(tmp_path: Path) -> None:
    with serving(tmp_path, LINEATE_CACHE_BYTES="4KiB") as server, two_teams(tmp_path, server.address) as teams:

        def misses() -> int:
            page = fetch(urllib.request.Request(f"http://{server.address}/metrics"), teams.admin.target[-1])[1]
            return int(re.findall(rb"^lineate_cache_misses_total (\d+)", page, re.M)[0])

        keys = list(range(1000, 1500))
        rows = f"id,at,tenure,{NOTE}\n" + "".join(f"{key},2024-01-01T00:00:00Z,{-key},{PRIVATE}\n" for key in keys)
        teams.owner.json("ingest", "crm/profile", teams.owner.write("many.csv", rows))
        with lineate.connect(server.address, token=teams.owner.target[-1], project="crm") as owner:
            owner.apply(f"project: crm\nservices: [{{name: borrowed, features: [profile.{NOTE}]}}]", quiet=True)
            # Each team reads after the other has filled the cache through a service of the same name.
            for _ in range(2):
                assert owner.get("borrowed", {"id": keys}).to_arrow()[f"profile__{NOTE}"].to_pylist() == [
                    PRIVATE
                ] * len(keys)
                before = misses()
                found = teams.store.get("borrowed", {"id": keys}).to_arrow().to_pydict()
                assert misses() > before
                assert found["profile__tenure"] == [-key for key in keys]
                assert_private(found)
                assert_shared(teams.store.get("risk", {"id": KEYS}).to_arrow())


def test_resp(server: Server, teams: Teams) -> None:
    host, port = server.resp.rsplit(":", 1)
    with redis.Redis(host, int(port), password=teams.token) as client:
        found = client.hgetall("fraud/risk:101")
        assert found[b"profile__tenure"] == b"7"
        assert_private(found)
        for key in ("fraud/risk:101", "crm/profile:101"):
            with pytest.raises(redis.ResponseError) as refusal:
                client.hget(key, f"profile__{TYPO}")
            assert_private(refusal.value)


def test_certificates_and_evidence_that_would_have_private_features_are_refused(teams: Teams) -> None:
    certified = teams.consumer.run("dataset", "certify", "fraud/risk_set", "--output", "certificate")
    assert certified.code == 1 and "all rows and columns of crm/" in certified.stderr

    features = f"[{{name: age, type: int64}}, {{name: {PRIVATE}, type: bool}}]"
    view = f"project: crm\nviews: [{{name: health, entity: customer, event_time: at, features: {features}}}]"
    teams.owner.json("apply", teams.owner.write("health.yaml", view))
    ingest(teams.owner, "crm/health", f"age,{PRIVATE}", "40,yes")
    teams.owner.json("access", "share", "crm/health", "--with", "fraud", "--features", "age")
    teams.store.apply("project: fraud\nservices: [{name: ages, features: [crm/health.age]}]", quiet=True)
    teams.store.training_set(LABELS, "ages", name="ages_set")
    export = ("evidence", "dataset:fraud/ages_set", "--output", "ages.zip")
    teams.admin.json(*export)
    with zipfile.ZipFile(teams.admin.directory / "ages.zip") as archive:
        assert PRIVATE.encode() in b"".join(map(archive.read, archive.namelist()))
    assert_private(teams.consumer.refused(*export[:-1], "refused.zip", kind="permission_denied"))


def test_the_console_offers_only_the_views_that_the_caller_may_open(server: Server, teams: Teams) -> None:
    url, request, encode = f"http://{server.address}", urllib.request.Request, urllib.parse.urlencode
    for path in ("/lookup", "/explain"):
        form = encode(each(FORMS)[path][0]).encode()
        for token, is_offered in ((teams.token, False), (teams.admin.target[-1], True)):
            page = urllib.parse.unquote(fetch(request(url + path, form), token)[1].decode())
            assert 'value="view:fraud/profile@v1"' in page
            assert ('value="view:crm/profile@v1"' in page) == ("feature?view=view:crm/" in page) == is_offered
    form = encode(FORMS["/predictions"][0]).encode()
    for token, is_offered in ((teams.token, False), (teams.admin.target[-1], True)):
        page = fetch(request(f"{url}/predictions", form), token)[1].decode()
        assert "risk101" in page and "risk102" not in page
        assert ("Download the report" in page) == is_offered


def test_revoking_reaches_open_connections_and_the_skew_monitor(
    server: Server, teams: Teams, request: pytest.FixtureRequest
) -> None:
    def feast() -> tuple[int, bytes]:
        path = "/feast/fraud/get-online-features"
        body, as_json = json.dumps(each(DOCUMENTS)[path][0]).encode(), {"content-type": "application/json"}
        return fetch(urllib.request.Request(f"http://{server.address}{path}", body, as_json), teams.token)

    def skew() -> str:
        (result,) = teams.store.check("model:risk@production", at=datetime.now(UTC) + timedelta(days=1)).results
        return " ".join(one.detail for one in result.findings)

    revoked, keys = "no longer shares", LABELS.select(["id"])
    teams.store.apply("project: fraud\nmonitors: [{model: risk@production, max_skew: 0}]", quiet=True)
    assert feast()[0] == 200 and revoked not in skew()
    host, port = server.resp.rsplit(":", 1)
    options = flight_options(teams)
    request.addfinalizer(lambda: teams.owner.json(*SHARE))
    with (
        redis.Redis(host, int(port), password=teams.token) as resp,
        flight.connect(f"grpc://{server.address}") as client,
    ):
        assert resp.hget("fraud/risk:101", "profile__tenure") == b"7"
        writer, reader = client.do_exchange(flight.FlightDescriptor.for_path("service", "fraud/risk"), options)
        writer.begin(keys.schema)
        writer.write_table(keys)
        assert reader.read_chunk().data["profile__tenure"].to_pylist() == [7] * 3
        teams.unshare()
        with pytest.raises(Exception, match=revoked), writer:
            writer.write_table(keys)
            reader.read_chunk()
        with pytest.raises(redis.ResponseError, match=revoked):
            resp.hget("fraud/risk:101", "profile__tenure")
    status, answer = feast()
    assert status >= 400 and revoked in answer.decode()
    assert revoked in skew()
    with pytest.raises(lineate.LineateError, match=revoked):
        teams.store.sql(JOIN).to_arrow()
