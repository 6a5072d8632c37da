"""Reads the current snapshot of an Iceberg table, file by file.

The writer of a table controls its properties and the paths in its metadata. So the properties choose nothing here, and
only files below the table's own directory are read.
"""

from __future__ import annotations

import os
import urllib.parse
from collections.abc import Iterator, Mapping

import pyarrow as pa
from pyiceberg.catalog import load_catalog
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan, PyArrowFile, PyArrowFileIO

from .tables import Opening, ReadError, Selection

_BUCKET_SCHEMES = ("s3", "s3a", "s3n", "gs", "gcs", "abfs", "abfss", "wasb", "wasbs", "oss")
"""In their URLs, the settings choose the endpoint."""
_DIRECTORY, _TABLE = "lineate.directory", "lineate.table"
"""The properties that say below which local directory, and below which location, files may be read."""


class GuardedFileIO(PyArrowFileIO):
    """Only opens the files that its properties allow."""

    def new_input(self, location: str) -> PyArrowFile:
        """Checks the location first."""
        place = _place(location)
        directory, table = self.properties.get(_DIRECTORY), self.properties.get(_TABLE)
        if place.startswith("file:") and not (directory and place.startswith(_place(directory) + "/")):
            advice = "" if directory else "; the connection has none, so add one to the server's settings"
            raise ReadError(f"{location} is a local file, and is not below the `directory` of the connection{advice}")
        if table and not place.startswith(table + "/"):
            raise ReadError(f"the table names the file {location}, which is not below its location")
        return super().new_input(location)


class IcebergTable:
    """A table, with the snapshot that was current when it was opened."""

    greatest_cursor: int | None = None

    def __init__(self, opening: Opening) -> None:
        guard = {"py-io-impl": f"{__name__}.{GuardedFileIO.__name__}", _DIRECTORY: opening.directory or ""}
        # A catalog in SQL would create its tables if it finds none.
        catalog = load_catalog(opening.connection, **({"init_catalog_tables": "false"} | opening.options | guard))
        trusted = {**catalog.properties, **guard}
        offered: dict[str, str] = {}

        def file_io(properties: Mapping[str, str] = {}, location: str | None = None) -> GuardedFileIO:
            offered.update(properties)
            return GuardedFileIO(trusted)

        # A catalog would give this method the properties of the table, which can name a module to import.
        if not hasattr(catalog, "_load_file_io"):
            raise ReadError("this release of PyIceberg is not supported; run `pip install './python[iceberg]'`")
        setattr(catalog, "_load_file_io", file_io)  # noqa: B010
        self._table = catalog.load_table(opening.table)

        # What the catalog has added to the table's own properties are the credentials that it hands out.
        own = self._table.metadata.properties
        handed_out = {
            name: value for name, value in offered.items() if own.get(name) != value and not name.endswith("-impl")
        }
        root = _root(self._table.location(), self._table.metadata_location)
        self._table.io = GuardedFileIO({**trusted, **handed_out, **guard, _TABLE: root})

        metadata = self._table.metadata
        self.columns = [field.name for field in self._table.schema().fields]
        self.state: str | None = f"{metadata.table_uuid} {metadata.current_snapshot_id} {metadata.current_schema_id}"
        snapshot = metadata.current_snapshot()
        self.written_at: int | None = 1_000 * (snapshot.timestamp_ms if snapshot else metadata.last_updated_ms)
        self.origin = f"Iceberg snapshot {snapshot.snapshot_id}" if snapshot else "Iceberg table without a snapshot"

    def read(self, selection: Selection) -> Iterator[pa.RecordBatch]:
        """PyIceberg's own batch reader would load all files ahead."""
        scan = self._table.scan(selected_fields=tuple(selection.columns))
        try:
            tasks = list(scan.plan_files())
        except (ValueError, NotImplementedError) as error:
            if "equality deletes" not in str(error):
                raise
            advice = "compact the table, or read it through Trino with `database: sql`"
            raise ReadError(f"the table has equality deletes, which PyIceberg cannot read; {advice}") from None
        files = ArrowScan(self._table.metadata, self._table.io, scan.projection(), AlwaysTrue())
        for task in tasks:
            yield from files.to_record_batches([task])


def _root(location: str, metadata_file: str) -> str:
    """The location of a table. Its writer could name any, so it must be where the catalog has found its metadata."""
    root = _place(location)
    if _place(metadata_file).rpartition("/")[0] != f"{root}/metadata":
        raise ReadError(f"the metadata of the table is not in {location}/metadata, so its location is not trusted")
    return root


def _place(location: str) -> str:
    """One spelling for each file or directory, without a final slash. Local links are resolved."""
    scheme, _, path = PyArrowFileIO.parse_location(location)
    if scheme == "file":
        return "file:" + os.path.realpath(path).replace(os.sep, "/").rstrip("/")
    parts = urllib.parse.unquote(path).replace("\\", "/").split("/")
    if scheme not in _BUCKET_SCHEMES or ".." in parts:
        raise ReadError(f"{location} is neither a local file nor one in S3, Google Cloud Storage or Azure")
    return f"{'s3' if scheme.startswith('s3') else scheme}://{path.rstrip('/')}"
