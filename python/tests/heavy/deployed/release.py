"""The release `lineate`, handled with the commands of docs/operate/kubernetes.md."""

import json
import os
from pathlib import Path

from chart import CHART

from deployed.control_plane import CORE, api
from deployed.kubelet import Kubelet, Pod, secret
from deployed.network import DOMAIN, GATEWAY, NAMESPACE, Network, sh, spawn, until

BALANCED = f"lineate-clients.{NAMESPACE}.svc:7401"
VIEWS = """
project: p
entities: [{name: u, keys: [{name: k, type: int64}]}]
views: [{name: v, entity: u, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: ["v.*"]}]
"""


def put_secret(name: str, sources: str) -> None:
    sh(f"kubectl create secret generic {name} {sources} --dry-run=client --output yaml | kubectl apply --filename -")


class Release:
    def __init__(self, network: Network) -> None:
        self.network, self.kubelet = network, Kubelet(network)
        self.values: dict = {"nodes": 3}
        os.environ["LINEATE_ADDR"] = ",".join(f"lineate-{node}.lineate:7401" for node in (1, 2, 3))
        os.environ["LINEATE_TLS_CA"] = "certs/authority.pem"

    def certify(self, options: str = "--nodes 5 --name=lineate-{{1..5}.lineate,clients}{,.features.svc}") -> None:
        sh(f"lineate cluster certificates --output certs {options}")
        put_secret("lineate-certificates", "$(printf -- '--from-file=%s ' certs/node-* certs/authority.pem)")

    def helm(self, options: str = "--wait --wait-for-jobs", *, fails: bool = False) -> str:
        print(f"helm upgrade {options}")
        Path("values.yaml").write_text(json.dumps(self.values))
        return sh(f"helm upgrade --install lineate {CHART} --values values.yaml --timeout 6m {options}", fails=fails)

    def install(self) -> None:
        self.kubelet.start()
        self.certify()
        self.helm()
        self.sign_in()
        self.define()

    def sign_in(self) -> None:
        os.environ["LINEATE_TOKEN"] = secret("lineate-operator")["token"]

    def define(self, program: str = "lineate") -> None:
        sh(f"{program} apply -", VIEWS)
        sh(f"{program} push v", '{"k": 0, "ts": "2024-01-01T00:00:00Z", "x": 0}')

    def pod(self, name: int | str) -> Pod:
        return self.kubelet.newest(f"lineate-{name}")

    def status(self) -> dict:
        return json.loads(self.pod(1).exec("lineate cluster status --format json"))

    def nodes(self, which: str) -> list[int]:
        return [member["node"] for member in self.status()["members"] if member[which]]

    def is_ready(self) -> bool:
        return all(self.pod(node + 1).is_ready for node in range(self.values["nodes"]))

    def wait_until_fine(self) -> None:
        until(lambda: self.is_ready() and self.status()["cluster"]["state"] == "fine")
        assert self.nodes("votes") == self.nodes("is_member") == list(range(1, self.values["nodes"] + 1))

    def wait_for_job(self, name: str, outcome: str) -> str:
        """Returns the log of its last pod."""
        sh(f"kubectl wait job --selector app.kubernetes.io/name=lineate-{name} --for condition={outcome} --timeout 3m")
        return self.pod(name).log.read_text()

    def volumes(self) -> dict[str, str]:
        claims = api(f"{CORE}/persistentvolumeclaims")["items"]
        return {claim["metadata"]["name"]: claim["spec"]["volumeName"] for claim in claims}

    def lose_volumes(self, *nodes: int) -> None:
        for node in nodes:
            sh(f"kubectl delete pvc/data-lineate-{node} pod/lineate-{node}")
        until(lambda: all("waiting for `lineate" in self._log_of_running(node) for node in nodes))

    def _log_of_running(self, node: int) -> str:
        return "" if self.pod(node).deleted.is_set() else self.pod(node).log.read_text()

    def start_balancer(self) -> None:
        """HAProxy at `BALANCED`, with the timings of the readiness probe. Like a Service, it closes no connection."""
        probe = self.pod(1).container["readinessProbe"]
        check = "inter {periodSeconds}s fall {failureThreshold} rise {successThreshold}".format(**probe)
        servers = "".join(f"server n{node} lineate-{node}.lineate.{DOMAIN}:7401\n" for node in (1, 2, 3))
        Path("haproxy.cfg").write_text(f"""
            global
                maxconn 200
            resolvers dns
                nameserver dns {GATEWAY}:53
            listen clients
                bind {GATEWAY}:7401
                mode tcp
                timeout connect {probe["timeoutSeconds"]}s
                timeout check {probe["timeoutSeconds"]}s
                timeout client 1h
                timeout server 1h
                option redispatch 1
                option httpchk GET {probe["httpGet"]["path"]}
                default-server check check-ssl verify none resolvers dns {check}
                {servers}""")
        spawn("haproxy -db -f haproxy.cfg")
        until(lambda: sh(f"lineate health --addr {BALANCED} || true"), 30)
