"""What the heavy tests share: a server, tables for queries, and logs of predictions with times in the past."""

import contextlib
import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import lineate
import numpy as np
import pandas as pd
import pyarrow as pa
from program import Lineate, serving

# Some libraries of others report that they are used.
os.environ["DO_NOT_TRACK"] = "true"

SEED = int(os.environ.get("LINEATE_SEED", "32"))
TIME = "event_timestamp"
START = pd.Timestamp("2025-01-01", tz="UTC")
DAY = pd.Timedelta(days=1)
ROW = lineate.Entity("row", {"id": "int64"})
TYPES = {"double": "float64", "int64": "int64", "string": "string", "large_string": "string", "bool": "bool"}


@dataclass
class Watched:
    """A server, with the package and the command line as its clients."""

    store: lineate.Store
    client: Lineate

    def add_view(self, name: str, features: pa.Table, times: pd.Series | None = None) -> pd.DataFrame:
        """Loads each row with a key of its own, for a service with the name of the view. Returns keys and times."""
        keys = pd.DataFrame({"id": np.arange(len(features)), TIME: START if times is None else times})
        view = lineate.View(name, ROW, {field.name: TYPES[str(field.type)] for field in features.schema})
        self.store.apply(view, lineate.Service(name, [view]), quiet=True)
        self.store.ingest(view, features.append_column("id", [keys["id"]]).append_column(TIME, [pa.array(keys[TIME])]))
        return keys

    def rows(self, statement: str) -> list[dict]:
        return self.store.sql(statement).to_arrow().to_pylist()

    def serve(self, model: str, dataset: str, served: pd.DataFrame, outputs: np.ndarray, **monitor: object) -> None:
        """Monitors a new model that has predicted the rows of a training set at their times.

        Their ids are their numbers in `served`. The service has the name of the model's training set.
        """
        registered = self.store.register_model(model, datasets=[dataset])
        self.store.promote(registered, "production")
        keys = [name for name in served.columns if "__" not in name and name != TIME]
        log, features = self.store.log_predictions(registered), self.store.get(dataset, served[keys].dropna().head(1))
        # The first prediction gives the log its columns. The others are loaded, since each has a time of its own.
        log.add(features, 0.5)
        assert log.flush(60) and log.left_out == 0
        rows = served.rename(columns=lambda name: "as_of" if name == TIME else name.replace("__", "_"))
        fixed = {"model": log.model, "service": features.service, "output": outputs}
        self.store.ingest(log.view, rows.assign(prediction_id=rows.index.astype(str), **fixed), strict=True)
        monitors = json.dumps([{"model": f"{model}@production", **monitor}])
        self.store.apply(f"project: {log.model.partition('/')[0]}\nmonitors: {monitors}\n", quiet=True)

    def check(self, model: str, at: pd.Timestamp) -> dict:
        """What the monitor of a model says at a time."""
        run = self.client.run("check", f"model:{model}@production", "--at", at.isoformat(), "--format", "json")
        assert run.stdout, run.stderr
        (result,) = json.loads(run.stdout)["checks"]
        assert run.code == (0 if result["state"] == "passed" else 1), run
        return result


@contextlib.contextmanager
def watching(directory: Path, **variables: str) -> Iterator[Watched]:
    with serving(directory, **variables) as server, lineate.connect(server.address) as store:
        yield Watched(store, server.client)
