"""The drills of what an operator does with the chart."""

import json
import os
import re
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import source_servers
from chart import CHART

from deployed.clients import Clients, stored_keys
from deployed.control_plane import CORE, api
from deployed.kubelet import secret
from deployed.network import GATEWAY, NAMESPACE, sh, spawn, until
from deployed.release import Release, put_secret


def placement(release: Release) -> None:
    def zones() -> list[str]:
        pods = api(f"{CORE}/pods?labelSelector=app.kubernetes.io/name=lineate")["items"]
        return sorted(pod["spec"]["nodeName"][0] for pod in pods if "nodeName" in pod["spec"])

    release.helm("")
    for _ in range(10):
        until(lambda: len(zones()) == 3)
        assert zones() == ["a", "b", "c"]
        sh("""kubectl scale statefulset lineate --replicas 0
            kubectl delete pods --selector app.kubernetes.io/name=lineate --force --grace-period 0
            kubectl scale statefulset lineate --replicas 3""")


def scaling(release: Release) -> None:
    release.install()
    assert "not open to everyone" in sh("env -u LINEATE_TOKEN lineate access list", fails=True)
    assert "lacks node 6" in release.helm("--set nodes=7", fails=True)
    clients, first = Clients(balanced=False), [release.pod(node).process for node in (1, 2, 3)]
    # The second time, nodes 4 and 5 have their old volumes.
    for nodes in (5, 3, 5):
        release.values["nodes"] = nodes
        release.helm()
        release.wait_until_fine()
        clients.judge(f"to {nodes} nodes", is_planned=True)
    sh("lineate cluster lead 5; helm rollback lineate --wait --wait-for-jobs")
    release.values["nodes"] = 3
    release.wait_until_fine()
    clients.judge("a rollback to 3 nodes, while node 5 leads", is_planned=True)
    assert first == [release.pod(node).process for node in (1, 2, 3)]

    show = "openssl s_client -connect lineate-1.lineate:7401 | openssl x509"
    release.certify("--renew")
    until(lambda: sh(show) == sh("openssl x509 -in certs/node-1.pem"))
    clients.finish()


def restore(release: Release) -> None:
    with _bucket(release) as bucket:
        release.install()
        old_token = _limited_token("backup")
        sh("lineate push v", "\n".join(f'{{"k": {key}, "ts": "2024-01-01T00:00:00Z", "x": 1}}' for key in (1, 2)))
        backed_up = _back_up(release, "first")
        sh("lineate erase --entity u=2 --order drill --yes")
        _back_up(release, "second")
        old_store, old_volumes = release.status()["store_id"], set(release.volumes().values())

        release.values["backup"]["target"] = f"{bucket}/new"
        options = f"--set restore.from={bucket}/old,restore.erasuresFrom={bucket}/old,restore.at={backed_up}"
        assert "has servers" in release.helm(options, fails=True)
        sh("helm uninstall lineate --wait")
        assert "needs new volumes" in release.helm(options, fails=True)

        # Neither lost volumes nor a failed restore lead to an empty store.
        sh("kubectl delete pvc --selector app.kubernetes.io/name=lineate")
        release.helm("")
        assert "all volumes are empty" in release.wait_for_job("join", "failed")
        sh("helm uninstall lineate --wait; kubectl delete pvc,secret --selector app.kubernetes.io/name=lineate")
        release.helm(f"--set restore.from={bucket}/missing,restore.noLaterErasures=true")
        release.wait_for_job("restore", "failed")
        release.helm("")
        assert "the restore has not finished" in release.wait_for_job("join", "failed")

        sh("helm uninstall lineate --wait; kubectl delete pvc --selector app.kubernetes.io/name=lineate")
        api(f"{CORE}/secrets/lineate-operator", "PATCH", {"stringData": {"store": old_store, "token": "outdated"}})
        api(f"{CORE}/secrets/lineate-backup-token", "PATCH", {"stringData": {"store": old_store, "token": old_token}})
        release.helm(f"{options} --wait --wait-for-jobs")
        release.helm()
        release.wait_until_fine()
        release.sign_in()
        assert release.status()["store_id"] != old_store and not old_volumes & set(release.volumes().values())
        assert stored_keys() == [0, 1]
        sh("lineate access grant analyst --role read; lineate verify")
        assert _limited_token("backup") != old_token
        _back_up(release, "third")
        sh(f"lineate backup verify {bucket}/new")


