"""Stands in for the kubelet: runs each scheduled pod with its own command, variables, mounts, user and readiness probe.

Absent: images (a pod sees the machine's /usr), other probes and network policies. The memory limit is only a file.
"""

import base64
import os
import re
import shlex
import signal
import ssl
import subprocess
import threading
import time
import traceback
import urllib.request
from contextlib import suppress
from pathlib import Path
from urllib.error import HTTPError

from installed import TOOLS
from program import binary

from deployed.control_plane import CORE, api
from deployed.network import NAMESPACE, Network, sh

# It has curl and jq, as the image does.
UNPACKED = str(TOOLS / "drills")
# A real kubelet takes up to a minute.
REFRESH_S = 10
# As for the probes of Kubernetes.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def secret(name: str) -> dict[str, str]:
    return {
        key: base64.b64decode(value).decode() for key, value in api(f"{CORE}/secrets/{name}").get("data", {}).items()
    }


class Pod:
    def __init__(self, described: dict, host: str, dns_delay_s: float) -> None:
        self.metadata, self.spec, self.host = described["metadata"], described["spec"], host
        self.name = self.metadata["name"]
        (self.container,) = self.spec["containers"]
        self.directory = Path(f"pods/{self.name}-{host}").resolve()
        self.directory.mkdir(parents=True)
        self.log = self.directory / "log"
        self.named_at = time.monotonic() + dns_delay_s
        self.is_ready = False
        self.deleted = threading.Event()
        self.process: subprocess.Popen[bytes] | None = None
        self._env = {"PATH": f"/opt:{UNPACKED}/usr/bin:/usr/bin", "LD_LIBRARY_PATH": os.environ["LD_LIBRARY_PATH"]}
        self._sandbox: list[str] = []

    def exec(self, command: str, *, fails: bool = False) -> str:
        return sh(f"{shlex.join(self._sandbox)} {command}", fails=fails)

    def send(self, how: signal.Signals) -> None:
        if self.process and self.process.poll() is None:
            for child in sh(f"pgrep -P {self.process.pid} || true").split():
                with suppress(ProcessLookupError):
                    os.kill(int(child), how)

    def run(self) -> None:
        """Returns when the pod has been deleted."""
        while not self._sandbox and not self.deleted.wait(0.5):
            with suppress(HTTPError):  # A Secret is missing.
                self._prepare()
        code = 1
        while not self.deleted.is_set():
            code = self._run_container()
            if self.spec["restartPolicy"] == "Never":
                break
            self.deleted.wait(10)
        ended = {"name": self.container["name"], "state": {"terminated": {"exitCode": code}}}
        self._report(False, phase="Failed" if code else "Succeeded", containerStatuses=[ended])
        self.deleted.wait()
        with suppress(HTTPError):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
            api(f"{CORE}/pods/{self.name}", "DELETE", options)

    def _run_container(self) -> int:
        words = map(self._expand, self.container.get("command", ["lineate"]) + self.container.get("args", []))
        with self.log.open("a") as log:
            self.process = subprocess.Popen([*self._sandbox, *words], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._report(False, phase="Running")
        probe = self.container.get("readinessProbe", {})
        failures, due, refreshed = 0, time.monotonic(), time.monotonic()
        while self.process.poll() is None and not self.deleted.wait(max(0, due - time.monotonic())):
            due = time.monotonic() + probe.get("periodSeconds", 0.5)
            if probe:
                failures = 0 if self._answers(probe) else failures + 1
                if failures == (probe["failureThreshold"] if self.is_ready else 0):
                    self._report(not self.is_ready)
            if time.monotonic() > refreshed + REFRESH_S:
                refreshed = time.monotonic()
                with suppress(HTTPError):
                    self._volumes()
        self._report(False)
        self.send(signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            return self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.send(signal.SIGKILL)
        return self.process.wait(30)

    def _answers(self, probe: dict) -> bool:
        get = probe["httpGet"]
        (port,) = [port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"]]
        url = f"{get['scheme'].lower()}://{self.host}:{port}{get['path']}"
        with suppress(OSError), urllib.request.urlopen(url, timeout=probe["timeoutSeconds"], context=UNVERIFIED):
            return True
        return False

    def _report(self, is_ready: bool, **status: object) -> None:
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        status["conditions"] = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
        with suppress(HTTPError):  # The pod is gone.
            api(
                f"{CORE}/pods/{self.name}/status",
                "PATCH",
                {"metadata": {"uid": self.metadata["uid"]}, "status": status},
            )

    def _expand(self, text: str) -> str:
        return re.sub(r"\$\$|\$\((\w+)\)", lambda found: self._env.get(found[1], found[0]) if found[1] else "$", text)

    def _prepare(self) -> None:
        for source in self.container.get("envFrom", []):
            self._env |= secret(source["secretRef"]["name"])
        for variable in self.container.get("env", []):
            if "value" in variable:
                self._env[variable["name"]] = self._expand(variable["value"])
            else:
                label = variable["valueFrom"]["fieldRef"]["fieldPath"].split("'")[1]
                self._env[variable["name"]] = self.metadata["labels"][label]
        limit = self.container["resources"]["limits"]["memory"]
        (self.directory / "memory.max").write_text(str(int(limit[:-2]) << {"Mi": 20, "Gi": 30}[limit[-2:]]))
        # The manifests before the chart name an image without a tag.
        program = binary() if ":" in self.container["image"] else os.environ.get("LINEATE_EARLIER_BIN", binary())
        mounts = {path: path for path in ("/usr", UNPACKED, "/etc/ssl/certs", "/etc/resolv.conf")}
        mounts |= {"/opt/lineate": program, "/sys/fs/cgroup/memory.max": self.directory / "memory.max"}
        volumes, writable = self._volumes(), set()
        for mount in self.container["volumeMounts"]:
            part = self._expand(mount.get("subPathExpr", mount.get("subPath", "")))
            mounts[mount["mountPath"]] = volumes[mount["name"]] / part
            if not mount.get("readOnly"):
                writable.add(mount["mountPath"])
        words = f"""ip netns exec {self.host} bwrap --unshare-pid --as-pid-1 --clearenv --proc /proc --dev /dev
            --symlink usr/lib /lib --symlink usr/lib64 /lib64 --symlink usr/bin /bin --dir /tmp""".split()
        for target, source in mounts.items():
            words += [
                "--dir",
                os.path.dirname(target),
                "--bind" if target in writable else "--ro-bind",
                str(source),
                target,
            ]
        for name, value in self._env.items():
            words += ["--setenv", name, value]
        user = "--reuid {runAsUser} --regid {runAsGroup}".format(**self.spec["securityContext"])
        self._sandbox = words + f"--remount-ro / --chdir / setpriv {user} --clear-groups --no-new-privs".split()

    def _volumes(self) -> dict[str, Path]:
        """Creates or updates the volumes. A new claim is as `fsGroup` leaves a new ext4."""
        paths, group = {}, self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            path = self.directory / volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                path = Path(api(f"{CORE}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]).resolve()
            if not path.exists():
                sh(f"install -d -m 2775 -g {group} {path} {path / 'lost+found' if claim else ''}")
            for name, text in self._files(volume).items():
                if not (path / name).exists() or (path / name).read_text() != text:
                    (path / ".new").write_text(text)
                    (path / ".new").chmod(volume.get("secret", {}).get("defaultMode", 0o644))
                    (path / ".new").replace(path / name)
            paths[volume["name"]] = path
        return paths

    def _files(self, volume: dict) -> dict[str, str]:
        if source := volume.get("configMap"):
            return api(f"{CORE}/configmaps/{source['name']}")["data"]
        if source := volume.get("secret"):
            files = secret(source["secretName"])
            return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files
        if "projected" in volume:
            token = api(f"{CORE}/serviceaccounts/{self.spec['serviceAccountName']}/token", "POST", {})["status"][
                "token"
            ]
            return api(f"{CORE}/configmaps/kube-root-ca.crt")["data"] | {"token": token, "namespace": NAMESPACE}
        return {}


class Kubelet:
    def __init__(self, network: Network) -> None:
        self.pods: list[Pod] = []
        """All that ever existed, the newest last."""
        self.dns_delay_s = 0.0
        """For how long the name of a new pod keeps its old address."""
        self._network = network

    def start(self) -> None:
        """Runs pods until the process ends. A failure of any thread ends it."""

        def abort(failure: threading.ExceptHookArgs) -> None:
            traceback.print_exception(failure.exc_value)
            os._exit(1)

        threading.excepthook = abort
        threading.Thread(target=self._follow, daemon=True).start()

    def newest(self, prefix: str) -> Pod:
        return [pod for pod in self.pods if pod.name.startswith(prefix)][-1]

    def _follow(self) -> None:
        while threading.main_thread().is_alive():
            scheduled = {
                one["metadata"]["uid"]: one for one in api(f"{CORE}/pods")["items"] if "nodeName" in one["spec"]
            }
            for pod in self.pods:
                described = scheduled.pop(pod.metadata["uid"], None)
                if not described or "deletionTimestamp" in described["metadata"]:
                    pod.deleted.set()
            for described in scheduled.values():
                self.pods.append(Pod(described, self._network.add_host(), self.dns_delay_s))
                threading.Thread(target=self._run, args=[self.pods[-1]], daemon=True).start()
            named = [pod for pod in self.pods if "subdomain" in pod.spec and pod.named_at < time.monotonic()]
            self._network.publish({"{hostname}.{subdomain}".format(**pod.spec): pod.host for pod in named})
            time.sleep(0.5)

    def _run(self, pod: Pod) -> None:
        pod.run()
        self._network.unplug(pod.host)
