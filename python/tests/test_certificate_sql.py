"""The checker of a certificate recomputes the SQL that Lineate adds, bit for bit."""

import itertools
import json
import math
from datetime import UTC, datetime

import lineate as ln
import pyarrow as pa
import pytest
from program import module_of, serving

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
AT = datetime(2024, 11, 3, 6, 30, 0, 250_000, tzinfo=UTC)
TIMES = [
    (2024, 1, 31, 23, 59, 59, 999_999),
    (2020, 2, 29, 6, 30),
    (1969, 12, 31, 23, 59, 59, 500_000),
    # The clocks of Chicago show the first twice, and skip the second.
    (2024, 11, 3, 1, 30),
    (2024, 3, 10, 2, 30),
    (2150, 7, 1),
    (1800, 5, 5, 5),
]
DOCS = [
    '{"a": {"b": [10, "caf\\u00e9", null]}, "f": 1, "f" : 1.50, "$ref": [ ], "k.k": 123456789012345678901234567890} ',
    '[{"a": "\\ud83d\\ude00"}, [1,2], -0.0e0, "x,]"]',
    '{"a": "\\ud83d", "": true}',
    "null",
    "[NaN]",
    "",
]
COLUMNS = {
    "t": ("timestamp", [datetime(*parts, tzinfo=UTC) for parts in TIMES]),
    "x": ("float64", [2.5, -0.0, -1.0, -3.29, 1e-20, math.nan, math.inf]),
    "n": ("int64", [0, -1, 3, 1, -14, 2]),
    "doc": ("string", DOCS),
    "path": ("string", ["$.a.b[#-2]", "$[3]", "", "$", "$.*", "/a", "f"]),
    "zone": ("string", ["Asia/Tokyo", "-0330", "Mars", "America/Chicago", "America/Chicago", "Europe/Berlin", "+02"]),
    "l": ("list<int64>", [[1, 200, None], [], [-5]]),
}
CHICAGO = "AT TIME ZONE 'America/Chicago'"
UNITS = ("year", "Quarters", "month", "week", "day", "hour", "microsecond")
PARTS = ("year", "quarter", "month", "week", "day", "dayofweek", "dayofyear", "hour", "minute", "second")
EXPRESSIONS = [
    "concat_ws(' ', " + ", ".join(f"date_diff('{unit}', v__t, as_of())" for unit in UNITS) + ")",
    "concat_ws(' ', " + ", ".join(f"{part}(v__t {CHICAGO})" for part in PARTS) + ")",
    f"datediff('day', v__t {CHICAGO}, as_of() {CHICAGO}) + date_diff('day', DATE '2024-01-01', date(v__t))",
    "CAST(age(as_of(), v__t) AS TEXT)",
    "extract(epoch FROM as_of() - v__t) / 86400 / nullif(v__n - 1, 0)",
    "v__t AT TIME ZONE v__zone",
    "timezone(v__zone, CAST(v__t AS TIMESTAMP(6)))",
    "v__t + v__n * INTERVAL '1 month' - INTERVAL '1 day 1 hour' * v__x * 2",
    "v__t < TIMESTAMP '9999-12-31'",
    "concat_ws('|', v__doc -> 'a' -> 'b' ->> -2, v__doc->>'f', v__doc -> '$ref', v__doc ->> '$.\"k.k\"')",
    "v__doc -> v__n",
    "v__doc ->> 'a'",
    "v__doc -> v__path",
    "json_extract_string(v__doc, v__path)",
    "CASE WHEN json_valid(v__doc) THEN json_array_length(v__doc::json) ELSE -1 END",
    "NOT (v__doc) ->> 'f' || '!' IN ('1.50!') /* a -> b */ OR json_array_length(v__doc, '$[1]') = 2",
    "md5(v__doc) || encode(sha256(v__zone), 'hex')",
    "CAST(md5_number_lower('trial:' || id) % 100 AS BIGINT)",
    "concat_ws(' ', sign(v__x), isinf(v__x), isfinite(v__x), mod(v__n + 1, 2), if(v__n > 0, 'a', NULL))",
    "log1p(v__x)",
    "width_bucket(v__x, 3, -4, v__n + 15)",
    "regexp_extract(v__zone, '(z)?/(.)', 2) || regexp_extract(v__zone, '[0-9]+')",
    "array_transform(array_filter(v__l, x -> x > v__n), lambda x: sign(x) + x)[1]",
    "any_match([v__doc], item -> item ->> 'f' = '1.50')",
    "v__doc ->> 'f' BETWEEN v__n AND 2 AND coalesce(v__doc ->> 'f', 0) NOT IN (1, 2) AND v__t < as_of()",
    """v__doc ->> 'f' BETWEEN '["1"]' ->> 0 AND '[1e1]' ->> 0 AND nvl(v__doc ->> 'f', 0) <> 'none'""",
    "CASE v__doc -> 2 WHEN 0 THEN true ELSE v__doc ->> '$.a.b[0]' > '[9]' ->> 0 END",
]
ROWS = 9


def values_of(values):
    """The last row is null."""
    return [*itertools.islice(itertools.cycle(values), ROWS - 1), None]


def test_added_sql_is_certified(tmp_path, capsys):
    thing = ln.Entity("thing", {"id": "int64"})
    view = ln.View("v", thing, {name: kind for name, (kind, _) in COLUMNS.items()}, event_time="at", identity=[])
    count = ln.Count(over="all", where="doc ->> 'f' = '1.50' AND doc ->> 'f' > 1")
    window = ln.Aggregates("w", thing, view, {"n": count, "days": ln.Max("date_diff('day', t, at)", over="all")})
    features = {f"f{number}": sql for number, sql in enumerate(EXPRESSIONS)}
    rows = {"id": range(ROWS), "at": [datetime(2024, 1, 1, tzinfo=UTC)] * ROWS}
    with serving(tmp_path) as server, ln.connect(server.address) as store:
        store.apply(ln.Service("s", [view, window], on_demand=features), quiet=True)
        store.ingest(view, pa.table(rows | {name: values_of(values) for name, (_, values) in COLUMNS.items()}))
        made = store.training_set(pa.table({"id": range(ROWS), "event_timestamp": [AT] * ROWS}), "s", name="d")
        table = made.to_arrow()
        run = server.client.run("dataset", "certify", "d", "--output", "proof", "--format", "json")
    assert [sql for name, sql in features.items() if table[name].null_count == ROWS] == []

    leaks = module_of(tmp_path / "proof/leaks.py")
    evidence = leaks.Evidence((tmp_path / "proof/evidence.cbor").read_bytes())
    (tmp_path / "proof/corrected.txt").unlink()
    assert leaks.check(evidence) == 0, capsys.readouterr().out
    assert (run.code, json.loads(run.stdout)["not_recomputed_columns"]) == (0, [])
