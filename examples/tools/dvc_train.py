"""The stage `train` of dvc.yaml, which `dvc repro` runs."""

import joblib
import lineate
from sklearn.ensemble import HistGradientBoostingClassifier

with lineate.connect() as store, store.run("train") as run:
    frame = store.training_set("labels.parquet", "loyalty").to_pandas()
    model = HistGradientBoostingClassifier().fit(frame.filter(like="purchases__"), frame["came_back"])
    joblib.dump(model, "model.joblib")
    run.model("loyalty", "model.joblib")
