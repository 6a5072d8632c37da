"""A served store for the tools that train and serve models: customers, their features, and who of them left."""

import contextlib

import lineate
import numpy as np
import pandas as pd
from environments import ROOT
from program import serving

EXAMPLES = ROOT / "examples/tools"
_random = np.random.default_rng(33)
ROWS = pd.DataFrame({"customer_id": range(64), "amount": _random.normal(size=64), "visits": _random.poisson(2, 64)})
CHURNED = (ROWS["amount"] + _random.normal(0, 0.5, 64) < 0).to_numpy()
FEATURES = ROWS[["amount", "visits"]].add_prefix("usage__")
TIME = pd.Timestamp("2024-01-01", tz="UTC")


@contextlib.contextmanager
def served(directory):
    """A server and its client. The training set `seen` has numbers, and `complaints` has texts."""
    customer = lineate.Entity("customer", {"customer_id": "int64"})
    usage = lineate.View("usage", customer, {"amount": "float64", "visits": "int64"})
    notes = lineate.View("notes", customer, {"text": "string"})
    keys = ROWS[["customer_id"]]
    with serving(directory) as server, lineate.connect(server.address) as store:
        store.apply(usage, notes, lineate.Service("churn", [usage]), lineate.Service("texts", [notes]), quiet=True)
        store.ingest(usage, ROWS.assign(event_timestamp=TIME))
        store.ingest(notes, keys.assign(event_timestamp=TIME, text=np.where(CHURNED, "Too dear.", "All is well.")))
        labels = keys.assign(event_timestamp=TIME + pd.Timedelta("1D"), churned=CHURNED)
        store.training_set(labels, "churn", name="seen", mode="event")
        store.training_set(labels, "texts", name="complaints", mode="event")
        yield server, store


def home(directory):
    """Variables that keep the caches and settings of a tool in a directory."""
    places = ("HOME", "XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "HF_HOME", "TORCH_HOME", "TFHUB_CACHE_DIR")
    directory.mkdir(exist_ok=True)
    return dict.fromkeys(places, str(directory))
