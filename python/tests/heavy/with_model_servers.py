"""KServe and MLServer answer requests with keys, and a query compares the predictions of two versions.

Each is run in two ways: with the example, which looks up features itself, and behind `python -m lineate.inference`.
"""

import contextlib
import json
import subprocess
import time
import urllib.error
import urllib.request

import customers
import joblib
import lineate
import numpy as np
import pandas as pd
import pytest
from customers import CHURNED, EXAMPLES, FEATURES
from environments import environment
from program import DEADLINE_S, free_port
from sklearn.linear_model import LogisticRegression

# The champion is held back so much that it is the worse one.
CLASSIFIERS = {
    alias: LogisticRegression(alpha=1 / freedom).fit(FEATURES, CHURNED)
    for alias, freedom in (("champion", 0.01), ("challenger", 10))
}
ASKED = {"champion": list(range(63, -1, -1)), "challenger": list(range(0, 64, 2))}
# KServe and the transformer listen on all interfaces, and have no option for that.
ON_LOOPBACK = """
import runpy, sys, uvicorn

configure = uvicorn.Config.__init__
uvicorn.Config.__init__ = lambda *given, **named: configure(*given, **named | {"host": "127.0.0.1"})
del sys.argv[0]
(runpy.run_path if sys.argv[0].endswith(".py") else runpy.run_module)(sys.argv[0], run_name="__main__")
"""
PREDICTOR = """
import joblib, kserve

class Predictor(kserve.Model):
    def predict(self, payload, headers=None):
        chances = joblib.load(f"{self.name}/model.joblib").predict_proba(payload.inputs[0].as_numpy())[:, 1]
        output = kserve.InferOutput("chance", [len(chances)], "FP64", chances.tolist())
        return kserve.InferResponse("1", self.name, [output])

models = [Predictor(alias) for alias in ("champion", "challenger")]
for model in models:
    model.load()
kserve.ModelServer().start(models)
"""
CLIENT = """
import asyncio, json, sys, kserve

async def main(protocol, address, alias, keys):
    request = kserve.InferRequest(alias, [kserve.InferInput("customer_id", [len(keys)], "INT64", keys)])
    if protocol == "grpc":
        answer = await kserve.InferenceGRPCClient(address).infer(request)
    else:
        client = kserve.InferenceRESTClient(kserve.RESTConfig(protocol="v2"))
        answer = await client.infer(f"http://{address}", request, model_name=alias)
    found = {one.name: one.as_numpy().tolist() for one in answer.outputs}
    return found | {"prediction_ids": (answer.parameters or {}).get("prediction_ids")}

answers = [asyncio.run(main(*asked)) for asked in json.loads(sys.argv[1])]
print(json.dumps(answers, default=bytes.decode))
"""


@pytest.fixture
def store(tmp_path):
    """Has both versions. Their files are also in directories with the names of their aliases."""
    with customers.served(tmp_path) as (_, store):
        for alias, classifier in CLASSIFIERS.items():
            (tmp_path / alias).mkdir()
            joblib.dump(classifier, tmp_path / alias / "model.joblib")
            store.promote(store.register_model("churn", tmp_path / alias, datasets=["seen"]), alias)
        yield store


@contextlib.contextmanager
def running(store, directory, tool, command, port, aliases=tuple(ASKED), **variables):
    """A server whose models are ready. It is stopped as Kubernetes would."""
    tools, log = environment(tool), directory / f"{port}.log"
    variables = tools.variables(LINEATE_ADDR=store.address, **customers.home(directory / "home"), **variables)
    with log.open("wb") as file:
        words = [tools.program(command[0]), *map(str, command[1:])]
        process = subprocess.Popen(words, cwd=directory, env=variables, stdout=file, stderr=file)
    try:
        deadline = time.monotonic() + DEADLINE_S
        while not all(is_ready(port, alias) for alias in aliases):
            assert process.poll() is None and time.monotonic() < deadline, log.read_text()[-8000:]
            time.sleep(0.2)
        yield
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_S)
        finally:
            process.kill()


def is_ready(port, alias):
    with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/v2/models/{alias}/ready"):
        return True
    return False


def kserve(store, directory, script, port):
    options = ["--model_name", "churn", "--http_port", port, "--enable_grpc", "false"]
    return running(store, directory, "kserve", ["python", "-c", ON_LOOPBACK, script, *options], port)


def mlserver(store, directory, implementation, parameters, port):
    """Its gRPC port is the next one."""
    ports = {"http_port": port, "grpc_port": port + 1, "metrics_port": port + 2}
    (directory / "settings.json").write_text(json.dumps({"host": "127.0.0.1", **ports}))
    for alias in ASKED:
        settings = {"name": alias, "implementation": implementation, "parameters": parameters(alias)}
        (directory / alias / "model-settings.json").write_text(json.dumps(settings))
    path = f"{EXAMPLES}:{environment('mlserver').variables()['PYTHONPATH']}"
    return running(store, directory, "mlserver", ["mlserver", "start", "."], port, PYTHONPATH=path)


def ask(places):
    """The answer for each alias, which KServe's client gets with a protocol at a port."""
    asked = [[protocol, f"127.0.0.1:{port}", alias, ASKED[alias]] for alias, (protocol, port) in places.items()]
    return dict(
        zip(places, json.loads(environment("kserve").run("python", "-c", CLIENT, json.dumps(asked))), strict=True)
    )