def recovery(release: Release) -> None:
    release.install()
    sh("helm uninstall lineate --wait")
    release.helm()
    assert secret("lineate-operator")["token"] == os.environ["LINEATE_TOKEN"]
    sh("kubectl delete secret lineate-operator")
    release.helm()
    assert "token" in sh("lineate access list", fails=True)

    release.lose_volumes(3)
    release.helm("")
    assert "node 3 has lost its volume" in release.wait_for_job("join", "failed")
    assert release.nodes("problem") == [3]
    release.pod(1).exec("lineate cluster replace 3")
    release.wait_until_fine()

    release.lose_volumes(1, 3)
    release.helm("--set recover.node=2,recover.acceptLoss=true")
    release.helm()
    release.wait_until_fine()
    release.sign_in()
    assert stored_keys() == [0]
    sh("lineate verify; lineate cluster compare")


def adoption(release: Release) -> None:
    with _installed_before_chart(release, is_open=False):
        release.values |= {"requireZones": False, "monitoring": {"enabled": True}}
        sh("kubectl delete statefulset lineate --cascade=orphan")
        release.helm("--take-ownership --force-conflicts --wait --wait-for-jobs")
    release.sign_in()
    sh("lineate access list")
    _limited_token("metrics")


def reapplying(release: Release) -> None:
    with _installed_before_chart(release, is_open=True):
        sh(f"kubectl apply --filename {CHART}/kubernetes.yaml; kubectl rollout status statefulset/lineate --timeout 6m")
    assert set(secret("lineate-operator")) == {"store"}


def opening(release: Release) -> None:
    """A new cluster without grants, which a later Job leaves open."""
    release.kubelet.start()
    release.certify()
    apply = f"kubectl apply --filename {CHART}/kubernetes.yaml"
    sh(f"{apply} --selector 'app.kubernetes.io/name!=lineate-join'")
    until(lambda: sum("waiting for `lineate" in pod.log.read_text() for pod in release.kubelet.pods) == 3)
    release.pod(1).exec("lineate cluster found")
    until(release.is_ready)
    sh(apply)
    assert "stays open" in release.wait_for_job("join", "complete")
    os.environ.update(LINEATE_TLS_CERT="certs/client.pem", LINEATE_TLS_KEY="certs/client.key")
    release.define()


def monitoring(release: Release) -> None:
    """Also has the one certificate that the chart asks of cert-manager."""
    release.kubelet.start()
    release.values |= {"tls": {"certManager": True}, "monitoring": {"enabled": True}}
    release.helm("")
    wanted = _object("certificate lineate-nodes")["spec"]
    sh("lineate cluster certificates --output certs" + "".join(f" --name {name}" for name in wanted["dnsNames"]))
    files = "--from-file={tls.crt=certs/node-1.pem,tls.key=certs/node-1.key,ca.crt=certs/authority.pem}"
    put_secret(wanted["secretName"], files)
    release.wait_for_job("join", "complete")
    release.sign_in()
    release.define()
    token = _limited_token("metrics")
    clients = Clients(balanced=False)
    _start_prometheus(release)
    alert = 'ALERTS{alertname="LineateBackupOld", alertstate="firing", cluster="lineate"}'
    until(lambda: _query("sum(up) == 3") and _query(alert))

    dashboard = json.loads(_object("configmap lineate-dashboard")["data"]["lineate.json"])
    variables = {"job": "lineate", "cluster": "lineate", "namespace": NAMESPACE, "__rate_interval": "1m"}
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    queries = [re.sub(r"\$(\w+)", lambda found: variables[found[1]], query) for query in queries]
    until(lambda: _query("min(count_over_time(up[5m])) >= 3"))
    assert queries and not (empty := [query for query in queries if not _query(query)]), empty
    print(f"all {len(queries)} queries of the dashboard have data")

    with _bucket(release):
        release.values["backup"]["schedule"] = "* * * * *"
        release.helm()
        until(lambda: not _query(alert))
        assert release.status()["last_backup"]
    assert _limited_token("metrics") == token
    clients.finish()


def _limited_token(role: str) -> str:
    """Returns the token that the chart has made for a role, after checking that it can do nothing else."""
    token = secret(f"lineate-{role}-token")["token"]
    callers = {one["caller"]: one["roles"] for one in json.loads(sh("lineate access list --format json"))["callers"]}
    assert callers[f"kubernetes-{role}"] == [{"role": role, "project": None, "services": []}]
    refused = ["get s --entity k=0", "sql 'SELECT 1'", "cluster status", "access grant other --role operate"]
    refused += ["erase --entity u=0 --order drill --yes", *(["backup copy"] if role == "metrics" else [])]
    for command in refused:
        assert "needs the role" in sh(f"lineate {command} --token {token}", fails=True), command
    curl = "curl --silent --cacert certs/authority.pem --output /dev/null --write-out '%{http_code}'"
    status = sh(f"{curl} --oauth2-bearer {token} https://lineate-1.lineate:7401/metrics")
    assert status == ("200" if role == "metrics" else "403")
    return token


