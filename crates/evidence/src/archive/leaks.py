"""Checks the join of a training set, by the times that its rows state. Needs duckdb, pyarrow, what verify.py needs, and datafusion
if features are computed on demand, or aggregates have expressions.

It cannot check that these times are true. If a row has values that became known later than it states, the set leaks, and still passes.

usage: python leaks.py [VKEY]

`lineate dataset certify` wrote everything that it needs beside it. First it checks that the rows in views/ are those whose hashes the ledger
got when they arrived. If some of them were erased or have expired, it checks the hash of the others, and says since when they are unchanged.
Then it finds for each label what was known at its time: the newest row of the entity among those known by then. Any
other value in the training set is named. Rows without a created time are assumed to be known at their event time. Aggregates of the events that
were known are computed again, and so is what is computed on demand. The query of a derived view is not run again, and the output says so.
A hidden feature is not in the training set. It is computed from the rows for the keys and the expressions that use it.
A target is a label, and is meant to come from after its time. It is compared with what the rows say for that later time.
The store adds SQL to DataFusion, which added_sql.py computes again. It also corrects some results of DataFusion.
A column that corrected.txt lists, and that DataFusion computes otherwise, is named as not recomputed.
It does not pass: if nothing else is wrong, the exit code is 2.
VKEY is the public key that you trust, as for verify.py.
"""

import bisect
import calendar
import contextlib
import copy
import datetime
import pathlib
import re
import sys
import zoneinfo

import added_sql
import blake3
import cbor2
import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import verify
import windows
from added_sql import has_property
from cryptography.exceptions import InvalidSignature
from hashes import KEYS, column_hash, table_hash, type_text
from verify import expect

HERE = pathlib.Path(__file__).parent
# From when on a row is known. `greatest` ignores nulls.
KNOWN_SINCE = {
    "event": "event",
    "known": "greatest(event, coalesce(created, committed), CASE WHEN __is_late THEN committed END)",
    "served": "greatest(event, created, committed)",
}
# The newest rules for training sets that this script knows, and how many fields of a view.
CONTRACT, VIEW_FIELDS = 2, 18
# The newest revision of definitions that it knows.
REVISION = 8
# The units of a delay, in microseconds.
UNITS = {"d": 86_400_000_000, "h": 3_600_000_000, "m": 60_000_000, "s": 1_000_000, "ms": 1000, "us": 1}
# Later than all times, and earlier.
NEVER, ALWAYS = 2**63 - 1, -(2**63)
# Types of expressions that Arrow does not know by their names.
ARROW_TYPES = {"bytes": pa.binary(), "timestamp": pa.timestamp("us", "UTC"), "date": pa.date32(), "uuid": pa.binary(16), "json": pa.string()}
ARROW_TYPES["duration(us)"] = pa.duration("us")
# How many fields a feature of a service has, and an on-demand one.
FEATURE_FIELDS, ON_DEMAND_FIELDS = 7, 5
# What the hash in a row table proves about the time before it, by its origin.
COMPARED = "the store says that until then they matched the hash from their arrival"
ORIGINS = {0: COMPARED, 1: "the store once hashed them without comparing them with the hash from their arrival"}
# The input of an expression with the time of the label. The pattern finds its calls, and the texts and comments in which they are none.
AS_OF = "as_of()"
CALLS = re.compile(r"""('[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/)|\bas_of\s*\(\s*\)""", re.IGNORECASE | re.DOTALL)


class NotComputable(ValueError):
    """DataFusion refuses an expression."""


