"""Components for Kubeflow Pipelines 2: a training set, a model, and its promotion through the gate of its alias.

The store needs the definitions of loyalty.yaml, purchases, and a test set:

    lineate dataset create holdout --service loyalty --spine holdout.parquet
    python kubeflow_pipeline.py localhost:7401 /data/labels.parquet          # in the local runner
    kfp dsl compile --py kubeflow_pipeline.py --output loyalty_pipeline.yaml # for a cluster

Steps hand on names with versions, and the rows and files stay in the store. A token is read from `LINEATE_TOKEN`.
"""

import sys

from kfp import dsl, local

# Build it with kfp, scikit-learn, pandas and the package `lineate`. The local runner uses your environment instead.
IMAGE = "python-with-lineate"


@dsl.component(base_image=IMAGE, install_kfp_package=False)
def training_set(address: str, labels: dsl.Input[dsl.Dataset]) -> str:
    import lineate

    with lineate.connect(address) as store:
        return store.training_set(labels.path, "loyalty").name


@dsl.component(base_image=IMAGE, install_kfp_package=False)
def train(address: str, dataset: str, kubeflow_run: str) -> str:
    import pickle

    import lineate
    from sklearn.ensemble import HistGradientBoostingClassifier

    with lineate.connect(address) as store, store.run("train", parameters={"kubeflow_run": kubeflow_run}) as run:
        frame = store.dataset(dataset).to_pandas()
        model = HistGradientBoostingClassifier().fit(frame.filter(like="purchases__"), frame["came_back"])
        return run.model("loyalty", {"model.pickle": pickle.dumps(model)}).name


@dsl.component(base_image=IMAGE, install_kfp_package=False)
def promote(address: str, model: str, test: str) -> None:
    import pickle
    import tempfile

    import lineate

    with lineate.connect(address) as store, tempfile.TemporaryDirectory() as directory:
        trained = pickle.loads((store.model(model).download(directory) / "model.pickle").read_bytes())
        features = store.dataset(test).to_pandas().filter(like="purchases__")
        store.evaluate(model, test, trained.predict_proba(features)[:, 1], label="came_back")
        store.promote(model, "production")


@dsl.pipeline
def loyalty(address: str, labels: str, test: str = "holdout@v1") -> None:
    file = dsl.importer(artifact_uri=labels, artifact_class=dsl.Dataset)
    # Kubeflow would skip a step whose arguments are the same, but the store may have changed.
    made = training_set(address=address, labels=file.output).set_caching_options(False)
    trained = train(address=address, dataset=made.output, kubeflow_run=dsl.PIPELINE_JOB_ID_PLACEHOLDER)
    promote(address=address, model=trained.output, test=test).set_caching_options(False)


if __name__ == "__main__":
    local.init(runner=local.SubprocessRunner(use_venv=False))
    loyalty(address=sys.argv[1], labels=sys.argv[2])
