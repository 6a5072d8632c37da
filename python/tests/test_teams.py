"""Plans of readers, deprecated views, and the metrics of several projects."""

import json
import urllib.error
import urllib.request
from types import SimpleNamespace

import lineate
import pytest
from program import Lineate, serving


def definitions(project: str, more: str = "") -> str:
    return f"""project: {project}
entities: [{{name: user, keys: [{{name: id, type: int64}}]}}]
views: [{{name: profile, entity: user, event_time: at, features: [{{name: age, type: int64}}]{more}}}]
services: [{{name: risk, features: [profile.age]}}]
"""


@pytest.fixture(scope="module")
def teams(tmp_path_factory):
    """The projects `crm` and `fraud`, and a token that may read `fraud`."""
    with serving(tmp_path_factory.mktemp("teams")) as server:
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        admin = Lineate(server.directory, ("--addr", server.address, "--token", token))
        with lineate.connect(server.address, token=token) as store:
            store.apply(definitions("crm", ", tags: {deprecated: use people}"), quiet=True)
            store.apply(definitions("fraud"), quiet=True)
            reader = admin.json("access", "grant", "ci", "--role", "read", "--project", "fraud")["token"]
            yield SimpleNamespace(server=server, admin=admin, store=store, reader=reader)


def http(teams: SimpleNamespace, token: str, path: str, body: object = None) -> str:
    headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"http://{teams.server.address}{path}", data, headers)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
        return answer.read().decode()


def test_a_reader_plans_in_its_project_and_applies_nothing(teams):
    changed = definitions("fraud", ", ttl: 1d")
    program = Lineate(teams.server.directory, ("--addr", teams.server.address, "--token", teams.reader))
    assert "profile@v2" in program.run("apply", "-", "--plan", stdin=changed).stdout
    assert program.run("apply", "-", "--yes", stdin=changed).code != 0
    with lineate.connect(teams.server.address, token=teams.reader, project="fraud") as reader:
        assert str(reader.plan(changed)) == str(teams.store.plan(changed))
        with pytest.raises(lineate.PermissionDeniedError):
            reader.plan(definitions("crm"))
        sourced = definitions("fraud", ", source: {connection: lake, files: '*.csv'}")
        assert "connection is not checked" in str(reader.plan(sourced))
    # The role `write` in another project does not help.
    both = teams.admin.json("access", "grant", "both", "--role", "read", "--project", "fraud")["token"]
    teams.admin.json("access", "grant", "both", "--role", "write", "--project", "crm")
    for token in (teams.reader, both):
        with pytest.raises(urllib.error.HTTPError, match="403") as refused:
            http(teams, token, "/lineate.v1.Catalog/Apply", {"files": [{"name": "a.yaml", "yaml": changed}]})
        refused.value.close()
    assert teams.store.view("fraud/profile").ttl is None


def test_a_plan_warns_of_deprecated_views(teams):
    def warnings(yaml: str) -> str:
        return "\n".join(teams.store.plan(yaml).warnings)

    assert warnings(definitions("crm")) == warnings(definitions("crm", ", tags: {deprecated: false}")) == ""
    assert warnings(definitions("fraud", ", tags: {deprecated: true}")).endswith("`profile` is deprecated")
    teams.admin.json("access", "share", "crm/profile", "--with", "fraud", "--features", "age")
    consumer = "project: fraud\nservices: [{name: other, features: [crm/profile.age]}]"
    assert "`crm/profile` is deprecated: use people" in warnings(consumer)


def test_services_of_the_same_name_are_counted_apart(teams):
    for project, count in (("crm", 1), ("fraud", 2)):
        teams.store.get(f"{project}/risk", {"id": list(range(count))})
        line = f'looked_up_total{{project="{project}",service="risk@v1",status="absent"}} {count}\n'
        assert line in http(teams, teams.reader, "/metrics")
