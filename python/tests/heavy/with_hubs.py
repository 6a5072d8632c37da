"""`run.base_model` with the caches that Hugging Face, PyTorch Hub and TF Hub write.

A model of 91 MB is downloaded from Hugging Face. The other two download from a server of the test.
"""

import functools
import hashlib
import http.server
import json
import shutil
import threading

import customers
import pytest
from environments import environment

HUBCONF = """
import torch

def tiny(url):
    model = torch.nn.Linear(2, 1)
    model.load_state_dict(torch.hub.load_state_dict_from_url(url, check_hash=True))
    return model
"""
SAVE_TORCH = "import torch; torch.save(torch.nn.Linear(2, 1).state_dict(), 'tiny.pth')"
TUNE_TORCH = """
import pathlib, sys, lineate, torch

name, url = sys.argv[1:]
hub = pathlib.Path(torch.hub.get_dir())
model = torch.hub.load(str(hub / "acme_tiny_nets_v1.2"), "tiny", url, source="local")
with lineate.connect().run("tune") as run:
    run.base_model(hub / "acme_tiny_nets_v1.2")
    run.base_model(hub / "checkpoints" / url.rpartition("/")[2])
    model(torch.ones(2)).sum().backward()
    torch.optim.SGD(model.parameters(), lr=0.1).step()
    torch.save(model.state_dict(), "tuned.pt")
    run.model(name, "tuned.pt")
"""
SAVE_TENSORFLOW = """
import tensorflow as tf

model = tf.Module()
model.weight = tf.Variable(2.0)
model.times = tf.function(lambda x: model.weight * x, input_signature=[tf.TensorSpec([], tf.float32)])
tf.saved_model.save(model, "saved")
"""
TUNE_TENSORFLOW = """
import sys, lineate, tensorflow as tf, tensorflow_hub

name, url = sys.argv[1:]
with lineate.connect().run("tune") as run:
    run.base_model(tensorflow_hub.resolve(url))
    model = tensorflow_hub.load(url)
    with tf.GradientTape() as tape:
        loss = model.times(1.0)
    model.weight.assign_sub(0.1 * tape.gradient(loss, model.weight))
    tf.saved_model.save(model, name)
    run.model(name, name)
"""


class Machines:
    """Runs Python with the caches of one machine or another, against one store."""

    def __init__(self, server, store):
        self.server, self.store, self.directory = server, store, server.directory

    def python(self, tool, machine, *arguments):
        variables = {"LINEATE_ADDR": self.server.address, **customers.home(self.directory / machine)}
        return environment(tool).run("python", *arguments, cwd=self.directory, **variables)

    def tuned_from(self, base):
        nodes = self.server.client.json("trace", f"model:{base}@v1", "--down")["nodes"]
        found = {node["title"].removeprefix("model:main/") for node in nodes if node["kind"] == "model"}
        return found - {f"{base}@v1"}


@pytest.fixture
def machines(tmp_path):
    with customers.served(tmp_path) as (server, store):
        yield Machines(server, store)


class Files(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        """Prints nothing."""


@pytest.fixture
def site(tmp_path):
    """A directory, and the URL at which it is served."""
    directory = tmp_path / "site"
    directory.mkdir()
    handler = functools.partial(Files, directory=directory)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield directory, f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def sha256(path):
    return hashlib.sha256(path.read_bytes()).hexdigest()


def test_hugging_face(machines, tmp_path):
    name = "sentence-transformers/all-MiniLM-L6-v2"
    machines.python("torch", "first", customers.EXAMPLES / "huggingface_tune.py")
    ask = "import huggingface_hub as hub, json; (repo,) = hub.scan_cache_dir().repos; (one,) = repo.revisions\n"
    ask += "print(json.dumps([repo.repo_id, one.commit_hash, str(one.snapshot_path)]))"
    repository, commit, path = json.loads(machines.python("torch", "first", "-c", ask))
    base = machines.store.model("base_sentence_transformers_all_minilm_l6_v2")
    assert (base.parameters["name"], base.parameters["revision"]) == (repository, commit) and repository == name
    snapshot = tmp_path / path
    assert (snapshot / "model.safetensors").is_symlink()
    listing = base.download(tmp_path / "pulled") / "SHA256SUMS"
    assert listing.read_text() == "".join(f"{sha256(file)}  {file.name}\n" for file in sorted(snapshot.iterdir()))
    assert list(base.files) == ["SHA256SUMS"] and base.parameters["sha256"] == sha256(listing)

    # Another machine has plain copies, and the first one has fetched a further file of the commit since.
    copy = shutil.copytree(snapshot, tmp_path / "copied")
    machines.python(
        "torch", "first", "-c", f"import huggingface_hub as hub; hub.hf_hub_download({name!r}, 'vocab.txt')"
    )
    assert (snapshot / "vocab.txt").exists()
    for model, directory in (("elsewhere", copy), ("later", snapshot)):
        with machines.store.run("tune") as run:
            assert (run.base_model(directory) == base) == (directory == copy)
            run.model(model)
    expected = {"complaints@v1", "elsewhere@v1", "later@v1", "base_sentence_transformers_all_minilm_l6_v2@v2"}
    assert machines.tuned_from("base_sentence_transformers_all_minilm_l6_v2") == expected
    assert machines.store.model("complaints").datasets == ["main/complaints@v1"]


def test_pytorch_hub(machines, site, tmp_path):
    directory, url = site
    machines.python("torch", "maker", "-c", SAVE_TORCH)
    weights = sha256(tmp_path / "tiny.pth")
    shutil.move(tmp_path / "tiny.pth", directory / f"tiny-{weights[:8]}.pth")
    for machine in ("first", "second"):
        # Where `torch.hub.load("acme/tiny_nets:v1.2", ...)` unpacks what it gets from GitHub.
        code = tmp_path / machine / "hub/acme_tiny_nets_v1.2"
        code.mkdir(parents=True)
        (code / "hubconf.py").write_text(HUBCONF)
        machines.python("torch", machine, "-c", TUNE_TORCH, machine, f"{url}/tiny-{weights[:8]}.pth")
    assert machines.store.model("base_tiny").parameters == {"name": "tiny", "revision": weights[:8], "sha256": weights}
    expected = {"name": "acme/tiny_nets", "revision": "v1.2", "sha256": sha256(code / "hubconf.py")}
    assert machines.store.model("base_acme_tiny_nets").parameters == expected
    assert machines.tuned_from("base_tiny") == machines.tuned_from("base_acme_tiny_nets") == {"first@v1", "second@v1"}


def test_tf_hub(machines, site, tmp_path):
    directory, url = site
    machines.python("tensorflow", "maker", "-c", SAVE_TENSORFLOW)
    shutil.make_archive(directory / "acme/doubler/3", "gztar", tmp_path / "saved")
    for machine in ("first", "second"):
        machines.python("tensorflow", machine, "-c", TUNE_TENSORFLOW, machine, f"{url}/acme/doubler/3.tar.gz")
        assert len(list((tmp_path / machine).glob("*.descriptor.txt"))) == 1
    with machines.store.run("tune") as run:
        base = run.base_model(tmp_path / "saved")
    assert (base.parameters["name"], base.parameters["revision"]) == ("acme/doubler", "3")
    assert machines.tuned_from("base_acme_doubler") == {"first@v1", "second@v1"}
