"""`profile` and `drift` have the figures of SciPy and Evidently, on random columns of many shapes."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from scipy.spatial.distance import chebyshev, jensenshannon
from scipy.stats import describe, ks_2samp
from watched import SEED, watching

Shape = Callable[[np.random.Generator, int, float], np.ndarray]
"""Makes some values. The last argument says how far they have drifted."""

NUMBERS: dict[str, Shape] = {
    "normal": lambda chance, rows, drift: chance.normal(drift, 1, rows),
    "far_from_zero": lambda chance, rows, drift: chance.normal(1e9, 1 + drift, rows),
    "heavy_tail": lambda chance, rows, drift: chance.standard_cauchy(rows) + drift,
    "mostly_zero": lambda chance, rows, drift: chance.exponential(1 + drift, rows) * (chance.random(rows) < 0.2),
    "rounded": lambda chance, rows, drift: chance.lognormal(drift, 1, rows).round(1),
    "counts": lambda chance, rows, drift: chance.poisson(3 + drift, rows),
    "disjoint": lambda chance, rows, drift: chance.random(rows) + 2 * np.sign(drift),
}
TEXTS: dict[str, Shape] = {
    "few_texts": lambda chance, rows, drift: chance.poisson(2 + drift, rows).astype(str),
    "many_texts": lambda chance, rows, drift: (chance.zipf(1.2 + drift / 4, rows) % 1_000).astype(str),
    "flag": lambda chance, rows, drift: chance.random(rows) < 0.3 + drift / 4,
}
SIZES = [(37, 150), (100, 100), (101, 3_000), (2_500, 40), (30_000, 20_000)]
DRIFTS = [0, 0.05, 0.5, 2]
"""With the shapes and the sizes, they make 200 pairs."""


@dataclass
class Pair:
    """A column with and without drift, and what Lineate says about it."""

    is_number: bool
    reference: np.ndarray
    current: np.ndarray
    """Both without missing values."""
    rows: tuple[int, int]
    profile: dict
    drift: dict

    def edges(self, percents: range) -> np.ndarray:
        ranks = np.maximum(1, -(-np.array(percents) * len(self.reference) // 100))
        return np.unique(np.sort(self.reference)[ranks - 1])

    def bins(self) -> list[np.ndarray]:
        """The bin of each value of both sides."""
        sides = (self.reference, self.current)
        if self.is_number:
            edges = self.edges(range(101))
            return [np.searchsorted(edges, side, "left") + np.searchsorted(edges, side, "right") for side in sides]
        counts = Counter(self.reference)
        frequent = sorted(counts, key=lambda value: (-counts[value], str(value).encode()))[:100]
        places = {value: place for place, value in enumerate(frequent)}
        return [np.array([places.get(value, len(places)) for value in side]) for side in sides]

    def coarse_bins(self) -> list[np.ndarray]:
        """Those of `psi` and `js`."""
        if not self.is_number:
            return self.bins()
        return [np.searchsorted(self.edges(range(10, 100, 10)), side) for side in (self.reference, self.current)]


def shares(bins: list[np.ndarray]) -> list[np.ndarray]:
    return [np.bincount(side, minlength=max(map(max, bins)) + 1) / len(side) for side in bins]


def equal(figure: float, relative: float = 1e-12):
    return pytest.approx(figure, rel=relative, abs=1e-13)


def with_gaps(chance: np.random.Generator, values: np.ndarray) -> tuple[pa.Array, np.ndarray]:
    """A column in which some values are null, NaN or infinite, and the other values."""
    is_missing = chance.random(len(values)) < chance.choice([0, 0.02, 0.3])
    if values.dtype.kind != "f":
        return pa.array(values, mask=is_missing), values[~is_missing]
    spoiled = np.where(is_missing, chance.choice([np.nan, np.inf, -np.inf, 0], len(values)), values)
    return pa.array(spoiled, mask=is_missing & (spoiled == 0)), values[~is_missing]


@pytest.fixture(scope="module", params=SIZES, ids=str)
def pairs(request, tmp_path_factory) -> list[Pair]:
    chance, (before, after) = np.random.default_rng([SEED, *request.param]), request.param
    sides = {
        f"{name}_{number}": [with_gaps(chance, shape(chance, *side)) for side in ((before, 0), (after, drift))]
        for name, shape in (NUMBERS | TEXTS).items()
        for number, drift in enumerate(DRIFTS)
    }
    with watching(tmp_path_factory.mktemp("statistics")) as server:
        queries = []
        for side, view in enumerate(["earlier", "later"]):
            server.add_view(view, pa.table({name: both[side][0] for name, both in sides.items()}))
            queries.append(f"(SELECT {', '.join(sides)} FROM {view}__history)")
        profiles = server.rows(f"SELECT * FROM profile({queries[0]})")
        drifts = server.rows(f"SELECT * FROM drift({', '.join(queries)})")
    assert [row["column"] for row in profiles] == [row["column"] for row in drifts] == list(sides)
    return [
        Pair(name.rpartition("_")[0] in NUMBERS, reference, current, request.param, profile, drift)
        for (name, ((_, reference), (_, current))), profile, drift in zip(sides.items(), profiles, drifts, strict=True)
    ]


def test_profiles_are_those_of_scipy(pairs):
    for pair in pairs:
        found, name = pair.profile, pair.profile["column"]
        assert (found["rows"], found["missing"]) == (pair.rows[0], pair.rows[0] - len(pair.reference)), name
        counts = np.unique(pair.bins()[0], return_counts=True)[1]
        assert [one["count"] for one in found["bins"]] == list(counts), name
        if pair.is_number:
            wanted = describe(pair.reference)
            assert (found["min"], found["max"]) == wanted.minmax, name
            assert found["mean"] == equal(wanted.mean), name
            assert found["stddev"] == equal(np.sqrt(wanted.variance), 1e-9), name


def test_the_distance_of_numbers_is_the_statistic_of_ks_2samp(pairs):
    for pair in filter(lambda pair: pair.is_number, pairs):
        found, name = pair.drift["distance"], pair.drift["column"]
        assert found == equal(ks_2samp(*pair.bins(), method="asymp").statistic), name
        assert abs(found - ks_2samp(pair.reference, pair.current, method="asymp").statistic) <= 0.01, name


def test_the_distance_of_texts_is_that_of_chebyshev(pairs):
    for pair in filter(lambda pair: not pair.is_number, pairs):
        assert pair.drift["distance"] == equal(chebyshev(*shares(pair.bins()))), pair.drift["column"]


def test_missing_and_outside_are_shares_of_the_values(pairs):
    for pair in pairs:
        reference, current, name = pair.reference, pair.current, pair.drift["column"]
        assert pair.drift["missing"] == equal(abs(len(reference) / pair.rows[0] - len(current) / pair.rows[1])), name
        if pair.is_number:
            assert pair.drift["outside"] == equal(np.mean((current < min(reference)) | (current > max(reference)))), (
                name
            )
        elif len(set(reference)) <= 100:
            assert pair.drift["outside"] == equal(np.mean(~np.isin(current, reference))), name
        else:
            assert pair.drift["outside"] is None, name


def test_js_is_the_square_of_jensenshannon(pairs):
    for pair in pairs:
        assert pair.drift["js"] == equal(jensenshannon(*shares(pair.coarse_bins()), base=2) ** 2), pair.drift["column"]


def test_psi_is_that_of_evidently_on_the_labels_of_bins(pairs):
    from evidently import DataDefinition, Dataset, Report
    from evidently.metrics import ValueDrift

    definition = DataDefinition(categorical_columns=["bin"])
    for pair in pairs:
        frames = [pd.DataFrame({"bin": side.astype(str)}) for side in pair.coarse_bins()]
        reference, current = (Dataset.from_pandas(frame, definition) for frame in frames)
        (metric,) = Report([ValueDrift(column="bin", method="psi")]).run(current, reference).dict()["metrics"]
        assert pair.drift["psi"] == equal(metric["value"]), pair.drift["column"]
