"""A watched file has two versions of an event with a delay, and only one states its created time."""

from datetime import UTC, datetime

import deltalake
import pyarrow as pa
import pytest
from followed import Followed
from test_withdrawn_files import lake  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lineate.DataWarning")]

# More rows than a batch has.
FAR = 70_000


def write(path, first, distance, last):
    """Writes two versions of key 1, each as its created time and value, with the rows of other keys between them."""
    rows = [(1, *first), *((key, "", 0) for key in range(2, distance + 2)), (1, *last)]
    lines = "".join(f"{key},2024-01-01T00:00:00Z,{known},{n}\n" for key, known, n in rows)
    path.write_text(f"id,at,known_at,n\n{lines}")


@pytest.mark.parametrize("distance", [0, FAR])
def test_a_later_correction_wins(lake, distance):  # noqa: F811
    name = f"later{distance}"
    lake.put(name, first={1: 10})
    with lake.follow(name, created_time="at + 1d") as view:
        view.wait()
        write(lake.directory / name / "second.csv", ("2024-02-01T00:00:00Z", 11), distance, ("", 12))
        assert view.values("n", [1]) == [12]


@pytest.mark.parametrize("distance", [0, FAR])
def test_an_earlier_correction_loses(lake, distance):  # noqa: F811
    name = f"earlier{distance}"
    lake.put(name, first={1: 10})
    with lake.follow(name, created_time="at + 1d") as view:
        view.wait()
        lake.store.push(name, [{"id": 1, "at": "2024-01-01T00:00:00Z", "known_at": "2024-02-01T00:00:00Z", "n": 11}])
        write(lake.directory / name / "second.csv", ("", 12), distance, ("2024-03-01T00:00:00Z", 13))
        assert view.values("n", [1]) == [13]
        assert not view.rejected()


@pytest.mark.parametrize("distance", [0, FAR])
def test_a_table_goes_on_with_the_later_version(lake, distance):  # noqa: F811
    name, times = f"table{distance}", pa.timestamp("us", "UTC")
    january, february, march = (datetime(2024, month, 1, tzinfo=UTC) for month in (1, 2, 3))

    def append(*rows):
        ids, known, values = zip(*rows, strict=True)
        at, known = pa.array([january] * len(rows), times), pa.array(known, times)
        table = pa.table({"id": ids, "at": at, "known_at": known, "n": values})
        deltalake.write_deltalake(lake.directory / name, table, mode="append")

    append((1, None, 10), (1, february, 11))
    source = {"connection": "lake", "delta": name}
    with Followed(lake.store, name, source, {"n": "int64"}, created_time="at + 1d") as view:
        view.wait()
        append((1, None, 12), *((key, None, 0) for key in range(2, distance + 2)), (1, march, 13))
        assert view.values("n", [1]) == [13]
