"""What errors about a pandas data frame add: which value is wrong, and how to change the frame."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from .errors import InvalidError, MissingColumnError, WrongTypeError

if TYPE_CHECKING:
    import pandas

_NUMBER_TYPES = ("int", "float", "decimal")


@contextlib.contextmanager
def advising(data: Any) -> Iterator[None]:
    """Adds to an error of the server how to change the data, if that is a data frame."""
    try:
        yield
    except InvalidError as error:
        if _is_frame(data):
            _advise(error, data)
        raise


def _advise(error: InvalidError, data: pandas.DataFrame) -> None:
    column, expected = error.details.get("column", ""), error.details.get("expected", "")
    if isinstance(error, MissingColumnError) and expected == "timestamp" and has_unnamed_times(data):
        error._add(f"the index has times, but no name; {named_index(column)}")
    elif isinstance(error, WrongTypeError) and expected.startswith(_NUMBER_TYPES):
        found = _durations_for_numbers(data, column) or _text_among_numbers(data, column)
        if found:
            error._add(found)
    elif expected == "not null":
        _count_nulls(error, data, column)


def _count_nulls(error: InvalidError, frame: pandas.DataFrame, name: str) -> None:
    """The server stops at the first batch with a null, so only the frame has their whole number."""
    if list(frame.columns).count(name) == 1 and (nulls := int(frame[name].isna().sum())):
        advice = f'`df.dropna(subset="{name}")` leaves them out'
        error._add(f"in all, {nulls:,} of {len(frame):,} rows lack it, and {advice}")


def unreadable(data: Any, error: Exception, column: str | None = None) -> str:
    """Why data, or a column of it, cannot be converted to Arrow."""
    # PyArrow names the column in a second argument.
    why = "; ".join(map(str, error.args))
    if column is None:
        return why
    found = _text_among_numbers(data, column) if _is_frame(data) else None
    if not found:
        return f"column `{column}`: {why}"
    text = f'`df["{column}"].astype(str)` makes all of them text'
    return f"column `{column}` has values of several types; {found}, and {text}"


def has_unnamed_times(data: Any) -> bool:
    """Whether the index has times that no column has, because it has no name."""
    return _is_frame(data) and data.index.name is None and data.index.inferred_type == "datetime64"


def named_index(column: str) -> str:
    """How to make the index a column."""
    return f'`df.reset_index(names="{column}")` makes it a column'


def _is_frame(data: Any) -> bool:
    pandas = sys.modules.get("pandas")
    return pandas is not None and isinstance(data, pandas.DataFrame)


def _durations_for_numbers(frame: pandas.DataFrame, name: str) -> str | None:
    """How to count the durations of a column in a unit."""
    import pandas

    column = frame.get(name)
    if not isinstance(column, pandas.Series):
        return None
    if column.dtype.kind != "m" and not pandas.api.types.infer_dtype(column).startswith("timedelta"):
        return None
    seconds = f'`df["{name}"] = df["{name}"] / pd.Timedelta(seconds=1)`'
    return f"give the feature the type `duration`, or choose a unit: {seconds} counts seconds"


def _text_among_numbers(frame: pandas.DataFrame, name: str) -> str | None:
    """The first value of a column that is not a number, and what to do about it."""
    import pandas

    column = frame.get(name)
    if not isinstance(column, pandas.Series) or pandas.api.types.is_numeric_dtype(column):
        return None
    if not any(isinstance(value, str) for value in column):
        # `to_numeric` would turn times and durations into counts of whichever unit pandas stores.
        return None
    numbers = pandas.to_numeric(column, errors="coerce")
    others = (numbers.isna() & column.notna()).to_numpy()
    if not others.any():
        return f'`df["{name}"] = pd.to_numeric(df["{name}"])` makes its text numbers'
    if numbers.isna().all():
        return None
    row = int(others.argmax())
    advice = f'`df["{name}"] = pd.to_numeric(df["{name}"], errors="coerce")` makes that a missing value'
    return f'`df["{name}"].iloc[{row}]` is `{column.iloc[row]}`; {advice}'
