"""A KServe server for the champion and the challenger of a model. Requests have keys; the features are looked up.

    pip install kserve scikit-learn
    LINEATE_ADDR=localhost:7401 python kserve_model.py --model_name churn
    curl localhost:8080/v2/models/challenger/infer \\
        --json '{"inputs": [{"name": "customer_id", "datatype": "INT64", "shape": [2], "data": [7, 8]}]}'

Each version is a classifier of scikit-learn in `model.joblib`. champion_challenger.sql compares their predictions.
"""

import argparse
import tempfile
import uuid

import joblib
import kserve  # type: ignore[import-not-found]
import lineate


class FromKeys(kserve.Model):  # type: ignore[misc]
    """The version that has an alias when the server starts."""

    def __init__(self, store: lineate.Store, model: str, alias: str) -> None:
        super().__init__(alias)
        self.store = store
        self.model = store.model(f"{model}@{alias}")
        with tempfile.TemporaryDirectory() as directory:
            self.classifier = joblib.load(self.model.download(directory) / "model.joblib")
        self.log = store.log_predictions(self.model)
        self.ready = True

    async def predict(self, payload: kserve.InferRequest, headers: object = None) -> kserve.InferResponse:
        # gRPC has texts as bytes.
        keys = {
            tensor.name: [key.decode() if isinstance(key, bytes) else key for key in tensor.as_numpy().ravel().tolist()]
            for tensor in payload.inputs
        }
        try:
            # A model stands for the service that it was trained with.
            features = await lineate.aio.AsyncStore(self.store).get(self.model, keys)
            chances = self.classifier.predict_proba(features.to_pandas())[:, 1].tolist()
        except (lineate.InvalidError, ValueError) as error:
            raise kserve.errors.InvalidInput(str(error)) from error
        ids = [one or "" for one in self.log.add(features, chances)]
        outputs = [
            kserve.InferOutput("chance", [len(chances)], "FP64", chances),
            kserve.InferOutput("prediction_id", [len(ids)], "BYTES", ids),
        ]
        return kserve.InferResponse(payload.id or str(uuid.uuid4()), self.name, outputs)

    def stop(self) -> None:
        self.log.close()
        super().stop()


if __name__ == "__main__":
    name = argparse.ArgumentParser(parents=[kserve.model_server.parser]).parse_args().model_name
    store = lineate.connect()
    kserve.ModelServer().start([FromKeys(store, name, alias) for alias in ("champion", "challenger")])