class Evidence:
    """The records of the evidence, with the texts and definitions that they commit to."""

    def __init__(self, data: bytes):
        evidence = cbor2.loads(data)
        expect(evidence[0] == 1, "the evidence leaves out loads")
        self.records, self.forms, self.texts = {}, {}, {}
        # The position and the commit time of each record, the number of its erased rows, and the last assertion about the others.
        self.entries, self.erased, self.remaining = {}, {}, {}
        # The records with pages of row tables, and the number of genesis records at the start of the ledger.
        self.pages, self.first_records = [], 0
        for entry, record, texts, forms in evidence[3]:
            _, position, kind, record_id, committed = list(cbor2.loads(entry).values())[:5]
            fields = cbor2.loads(record)[2]
            self.records[record_id], self.entries[record_id] = (kind, fields), (position, committed)
            if kind == "erasure":
                self.erased[fields[1]] = self.erased.get(fields[1], 0) + fields.get(5, 0)
            elif kind == "assertion" and fields[2] in ("remaining_rows", "unverified_rows", "changed_rows"):
                self.remaining[fields[1]] = record_id
            elif kind == "assertion" and fields[2] == "row_table":
                self.pages.append(record_id)
            elif kind == "genesis" and position == self.first_records:
                self.first_records += 1
            for salt, text in texts:
                self.texts[blake3.blake3(salt + text, derive_key_context=verify.SEALED).digest()] = text
            for form in forms:
                self.forms[record_id] = cbor2.loads(form[1:])
        (kind, self.dataset), self.created = self.records[evidence[1]], self.entries[evidence[1]][0]
        self.subject = evidence[1]
        expect(kind == "dataset", "the evidence is not about a training set")

    def hashes(self, commitment: bytes) -> list[bytes]:
        expect(commitment in self.texts, "the hashes of the data are not in the evidence, or were erased")
        return cbor2.loads(self.texts[commitment])[1]

    def hash_of_remaining(self, record: bytes, name: str) -> tuple[bytes, str]:
        """The commitment to the hash of the rows that erasures have left of a load or seal, and what it proves."""
        expect(record in self.remaining, f"an erasure has left the rows of {name} without a hash")
        last = earlier = self.remaining[record]
        predicates = []
        while earlier:
            expect(earlier in self.records, f"an earlier hash of {name} is not in the evidence")
            predicates.append(self.records[earlier][1][2])
            earlier = self.records[earlier][1].get(4)
        expect("changed_rows" not in predicates, f"an erasure found that the rows of {name} were changed")
        if "unverified_rows" in predicates:
            before = "an operator recorded a hash without comparing them with the one from their arrival"
        else:
            before = COMPARED
        return self.records[last][1][3], f"{self.unchanged_since(last)}; {before}"

    def unchanged_since(self, record: bytes) -> str:
        position, committed = self.entries[record]
        time = datetime.datetime(1970, 1, 1) + datetime.timedelta(microseconds=committed)
        order = "before" if position < self.created else "after"
        return f"unchanged since {time:%Y-%m-%dT%H:%M:%S.%fZ}, {order} the training set was made"

    def row_table(self, view: list) -> tuple[dict[int, list], list[list[int]], str]:
        """The entries of the row table of a view by their places, the spans of places without rows, and since when the table holds."""
        entries, emptied, since = {}, [], ""
        for page in sorted(self.pages, key=self.entries.get):
            fields = self.records[page][1]
            _, first = self.records[fields[1]]
            if (first[0], first[1], first[2]) == history(view) and fields[3] in self.texts:
                listed, spans = cbor2.loads(self.texts[fields[3]])
                entries |= {entry[0]: entry for entry in listed}
                emptied += spans
                since = self.unchanged_since(page)
        return entries, sorted(emptied), since

    def inputs(self, view: list) -> list[tuple[bytes, str, dict]]:
        """The loads and seals that the training set has read from the history of a view. Those behind a derived view are not among them."""
        found, left, seen = [], list(self.dataset[9]), set()
        while left:
            if (record := left.pop()) in seen:
                continue
            seen.add(record)
            kind, fields = self.records[record]
            if kind == "collection":
                left += fields[1]
            elif self.records[fields[1]][1][1] == view[1] and history(self.form(fields[1])) == history(view):
                found.append((record, kind, fields))
        return sorted(found, key=lambda one: self.entries[one[0]])

    def form(self, record: bytes) -> list:
        expect(record in self.forms, "a definition is not in the evidence: the view or service was removed")
        return self.forms[record]


def history(view: list) -> tuple:
    """What the versions of a view that share their rows have in common."""
    return (view[0], view[1], view[10])


def optional(form: list, position: int):
    """A field that is left out at the end of a form if it has no value."""
    return form[position] if position < len(form) else None


def revision(form: list, position: int = 17) -> int:
    """The revision of a view, or of a service at position 5."""
    found = optional(form, position) or 1
    expect(found <= REVISION, f"the definition of {form[1]} is newer than this script")
    return found


def columns(view: list) -> list[tuple[str, str]]:
    """The columns of the rows of a view, each with its type."""
    keys = [(name, KEYS[kind]) for name, (kind, _) in view[4]]
    times = [(name, "timestamp") for name in view[5:7] if name]
    return [*keys, *times, *((column, type_text(kind)) for _, kind, column in view[9]), ("__deleted", "bool")]


def arrived(rows: pa.Table, kind: str, fields: dict) -> pa.Table:
    """The rows that a load or a stream brought, in the order in which they were hashed."""
    if kind == "load":
        return rows.filter(pc.equal(rows["__load"], fields[3])).sort_by("__ordinal")
    committed = rows["__commit_time"].cast(pa.int64())
    in_time = pc.and_(pc.greater_equal(committed, fields[3]), pc.less_equal(committed, fields[4]))
    return rows.filter(pc.and_(in_time, rows["__load"].is_null()))


def withdrawn(rows: pa.Table, dataset: dict) -> np.ndarray:
    """For each row, the first time of a label that does not see it because of a withdrawal."""
    if "__withdrawn" not in rows.column_names:
        return np.full(len(rows), NEVER)
    times = rows["__withdrawn"].cast(pa.int64()).fill_null(NEVER).to_numpy()
    return np.where(times > dataset[7], NEVER, times if dataset.get(6) == "served" else ALWAYS)


def visible(rows: pa.Table, dataset: dict) -> int:
    """How many rows the training set could see."""
    is_committed = rows["__commit_time"].cast(pa.int64()).to_numpy() <= dataset[7]
    return int(np.sum(is_committed & (withdrawn(rows, dataset) != ALWAYS)))


