"""What an operator relies on: backups to several targets, their age, the dashboard, the memory limit and the log."""

import json
import random
import re
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import lineate
import program
import pytest
from program import Lineate, clustered, serving

DASHBOARD = (Path(__file__).parents[2] / "cluster/dashboard.json").read_text()
DEFINITIONS = """
project: p
entities: [{name: e, keys: [{name: k, type: int64}]}]
views: [{name: v, entity: e, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: [v.x]}]
"""
LAST_BACKUP = "lineate_last_backup_timestamp_seconds"


def metrics(address: str, **headers: str) -> dict[str, float]:
    """One value of each metric, by its name without labels."""
    with urllib.request.urlopen(urllib.request.Request(f"http://{address}/metrics", headers=headers)) as page:
        return {name: float(value) for name, value in re.findall(r"^(\w+).* (\S+)$", page.read().decode(), re.M)}


def fill(client: Lineate) -> None:
    client.json("apply", "-", stdin=DEFINITIONS)
    client.json("ingest", "v", client.write("rows.csv", "k,ts,x\n1,2024-01-01T00:00:00Z,7\n"))


@pytest.mark.long
def test_two_targets_have_no_gaps_across_restarts(tmp_path: Path) -> None:
    values, keys = random.Random(1), list(range(9000))
    for number, target in enumerate(["near", "far", "near", "far"]):
        with serving(tmp_path, LINEATE_LOG_BYTES="512KiB") as server:
            if number == 0:
                fill(server.client)
            with lineate.connect(server.address) as store:
                for _ in range(8):
                    times = [datetime(2024, 1, 1, tzinfo=UTC)] * len(keys)
                    store.push("v", {"k": keys, "ts": times, "x": [values.getrandbits(60) for _ in keys]})
            server.client.json("backup", target)
            assert Lineate(tmp_path, ()).json("backup", "list", target)["gaps"] == []


def test_the_time_of_the_last_backup_outlasts_a_restart(tmp_path: Path) -> None:
    with serving(tmp_path, LINEATE_KEEP_FOR_BACKUPS="0s") as server:
        fill(server.client)
        assert server.client.run("backup", "rows.csv").code != 0
        assert server.client.json("cluster", "status")["last_backup"] is None
        assert metrics(server.address)[LAST_BACKUP] == 0
        until = server.client.json("backup", "backups")["until"]
    with serving(tmp_path) as server:
        assert server.client.json("cluster", "status")["last_backup"] == until
        assert metrics(server.address)[LAST_BACKUP] == pytest.approx(time.time(), abs=600)


def test_a_backup_that_lacks_files_is_not_the_last_backup(tmp_path: Path) -> None:
    client = Lineate(tmp_path, ("--data-dir", "store"))
    with serving(tmp_path) as server:
        fill(server.client)
    next(file for file in tmp_path.glob("store/blobs/*/*") if file.read_bytes().startswith(b"PAR1")).unlink()
    assert "lacks 1 file" in client.run("backup", "backups", "--allow-missing").stdout
    assert client.json("cluster", "status")["last_backup"] is None


@pytest.mark.long
def test_a_cluster_exports_every_metric_of_the_dashboard(tmp_path: Path) -> None:
    with clustered(tmp_path) as addresses:
        client = Lineate(tmp_path, ("--addr", ",".join(addresses)))
        fill(client)
        client.json("get", "s", "--entity", "k=1")
        until = client.json("backup", "backups")["until"]
        exported = {name for address in addresses for name in metrics(address)}
        assert set(re.findall(r"lineate_\w+", DASHBOARD)) - exported == set()
        for address in addresses:
            assert Lineate(tmp_path, ("--addr", address)).json("cluster", "status")["last_backup"] == until


@pytest.mark.long
def test_the_roles_backup_and_metrics_do_their_job_on_every_node(tmp_path: Path) -> None:
    with clustered(tmp_path) as addresses:
        anyone = Lineate(tmp_path, ("--addr", ",".join(addresses)))
        fill(anyone)
        anyone.json("access", "govern", "p", "--keep", "1d")
        token = anyone.json("access", "grant", "admin", "--role", "operate")["token"]
        admin, tokens = Lineate(tmp_path, ("--addr", ",".join(addresses), "--token", token)), {}
        for role in ("backup", "metrics"):
            admin.json("access", "grant", role, "--role", role)
            assert "whole store" in admin.refused("access", "grant", role, "--role", role, "--project", "p")
            renewed = admin.json("access", "grant", role, "--new-token")
            assert renewed["roles"] == [{"role": role, "project": None, "services": []}]
            assert role in admin.run("sql", "SELECT role FROM system.grants", "--csv").stdout.split()
            tokens[role] = renewed["token"]
        for address in addresses:
            job, scraper = (Lineate(tmp_path, ("--addr", address, "--token", token)) for token in tokens.values())
            until = datetime.fromisoformat(job.json("backup", "backups")["until"]).timestamp()
            job.json("backup", "prune", "backups", "--keep", "1")
            found = metrics(address, authorization=f"Bearer {tokens['metrics']}")
            assert found[LAST_BACKUP] == pytest.approx(until, abs=1)
            assert "--role backup" in scraper.refused("backup", "backups", kind="permission_denied")
            job.refused("get", "s", "--entity", "k=1", kind="permission_denied")