@contextmanager
def _installed_before_chart(release: Release, *, is_open: bool) -> Iterator[None]:
    release.kubelet.start()
    release.certify("--name=lineate-{1..3}.lineate")
    sh(f"kubectl apply --filename {Path(__file__).with_name('before_chart.yaml')}")
    until(lambda: sum("waiting for `lineate" in pod.log.read_text() for pod in release.kubelet.pods) == 3)
    release.pod(1).exec("lineate cluster found")
    until(release.is_ready)
    if is_open:
        # Without grants, a client on another machine needs a certificate.
        os.environ.update(LINEATE_TLS_CERT="certs/client.pem", LINEATE_TLS_KEY="certs/client.key")
    else:
        grant = release.pod(1).exec("lineate access grant admin --role operate --format json")
        os.environ["LINEATE_TOKEN"] = json.loads(grant)["token"]
    release.define('"$LINEATE_EARLIER_BIN"')
    volumes, clients = release.volumes(), Clients(balanced=False)
    yield
    release.wait_for_job("join", "complete")
    release.wait_until_fine()
    assert release.volumes() == volumes
    assert not any("subPath" in json.dumps(release.pod(node).spec) for node in (1, 2, 3))
    clients.judge("from the manifests before the chart", is_planned=True)
    clients.finish()


@contextmanager
def _bucket(release: Release) -> Iterator[str]:
    """Starts SeaweedFS where pods reach it, and sets the values for backups to `old` in the bucket that it yields."""
    with patch.object(source_servers, "HOST", GATEWAY), source_servers.S3() as s3:
        os.environ.update(s3.env)
        put_secret("bucket", " ".join(f"--from-literal {name}={value}" for name, value in s3.env.items()))
        bucket = s3.bucket()
        release.values["backup"] = {"target": f"{bucket}/old", "envSecret": "bucket", "schedule": "0 0 29 2 *"}
        yield bucket


def _back_up(release: Release, name: str) -> str:
    """Returns the time of the backup."""
    sh(f"kubectl create job {name} --from cronjob/lineate-backup")
    sh(f"kubectl wait job/{name} --for condition=complete --timeout 2m")
    return release.status()["last_backup"]


def _object(name: str) -> dict:
    return json.loads(sh(f"kubectl get {name} --output json"))


def _start_prometheus(release: Release) -> None:
    """Translates the ServiceMonitor and the rules, as the Prometheus Operator would. Alerts fire without a wait."""
    (endpoint,) = _object("servicemonitor lineate")["spec"]["endpoints"]
    rules = _object("prometheusrule lineate")["spec"]
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule.pop("for", None)
    Path("rules.yaml").write_text(json.dumps(rules))
    tls = endpoint["tlsConfig"]
    for file, source in {
        "scrape.token": endpoint["authorization"]["credentials"],
        "ca.pem": tls["ca"]["secret"],
    }.items():
        Path(file).write_text(secret(source["name"])[source["key"]])
    renamed = {"targetLabel": "target_label", "sourceLabels": "source_labels"}
    scrape = {
        "job_name": "serviceMonitor",
        "scheme": endpoint["scheme"],
        "scrape_interval": endpoint["interval"],
        "authorization": {"credentials_file": "scrape.token"},
        "tls_config": {"ca_file": "ca.pem", "server_name": tls["serverName"]},
        "relabel_configs": [{renamed.get(key, key): rule[key] for key in rule} for rule in endpoint["relabelings"]],
        "static_configs": [
            {
                "targets": [f"{pod.host}:7401"],
                "labels": {"namespace": NAMESPACE, "__meta_kubernetes_pod_name": pod.name},
            }
            for pod in map(release.pod, (1, 2, 3))
        ],
    }
    settings = {"global": {"evaluation_interval": "5s"}, "rule_files": ["rules.yaml"], "scrape_configs": [scrape]}
    Path("prometheus.yaml").write_text(json.dumps(settings))
    spawn("prometheus --config.file prometheus.yaml --storage.tsdb.path metrics --web.listen-address 127.0.0.1:9090")


def _query(query: str) -> list[dict]:
    url = f"http://127.0.0.1:9090/api/v1/query?{urllib.parse.urlencode({'query': query})}"
    with urllib.request.urlopen(url, timeout=30) as reply:
        return [series for series in json.load(reply)["data"]["result"] if series["value"][1] != "NaN"]
