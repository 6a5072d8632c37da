"""The function of an on-demand view as SQL.

The function is called with objects that record arithmetic and casts. It sees no other modules or functions, so a clock
or a random number cannot become a constant. This is no sandbox: Feast runs the same code.
"""

from __future__ import annotations

import dis
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import CellType, CodeType, FunctionType, ModuleType, SimpleNamespace
from typing import Any, NoReturn

from ..errors import UnsupportedError
from .rounding import Estimate, combined

_SQL_TYPES = {"int32": "INT", "int64": "BIGINT", "float32": "FLOAT", "float64": "DOUBLE"}
_MOST_WORDS = 256
"""What the server takes in one expression."""
_BRANCHES = ("_IF_", "IS_OP", "CONTAINS_OP", "COMPARE_OP", "PUSH_EXC_INFO", "SETUP_FINALLY")
"""Parts of the names of instructions. A recording would have only the branch that was taken."""


class _NotTranslatedError(Exception):
    """Says what a function does, in the terms of its author."""


def _refused(operation: str) -> Callable[..., NoReturn]:
    def refuse(*_: Any) -> NoReturn:
        raise _NotTranslatedError(f"it uses `{operation}`")

    return refuse


def _operator(symbol: str, *, is_reflected: bool = False) -> Callable[[Expression, Any], Expression]:
    def apply(self: Expression, other: Any) -> Expression:
        left, right = (_operand(other), self) if is_reflected else (self, _operand(other))
        is_whole = symbol != "/" and left.type.startswith("int") and right.type.startswith("int")
        # In SQL, a float32 plus an integer would be a float32.
        result = "int64" if is_whole else "float64"
        sql = f"({left.astype(result).sql} {symbol} {right.astype(result).sql})"
        if len(sql.split()) + 2 * sql.count("(") > _MOST_WORDS:
            raise _NotTranslatedError("the expression is too long")

        def estimate(values: Mapping[str, float]) -> Estimate:
            return combined(left.estimate(values), symbol, right.estimate(values))

        return Expression(sql, result, estimate, left.inputs | right.inputs)

    return apply


@dataclass(frozen=True, eq=False, repr=False)
class Expression:
    """A column or a value in a function."""

    sql: str
    type: str
    estimate: Callable[[Mapping[str, float]], Estimate]
    """Computes it from the values of its columns, with the error of 32 bits."""
    inputs: frozenset[tuple[int, str]] = frozenset()
    """The rows and columns that it reads."""

    __add__, __radd__ = _operator("+"), _operator("+", is_reflected=True)
    __sub__, __rsub__ = _operator("-"), _operator("-", is_reflected=True)
    __mul__, __rmul__ = _operator("*"), _operator("*", is_reflected=True)
    __truediv__, __rtruediv__ = _operator("/"), _operator("/", is_reflected=True)
    __pow__ = __rpow__ = _refused("**")
    __floordiv__ = __rfloordiv__ = _refused("//")
    __mod__ = __rmod__ = _refused("%")

    def __neg__(self) -> Expression:
        return self * -1

    def __bool__(self) -> NoReturn:
        raise _NotTranslatedError("it has a condition")

    def astype(self, wanted: Any) -> Expression:
        """Casts a number."""
        names = {_float: "float64", "float": "float64", "double": "float64", _int: "int64", "int": "int64"}
        result = names.get(wanted, wanted)
        if result == self.type:
            return self
        if result not in _SQL_TYPES or self.type not in _SQL_TYPES:
            raise _NotTranslatedError(f"it needs a value that is {self.type} as {result}")

        def estimate(values: Mapping[str, float]) -> Estimate:
            found = self.estimate(values)
            if result.startswith("int"):
                # Another whole number is a real difference, whatever has caused it.
                return Estimate(math.modf(found.value)[1], bits=64)
            # Each of the two systems rounds to a float32.
            return found.rounded(32).rounded(32) if result == "float32" else found.rounded(64)

        return Expression(f"CAST({self.sql} AS {_SQL_TYPES[result]})", result, estimate, self.inputs)


class _Frame:
    """Stands for a data frame."""

    index = None

    def __init__(self, data: Mapping[str, Any] | None = None, index: None = None) -> None:
        self._columns = dict(data or {})

    def __getitem__(self, name: str | list[str]) -> Any:
        return _Frame({one: self[one] for one in name}) if isinstance(name, list) else self._columns[name]

    __getattr__ = __getitem__

    def __setitem__(self, name: str, value: Any) -> None:
        self._columns[name] = value

    def assign(self, **columns: Any) -> _Frame:
        return _Frame(self._columns | columns)

    copy = assign


