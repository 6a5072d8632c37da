"""The files of cluster/: whether Kubernetes, Compose, systemd and Prometheus take them, and a server the settings in them."""

import json
import shutil
import subprocess
from pathlib import Path

import chart
import jsonschema
import kubernetes_validate
import lineate
import pytest
import yaml

CLUSTER = Path(__file__).parents[2] / "cluster"
MANIFESTS = list(yaml.safe_load_all((CLUSTER / "kubernetes.yaml").read_text()))
COMPOSE = yaml.safe_load((CLUSTER / "compose.yaml").read_text())


def manifest(kind: str, name: str = "lineate") -> dict:
    (found,) = [one for one in MANIFESTS if one["kind"] == kind and one["metadata"]["name"] == name]
    return found


# The oldest version that has all that is used, and a newer one.
@pytest.mark.parametrize("version", ["1.31", "1.37"])
def test_kubernetes_takes_the_manifests(version):
    assert len(MANIFESTS) == 11
    for document in MANIFESTS:
        kubernetes_validate.validate(document, version, strict=True)


def test_the_manifests_are_of_this_chart_and_release() -> None:
    described = yaml.safe_load((CLUSTER / "Chart.yaml").read_text())
    assert described["version"] == described["appVersion"] == lineate.__version__
    assert chart.digest() in (CLUSTER / "kubernetes.yaml").read_text(), "run `python3 python/tests/chart.py`"


def test_compose_takes_its_file():
    schema = json.loads(Path(__file__).with_name("compose-spec.json").read_text())
    jsonschema.Draft7Validator(schema).validate(COMPOSE)


def test_systemd_takes_the_service(tmp_path):
    if not shutil.which("systemd-analyze"):
        pytest.skip("skip[no-systemd]: needs systemd-analyze to check the service")
    units = [tmp_path / name for name in ("lineate.service", "lineate-backup.service", "lineate-backup.timer")]
    for unit in units:
        # The program must exist, and is not installed here.
        unit.write_text((CLUSTER / unit.name).read_text().replace("/usr/local/bin/lineate", "/bin/true"))
    command = ["systemd-analyze", "verify", "--man=no", *units]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    # It also succeeds if it ignores a setting that it does not know.
    assert (run.returncode, run.stdout + run.stderr) == (0, "")


@pytest.mark.long
def test_alerts_fire_when_something_is_wrong():
    if not shutil.which("promtool"):
        pytest.skip("skip[no-promtool]: needs promtool to evaluate the alerts")
    command = ["promtool", "test", "rules", Path(__file__).with_name("alerts.yaml")]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr


SETTINGS = {
    "kubernetes": manifest("ConfigMap")["data"]["lineate.yaml"],
    "compose": (CLUSTER / COMPOSE["configs"]["lineate"]["file"]).read_text(),
}


@pytest.mark.parametrize("where", SETTINGS)
def test_a_server_takes_the_settings(place, where):
    certificates = place.directory / "certs"
    place.run("cluster", "certificates", "--nodes", "9", "--output", certificates)
    text = SETTINGS[where].replace("/etc/lineate-tls/node", f"{certificates}/node-9")
    settings = place.write("lineate.yaml", text.replace("/etc/lineate-tls", str(certificates)))
    # It looks for its own number after it has read everything, and before it listens for others.
    run = place.run("serve", "--config", settings, "--listen", "127.0.0.1:0", "--node", "9")
    assert run.code != 0 and "node 9 is not among the nodes of the cluster (1, 2, 3)" in run.stderr, run


def test_the_names_of_the_nodes_are_those_of_their_containers():
    nodes = {where: yaml.safe_load(text)["cluster"]["nodes"] for where, text in SETTINGS.items()}
    spec = manifest("StatefulSet")["spec"]
    pods = range(spec["ordinals"]["start"], spec["ordinals"]["start"] + spec["replicas"])
    assert nodes["kubernetes"] == {pod: f"lineate-{pod}.{spec['serviceName']}:7402" for pod in pods}
    for number, address in nodes["compose"].items():
        service = COMPOSE["services"][address.removesuffix(":7402")]
        assert service["command"][-2:] == ["--node", str(number)]
