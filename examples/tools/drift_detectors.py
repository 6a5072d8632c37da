"""Alibi Detect and Great Expectations compare what a model was served in the last day with its training set.

    pip install alibi-detect great-expectations "pyarrow<24"    # Alibi Detect needs NumPy 1, and new PyArrow NumPy 2
    LINEATE_ADDR=localhost:7401 python drift_detectors.py loyalty@production

The model needs a log of predictions, and features that are numbers. Prints the columns that each tool finds changed.
"""

import json
import sys

import great_expectations as gx
import lineate
import pandas as pd
from alibi_detect.cd import KSDrift


def frames(store: lineate.Store, name: str) -> tuple[pd.DataFrame, pd.DataFrame]:
    """The features in training and in serving, with the same columns."""
    model = store.model(name)
    trained = store.dataset(model.datasets[0]).to_pandas().filter(like="__")
    log = name.partition("@")[0] + "_predictions"
    served = store.sql(f"SELECT * FROM {log} WHERE model = '{model.name}' AND as_of > now() - INTERVAL '1 day'")
    # The log has `purchases_amount` for `purchases__amount`.
    trained = trained.rename(columns=lambda column: column.replace("__", "_"))
    return trained.astype("float64"), served.to_pandas()[trained.columns].astype("float64")


def alibi_detect(trained: pd.DataFrame, served: pd.DataFrame) -> list[str]:
    """The columns that fail the Kolmogorov-Smirnov test, which cannot take missing values."""
    detector = KSDrift(trained.dropna().to_numpy(), p_val=0.001)
    found = detector.predict(served.dropna().to_numpy(), drift_type="feature")
    return list(trained.columns[found["data"]["is_drift"] == 1])


def great_expectations(trained: pd.DataFrame, served: pd.DataFrame) -> list[str]:
    """The columns whose median has left the middle half of the training set."""
    batch = gx.get_context(mode="ephemeral").data_sources.pandas_default.read_dataframe(served)
    expect = gx.expectations.ExpectColumnMedianToBeBetween
    return [
        column
        for column, (low, high) in trained.quantile([0.25, 0.75]).items()
        if not batch.validate(expect(column=column, min_value=low, max_value=high)).success
    ]


if __name__ == "__main__":
    with lineate.connect() as store:
        both = frames(store, sys.argv[1])
    print(json.dumps({tool.__name__: tool(*both) for tool in (alibi_detect, great_expectations)}))
