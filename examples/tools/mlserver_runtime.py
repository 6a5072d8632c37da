"""A runtime for MLServer, which Seldon runs. Requests have keys; the features are looked up, and predictions logged.

Put this file into a directory, and beside it champion/model-settings.json, and likewise one for the challenger:

    {"name": "champion", "implementation": "mlserver_runtime.FromKeys", "parameters": {"uri": "churn@champion"}}

    pip install mlserver "uvloop<0.22" scikit-learn
    LINEATE_ADDR=localhost:7401 PYTHONPATH=. mlserver start .
    curl localhost:8080/v2/models/champion/infer \\
        --json '{"inputs": [{"name": "customer_id", "datatype": "INT64", "shape": [2], "data": [7, 8]}]}'

Each version is a classifier of scikit-learn in `model.joblib`. champion_challenger.sql compares their predictions.
"""

import tempfile

import joblib
import lineate
import mlserver  # type: ignore[import-not-found]
from mlserver.codecs import NumpyCodec, StringCodec  # type: ignore[import-not-found]


class FromKeys(mlserver.MLModel):  # type: ignore[misc]
    """The version that `uri` names when it is loaded."""

    async def load(self) -> bool:
        self.store = await lineate.aio.connect()
        self.model = await self.store.model(self.settings.parameters.uri)
        with tempfile.TemporaryDirectory() as directory:
            self.classifier = joblib.load(await self.model.download(directory) / "model.joblib")
        self.log = await self.store.log_predictions(self.model.node)
        return True

    async def predict(self, payload: mlserver.types.InferenceRequest) -> mlserver.types.InferenceResponse:
        # gRPC has texts as bytes.
        keys = {
            tensor.name: [key.decode() if isinstance(key, bytes) else key for key in tensor.data]
            for tensor in payload.inputs
        }
        try:
            # A model stands for the service that it was trained with.
            features = await self.store.get(self.model.node, keys)
            chances = self.classifier.predict_proba(features.to_pandas())[:, 1]
        except (lineate.InvalidError, ValueError) as error:
            raise mlserver.errors.InferenceError(str(error)) from error
        ids = [one or "" for one in self.log.add(features, chances)]
        outputs = [NumpyCodec.encode_output("chance", chances), StringCodec.encode_output("prediction_id", ids)]
        return mlserver.types.InferenceResponse(model_name=self.name, outputs=outputs)

    async def unload(self) -> bool:
        await self.store.close()  # It writes the predictions that wait.
        return True
