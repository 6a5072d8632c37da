"""The Helm chart: what it refuses, and the drills in `deployed`, which need root on Debian."""

import functools
import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import chart
import installed
import kubernetes_validate
import pytest
import yaml
from deployed.network import check_isolation, namespaces
from program import ROOT, binary

CONDA = {"kubernetes-server": "1.34.3", "kubernetes-client": "1.34.3", "etcd": "3.4.16", "seaweedfs": "4.18"}
DEBIAN = ("bubblewrap", "dnsmasq-base", "haproxy", "iproute2", "jq", "curl", "nftables", "procps", "prometheus")
OPERATIONS = ("placement", "scaling", "restore", "recovery", "adoption", "reapplying", "opening", "monitoring")
FAULTS = ("rolling", "vanish", "partitions", "delay")
# These begin with the earlier release, whose clients stay: a client refuses a server that is older than itself.
UPGRADES = ("operations.adoption", "operations.reapplying")


@functools.cache
def tools() -> dict[str, str]:
    """Installs the tools, and returns the variables that find them."""
    debian = installed.debian("drills", *DEBIAN)
    programs = [debian / part for part in ("usr/bin", "usr/sbin", "bin")]
    programs += [chart.helm().parent, *(installed.conda(name, f"{name}={pin}") for name, pin in CONDA.items())]
    libraries = [debian / part / sysconfig.get_config_var("MULTIARCH") for part in ("usr/lib", "lib")]
    return {
        "PATH": ":".join(map(str, [*programs, os.environ["PATH"]])),
        "LD_LIBRARY_PATH": ":".join(map(str, libraries)),
        "CARGO_TARGET_DIR": str(installed.TOOLS.parent),
    }


@pytest.mark.parametrize("drill", [*map("operations.{}".format, OPERATIONS), *map("faults.{}".format, FAULTS)])
def test_drill(drill: str, tmp_path: Path) -> None:
    assert os.geteuid() == 0, "the drills make network namespaces, which needs root"
    (tmp_path / "lineate").symlink_to(binary())
    package = ROOT / "python"
    if drill in UPGRADES:
        package = Path(os.environ.get("LINEATE_EARLIER_PYTHON", package)).resolve()
    # No proxy, credential or cluster of the caller gets in.
    env = tools() | {
        "PATH": f"{tmp_path}:{tools()['PATH']}",
        "HOME": str(tmp_path),
        "PYTHONPATH": f"{package}:{ROOT}/python/tests:{Path(__file__).parent}",
        "LINEATE_BIN": str(binary()),
        "LINEATE_EARLIER_BIN": os.path.abspath(os.environ.get("LINEATE_EARLIER_BIN", binary())),
    }
    # All processes, mounts and links end with the first process of these namespaces.
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command = [*unshare, sys.executable, "-u", "-m", "deployed", drill, *namespaces()]
    print(f"\n{drill}", flush=True)
    code = subprocess.run(command, cwd=tmp_path, env=env, timeout=1800, check=False).returncode
    assert code == 0, f"the logs are in {tmp_path}"


def test_a_drill_refuses_the_namespaces_of_its_caller() -> None:
    with pytest.raises(SystemExit, match="its own namespaces"):
        check_isolation(namespaces())


def test_the_manifests_are_generated_from_the_chart() -> None:
    assert (chart.CHART / "kubernetes.yaml").read_text() == chart.manifests()


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ("restore.from=s3://b/old", "set either"),
        ("restore.from=s3://b/old,restore.noLaterErasures=true,restore.erasuresFrom=s3://b/old", "set either"),
        ("restore.from=s3://b/old,restore.noLaterErasures=no", "boolean"),
        ("restore.from=s3://b/old,restore.noLaterErasures=true,backup.target=s3://b/old/", "a new place"),
        ("restore.form=s3://b/old", "not allowed"),
        ("restore.noLaterErasures=true", "needs restore.from"),
        ("recover.node=2", "recover.acceptLoss"),
        ("recover.node=4,recover.acceptLoss=true", "one of the nodes"),
        ("backup.target=/tmp/backups,backup.tokenSecret=token", "pattern"),
        ("settings.insecure=true", "the chart sets"),
        ("nodes=0", "minimum"),
    ],
)
def test_the_chart_refuses_unsafe_values(values: str, reason: str) -> None:
    run = chart.template("--set", values)
    assert run.returncode != 0 and reason in run.stderr, run.stderr


