"""Kubernetes' API server, scheduler and controllers. Its six machines are only objects, two in each of three zones."""

import functools
import json
import os
import ssl
import urllib.request
from pathlib import Path

from deployed.network import GATEWAY, NAMESPACE, sh, spawn, until

CORE = f"api/v1/namespaces/{NAMESPACE}"
AUTHORITY = "api/apiserver.crt"
TOKEN = "the-token-of-this-test"
CONTROLLERS = (
    "statefulset,serviceaccount,disruption,persistentvolume-binder,pvc-protection,job,cronjob,garbagecollector"
)
# Their operators do not run, and their schemas are not checked.
CUSTOM = {"monitoring.coreos.com": ("ServiceMonitor", "PrometheusRule"), "cert-manager.io": ("Issuer", "Certificate")}


@functools.cache
def _tls() -> ssl.SSLContext:
    return ssl.create_default_context(cafile=AUTHORITY)


def api(path: str, method: str = "GET", body: dict | None = None) -> dict:
    kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"authorization": f"Bearer {TOKEN}", "content-type": kind}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"https://{GATEWAY}/{path}", data, headers, method=method)
    with urllib.request.urlopen(request, timeout=60, context=_tls()) as reply:
        return json.load(reply)


def start() -> None:
    sh(f"openssl genrsa -out accounts.key 2048; echo {TOKEN},admin,admin,system:masters > tokens.csv")
    spawn("etcd --data-dir etcd")
    spawn(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir api --secure-port 443
        --bind-address {GATEWAY} --advertise-address {GATEWAY} --service-cluster-ip-range 198.51.100.0/24
        --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer https://{GATEWAY}
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
        --disable-admission-plugins TaintNodesByCondition""")
    until(lambda: api("api/v1/namespaces/default/services/kubernetes"))
    os.environ["KUBECONFIG"] = str(Path("kubeconfig").resolve())
    sh(f"""kubectl config set-cluster test --server https://{GATEWAY} --certificate-authority {AUTHORITY}
        kubectl config set-credentials test --token {TOKEN}
        kubectl config set-context test --cluster test --user test --namespace {NAMESPACE}
        kubectl config use-context test
        kubectl create namespace {NAMESPACE}
        kubectl label namespace {NAMESPACE} pod-security.kubernetes.io/enforce=restricted
        kubectl create configmap kube-root-ca.crt --from-file ca.crt={AUTHORITY}""")
    for name in ("a1", "a2", "b1", "b2", "c1", "c2"):
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": name[0]}
        status = {"allocatable": {"cpu": "8", "memory": "32Gi", "pods": "20"}}
        api("api/v1/nodes", "POST", {"metadata": {"name": name, "labels": labels}, "status": status})
    for number in range(20):
        spec = {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
        api("api/v1/persistentvolumes", "POST", {"metadata": {"name": f"volume-{number}"}, "spec": spec})
    for group, kinds in CUSTOM.items():
        for kind in kinds:
            _define(group, kind)
    options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    spawn(f"kube-controller-manager {options} --flex-volume-plugin-dir plugins --controllers {CONTROLLERS}")
    spawn(f"kube-scheduler {options}")
    until(lambda: api(f"{CORE}/serviceaccounts/default"))


def _define(group: str, kind: str) -> None:
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
    api("apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", definition)
