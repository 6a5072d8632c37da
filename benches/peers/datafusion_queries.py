"""Statements about Parquet files, answered by DataFusion. Its rows must be those in the Parquet file beside each statement."""

import argparse
import math
from decimal import Decimal
from itertools import zip_longest
from pathlib import Path

import datafusion
import pyarrow as pa
import pyarrow.parquet as pq
import request
from request import Timer


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--table", required=True, action="append", metavar="NAME=FILE")
    parser.add_argument("--statements", required=True, type=Path, metavar="DIR")
    asked = parser.parse_args()
    context = datafusion.SessionContext()
    for table in asked.table:
        context.register_parquet(*table.split("=", 1))
    answers: dict[Path, pa.Table] = {}
    timer = Timer.start()
    for statement in sorted(asked.statements.glob("*.sql")):
        answers[statement] = context.sql(statement.read_text(encoding="utf-8")).to_arrow_table()
        timer.step(statement.stem)
    for statement, answer in answers.items():
        _compare(statement.stem, answer, statement.with_suffix(".parquet"))
    request.figures("DataFusion", datafusion.__version__, sum(answer.num_rows for answer in answers.values()), timer, {})


def _compare(name: str, answer: pa.Table, others: Path) -> None:
    """Rows with the same place in the order can be swapped."""
    theirs = _rows(pq.read_table(others)) if others.stat().st_size > 0 else []
    for own, other in zip_longest(_rows(answer), theirs, fillvalue=()):
        if len(own) != len(other) or not all(map(_is_same, own, other)):
            raise SystemExit(f"{name}: DataFusion has the row {own}, and Lineate {other}")


def _rows(table: pa.Table) -> list[tuple[object, ...]]:
    rows = zip(*(column.to_pylist() for column in table.columns), strict=True)
    return sorted(rows, key=lambda row: [(value is None, value) for value in row])


def _is_same(own: object, other: object) -> bool:
    """DataFusion cuts off averages and quotients of decimals, for which Lineate has more digits."""
    if isinstance(own, Decimal) and isinstance(other, Decimal):
        last_place = max(int(value.as_tuple().exponent) for value in (own, other))
        return abs(own - other) < Decimal(10) ** last_place
    if isinstance(own, float | Decimal) and isinstance(other, float | Decimal):
        return math.isclose(own, other)
    return own == other


if __name__ == "__main__":
    main()