@pytest.mark.parametrize("is_assigned", [False, True])
@pytest.mark.parametrize(
    ("values", "pods"),
    [
        ("backup.target=s3://b/new", 4),
        ("restore.from=s3://b/old,restore.noLaterErasures=true", 2),
        ("recover.node=2,recover.acceptLoss=true", 2),
    ],
)
def test_the_platform_can_assign_the_user_of_every_pod(values: str, pods: int, is_assigned: bool) -> None:
    """OpenShift's default policy refuses a pod that names an id outside of the range of its namespace."""
    run = chart.template("--set", values, *["--set=platformAssignsUser=true"] * is_assigned)
    specs = [one["spec"] for one in yaml.safe_load_all(run.stdout) if one and "spec" in one]
    specs = [spec["jobTemplate"]["spec"] if "jobTemplate" in spec else spec for spec in specs]
    contexts = [spec["template"]["spec"]["securityContext"] for spec in specs if "template" in spec]
    ids = {} if is_assigned else dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"], 10001)
    rest = {"runAsNonRoot": True, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}}
    assert contexts == [ids | rest] * pods, run.stderr


@pytest.mark.parametrize("backup", ["", "own"])
@pytest.mark.parametrize("metrics", ["", "own"])
def test_the_chart_makes_only_the_tokens_that_it_is_not_given(backup: str, metrics: str) -> None:
    values = f"backup.tokenSecret={backup},monitoring.tokenSecret={metrics}"
    run = chart.template("--no-hooks", "--set=backup.target=s3://b/new,monitoring.enabled=true", "--set", values)
    rendered = list(yaml.safe_load_all(run.stdout))
    objects = {one["kind"]: one for one in rendered}
    roles = [role for role, given in {"backup": backup, "metrics": metrics}.items() if not given]
    secrets = ["lineate-operator", *(f"lineate-{role}-token" for role in roles)]
    assert [one["metadata"]["name"] for one in rendered if one["kind"] == "Secret"] == secrets
    assert objects["Role"]["rules"][0]["resourceNames"] == secrets
    env = objects["Job"]["spec"]["template"]["spec"]["containers"][0]["env"]
    assert {one["name"]: one["value"] for one in env}.get("ROLES", "").split() == roles
    assert repr(backup or "lineate-backup-token") in str(objects["CronJob"])
    assert repr(metrics or "lineate-metrics-token") in str(objects["ServiceMonitor"])


def test_the_optional_values_give_valid_objects() -> None:
    values = """image.pullSecrets={registry} storage.className=fast nodeSelector.pool=db tolerations[0].key=db
        settings.cluster.copies=2 settings.cache_bytes=1073741824 envSecret=env filesSecret=files serviceAccount=own
        clients.namespaces={shop} clients.networks={192.0.2.0/24} clients.annotations.a=b
        backup.target=s3://b/new backup.tokenSecret=token backup.serviceAccount=own"""
    run = chart.template(*(f"--set={value}" for value in values.split()))
    assert run.returncode == 0, run.stderr
    objects = {one["kind"]: one for one in yaml.safe_load_all(run.stdout)}
    for one in objects.values():
        kubernetes_validate.validate(one, "1.31", strict=True)
    settings = yaml.safe_load(objects["ConfigMap"]["data"]["lineate.yaml"])
    assert (settings["cluster"]["copies"], settings["cache_bytes"]) == (2, 1 << 30)