def check_refusal(port):
    body = json.dumps({"inputs": [{"name": "client", "datatype": "INT64", "shape": [1], "data": [7]}]}).encode()
    url = f"http://127.0.0.1:{port}/v2/models/champion/infer"
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}))
    assert refusal.value.code == 400 and "customer_id" in json.load(refusal.value)["error"]
    # The classifier takes no missing values, which an unknown customer has.
    body = json.dumps({"inputs": [{"name": "customer_id", "datatype": "INT64", "shape": [1], "data": [-1]}]}).encode()
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(urllib.request.Request(url, body, {"content-type": "application/json"}))
    assert refusal.value.code == 400 and "NaN" in json.load(refusal.value)["error"]


def check_comparison(store, answers):
    """The answers, the log and the query agree with what the classifiers say here."""
    outcomes, expected = [], []
    for version, (alias, keys) in enumerate(ASKED.items(), start=1):
        chances, answer = CLASSIFIERS[alias].predict_proba(FEATURES.iloc[keys])[:, 1], answers[alias]
        assert np.ravel(answer["chance"]) == pytest.approx(chances)
        ids = np.ravel(answer["prediction_ids"] or answer["prediction_id"])
        logged = store.sql("SELECT * FROM churn_predictions").to_pandas().set_index("prediction_id").loc[ids]
        assert logged["customer_id"].tolist() == keys
        assert logged[["usage_amount", "usage_visits"]].values.tolist() == FEATURES.iloc[keys].values.tolist()
        # The outcomes of the last five are not known yet.
        churned, chances = CHURNED[keys][:-5], chances[:-5]
        outcomes.append(pd.DataFrame({"prediction_id": ids[:-5], "churned": churned}))
        counts = {"model": f"main/churn@v{version}", "predictions": len(keys), "outcomes": len(churned)}
        scores = {"accuracy": np.mean((chances > 0.5) == churned), "brier": np.mean((chances - churned) ** 2)}
        expected.append(counts | {name: pytest.approx(score) for name, score in scores.items()})
    entity = lineate.Entity("outcome", {"prediction_id": "string"})
    store.apply(lineate.View("outcomes", entity, {"churned": "bool"}), quiet=True)
    store.ingest("outcomes", pd.concat(outcomes, ignore_index=True).assign(event_timestamp=customers.TIME))
    champion, challenger = store.sql((EXAMPLES / "champion_challenger.sql").read_text()).to_arrow().to_pylist()
    assert [champion, challenger] == expected and challenger["brier"] < champion["brier"]


def through_transformers(store, directory, predictor, *options):
    """The answers of a transformer for each alias, started with the options that KServe adds."""
    with contextlib.ExitStack() as started:
        places = {}
        for alias in ASKED:
            port = free_port()
            command = [
                "python",
                "-c",
                ON_LOOPBACK,
                "lineate.inference",
                "--service",
                "churn",
                "--log",
                f"churn@{alias}",
            ]
            command += ["--model_name", alias, "--predictor_host", f"127.0.0.1:{predictor}", "--http_port", port]
            started.enter_context(running(store, directory, "kserve", [*command, *options], port, [alias]))
            places[alias] = ("rest", port)
        return ask(places)


def test_kserve_looks_up_features(store, tmp_path):
    port = free_port()
    with kserve(store, tmp_path, EXAMPLES / "kserve_model.py", port):
        check_refusal(port)
        answers = ask(dict.fromkeys(ASKED, ("rest", port)))
    check_comparison(store, answers)


def test_mlserver_looks_up_features(store, tmp_path):
    port = free_port(1, 2)
    with mlserver(store, tmp_path, "mlserver_runtime.FromKeys", lambda alias: {"uri": f"churn@{alias}"}, port):
        check_refusal(port)
        answers = ask({"champion": ("rest", port), "challenger": ("grpc", port + 1)})
    check_comparison(store, answers)


def test_kserve_behind_the_transformer(store, tmp_path):
    port = free_port()
    (tmp_path / "predictor.py").write_text(PREDICTOR)
    with kserve(store, tmp_path, "predictor.py", port):
        answers = through_transformers(store, tmp_path, port, "--ids-as-output")
    check_comparison(store, answers)


def test_mlserver_behind_the_transformer(store, tmp_path):
    port, parameters = free_port(1, 2), {"uri": "model.joblib", "extra": {"predict_fn": "predict_proba"}}
    with mlserver(store, tmp_path, "mlserver_sklearn.SKLearnModel", lambda alias: parameters, port):
        answers = through_transformers(store, tmp_path, port)
    logged = store.sql("SELECT prediction_id, output FROM churn_predictions").to_arrow().to_pydict()
    outputs = dict(zip(logged["prediction_id"], logged["output"], strict=True))
    assert len(outputs) == sum(map(len, ASKED.values()))
    for alias, keys in ASKED.items():
        # Its own runtime returns the chances of both classes.
        expected = pytest.approx(CLASSIFIERS[alias].predict_proba(FEATURES.iloc[keys]))
        assert np.array(answers[alias]["predict_proba"]) == expected
        assert np.array([outputs[one] for one in answers[alias]["prediction_ids"]]) == expected