def check_rows(evidence: Evidence, view: list, rows: pa.Table) -> list[str]:
    """Checks that the rows are those of the recorded loads and streams. Says how many the training set could see, and what was erased."""
    seen, erasures = 0, []
    table, emptied, since = evidence.row_table(view)
    # The numbers of lost and remaining rows of the loads and streams in the row table, by what is proven about the remaining ones.
    thinned: dict[str, list[tuple[int, int]]] = {}
    for record, kind, fields in evidence.inputs(view):
        is_load, names = kind == "load", columns(evidence.form(fields[1]))
        name = f"load {fields[3]}" if is_load else "a stream"
        part = arrived(rows, kind, fields)
        count, commitment = (fields[4], fields[6]) if is_load else (fields[5], fields[7])
        place = evidence.entries[record][0] - evidence.first_records
        span = bisect.bisect(emptied, [place, NEVER])
        if span and place <= emptied[span - 1][1]:
            expect(len(part) == 0, f"{view[1]} has rows of {name}, which has lost all its rows")
            thinned.setdefault("", []).append((count, 0))
            continue
        erased, entry = 0, table.get(place)
        if entry:
            expect(entry[2] in ORIGINS, f"the store found that the rows of {name} in {view[1]} were changed")
            expect(optional(entry, 3) is not None, f"the remaining rows of {name} in {view[1]} have no hash")
            expect(entry[1] <= count, f"{name} in {view[1]} has more rows than it brought")
            thinned.setdefault(f"{since}; {ORIGINS[entry[2]]}", []).append((count - entry[1], entry[1]))
            count = entry[1]
        else:
            erased = evidence.erased.get(record, 0)
            count -= erased
        expect(len(part) == count, f"{len(part)} of the {count} rows of {name} are in {view[1]}; were old rows removed?")
        if erased and not count:
            erasures.append(f"all {erased} rows of {name} were erased")
            continue
        if erased:
            commitment, proven = evidence.hash_of_remaining(record, f"{name} in {view[1]}")
            erasures.append(f"{erased} rows of {name} were erased, and the other {count} are {proven}")
        if is_load:
            is_later = pc.not_equal(part["__commit_time"].cast(pa.int64()), fields[7])
            expect(not pc.any(is_later).as_py(), f"the commit times of {name} in {view[1]} were changed")
        else:
            names += [("__commit_time", "timestamp"), ("__ordinal", "int64")]
        found = table_hash([(column, type_name, part[column]) for column, type_name in names])
        expect([found] == ([entry[3]] if entry else evidence.hashes(commitment)), f"the rows of {name} in {view[1]} were changed")
        seen += visible(part, evidence.dataset)
    expect(seen == visible(rows, evidence.dataset), f"{view[1]} has rows that the ledger does not know")
    for proven, counts in thinned.items():
        lost, left = map(sum, zip(*counts))
        said = f"{lost} rows of {len(counts)} of its loads and streams were erased or have expired"
        erasures.append(f"{said}, and the other {left} are {proven}" if proven else f"all {said}")
    return [f"{seen} rows are those that the ledger recorded", *erasures]


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def numbered(rows: pa.Table, name: str) -> pa.Table:
    return rows.append_column(name, pa.array(np.arange(len(rows))))


def mode_of(dataset: dict, view: list) -> str:
    """Which rows of a view count as known."""
    return dataset.get(6) or ("known" if view[6] else "event")


def right(dataset: dict, view: list) -> str:
    """What is certain if all values of a column are right."""
    if optional(view, 15):
        return "every value is from the right refresh (not checked: that its query saw only earlier rows)"
    if (optional(view, 11) or {}).get(view[5]) == "lineate:write_time" and mode_of(dataset, view) != "served":
        return "every value is from the right row (no times, so not checked: that the first load has no later values)"
    if mode_of(dataset, view) != "event":
        return "every value was known at the time of its label"
    why = "mode event ignores created times" if view[6] else "no created time"
    return f"no value is from after the time of its label ({why}: assumed known at the event time)"


def whole(values: pa.Array | pa.ChunkedArray) -> pa.Array:
    return values.combine_chunks() if isinstance(values, pa.ChunkedArray) else values


def with_one_key(table: pa.Table, name: str) -> pa.Table:
    """In a view without keys, all rows are about the same thing."""
    return table.append_column(name, pa.repeat(0, len(table)))


def time_zone(view: list) -> datetime.tzinfo:
    """The zone in which a view counts days and months."""
    return zone_named((optional(view, 16) or {}).get(5) or "UTC")


def zone_named(name: str) -> datetime.tzinfo:
    if "/" in name:
        return zoneinfo.ZoneInfo(name)
    offset = re.search(r"([+-])(\d\d?):?(\d\d)?", name)
    minutes = int(offset[1] + "1") * (int(offset[2]) * 60 + int(offset[3] or 0)) if offset else 0
    return datetime.timezone(datetime.timedelta(minutes=minutes))


