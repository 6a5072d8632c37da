"""What a list of keys returns: a list of what each of its elements returns, or their pool."""

from typing import Any

import pyarrow as pa

from .definitions import InputError
from .exact import exact_sum


def owners(key_lists: pa.Array) -> pa.Array:
    """For each element of all lists, the number of its list."""
    return pa.array([row for row, keys in enumerate(key_lists.to_pylist()) for _ in keys or ()], pa.int64())


def gathered(key_lists: pa.Array, of_elements: pa.Array | pa.ChunkedArray, pool: str | None) -> pa.Array:
    """A value for each list, from a value for each element of all lists. A null list returns null."""
    values = iter(of_elements.to_pylist())
    found = [None if keys is None else [next(values) for _ in keys] for keys in key_lists.to_pylist()]
    if pool is None:
        return pa.array(found, pa.list_(of_elements.type))
    if pool != "avg":
        raise InputError(f"`{pool}` is not a pool; there is avg")
    return pa.array([pooled(vectors or []) for vectors in found], pa.list_(pa.float64()))


def pooled(vectors: list[list[Any] | None]) -> list[float] | None:
    """The average of each component, as `avg` computes it. None stands for an absent row or a null, and is skipped."""
    present = [vector for vector in vectors if vector is not None]
    if not present:
        return None
    return [exact_sum(list(component)) / len(present) for component in zip(*present, strict=True)]
