"""The labels about which both systems are asked. Their columns have the names of Feast."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import UUID

import pyarrow as pa
import pyarrow.parquet as pq

from ..._times import from_us
from ...definitions import duration_us
from ...errors import InvalidError, UnsupportedError
from ..sources import fitted_column, times_of
from ..translation import Selection, Table
from .rows import RowCheck
from .values import values_of

TIME = "event_timestamp"


@dataclass(frozen=True)
class Label:
    """Keys and request data at a time. Without a time, it is a lookup."""

    values: Mapping[str, Any]
    time_us: int | None


def sampled(
    selection: Selection, tables: Mapping[str, Table], rows: Mapping[str, RowCheck], seed: int, events: int, now_us: int
) -> list[Label]:
    """Labels at events of each view, just before them and around the end of their TTL, and one for an unknown key."""
    chance, found = random.Random(seed), []
    for view, columns in selection.reads:
        ttl = tables[view].view.ttl
        offsets_us = [0, -1, *(duration_us(ttl) + step for step in (-1, 0, 1) if ttl)]
        for key, time_us in rows[view].sample[: max(events // len(selection.reads), 5)]:
            values = _invented(selection, chance)
            for other, its_columns in selection.reads:
                if rows[other].sample:
                    values.update(zip(its_columns, chance.choice(rows[other].sample)[0], strict=True))
            values.update(zip(columns, key, strict=True))
            # A lookup cannot be in the future.
            found += [Label(values, min(time_us + offset_us, now_us)) for offset_us in offsets_us]
    return [*found, Label(_invented(selection, chance), found[0].time_us)] if found else []


class LabelFile:
    """The user's entity data frame."""

    def __init__(self, path: Path) -> None:
        try:
            self._file = pq.ParquetFile(path)
        except pa.ArrowInvalid as error:
            raise InvalidError(f"the labels in {path} must be Parquet: {error}") from error
        schema = self._file.schema_arrow
        times = [TIME] if TIME in schema.names else [one.name for one in schema if pa.types.is_timestamp(one.type)]
        if len(times) != 1 or not self._file.metadata.num_rows:
            raise InvalidError(f"the labels in {path} need at least one row, and their time in the column `{TIME}`")
        self._time, self._columns = times[0], set(schema.names)

    def fits(self, selection: Selection) -> bool:
        """Whether it has the keys of a service."""
        return all(self._columns.issuperset(keys) for _, keys in selection.reads)

    def batches(self, selection: Selection, seed: int, size: int) -> Iterator[list[Label]]:
        """All labels. Request data that they lack is made up."""
        chance = random.Random(seed)
        types = {column: data_type for column, (_, data_type) in selection.sent.items() if column in self._columns}
        for batch in self._file.iter_batches(size, columns=list({*types, self._time})):
            if batch[self._time].null_count:
                raise InvalidError(f"a label has no `{self._time}`; remove it from the file")
            columns = {one: values_of(fitted_column(batch[one], kind), kind) for one, kind in types.items()}
            yield [
                Label(_invented(selection, chance) | {one: values[row] for one, values in columns.items()}, time_us)
                for row, time_us in enumerate(times_of(batch[self._time]).cast(pa.int64()).to_pylist())
            ]


def _invented(selection: Selection, chance: random.Random) -> dict[str, Any]:
    """Request data, and keys that are unlikely to exist."""
    found = {}
    for column, (name, data_type) in selection.sent.items():
        number = chance.randint(-100, 1000) if name in selection.service.request else -chance.randint(2**29, 2**30)
        values = {"int64": number, "float64": number / 8, "string": str(number), "bytes": str(number).encode()}
        values |= {
            "bool": number % 2 == 0,
            "timestamp": from_us(abs(number) * 10**6),
            "uuid": str(UUID(int=abs(number))),
        }
        if data_type not in values:
            raise UnsupportedError(f"no labels can be made for `{column}`, which is a {data_type}")
        found[column] = values[data_type]
    return found