_MODULES = {"pandas": SimpleNamespace(DataFrame=_Frame), "numpy": SimpleNamespace(**{one: one for one in _SQL_TYPES})}


def expressions_of(
    view: Any, columns: Mapping[str, tuple[str, str]], outputs: Mapping[str, str]
) -> dict[str, Expression]:
    """The expressions of an on-demand view. `columns` has the name in SQL and the type of each input.

    Raises:
        UnsupportedError: The function does more than arithmetic and casts within one row.
    """
    if getattr(view, "write_to_online_store", False) or getattr(view, "aggregations", None):
        raise UnsupportedError("Feast stores or aggregates its results")
    first, second = ({one: _column(sql, kind, row) for one, (sql, kind) in columns.items()} for row in range(2))
    try:
        function = _isolated(view.feature_transformation.udf)
        if view.mode == "pandas":
            results = function(_Frame(first))
        elif view.mode != "python":
            raise _NotTranslatedError(f"it has the mode {view.mode}")
        elif view.singleton:
            results = function(first)
        else:
            lists = function({one: [first[one], second[one]] for one in columns})
            results = {one: _of_each_row(*map(_operand, _result(lists, one))) for one in outputs}
        return {one: _operand(_result(results, one)).astype(data_type) for one, data_type in outputs.items()}
    except Exception as error:  # The function is the user's.
        raise UnsupportedError(f"it does more than arithmetic and casts{_reason(error)}") from error


def _reason(error: Exception) -> str:
    """What stopped the recording, in parentheses. Python's own messages would name the stand-ins."""
    if isinstance(error, _NotTranslatedError):
        return f" ({error})"
    if isinstance(error, AttributeError | NameError) and error.name:
        return f" (it uses `{error.name}`)"
    if isinstance(error, KeyError) and isinstance(error.args[0], str):
        return f" (it uses `{error.args[0]}`)"
    return ""


def _column(name: str, data_type: str, row: int) -> Expression:
    def estimate(values: Mapping[str, float]) -> Estimate:
        return Estimate(values[name], bits=32 if data_type == "float32" else 64)

    return Expression(f'"{name}"', data_type, estimate, frozenset({(row, name)}))


def _result(results: Any, feature: str) -> Any:
    try:
        return results[feature]
    except KeyError:
        raise _NotTranslatedError(f"it does not return `{feature}`") from None


def _of_each_row(first: Expression, second: Expression) -> Expression:
    if first.sql != second.sql or any(row for row, _ in first.inputs) or not all(row for row, _ in second.inputs):
        raise _NotTranslatedError("a result depends on other rows")
    return first


def _isolated(function: FunctionType) -> FunctionType:
    """The function with only its constants, and with stand-ins for pandas and NumPy."""
    _check_straight(function.__code__)
    names = {name: found for name, value in function.__globals__.items() if (found := _stand_in(value)) is not None}
    allowed = {one.__name__: found for one, found in _BUILTINS.items() if one.__name__ not in function.__globals__}
    names["__builtins__"] = allowed | {"__import__": lambda name, *_: _MODULES[name]}
    cells = tuple(CellType(_stand_in(cell.cell_contents)) for cell in function.__closure__ or ())
    return FunctionType(function.__code__, names, closure=cells)


def _stand_in(value: Any) -> Any:
    if isinstance(value, type):
        return _BUILTINS.get(value)  # A function from the registry has them among its globals.
    if isinstance(value, ModuleType):
        return _MODULES.get(value.__name__)
    return value if type(value) in (int, float, str) else None


def _check_straight(code: CodeType) -> None:
    if any(part in one.opname for one in dis.get_instructions(code) for part in _BRANCHES):
        raise _NotTranslatedError("it has a condition")
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            _check_straight(inner)


def _operand(value: Any) -> Expression:
    if isinstance(value, Expression):
        return value
    if type(value) is int and abs(value) < 2**63:
        return Expression(repr(value), "int64", lambda _: Estimate(value))
    if type(value) is float and math.isfinite(value):
        return Expression(repr(value), "float64", lambda _: Estimate(value))
    raise _NotTranslatedError("it has a value that is neither a column nor a finite number")


def _float(value: Any) -> Expression:
    return _operand(value).astype("float64")


def _int(value: Any) -> Expression:
    return _operand(value).astype("int64")


_BUILTINS: dict[type, Any] = {float: _float, int: _int, zip: zip, list: list, dict: dict}
