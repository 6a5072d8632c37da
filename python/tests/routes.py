"""Every way in which rows reach a store. Each route gets the same rows, and writes them as its users would."""

import base64
import datetime
import decimal
import json
import math
import urllib.error
import urllib.request
import uuid
from dataclasses import dataclass
from pathlib import Path

import adbc_driver_flightsql.dbapi as adbc
import lineate
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.flight as flight
import stock

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
TIME = "event_timestamp"
ODD_FLOATS = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


class Refused(Exception):
    """The rows were not taken, because of a value."""


class Document(str):
    """The text of a JSON value."""


@dataclass
class Rows:
    """Values of Python, by column, and the type that each column has where there are types."""

    columns: dict[str, list]
    types: dict[str, pa.DataType]

    def dictionaries(self) -> list[dict]:
        return [dict(zip(self.columns, row, strict=True)) for row in zip(*self.columns.values(), strict=True)]

    def arrow(self) -> pa.Table:
        return pa.table({name: pa.array(values, self.types[name]) for name, values in self.columns.items()})

    def pandas(self) -> pd.DataFrame:
        """Floats and times have the types of pandas. All others are objects, of which it would change some."""

        def series(name: str) -> pd.Series:
            data_type = self.types[name]
            if pa.types.is_floating(data_type) or pa.types.is_timestamp(data_type):
                return pa.array(self.columns[name], data_type).to_pandas()
            return pd.Series(self.columns[name], dtype=object)

        return pd.DataFrame({name: series(name) for name in self.columns})

    def polars(self) -> pl.DataFrame:
        """Columns of the types that Polars lacks are objects."""

        def series(name: str) -> pl.Series:
            data_type, values = self.types[name], self.columns[name]
            if "map" in str(data_type) or isinstance(data_type, pa.BaseExtensionType):
                return pl.Series(name, values, dtype=pl.Object)
            return pl.Series(name, pa.array(values, data_type))

        return pl.DataFrame([series(name) for name in self.columns])

    def csv(self) -> bytes:
        def cell(value) -> str:
            if value is None:
                return ""
            written = as_json(value)
            text = json.loads(written) if written.startswith('"') and not isinstance(value, Document) else written
            return '"' + text.replace('"', '""') + '"'

        lines = [",".join(self.columns), *(",".join(map(cell, row.values())) for row in self.dictionaries())]
        return "".join(f"{line}\n" for line in lines).encode()

    def ndjson(self) -> bytes:
        return "".join(f"{as_json(row)}\n" for row in self.dictionaries()).encode()


