"""Promotes a model through a gate. Its test set is from before all rows, so no withdrawal concerns that."""

import json
from collections.abc import Iterator
from math import log

import pyarrow as pa
import pytest
from lineate._times import from_us

from . import claims
from .comparisons import expect
from .definitions import keys_of
from .experiments import Source
from .model import Service
from .session import Session

LABELS = [0, 1, 0, 1]
SCORES = [0.1, 0.4, 0.5, 0.8]
METRICS = {
    "auc": 3 / 4,
    "average_precision": (1 + 2 / 3) / 2,
    "log_loss": -log(0.9 * 0.4 * 0.5 * 0.8) / 4,
    "r2": 1 - (0.1**2 + 0.6**2 + 0.5**2 + 0.2**2),
}


def promotion(session: Session, source: Source, node: str, alias: str) -> Iterator[str]:
    """The metrics pass. A model with other definitions than the test set also needs an evaluation on its own ones."""
    version = node.removeprefix("model:bank/")
    test = _evaluate(session, version, session.model.newest_services()["grades"], "holdout")
    condition = "auc >= 0.5" if session.is_earlier_release else "average_precision >= 0.8"
    gate = {"test": test, "label": "fraud", "expect": [condition]}
    monitor = {"model": f"{version.partition('@')[0]}@{alias}", "gate": gate}
    path = session.directory / "gate.yaml"
    path.write_text(json.dumps({"project": "bank", "monitors": [monitor]}))
    session.store.apply(path, yes=True, quiet=True)
    session.model.test_sets_of_gates.append(test)

    is_redefined = claims.has_learned_another_grade(session, source, node)
    yield from claims.promotion(session, source, node, alias, has_gate=True, is_redefined=is_redefined)
    if is_redefined and source.service.reference in session.model.services:
        _evaluate(session, version, source.service, "own_holdout")
        for effect in claims.promotion(session, source, node, alias, has_gate=True):
            yield f"{effect} with its own service"


def _evaluate(session: Session, version: str, service: Service, name: str) -> str:
    """Makes a test set with a service, evaluates a model on it, and returns the name of the set."""
    began = from_us(session.model.moments[0])
    keys = dict.fromkeys(keys_of(service.name), 0)
    labels = pa.Table.from_pylist([keys | {"time": began, "fraud": label} for label in LABELS])
    test = session.store.training_set(labels, service.reference, name=name, time="time", snapshot=began)
    found = session.store.evaluate(version, test, SCORES, label="fraud").metrics
    for metric in ["auc"] if session.is_earlier_release else METRICS:
        expect("evaluation", metric, found.get(metric), pytest.approx(METRICS[metric]))
    return test.name.removeprefix("bank/")