def delayed(event: int, delay: str, zone: datetime.tzinfo, by_days: bool = False) -> int:
    """The created time that a delay gives an event time. A day or more is counted on the clocks of the zone. `by_days` lets the first
    instant of a day stand for its midnight."""
    counts = {unit: int(count) for count, unit in re.findall(r"(\d+)([a-z]+)", delay)}
    months = counts.pop("mo", 0) + 12 * counts.pop("y", 0)
    length = sum(count * UNITS[unit] for unit, count in counts.items())
    if not months and length < UNITS["d"]:
        return event + length
    epoch, microsecond = windows.EPOCH, windows.MICROSECOND
    start = (epoch + event * microsecond).astimezone(zone)
    midnight = windows.reading(event, zone) // windows.DAY * windows.DAY
    begins_day = by_days and windows.due(midnight, zone) == event
    if begins_day:
        start = epoch + midnight * microsecond
    year, month = divmod(start.year * 12 + start.month - 1 + months, 12)
    last_day = calendar.monthrange(year, month + 1)[1]
    day = last_day if start.day == calendar.monthrange(start.year, start.month)[1] else min(start.day, last_day)
    end = start.replace(year=year, month=month + 1, day=day) + length * microsecond
    if begins_day:
        return windows.due((end - epoch) // microsecond, zone)
    # If the clocks show this time twice or never, the later instant counts.
    return max((end.replace(fold=fold) - epoch) // microsecond for fold in (0, 1))


def with_late_changes(evidence: Evidence, view: list, rows: pa.Table, revision: int) -> pa.Table:
    """Adds `__is_late`: whether a row is a correction or deletion that counts from its commit, although its view has a delay."""
    is_late = np.zeros(len(rows), bool)
    source = (optional(view, 11) or {}).get(view[6], "")
    delay = re.fullmatch(rf"{view[5]} \+ ((\d+[a-z]+)+)", source)
    kind, details = optional(view, 13) or (0, [[]])
    # In a view that can be live, writers date every change.
    can_be_live = has_property(optional(view, 17) or 1, "counts_live_rows_from_arrival")
    if has_property(revision, "dates_late_changes") and not can_be_live and delay and kind == 0 and not optional(view, 15):
        identifying = [*(key for key, _ in view[4]), *details[0]]
        ids = {f"id{place}": windows.comparable(windows.plain(rows[name])) for place, name in enumerate(identifying)}
        times = {name: rows[column].cast(pa.int64()) for name, column in [("event", view[5]), ("created", view[6]), ("committed", "__commit_time")]}
        same_event = ", ".join([*ids, "event"])
        has_id = " AND ".join(f"{name} IS NOT NULL" for name in [*ids, "event"])
        with duckdb.connect() as db:
            db.register("history", numbered(pa.table(ids | times | {"deleted": rows["__deleted"]}), "number"))
            changes = db.sql(f"""
                SELECT number, event, created, committed FROM history WHERE {has_id}
                QUALIFY committed > min(committed) OVER (PARTITION BY {same_event})
                    OR bool_and(deleted IS TRUE) OVER (PARTITION BY {same_event}, committed)""").fetchall()
        # Loads may repair the past, unless a source has made them.
        repairs = {fields[7] for _, record_kind, fields in evidence.inputs(view) if record_kind == "load" and not fields.get(10)}
        # The revision of the events says which calendars their rows can have.
        by_days = (optional(view, 17) or 1) >= 7
        calendars = {(datetime.timezone.utc, False), (time_zone(view), False), (time_zone(view), by_days)}
        for number, event, created, committed in changes:
            is_late[number] = committed not in repairs and any(created == delayed(event, delay[1], *one) for one in calendars)
    return rows.append_column("__is_late", pa.array(is_late))


def known_rows(dataset: dict, labels: pa.Table, view: list, keys: list, rows: pa.Table) -> pa.Array:
    """For each label, the number of the row that was known at its time. Null if none was, or if it was deleted or too old."""
    created, time = quoted(view[6]) if view[6] else "NULL::TIMESTAMPTZ", quoted(dataset[5][2])
    if not keys:
        labels, rows, keys = with_one_key(labels, "__key"), with_one_key(rows, "__key"), [("__key", "__key")]
    names = ", ".join(quoted(key) for key, _ in keys)
    is_expired = f"event < {time} - to_microseconds({view[7]})" if view[7] is not None else "false"
    same = " AND ".join(f"labels.{quoted(column)} = newest.{quoted(key)}" for key, column in keys)
    ranks_by_commit = has_property(revision(view), "ranks_undated_events_by_commit") if optional(view, 13) else has_property(revision(view), "ranks_undated_rows_by_commit") and not optional(view, 15)
    order = "coalesce(created, committed)" if ranks_by_commit else "created NULLS FIRST"
    # A deletion hides its key, unless the rows are events. Then it hides its own event, and the latest of the others counts.
    kind, details = optional(view, 13) or (None, [[]])
    has_events = kind == 0 and has_property(revision(view), "skips_deleted_events")
    ids = [f"__id{place}" for place in range(len(details[0]))] if has_events else []
    for name, column in zip(ids, details[0] if ids else []):
        rows = rows.append_column(name, windows.comparable(windows.plain(rows[column])))
    lacks_id = " OR ".join(["false", *(f"{name} IS NULL" for name in ids)])
    same_event = ", ".join(["__label", "event", *ids, f"CASE WHEN {lacks_id} THEN __row END"])
    same_key = " AND ".join(f"labels.{quoted(column)} = ranked.{quoted(key)}" for key, column in keys)
    with duckdb.connect() as db:
        db.register("labels", numbered(labels, "__label"))
        db.register("history", numbered(rows, "__row"))
        found = db.sql(f"""
            WITH ranked AS (
                SELECT {", ".join([names, *ids])}, __row, __deleted, {quoted(view[5])} AS event, {created} AS created, __commit_time AS committed,
                    {KNOWN_SINCE[mode_of(dataset, view)]} AS since,
                    row_number() OVER (ORDER BY event, {order}, committed, __ordinal) AS rank
                FROM history WHERE epoch_us(__commit_time) <= {dataset[7]}),
            newest AS (
                SELECT * FROM ranked QUALIFY rank = max(rank) OVER (PARTITION BY {names} ORDER BY since RANGE UNBOUNDED PRECEDING)),
            greatest_rows AS (
                SELECT __label, __deleted, CASE WHEN __deleted OR {is_expired} THEN NULL ELSE __row END AS found
                FROM labels ASOF LEFT JOIN newest ON {same} AND labels.{time} >= newest.since),
            versions AS (
                SELECT __label, __deleted, rank, CASE WHEN {is_expired} THEN NULL ELSE __row END AS found
                FROM labels JOIN ranked ON {same_key} AND labels.{time} >= ranked.since
                WHERE {has_events} AND __label IN (SELECT __label FROM greatest_rows WHERE __deleted)
                QUALIFY rank = max(rank) OVER (PARTITION BY {same_event})),
            remaining AS (
                SELECT __label, found FROM versions WHERE __deleted IS NOT TRUE QUALIFY rank = max(rank) OVER (PARTITION BY __label))
            SELECT coalesce(greatest_rows.found, remaining.found) AS found
            FROM greatest_rows LEFT JOIN remaining USING (__label)
            ORDER BY __label""")
        return found.to_arrow_table()["found"].combine_chunks()


def on_demand(labels: pa.Table, expression: str, kind: pa.DataType, revision: int) -> pa.ChunkedArray:
    """Computes a feature from the columns beside it, with DataFusion as it is published. A row for which that fails has no value."""
    try:
        return added_sql.evaluate(labels, expression, revision).cast(kind)
    except ImportError:
        raise
    except Exception as error:  # It has no type of its own.
        if len(labels) == 0:
            raise NotComputable(f"{expression} cannot be computed here: {error}") from error
    half = len(labels) // 2
    parts = [on_demand(part, expression, kind, revision) for part in (labels[:half], labels[half:])] if half else [pa.chunked_array([[None]], kind)]
    return pa.chunked_array([chunk for part in parts for chunk in part.chunks], kind)


def arrow_type(form: list) -> pa.DataType:
    """The type of a single value."""
    text = type_text(form)
    if text.startswith("decimal"):
        return pa.decimal128(*form[1])
    return ARROW_TYPES[text] if text in ARROW_TYPES else pa.type_for_alias(text)


class Events:
    """The rows of a view of events, as one view of aggregates reads them."""

    def __init__(self, view: list, rows: pa.Table, revision: int):
        self.view, self.rows, self.revision, self.computed = view, rows, revision, {}
        self.stored = {name: name for name, _ in columns(view)} | {feature: column for feature, _, column in view[9]}

    def column(self, name: str) -> pa.Array:
        return windows.plain(self.rows[self.stored[name]])

    def timelines(self, dataset: dict, labels: pa.Table, keys: list, ties: list[pa.Array]) -> list[windows.Timeline]:
        """`keys` are those of the aggregates, which can be features of the events. `ties` order the events of one time."""
        view, rows = self.view, self.rows
        kind, details = view[13]
        expect(kind in (0, 1), f"the identity of {view[1]} is newer than this script")
        identifying = [*(key for key, _ in view[4]), *details[0]] if kind == 0 else ["__row"]
        if not has_property(self.revision, "moves_corrected_events"):
            # Versions with different second keys are different events.
            identifying += [self.stored[key] for key, _ in keys]
        rows = numbered(rows, "__row")
        created = rows[view[6]] if view[6] else pa.nulls(len(rows), rows[view[5]].type)
        events = {"number": rows["__row"], "event": rows[view[5]], "created": created, "committed": rows["__commit_time"]}
        events |= {"ordinal": rows["__ordinal"], "deleted": rows["__deleted"], "__is_late": rows["__is_late"]}
        events |= {f"id{place}": windows.comparable(windows.plain(rows[name])) for place, name in enumerate(identifying)}
        events |= {f"key{place}": rows[self.stored[key]] for place, (key, _) in enumerate(keys)}
        events |= {f"tie{place}": windows.comparable(values) for place, values in enumerate(ties)}
        asked = {"time": labels[dataset[5][2]]} | {f"key{place}": labels[column] for place, (_, column) in enumerate(keys)}
        events, asked = (pa.table(one) if keys else with_one_key(pa.table(one), "key0") for one in (events, asked))
        return windows.timelines(events, numbered(asked, "number"), KNOWN_SINCE[mode_of(dataset, view)], dataset[7])

    def ties(self, aggregates: list) -> list[pa.Array]:
        """What orders the events of one time in the lists of a view: their ids, and then the listed values."""
        listed = [form[1] for form in aggregates[14][2] if windows.FUNCTIONS[form[0][0]] == "last_k"]
        if not has_property(revision(aggregates), "breaks_ties_by_value") or not listed:
            return []
        kind, details = self.view[13]
        return [*(windows.plain(self.rows[name]) for name in (details[0] if kind == 0 else ())), *map(self.evaluate, listed)]

    def evaluate(self, expression: list, is_only_counted: bool = False) -> pa.Array:
        text, kind, inputs = expression
        if inputs == [text]:
            return self.column(text)
        # What is counted can have any type.
        text, kind = (f"CASE WHEN ({text}) IS NOT NULL THEN true END", pa.bool_()) if is_only_counted else (text, arrow_type(kind))
        if text not in self.computed:
            rows = pa.table({"__row": np.arange(len(self.rows))} | {name: self.column(name) for name in inputs})
            on_demand(rows[:0], text, kind, self.revision)
            self.computed[text] = windows.plain(on_demand(rows, text, kind, self.revision))
        return self.computed[text]

    def aggregate(self, form: list, timelines: list[windows.Timeline], labels: int) -> pa.Array:
        function, value, condition, bucket, length, *bounds = form
        expect(function[0] < len(windows.FUNCTIONS) and len(bounds) <= 6, "an aggregate is newer than this script")
        values = self.evaluate(value, windows.FUNCTIONS[function[0]] == "count") if value else self.column(self.view[5])
        keeps_nulls = bounds[3:4] == [True]
        is_counted = pc.or_(values.is_valid(), keeps_nulls)
        if condition:
            is_counted = pc.and_(is_counted, self.evaluate(condition))
        for column, text in bucket:
            is_counted = pc.and_(is_counted, pc.equal(self.column(column).cast(pa.string()), text))
        spans = windows.Windows(timelines, labels, length, is_counted.fill_null(False).to_pylist(), *bounds[:3])
        if zone := optional(form, 10):
            spans.zone = zone_named(zone)
        if by := optional(form, 9):
            return windows.grouped(function, values, self.evaluate(by).to_pylist(), spans)
        return windows.aggregate(function, values, spans)


class Expected:
    """The values that the features of a training set must have."""

    def __init__(self, evidence: Evidence, labels: pa.Table, service: list):
        self.evidence, self.labels = evidence, labels
        forms = (form for record, form in evidence.forms.items() if evidence.records[record][0] == "view")
        self.views = {tuple(form[:3]): form for form in forms}
        self.uses = {alias: (self.named(name, version), keys) for name, version, alias, _, keys, *_ in service[3]}
        self.poolings = {feature[2]: optional(feature, 6) for feature in service[3]}
        self.checked, self.matched = {}, {}

    def named(self, name: str, version: int) -> list:
        """The definition of a view of the service. A shared one is named `project/name`."""
        project, _, own = name.rpartition("/")
        return self.views[project or self.evidence.dataset[0], own, version]

    def file_of(self, project: str, name: str, version: int) -> str:
        """The name of the file with the rows of a view, without its extension."""
        return f"{name}@v{version}" if project == self.evidence.dataset[0] else f"{project}.{name}@v{version}"

    def rows(self, view: list) -> pa.Table:
        """The rows of a view, which are those that the ledger recorded."""
        name = self.file_of(*view[:3])
        if name not in self.checked:
            rows = pq.read_table(HERE / "views" / f"{name}.parquet")
            for finding in check_rows(self.evidence, view, rows):
                print(f"{name}: {finding}")
            if taken := np.sum(withdrawn(rows, self.evidence.dataset) != NEVER):
                print(
                    f"{name}: the store says that {taken} rows were withdrawn, or replaced by a replay; "
                    "labels that must not see them are checked without them"
                )
            self.checked[name] = rows
        return self.checked[name]

    def needed_by(self, alias: str) -> set[str]:
        """The aliases whose rows the values of this one follow from, and the names of the files with these rows."""
        view, keys = self.uses[alias]
        name, version = (optional(view, 14) or view[1:])[:2]
        sources = (self.needed_by(source[0]) for key in keys if (source := optional(key, 2)))
        return {alias, self.file_of(view[0], name, version)}.union(*sources)

    def forget(self, names: set[str]) -> None:
        """Frees the memory of these aliases and files."""
        self.checked = {name: rows for name, rows in self.checked.items() if name not in names}
        self.matched = {key: found for key, found in self.matched.items() if key[0] not in names}

    def certain(self, alias: str) -> str:
        """What is certain if all values of a column are right. Less may be certain of a view that its keys come from."""
        dataset, (view, keys) = self.evidence.dataset, self.uses[alias]
        sources = dict.fromkeys(source[0] for key in keys if (source := optional(key, 2)))
        said = {source: right(dataset, self.uses[source][0]) for source in sources}
        own = right(dataset, view)
        return "; ".join([own, *(f"of its key from {source}, {text}" for source, text in said.items() if text != own)])

    def has_corrections(self, alias: str) -> bool:
        """Whether its values or its keys can come from an expression that the store corrects."""
        view, keys = self.uses[alias]
        sources = [source[0] for key in keys if (source := optional(key, 2))]
        return bool(optional(view, 14)) and has_property(revision(view), "corrects_sql") or any(map(self.has_corrections, sources))

    def with_keys(self, keys: list) -> tuple[pa.Table, list]:
        """The labels, with the keys that come from features. Also returns the column of each key."""
        labels, found = self.labels, []
        for key, column, *source in keys:
            if source and source[0]:
                column = f"__key_{key}"
                labels = labels.append_column(column, self.values(*source[0]))
            found.append((key, column))
        return labels, found

    def values(self, alias: str, feature: str) -> pa.Array | pa.ChunkedArray:
        dataset, (view, _) = self.evidence.dataset, self.uses[alias]
        expect(len(view) <= VIEW_FIELDS, f"the definition of {view[1]} is newer than this script")
        if self.poolings[alias] is not None:
            if (alias, None) not in self.matched:
                self.matched[alias, None] = Elements(self, alias)
            elements = self.matched[alias, None]
            expect(self.poolings[alias] < len(windows.POOLS), "the pool of a list of keys is newer than this script")
            return elements.pools.of(windows.POOLS[self.poolings[alias]], whole(elements.values(alias, feature)))
        place = [name for name, _, _ in view[9]].index(feature)
        aggregates = optional(view, 14)
        rows = self.rows(self.views[view[0], aggregates[0], aggregates[1]] if aggregates else view)
        ends = withdrawn(rows, dataset)
        if np.all(ends == NEVER):
            return self.values_among(rows, alias, place, ALWAYS)
        # Between two withdrawals, all labels see the same rows.
        starts = np.unique([ALWAYS, *np.unique(ends[ends != NEVER])])
        periods = np.searchsorted(starts, self.labels[dataset[5][2]].cast(pa.int64()).to_numpy(), side="right") - 1
        parts = [self.values_among(rows.filter(ends > start), alias, place, start) for start in starts]
        chunks = [chunk for part in parts for chunk in getattr(part, "chunks", [part])]
        return pa.chunked_array(chunks, parts[0].type).take(periods * len(self.labels) + np.arange(len(self.labels)))

    def values_among(self, rows: pa.Table, alias: str, place: int, period: int) -> pa.Array | pa.ChunkedArray:
        """The values of a feature if there were only these rows, which `period` names."""
        dataset, (view, keys) = self.evidence.dataset, self.uses[alias]
        if aggregates := optional(view, 14):
            name, version, forms = aggregates
            if (alias, period) not in self.matched:
                rows = with_late_changes(self.evidence, self.views[view[0], name, version], rows, revision(view))
                events = Events(self.views[view[0], name, version], rows, revision(view))
                self.matched[alias, period] = events, events.timelines(dataset, *self.with_keys(keys), events.ties(view))
            events, timelines = self.matched[alias, period]
            return events.aggregate(forms[place], timelines, len(self.labels))
        if (alias, period) not in self.matched:
            labels, keys = self.with_keys(keys)
            self.matched[alias, period] = known_rows(dataset, labels, view, keys, with_late_changes(self.evidence, view, rows, revision(view)))
        return rows[view[9][place][2]].take(self.matched[alias, period])


class Elements(Expected):
    """The values for the elements of lists of keys. Each is a label of its own, with the time and the other keys of its list."""

    def __init__(self, lists: Expected, alias: str):
        (view, keys), self.lists = lists.uses[alias], lists
        key_types = dict(columns(view))
        labels, key_columns = lists.with_keys(keys)
        ((key, listed),) = (pair for pair in key_columns if pa.types.is_nested(labels[pair[1]].type))
        supplied = whole(labels[listed])
        if pa.types.is_map(supplied.type):
            # A count by key stands for the list in which each key occurs that often.
            supplied = supplied.view(pa.list_(supplied.type.field(0)))
            texts, counts = supplied.flatten().flatten()
            found, counts = texts.cast(key_types[key]), counts.to_pylist()
        else:
            found = supplied.flatten()
            counts = [1] * len(found)
        lengths = pc.list_value_length(supplied).to_pylist()
        self.pools = windows.Pools(lengths, counts)
        owners = np.repeat(np.arange(len(labels)), [length or 0 for length in lengths]).astype(np.int64)
        others = dict.fromkeys([lists.evidence.dataset[5][2], *(column for _, column in key_columns if column != listed)])
        elements = labels.select(list(others)).take(owners).append_column(listed, found)
        super().__init__(lists.evidence, elements, [None, None, None, [(f"{view[0]}/{view[1]}", view[2], alias, None, key_columns)]])

    def rows(self, view: list) -> pa.Table:
        return self.lists.rows(view)


class Target(Expected):
    """The values that a target must have: those of a feature some time after each label, in mode `event`."""

    def __init__(self, features: Expected, target: dict):
        dataset, labels, self.features = features.evidence.dataset, features.labels, features
        self.name, view, self.feature, after, complete_until = (target[field] for field in (0, 1, 2, 4, 5))
        self.view = features.evidence.form(view)
        times = labels[dataset[5][2]].cast(pa.int64()).to_numpy()
        self.is_incomplete = times > complete_until - after
        later = pa.array(np.minimum(times, complete_until - after) + after, ARROW_TYPES["timestamp"])
        evidence = copy.copy(features.evidence)
        evidence.dataset = dataset | {5: dataset[5] | {2: "__later"}, 6: "event"}
        keys = [(key, column) for (key, _), column in zip(self.view[4], target[3], strict=True)]
        service = [None, None, None, [(self.view[1], self.view[2], self.name, self.feature, keys)]]
        super().__init__(evidence, labels.append_column("__later", later), service)

    def rows(self, view: list) -> pa.Table:
        """The ledger has recorded them for the mode of the training set."""
        return self.features.rows(view)

    def column(self) -> pa.Array | pa.ChunkedArray:
        return self.values(self.name, self.feature).take(pa.array(np.arange(len(self.labels)), mask=self.is_incomplete))

    def described(self) -> str:
        unchecked = " (not checked: the query of that view)" if optional(self.view, 15) else ""
        return f"{self.view[1]}.{self.feature} at the later time of the target{unchecked}"


def differing(column: pa.ChunkedArray, expected: pa.ChunkedArray, what: str) -> str:
    """Says which values differ from the expected ones."""
    pairs = enumerate(zip(column.to_pylist(), expected.to_pylist()), start=1)
    places = [row for row, (one, other) in pairs if repr(one) != repr(other)]
    return f"{len(places)} values are not {what}, the first in row {places[0]}" if places else "some bits differ"


def computed(labels: pa.Table, column, feature: list, revision: int) -> pa.ChunkedArray:
    """The values that an on-demand feature must have. `column` returns the values of an input."""
    name, expression, form, inputs = feature[:4]
    rows = pa.table({"__label": np.arange(len(labels))} | {one: column(one) for one in inputs})
    if AS_OF in inputs:
        expression = CALLS.sub(lambda found: found[1] or quoted(AS_OF), expression)
    if optional(feature, 4):
        on_demand(rows[:0], expression, arrow_type(form), revision)
        return on_demand(rows, expression, arrow_type(form), revision)
    kind = getattr(labels[name].type, "storage_type", labels[name].type)
    on_demand(rows[:0], expression, kind, revision)
    # Rows that fail should be beside each other, because they are found by halving.
    order = np.argsort(labels[name].is_null().to_numpy(), kind="stable")
    return on_demand(rows.take(order), expression, kind, revision).take(pa.array(np.argsort(order)))


class Hidden:
    """The hidden features of a service. Expressions get all other inputs from the training set, where they are checked."""

    def __init__(self, expected: Expected, service: list):
        self.expected, self.revision, self.values = expected, revision(service, 5), {}
        self.stored = {f"{feature[2]}__{feature[3]}": feature[2:4] for feature in service[3] if optional(feature, 5)}
        self.computed = {feature[0]: feature for feature in on_demand_features(service) if optional(feature, 4)}

    def column(self, name: str) -> pa.Array | pa.ChunkedArray:
        """The values of any input."""
        labels = self.expected.labels
        if name not in self.stored and name not in self.computed:
            return labels[self.expected.evidence.dataset[5][2] if name == AS_OF else name]
        if name not in self.values:
            is_stored = name in self.stored
            self.values[name] = self.expected.values(*self.stored[name]) if is_stored else computed(labels, self.column, self.computed[name], self.revision)
        return self.values[name]

    def used_by(self, feature: list) -> dict[str, str]:
        """The hidden stored features that an expression is computed from, each with its alias."""
        names = set(feature[3])
        for name, earlier in reversed(self.computed.items()):
            if name in names:
                names.update(earlier[3])
        return {name: alias for name, (alias, _) in self.stored.items() if name in names}


def on_demand_features(service: list) -> list[list]:
    return service[4][1] if optional(service, 4) else []


def check(evidence: Evidence) -> int:
    """Prints what is found in each column. Returns how many of them have other values than they should."""
    dataset, wrong = evidence.dataset, 0
    expect(dataset[8] <= CONTRACT, f"the training set follows version {dataset[8]} of the rules, which is newer than this script")
    expect(16 not in dataset, "the training set is in parts, and its record has only the hashes of the columns of a sample")
    labels, service = pq.read_table(HERE / "rows.parquet"), evidence.form(dataset[3])
    types = {column[0]: column[1] for column in dataset[11]}
    # The first ones are those of the labels themselves.
    unchecked = set(list(types)[dataset[5][1] :])
    digests = {name: column_hash(kind, labels[name]) for name, kind in types.items()}
    commitment = dataset[13]
    if evidence.subject in evidence.remaining:
        commitment, proven = evidence.hash_of_remaining(evidence.subject, "the training set")
        erased = evidence.erased.get(evidence.subject, 0)
        expect(len(labels) + erased == dataset[10], "the training set lacks rows that no erasure has recorded")
        print(f"{erased} rows of the training set were erased, and the other {len(labels)} are {proven}")
    for name, recorded in zip(types, evidence.hashes(commitment)):
        if digests[name] != recorded:
            print(f"{name}: is not the recorded column")
            wrong += 1
    listed = HERE / "corrected.txt"
    corrected = listed.read_text().split() if listed.exists() else []
    # That list is not signed, and a leak differs just as a correction does. So it explains a difference, but excuses none.
    undecided = []

    def is_wrong(name: str, compute, certain: str, what: str, has_corrections: bool) -> bool:
        unchecked.discard(name)
        may_differ = has_corrections and name in corrected
        try:
            values = compute()
        except NotComputable as error:
            expect(may_differ, str(error))
            print(f"{name}: {error}")
        else:
            if column_hash(types[name], values) == digests[name]:
                print(f"{name}: {certain}")
                return False
            print(f"{name}: {differing(labels[name], values, what)}")
        if may_differ:
            print(f"{name}: not recomputed with the store's corrections to SQL, which could explain that")
            undecided.append(name)
        return True

    is_known = all(len(one) <= FEATURE_FIELDS for one in service[3]) and all(len(one) <= ON_DEMAND_FIELDS for one in on_demand_features(service))
    expect(is_known, f"the definition of {service[1]} is newer than this script")
    expected = Expected(evidence, labels, service)
    hidden = Hidden(expected, service)
    # The rows of all views may not fit into memory together.
    last_use = {name: place for place, feature in enumerate(service[3]) for name in expected.needed_by(feature[2])}
    for target in (Target(expected, recorded) for recorded in dataset[5].get(5, ())):
        what = target.described()
        wrong += is_wrong(target.name, target.column, f"is a label; every value is {what}", what, target.has_corrections(target.name))
    expected.forget(set(expected.checked) - set(last_use))
    for place, (_, _, alias, feature, *_) in enumerate(service[3]):
        name, certain, has_corrections = f"{alias}__{feature}", expected.certain(alias), expected.has_corrections(alias)
        if name not in hidden.stored:
            wrong += is_wrong(name, lambda: expected.values(alias, feature), certain, "what was known then", has_corrections)
        elif any(name in one[3] for one in on_demand_features(service)):
            # While its rows are in memory. A failure recurs when an expression needs it.
            with contextlib.suppress(NotComputable):
                hidden.column(name)
        expected.forget({name for name in expected.needed_by(alias) if last_use[name] == place})
    for feature in (one for one in on_demand_features(service) if one[0] not in hidden.computed):
        what, inputs = f"the result of {feature[1]}", hidden.used_by(feature)
        certain = "; ".join([f"every value is {what}", *(f"of its hidden input {name}, {expected.certain(alias)}" for name, alias in inputs.items())])
        has_corrections = has_property(revision(service, 5), "corrects_sql") or any(map(expected.has_corrections, inputs.values()))
        wrong += is_wrong(feature[0], lambda: computed(labels, hidden.column, feature, hidden.revision), certain, what, has_corrections)
    expect(not unchecked, f"the service has no features {', '.join(sorted(unchecked))}")
    expect(not undecided or wrong > len(undecided), f"{', '.join(undecided)}; all other columns are right")
    return wrong


def main() -> int:
    try:
        data = (HERE / "evidence.cbor").read_bytes()
        print(verify.check(data, sys.argv[1] if len(sys.argv) > 1 else None))
        print("the following goes by the times that the rows state (not checked: that a row has no values from a later time)")
        return 1 if check(Evidence(data)) else 0
    except (ValueError, LookupError, TypeError, EOFError, StopIteration, InvalidSignature, OSError, ImportError, duckdb.Error) as error:
        print(f"not checked: {str(error) or 'a signature is wrong'}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