def as_json(value, of_feast: bool = False) -> str:
    """A value as JSON. Feast's client writes whole seconds as numbers, and dictionaries and documents as strings."""
    match value:
        case Document():
            return json.dumps(value) if of_feast else value
        case dict():
            fields = ", ".join(f"{json.dumps(name)}: {as_json(inner, of_feast)}" for name, inner in value.items())
            return json.dumps(f"{{{fields}}}") if of_feast else f"{{{fields}}}"
        case list():
            return f"[{', '.join(as_json(inner, of_feast) for inner in value)}]"
        case float() if not math.isfinite(value):
            return json.dumps(ODD_FLOATS[repr(value)])
        case decimal.Decimal():
            return f"{value:f}"
        case bytes():
            return json.dumps(base64.b64encode(value).decode())
        case datetime.datetime() if 5138 <= value.year < 9999:
            return json.dumps(value.isoformat())  # As a number, it would be read as milliseconds.
        case datetime.datetime() if of_feast and value.tzinfo and not value.microsecond:
            return str((value - EPOCH) // datetime.timedelta(seconds=1))
        case datetime.date():
            return json.dumps(value.isoformat())
        case uuid.UUID():
            return json.dumps(str(value))
    return json.dumps(value)


class Routes:
    """The routes to one server."""

    def __init__(self, address: str, directory: Path) -> None:
        self.address, self.directory = address, directory
        self.store = lineate.connect(address)
        self.flight = flight.connect(f"grpc://{address}")
        self.sql = adbc.connect(f"grpc://{address}", autocommit=True)

    def close(self) -> None:
        for client in (self.store, self.flight, self.sql):
            client.close()

    def write(self, route: str, view: str, rows: Rows) -> None:
        """Writes rows to a view by one of `WRITING`."""
        try:
            WRITING[route](self, view, rows)
        except (lineate.InvalidError, pa.ArrowInvalid, adbc.ProgrammingError) as error:
            raise Refused(str(error)) from error

    def read_back(self, route: str, service: str, rows: Rows) -> pa.Table:
        """Sends rows as labels or as the requests of lookups, by one of `ASKING`. Returns the features."""
        try:
            return ASKING[route](self, service, rows)
        except lineate.InvalidError as error:
            raise Refused(str(error)) from error

    def file(self, content: bytes) -> Path:
        path = self.directory / "rows"
        path.write_bytes(content)
        return path

    def post(self, path: str, body: str) -> dict | None:
        request = urllib.request.Request(f"http://{self.address}{path}", body.encode())
        request.add_header("content-type", "application/json")
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
                return json.loads(answer.read() or "null")
        except urllib.error.HTTPError as error:
            with error:
                if error.code == 400:
                    raise Refused(error.read().decode()) from error
                raise

    def feast(self, path: str, field: str, view: str, rows: Rows, *, as_its_client: bool) -> None:
        def column(name: str, values: list) -> str:
            # Only this column may be written in both ways, since a document has to be text.
            is_encoded = name != TIME and (as_its_client or any(isinstance(one, Document) for one in values))
            return f"{json.dumps(name)}: {as_json(values, is_encoded)}"

        columns = ",\n".join(column(name, values) for name, values in rows.columns.items())
        self.post(path, f'{{"{field}": "{view}", "df": {{{columns}}}}}')

    def do_put(self, view: str, rows: Rows) -> None:
        table = rows.arrow()
        writer, reader = self.flight.do_put(flight.FlightDescriptor.for_path("view", view), table.schema)
        with writer:
            writer.write_table(table)
            writer.done_writing()
            while reader.read() is not None:
                pass

    def sql_ingest(self, view: str, rows: Rows) -> None:
        with self.sql.cursor() as cursor:
            cursor.adbc_ingest(view, rows.arrow(), mode="append")


FILES = {
    "csv": Rows.csv,
    "ndjson": Rows.ndjson,
    "parquet": lambda rows: stock.parquet(rows.arrow()),
    "arrow": lambda rows: stock.arrow_file(rows.arrow()),
}
IN_MEMORY = {
    "pandas": Rows.pandas,
    "polars": Rows.polars,
    "dictionaries": Rows.dictionaries,
    "columns": lambda rows: rows.columns,
}


def _data(routes: Routes, form: str, rows: Rows):
    return routes.file(FILES[form](rows)) if form in FILES else IN_MEMORY[form](rows)


def _loading(form: str):
    return lambda routes, view, rows: routes.store.ingest(view, _data(routes, form, rows))


def _pushing(form: str):
    return lambda routes, view, rows: routes.store.push(view, _data(routes, form, rows))


def _training(form: str):
    return lambda routes, service, rows: routes.store.training_set(_data(routes, form, rows), service).to_arrow()


def _without_time(rows: Rows) -> Rows:
    return Rows({name: values for name, values in rows.columns.items() if name != TIME}, rows.types)


def _looking_up(form: str):
    return lambda routes, service, rows: routes.store.get(service, IN_MEMORY[form](_without_time(rows))).to_arrow()


def _looking_up_each(routes: Routes, service: str, rows: Rows) -> pa.Table:
    """Twice, because the package sends some values in another way the first time."""
    entities = _without_time(rows).dictionaries()
    routes.store.get(service, entities[0])
    return pa.concat_tables(routes.store.get(service, entity).to_arrow() for entity in entities)


WRITING = {
    **{f"ingest {form}": _loading(form) for form in (*FILES, "dictionaries")},
    **{f"push {form}": _pushing(form) for form in IN_MEMORY},
    "push each": lambda routes, view, rows: [routes.store.push(view, row) for row in rows.dictionaries()],
    "feast write": lambda routes, view, rows: routes.feast(
        "/write-to-online-store", "feature_view_name", view, rows, as_its_client=True
    ),
    "feast push": lambda routes, view, rows: routes.feast("/push", "push_source_name", view, rows, as_its_client=False),
    "flight": Routes.do_put,
    "flight sql": Routes.sql_ingest,
}
ASKING = {
    **{f"labels {form}": _training(form) for form in (*FILES, *IN_MEMORY)},
    **{f"lookup {form}": _looking_up(form) for form in IN_MEMORY},
    "lookup each": _looking_up_each,
}