def test_prometheus_takes_the_queries_of_the_dashboard(tmp_path: Path) -> None:
    if not shutil.which("promtool"):
        pytest.skip("skip[no-promtool]: needs promtool to parse the queries")
    panels = json.loads(DASHBOARD.replace("$__rate_interval", "5m"))["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    rules = [{"record": f"query_{number}", "expr": query} for number, query in enumerate(queries)]
    (tmp_path / "rules").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules"], check=True)


def limit_memory(directory: Path, monkeypatch: pytest.MonkeyPatch, mib: int = 2048) -> None:
    """Limits the memory of the program from now on."""
    limited = directory / "limited"
    limited.write_text(f'#!/bin/sh\nulimit -d {mib << 10}\nexec "{program.binary()}" "$@"\n')
    limited.chmod(0o700)
    monkeypatch.setattr(program, "binary", lambda: limited)


@pytest.mark.long
def test_a_small_server_takes_eight_loads_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    limit_memory(tmp_path, monkeypatch)
    with serving(tmp_path) as server, lineate.connect(server.address) as store, ThreadPoolExecutor(8) as threads:
        fill(server.client)
        rows = ("".join(f"{key},2024-01-0{day}T00:00:00Z,7\n" for key in range(100_000)) for day in range(2, 10))
        files = [tmp_path / server.client.write(f"{at}.csv", "k,ts,x\n" + text) for at, text in enumerate(rows)]
        assert sum(threads.map(lambda file: store.ingest("v", file).rows, files)) == 800_000


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*labels have no features")
def test_the_hashes_of_a_training_set_do_not_depend_on_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # The features of these labels fill most of a window.
    features = {f"x{number}": "int64" for number in range(200)}
    view, day = lineate.View("v", lineate.Entity("e", {"k": "int64"}), features), datetime.now(UTC)
    labels, shown = {"k": list(range(60_000)), "event_timestamp": [day] * 60_000}, []
    for name in ("large", "small"):
        with serving(tmp_path) as server, lineate.connect(server.address) as store:
            if name == "large":
                store.apply(view, lineate.Service("s", [view]), quiet=True)
                store.push(view, {"k": 59_999, "event_timestamp": day} | dict.fromkeys(features, 7))
                limit_memory(tmp_path, monkeypatch)
            store.training_set(labels, "s", name=name, mode="event")
            assert server.client.json("dataset", "verify", "large")["verified"]
            found = server.client.json("dataset", "show", name)
            shown.append((found["spine_hash"], found["columns"]))
    assert shown[0] == shown[1]


def test_the_cache_follows_the_memory_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = tmp_path / "server.log"
    limit_memory(tmp_path, monkeypatch)
    with serving(tmp_path) as server:
        fill(server.client)
        found = metrics(server.address)
    assert found["lineate_cache_capacity_bytes"] == 512 << 20
    assert 0 < found["lineate_process_memory_bytes"] < found["lineate_process_memory_limit_bytes"] == 2 << 30
    assert 0 <= found["lineate_process_cpu_seconds_total"] < 60
    assert "memory may run out" not in log.read_text()
    with serving(tmp_path, LINEATE_CACHE_BYTES="8GiB"):
        pass
    assert "`cache_bytes` is 8192 MiB, but the whole server has 2048 MiB" in log.read_text()


@pytest.mark.parametrize(("scales", "mib"), [("", 900), ("false", 1024)])
def test_sql_can_keep_its_full_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scales: str, mib: int) -> None:
    limit_memory(tmp_path, monkeypatch, 1800)
    with serving(tmp_path, LINEATE_SCALE_SQL_MEMORY=scales) as server:
        assert server.client.run("sql", "SELECT 1").code == 0
        children = Path(f"/proc/{server.process.pid}/task").glob("*/children")
        executor, *_ = (child for listed in children for child in listed.read_text().split())
        given = re.findall(r"LINEATE_EXECUTOR_MEMORY_BYTES=(\d+)", Path(f"/proc/{executor}/environ").read_text())
        assert given == [str(mib << 20)]


@pytest.mark.parametrize("protocol", ["http", "grpc", "resp"])
def test_refused_tokens_are_logged_at_a_bounded_rate(tmp_path: Path, protocol: str) -> None:
    with serving(tmp_path, LINEATE_RESP="127.0.0.1:0") as server:
        fill(server.client)
        token = server.client.json("access", "grant", "admin", "--role", "operate")["token"]
        wrong = server.client.json("access", "grant", "ann", "--role", "read", "--token", token)["token"]
        server.client.json("access", "revoke", "ann", "--token", token)
        for _ in range(12):
            if protocol == "http":
                with pytest.raises(urllib.error.HTTPError, match="401") as refused:
                    metrics(server.address, authorization=f"Bearer {wrong}")
                refused.value.close()
            elif protocol == "grpc":
                server.client.refused("get", "s", "--entity", "k=1", "--token", wrong, kind="unauthenticated")
            else:
                with socket.create_connection(("127.0.0.1", int(server.resp.rsplit(":", 1)[1]))) as connection:
                    connection.sendall(f"*2\r\n$4\r\nAUTH\r\n${len(wrong)}\r\n{wrong}\r\n".encode())
                    assert connection.recv(999).startswith(b"-WRONGPASS")
    log = (tmp_path / "server.log").read_text()
    assert wrong not in log
    assert log.count("a token was refused address=127.0.0.1") == 10
