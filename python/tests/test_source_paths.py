"""Paths in `from` that lead into maps and JSON, and the spellings of other systems."""

import datetime
import json
from unittest import mock

import fastavro
import lineate
import psycopg
import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet
import pytest
from followed import Followed, store_with
from lineate._local import local_path
from source_servers import postgresql  # noqa: F401
from test_source_postgresql import connection_to

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

DAY = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)


class WithPaths(Followed):
    """Its features are whole numbers, and are given with their paths instead of their types."""

    def define(self, features):
        self.view["features"] = [{"name": name, "type": "int64", "from": path} for name, path in features.items()]
        super().define(features)


@pytest.mark.parametrize("form", ["map", "text", "csv"])
def test_a_wrong_path_and_a_renamed_field_in_files_are_doubts(tmp_path, form):
    lake = tmp_path / "lake"
    lake.mkdir()

    def write(key, document):
        data = pa.array([document], pa.map_(pa.string(), pa.int64())) if form == "map" else [json.dumps(document)]
        write_table = pyarrow.csv.write_csv if form == "csv" else pyarrow.parquet.write_table
        write_table(pa.table({"id": [key], "at": [DAY], "data": data}), tmp_path / "written")
        (tmp_path / "written").rename(lake / f"part-{key}")

    write(1, {"a": 5, "b": 6})
    with store_with(tmp_path / "store", {"name": "lake", "url": lake.as_uri()}) as store:
        paths = {"x": "data.a", "y": "data.wrong"}
        view = WithPaths(store, "nested", {"connection": "lake", "files": "part-*"}, paths)
        assert view.values("x", [1]) == [5]
        assert "no row so far has a field for `y`;" in (view.status().doubt or "")
        view.accept_gap()
        assert not view.wait().doubt
        write(2, {"c": 5, "b": 6})
        assert "no field for `x`, while" in view.wait().doubt


@pytest.mark.long
@pytest.mark.parametrize("source", [{}, {"cursor": "at", "settle": "1s"}])
def test_paths_lead_into_jsonb(postgresql, tmp_path, source):  # noqa: F811
    uri = postgresql.database()
    with psycopg.connect(uri, autocommit=True) as session:
        session.execute("CREATE TABLE t (id int8, at timestamptz, data jsonb)")
        for key, data in enumerate(['{"a": [1, 9007199254740993]}', '{"a": []}', "{}", "null", None]):
            session.execute("INSERT INTO t VALUES (%s, %s, %s)", (key, DAY, data))
    with store_with(tmp_path / "store", connection_to(uri)) as store:
        paths = {"x": "data.a.1", "y": "data.wrong"}
        view = WithPaths(store, "nested", {"connection": "crm", "table": "public.t"} | source, paths)
        assert view.history("id", "x") == [(0, 2**53 + 1), (1, None), (2, None), (3, None), (4, None)]
        assert "no row so far has a field for `y`;" in view.status().doubt


@pytest.mark.long
def test_a_primary_is_found_although_sessions_are_read_only(postgresql, tmp_path):  # noqa: F811
    uri = postgresql.database()
    with psycopg.connect(uri, autocommit=True) as session:
        session.execute("CREATE TABLE t AS SELECT 1::int8 AS id, timestamptz '2024-01-01Z' AS at, 2 AS x")
        session.execute(f"ALTER DATABASE {session.info.dbname} SET default_transaction_read_only = on")
    with store_with(tmp_path / "store", connection_to(f"{uri}?target_session_attrs=primary")) as store:
        assert Followed(store, "t", {"connection": "crm", "table": "public.t"}, {"x": "int32"}).values("x", [1]) == [2]


def test_a_union_of_numbers_in_avro_fits_floats(tmp_path):
    fields = {"id": "long", "at": "string", "x": ["null", "long", "double"]}
    schema = {"type": "record", "name": "Row", "fields": [{"name": name, "type": of} for name, of in fields.items()]}
    lake = tmp_path / "lake"
    lake.mkdir()
    with (lake / "rows.avro").open("wb") as file:
        fastavro.writer(file, schema, [{"id": key, "at": str(DAY), "x": x} for key, x in enumerate([1, 2.5, None])])
    with store_with(tmp_path / "store", {"name": "lake", "url": lake.as_uri()}) as store:
        view = Followed(store, "numbers", {"connection": "lake", "files": "*.avro"}, {"x": "float64"})
        assert view.values("x", range(3)) == [1.0, 2.5, None]


@pytest.mark.parametrize(("scheme", "advice"), [("s3a", "write s3://"), ("abfss", "write az://")])
def test_a_scheme_of_hadoop_gets_the_spelling_that_works(scheme, advice):
    with pytest.raises(lineate.InvalidError, match=advice):
        local_path(f"{scheme}://bucket/rows", or_url=True)


def test_a_session_of_spark_that_refuses_settings_gets_a_warning():
    from lineate.spark._tasks import _Checksums

    spark = mock.Mock(**{"conf.get.return_value": None, "conf.set.side_effect": RuntimeError})
    with pytest.warns(lineate.DataWarning, match="Spark refuses"), _Checksums().turned_on(spark):
        pass
    spark.conf.unset.assert_not_called()
