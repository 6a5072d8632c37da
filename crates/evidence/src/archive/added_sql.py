"""The SQL that the store adds to DataFusion: docs/expressions.md written again. A part of leaks.py.

An expression is translated to one that DataFusion can plan. Only the added forms change, and all other words stay.
What DataFusion cannot express becomes a call of a function in this file, which computes one row at a time.

Of the store's corrections, it only has three: the `epoch` of a duration keeps its fraction; `date`, `date_diff`
and `age` read the clocks of a zone; and from revision 6 on, numbers in texts are compared by their values.
`lineate dataset certify` predicts the results, so it must know of any other.
"""

import calendar
import contextlib
import datetime
import functools
import itertools
import json
import math
import re
import zoneinfo
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa

DAY_US = 86_400_000_000
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)

# The first revision with each property on which these scripts depend. The names are those of the store's own table.
PROPERTIES = {
    "corrects_sql": 2,
    "ranks_undated_events_by_commit": 2,
    "breaks_ties_by_value": 2,
    "compares_text_as_numbers": 6,
    "dates_late_changes": 6,
    "ranks_undated_rows_by_commit": 6,
    "moves_corrected_events": 6,
    "counts_live_rows_from_arrival": 8,
    "skips_deleted_events": 8,
}


def has_property(revision: int, name: str) -> bool:
    return revision >= PROPERTIES[name]


# Times, as microseconds

UNITS_US = {"day": DAY_US, "hour": 3_600_000_000, "minute": 60_000_000, "second": 1_000_000}
UNITS_US |= {"millisecond": 1_000, "microsecond": 1}
UNITS_OF_MONTHS = {"year": 12, "quarter": 3, "month": 1}
# The calendar repeats after 400 years, which have so many days.
CYCLE_DAYS = 146_097
CALENDAR_YEARS = range(-262_143, 262_143)
# The store keeps the offset that a zone has at the end of 2099.
FIRST_CHANGE_US, LAST_CHANGE_US = -100_000 * DAY_US, 47_482 * DAY_US
LARGEST_LOCAL_US = 8 * 10**18


def civil(time: int) -> tuple[int, int] | None:
    """The months since the year 0, and the day of the month. None outside of the calendar, as for infinity."""
    cycles, days = divmod(time // DAY_US, CYCLE_DAYS)
    date = EPOCH + datetime.timedelta(days=days)
    year = date.year + 400 * cycles
    return (12 * year + date.month - 1, date.day) if year in CALENDAR_YEARS else None


def date_diff(unit: str, start: int, end: int) -> int | None:
    first, last, unit = civil(start), civil(end), unit.lower().rstrip("s")
    if first is None or last is None:
        return None
    if unit in UNITS_OF_MONTHS:
        return last[0] // UNITS_OF_MONTHS[unit] - first[0] // UNITS_OF_MONTHS[unit]
    if unit == "week":
        return math.trunc((end // DAY_US - start // DAY_US) / 7)
    return end // UNITS_US[unit] - start // UNITS_US[unit]


def age(end: int, start: int) -> tuple[int, int, int] | None:
    """Months, days and nanoseconds. A borrowed month is that of the earlier time."""
    earlier, later = sorted((start, end))
    first, last, sign = civil(earlier), civil(later), 1 if start <= end else -1
    if first is None or last is None:
        return None
    months = last[0] - first[0]
    days, rest = divmod((last[1] - first[1]) * DAY_US + later % DAY_US - earlier % DAY_US, DAY_US)
    if days < 0:
        year, month = divmod(first[0], 12)
        months, days = months - 1, days + calendar.monthrange(2000 + year % 400, month + 1)[1]
    return sign * months, sign * days, sign * rest * 1_000


@functools.lru_cache(maxsize=1024)
def zone_named(name: str) -> datetime.tzinfo:
    if found := re.fullmatch(r"([+-])([0-9]{2})(?::?([0-9]{2}))?", name):
        offset = datetime.timedelta(hours=int(found[2]), minutes=int(found[3] or 0))
        return datetime.timezone(-offset if found[1] == "-" else offset)
    return zoneinfo.ZoneInfo(name)


def offset_us(zone: str, instant: int) -> int:
    time = EPOCH + datetime.timedelta(microseconds=min(max(instant, FIRST_CHANGE_US), LAST_CHANGE_US))
    offset = time.astimezone(zone_named(zone)).utcoffset() or datetime.timedelta()
    return offset // datetime.timedelta(microseconds=1)


def in_calendar(time: int) -> int:
    if abs(time) >= LARGEST_LOCAL_US:
        raise ValueError("the time is outside of the calendar")
    return time


def reading_in(zone: str, instant: int) -> int:
    """What the clocks of a zone show."""
    return in_calendar(instant) + offset_us(zone, instant)


def instant_in(zone: str, reading: int) -> int:
    """When the clocks of a zone last show a time. Fails if they skip it."""
    candidates = (in_calendar(reading) - offset_us(zone, reading + days * DAY_US) for days in (-1, 0, 1))
    return max(instant for instant in candidates if instant + offset_us(zone, instant) == reading)


def rounded(number: float) -> int:
    """Halves go away from zero."""
    return math.trunc(number) + math.trunc(2 * math.fmod(number, 1))


def multiply_interval(interval: tuple[int, int, int], factor: float) -> tuple[int, int, int]:
    """A fraction of a month becomes days, and that of a day microseconds."""
    if not abs(factor) < 2**53:
        raise ValueError("the factor is too large")
    months, days, nanoseconds = interval
    all_months = months * factor
    all_days = days * factor + math.fmod(all_months, 1) * 30
    if abs((all_days - rounded(all_days)) * DAY_US) < 0.5:
        all_days = rounded(all_days)
    if factor.is_integer():
        nanoseconds *= int(factor)
    else:
        nanoseconds = 1_000 * rounded(math.fmod(all_days, 1) * DAY_US + float(nanoseconds) / 1e3 * factor)
    return math.trunc(all_months), math.trunc(all_days), nanoseconds


# Numbers


def log1p(number: float) -> float:
    # NumPy has the results that `math` refuses, but can round others differently.
    with np.errstate(all="ignore"):
        return math.log1p(number) if number > -1 else float(np.log1p(number))


def width_bucket(value: float, low: float, high: float, count: int) -> int:
    if low > high:
        value, low, high = -value, -low, -high
    if not (0 < count < 2**31 and low < high and math.isfinite((high - low) * count)) or math.isnan(value):
        raise ValueError("the buckets or the value are invalid")
    if not low <= value < high:
        return 0 if value < low else count + 1
    return min(int(count * (value - low) / (high - low)) + 1, count)


def float_gaps(items: list[float | None]) -> list[float]:
    """NaN is last. Equal infinities have no gap."""
    present = [item for item in items if item is not None]
    numbers = sorted(item for item in present if not math.isnan(item))
    gaps = [0.0 if low == high else high - low for low, high in itertools.pairwise(numbers)]
    return gaps + [math.nan] * (len(present) - 1 - len(gaps))


def exact_gaps(items: list[str | None], decimals: int) -> list[float]:
    """Gets texts, which hold any exact number. The last `decimals` digits are its fraction, even without a point."""
    numbers = sorted(int(item.replace(".", "")) for item in items if item is not None)
    return [float(high - low) / float(10**decimals) for low, high in itertools.pairwise(numbers)]


# JSON. Each value is the text that it has in its document.


def refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


DECODER = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=refuse_constant)
JSON_SPACE = " \t\n\r"
SEPARATOR = re.compile(f"[{JSON_SPACE},:]*")
STEP = re.compile(r'\."([^"\\]*)"|\.([^.\["*][^.\[]*)|\[(#-0*[1-9][0-9]*|[+-]?[0-9]+)\]')
MOST_STEPS = 64


def checked(document: str) -> str:
    DECODER.decode(document)
    return document.strip(JSON_SPACE)


def json_valid(document: str) -> bool:
    try:
        checked(document)
    except ValueError:
        return False
    return True


def members(value: str) -> Iterator[str]:
    """The items of a valid array, or the keys and values of an object in turn."""
    end = 1
    while (gap := SEPARATOR.match(value, end)) and gap.end() < len(value) - 1:
        _, end = DECODER.raw_decode(value, gap.end())
        yield value[gap.end() : end]


def json_text(value: str) -> str | None:
    """Fails for half of a surrogate pair."""
    if value.startswith('"'):
        return str(json.loads(value)).encode().decode()
    return None if value == "null" else value


def steps_of(path: str) -> list[str | int]:
    steps: list[str | int] = []
    end = 1
    while found := STEP.match(path, end):
        steps.append(int(found[3].lstrip("#")) if found[3] else found[2] or found[1])
        end = found.end()
    if not path.startswith("$") or end < len(path) or len(steps) > MOST_STEPS:
        raise ValueError(f"{path} is no path")
    return steps


def follow(document: str, steps: list[str | int]) -> str | None:
    value = checked(document)
    for step in steps:
        if not value.startswith("[" if isinstance(step, int) else "{"):
            return None
        parts = list(members(value))
        if isinstance(step, int):
            inner = parts[step] if -len(parts) <= step < len(parts) else None
        else:
            inner = dict(zip(map(json_text, parts[::2]), parts[1::2], strict=True)).get(step)
        if inner is None:
            return None
        value = inner
    return value


def json_field(document: str, key: str) -> str | None:
    return follow(document, steps_of(key) if key[:2] in ("$", "$.", "$[") else [key])


def json_extract(document: str, key: str) -> str | None:
    return follow(document, steps_of(key) if key[:1] in ("", "$", "/") else [key])


def json_items(document: str) -> int:
    value = checked(document)
    return sum(1 for _ in members(value)) if value.startswith("[") else 0


NUMBER = re.compile(r"([+-]?)(?=\.?[0-9])([0-9]*)(?:\.([0-9]*))?(?:[eE]([+-]?[0-9]+))?")
INVERTED_DIGITS = str.maketrans("0123456789", "9876543210")


def number_key(text: str) -> str:
    """A text that sorts as the number does: its sign, its power of ten, and its digits."""
    found = NUMBER.fullmatch(text.strip(JSON_SPACE + "\f"))
    if not found or not -(2**31) <= int(found[4] or 0) < 2**31:
        raise ValueError(f"{text} is no number")
    sign, whole, fraction, exponent = found.groups("")
    digits = (whole + fraction).lstrip("0")
    if not digits:
        return "1"
    magnitude = str(5 * 10**10 + int(exponent or 0) + len(digits) - len(fraction)) + digits.rstrip("0")
    return f"0{magnitude.translate(INVERTED_DIGITS)}~" if sign == "-" else f"2{magnitude}"


def field_key(text: str) -> str:
    """Other texts follow all numbers."""
    try:
        return number_key(text)
    except ValueError:
        return f"3{text}"


def field_order(left: str, right: str) -> int | None:
    """The order of two values of JSON, as -1, 0 or 1. Two strings are texts, even if they look like numbers."""
    if "null" in (left, right):
        return None
    keys = [json_text(value) or "" for value in (left, right)]
    if not (left.startswith('"') and right.startswith('"')):
        with contextlib.suppress(ValueError):
            keys = [number_key(text) for text in keys]
    return (keys[0] > keys[1]) - (keys[0] < keys[1])


# The functions that DataFusion gets

TEXT, INTEGER, FLOAT, BOOLEAN = pa.string(), pa.int64(), pa.float64(), pa.bool_()
INTERVAL = pa.month_day_nano_interval()
TEXTS, FLOATS = pa.list_(TEXT), pa.list_(FLOAT)
# Each has the types of its parameters and of its result. A null argument gives null, and an exception fails the row.
FUNCTIONS: dict[str, tuple[Callable[..., Any], list[pa.DataType], pa.DataType]] = {
    "age": (age, [INTEGER, INTEGER], INTERVAL),
    "date_diff": (date_diff, [TEXT, INTEGER, INTEGER], INTEGER),
    "instant_in": (instant_in, [TEXT, INTEGER], pa.timestamp("us", "UTC")),
    "reading_in": (reading_in, [TEXT, INTEGER], pa.timestamp("us")),
    "multiply_interval": (multiply_interval, [INTERVAL, FLOAT], INTERVAL),
    "sign": (lambda number: (number > 0) - (number < 0), [FLOAT], INTEGER),
    "isinf": (math.isinf, [FLOAT], BOOLEAN),
    "isfinite": (math.isfinite, [FLOAT], BOOLEAN),
    "log1p": (log1p, [FLOAT], FLOAT),
    "width_bucket": (width_bucket, [FLOAT, FLOAT, FLOAT, INTEGER], INTEGER),
    "float_gaps": (float_gaps, [FLOATS], FLOATS),
    "exact_gaps": (exact_gaps, [TEXTS, INTEGER], FLOATS),
    "lower_half": (lambda md5: int.from_bytes(bytes.fromhex(md5)[8:], "little"), [TEXT], pa.decimal128(20, 0)),
    "json_extract": (json_extract, [TEXT, TEXT], TEXT),
    "json_field": (json_field, [TEXT, TEXT], TEXT),
    "json_item": (lambda document, index: follow(document, [index]), [TEXT, INTEGER], TEXT),
    "json_items": (json_items, [TEXT], INTEGER),
    "json_text": (json_text, [TEXT], TEXT),
    "json_valid": (json_valid, [TEXT], BOOLEAN),
    "number_key": (number_key, [TEXT], TEXT),
    "field_key": (field_key, [TEXT], TEXT),
    "field_order": (field_order, [TEXT, TEXT], INTEGER),
}
ENGINE_TYPES = {TEXT: "Utf8", INTEGER: "Int64", FLOAT: "Float64", INTERVAL: "Interval(MonthDayNano)"}
ENGINE_TYPES |= {TEXTS: "List(Utf8)", FLOATS: "List(Float64)"}


def for_columns(function: Callable[..., Any], result: pa.DataType) -> Callable[..., pa.Array]:
    def compute(*columns: pa.Array) -> pa.Array:
        rows = zip(*(column.to_pylist() for column in columns), strict=True)
        return pa.array([None if None in row else function(*row) for row in rows], result)

    return compute


def planned(rows: pa.Table, sql: str) -> Any:
    """The query for the values of a translated expression."""
    import datafusion

    config = datafusion.SessionConfig().with_target_partitions(1)
    if LAMBDA_ARROW in sql:
        config = config.set("datafusion.sql_parser.dialect", "duckdb")
    engine = datafusion.SessionContext(config)
    for name, (function, parameters, result) in FUNCTIONS.items():
        if f"{name}(" in sql:
            engine.register_udf(datafusion.udf(for_columns(function, result), parameters, result, "immutable", name))
    engine.from_arrow(rows, name="labels")
    return engine.sql(f"SELECT {sql} AS value FROM labels")


# Translating

TOKEN = re.compile(
    r"""(?P<gap>(?:\s|--[^\n]*|/\*.*?\*/)*)
    (?P<text>e'(?:[^'\\]|\\.|'')*' | '(?:[^']|'')*' | "(?:[^"]|"")*" | `[^`]*` | (?P<tag>\$\w*\$).*?(?P=tag)
    | (?:at|with|without)\s+time\s+zone\b | (?:[0-9][0-9_]*\.?[0-9_]*|\.[0-9]+)(?:e[+-]?[0-9]+)? | \w+
    | ->> | -> | :: | \|\| | \S | \Z)""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)
BRACKETS = {"(": ")", "[": "]", "{": "}", "case": "end"}
# The words that can stand between operands.
KEYWORDS = set("all and any as between both distinct else escape for from ilike in is leading like not or".split())
KEYWORDS |= set("placing regexp rlike similar some then to trailing when xor".split())
# The operators that bind like the arrows of JSON.
PRODUCTS = {"*", "/", "%", "||", "->", "->>"}
TYPE_ENDINGS = {"precision", "unsigned", "varying", "with time zone", "without time zone"}
INTERVAL_UNIT = re.compile(r"(year|month|week|day|hour|minute|(milli|micro|nano)?second)s?")
TAKES_LAMBDA = re.compile(r"(array_|list_)?any_match|(array|list)_(filter|first|transform)")
LAMBDA_ARROW = " /* lambda */ ->"
PARTS = {name: name for name in "year quarter month week day hour minute second".split()}
PARTS |= {"dayofweek": "dow", "dayofyear": "doy"}
EPOCHS = (["epoch", "from"], ["epoch", ","])
PER_SECOND = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
# A constant time in a year that nanoseconds do not reach needs a type with fewer digits.
DATED = re.compile(r"[\s(]*'([0-9]{4})-[0-9]{2}-[^']*'[\s)]*")
NANOSECOND_YEARS = range(1677, 2263)
TIMESTAMP = re.compile(r"^\s*timestamp(tz)?\b(?!\s*\()", re.IGNORECASE)


@dataclass
class Token:
    """A word, a constant or an operator, or a bracket with all that it encloses."""

    text: str
    """As it is written, with the spaces and comments before it."""
    key: str
    """In lower case, and without them."""
    inner: list["Token"] = field(default_factory=list)
    closing: str = ""


def tokens_of(expression: str) -> list[Token]:
    opened = [Token("", "")]
    for found in TOKEN.finditer(expression):
        token = Token(found[0], " ".join(found["text"].lower().split()))
        if token.key == BRACKETS.get(opened[-1].key):
            opened.pop().closing = token.text
        elif token.key:
            opened[-1].inner.append(token)
            opened += [token] if token.key in BRACKETS else []
    return opened[0].inner


def split(tokens: list[Token], *separators: str) -> list[list[Token]]:
    parts: list[list[Token]] = [[]]
    for token in tokens:
        if token.key in separators:
            parts.append([])
        else:
            parts[-1].append(token)
    return parts


def call(name: str, *arguments: str) -> str:
    """Calls one of FUNCTIONS."""
    pairs = zip(arguments, FUNCTIONS[name][1], strict=True)
    return f" {name}(" + ", ".join(f"arrow_cast({sql}, '{ENGINE_TYPES[kind]}')" for sql, kind in pairs) + ")"


def holding(kind: str, value: str) -> str:
    """A type as it is written, or `TIMESTAMP(6)` if the value needs that."""
    found = DATED.fullmatch(value)
    return TIMESTAMP.sub(r"\g<0>(6)", kind) if found and int(found[1]) not in NANOSECOND_YEARS else kind


# Numbers in texts. These functions read SQL whose added forms are already translated.

SIGNS = {"<", ">", "=", "!"}
CHOICES = {"coalesce", "nullif", "greatest", "least"}
# These match a level of brackets in which each operand is replaced by its position.
ORDERING = re.compile(r"\d+ (?:[<>]=?|(?:not )?between \d+ and) \d+")
EQUALITY = re.compile(r"\d+ (?:==?|<>|!=|<=>|is (?:not )?distinct from) \d+")
IN_LIST = re.compile(r"(\d+) (?:not )?in (\d+)")
CASE_OPERAND = re.compile(r"(?:^|when )(\d+)")


def text_of(tokens: list[Token]) -> str:
    return "".join(token.text + text_of(token.inner) + token.closing for token in tokens)


def unbracketed(operand: list[Token]) -> list[Token]:
    while len(operand) == 1 and operand[0].key == "(" and len(split(operand[0].inner, ",")) == 1:
        operand = operand[0].inner
    return operand


def called(operand: list[Token]) -> tuple[str, list[list[Token]]]:
    """The name and the arguments of an operand that is one call. Otherwise both are empty."""
    operand = unbracketed(operand)
    is_call = len(operand) == 2 and operand[1].key == "("
    return (operand[0].key, split(operand[1].inner, ",")) if is_call else ("", [])


def comparisons(tokens: list[Token]) -> Iterator[tuple[list[list[Token]], bool]]:
    """The operands of each comparison in one level of brackets, and whether it asks for their order."""
    operands: list[list[Token]] = []
    words: list[str] = []
    for is_sign, group in itertools.groupby(tokens, lambda token: token.key in SIGNS):
        for run in [list(group)] if is_sign else [[token] for token in group]:
            word = "".join(token.key for token in run)
            if word in KEYWORDS or word == "," or (is_sign and word not in ("<<", ">>")):
                words.append(word)
            elif words and words[-1].isdigit():
                operands[-1] += run
            else:
                words.append(str(len(operands)))
                operands.append(run)
    shape = " ".join(words)
    for pattern in (ORDERING, EQUALITY):
        for found in pattern.findall(shape):
            yield [operands[int(word)] for word in found.split() if word.isdigit()], pattern is ORDERING
    for value, items in IN_LIST.findall(shape):
        if operands[int(items)][0].key == "(":
            yield [operands[int(value)], *split(operands[int(items)][0].inner, ",")], False
    if shape.startswith("0 when"):
        yield [operands[int(position)] for position in CASE_OPERAND.findall(shape)], False


def mixes_text_and_exact(kinds: set[str]) -> bool:
    return ("choice" in kinds or {"text", "exact"} <= kinds) and not {"float", "other"} & kinds


def kind_of(operand: list[Token], columns: pa.Schema) -> str:
    """A choice returns either a text or an exact number, as `coalesce(text, 0)` does."""
    name, arguments = called(operand)
    if name in CHOICES and mixes_text_and_exact({kind_of(argument, columns) for argument in arguments}):
        return "choice"
    if re.fullmatch(r"null|'(?:[^']|'')*'", " ".join(token.key for token in unbracketed(operand))):
        return "constant"
    try:
        found = planned(columns.empty_table(), text_of(operand)).schema().field(0).type
    except Exception:  # It has no type of its own. Not all that stands beside `<` is a value, as in `ARRAY<INT>`.
        return "other"
    if str(found) in ("string", "large_string", "string_view"):
        return "text"
    if pa.types.is_integer(found) or pa.types.is_decimal(found):
        return "exact"
    return "float" if pa.types.is_floating(found) else "other"


def convert(operand: list[Token], columns: pa.Schema, template: str) -> None:
    """Puts an operand, or each argument of a choice, in the place of `{}`."""
    if kind_of(operand, columns) == "choice":
        for argument in called(operand)[1]:
            convert(argument, columns, template)
    else:
        before, after = template.split("{}")
        operand[0].text = before + operand[0].text
        operand[-1].closing += after


def compare_with_first(fields: list[list[Token]]) -> None:
    """Turns `a < b` into `0 < field_order(b, a)`, and likewise both bounds of `BETWEEN`."""
    first, *others = (text_of(called(one)[1][0] if called(one)[0] == "json_text" else one) for one in fields)
    for operand, sql in zip(fields, [" 0 ", *(call("field_order", other, first) for other in others)], strict=True):
        for token in operand:
            token.text = token.closing = ""
            token.inner = []
        operand[0].text = sql


def compare_as_numbers(sql: str, columns: pa.Schema) -> str:
    """Converts the operands of the comparisons outside of brackets, if they can have numbers in texts."""
    tokens = tokens_of(sql)
    for operands, is_ordering in comparisons(tokens):
        other_calls = {called(operand)[0] for operand in operands} - {"json_field", "json_item", "json_extract"}
        if is_ordering and other_calls == {"json_text"}:
            compare_with_first(operands)
            continue
        are_fields = not other_calls
        kinds = [kind_of(operand, columns) for operand in operands]
        for operand, kind in zip(operands, kinds, strict=True):
            if are_fields or mixes_text_and_exact(set(kinds)):
                convert(operand, columns, call("field_key" if are_fields else "number_key", "{}"))
            elif kind == "choice" and "float" in kinds:
                convert(operand, columns, " CAST({} AS DOUBLE)")
    return text_of(tokens)


class Translator:
    """Translates the tokens of one level of brackets, from left to right. The methods return SQL."""

    def __init__(self, tokens: list[Token], columns: pa.Schema, revision: int, is_in_lambda: bool = False):
        self.revision = revision
        self.tokens, self.columns, self.is_in_lambda = tokens[::-1], columns, is_in_lambda

    def next_key(self) -> str:
        return self.tokens[-1].key if self.tokens else ""

    def nested(self, tokens: list[Token]) -> str:
        return Translator(tokens, self.columns, self.revision, self.is_in_lambda).rest()

    def type_of(self, sql: str) -> pa.DataType:
        return planned(self.columns.empty_table(), sql).schema().field(0).type

    def take(self) -> str:
        token = self.tokens.pop()
        return token.text + self.nested(token.inner) + token.closing

    def rest(self) -> str:
        """The operators that bind less than `*` only separate the products."""
        sql = ""
        while key := self.next_key():
            is_operand = key not in KEYWORDS and re.match(r"""[\w'"`$(\[{]|\.[0-9]""", key)
            sql += self.product() if is_operand else self.take()
        is_corrected = has_property(self.revision, "compares_text_as_numbers")
        return compare_as_numbers(sql, self.columns) if is_corrected else sql

    def product(self) -> str:
        sql = self.factor()
        while self.next_key() in PRODUCTS and len(self.tokens) > 1:
            operator, right = self.tokens.pop(), self.factor()
            if operator.key in ("->", "->>"):
                sql = self.json("json_field", sql, right, is_text=operator.key == "->>")
            elif operator.key == "*" and self.is_interval(sql):
                sql = call("multiply_interval", sql, right)
            elif operator.key == "*" and self.is_interval(right):
                sql = call("multiply_interval", right, sql)
            else:
                sql += operator.text + right
        return sql

    def factor(self) -> str:
        if self.next_key() in ("-", "+"):
            return self.take() + self.factor()
        sql = self.operand()
        while self.next_key() == "at time zone":
            operator = self.take()
            is_constant, zone = self.next_key().startswith("'"), self.operand()
            sql = sql + operator + zone if is_constant and zone.endswith("'") else self.in_zone(zone, sql)
        return sql

    def operand(self) -> str:
        sql = self.primary()
        while self.next_key() in ("[", ".", "::"):
            if self.next_key() == "[":
                sql += self.take()
            elif self.next_key() == ".":
                sql += self.take() + self.take()
            else:
                operator, name, kind = self.take(), self.next_key(), self.take()
                while self.next_key() in {"(", *TYPE_ENDINGS}:
                    kind += self.take()
                is_json = name in ("json", "jsonb")
                sql = call("json_extract", sql, "'$'") if is_json else sql + operator + holding(kind, sql)
        return sql

    def primary(self) -> str:
        token = self.tokens[-1]
        if token.key == "[" and token.inner and self.is_in_lambda:
            # Between brackets, DataFusion takes the parameter of a lambda for a column.
            return f" make_array({self.nested(self.tokens.pop().inner)})"
        sql = self.take()
        if not re.match(r'[^\W0-9]|"', token.key) or token.key in {"case", *KEYWORDS}:
            return sql
        if token.key == "interval" and re.match(r"['0-9.]", self.next_key()):
            return sql + self.take() + (self.take() if INTERVAL_UNIT.fullmatch(self.next_key()) else "")
        if self.next_key() == "(":
            sql = self.function(token.key.strip('"'), self.tokens[-1].inner) or sql + self.take()
        while self.next_key() in TYPE_ENDINGS:
            sql += self.take()
        if self.next_key().startswith("'"):
            constant = self.take()
            return holding(sql, constant) + constant
        return sql

    def function(self, name: str, inner: list[Token]) -> str | None:
        """Takes the arguments of a call. None if they stay, because the function is not an added one."""
        if name in ("cast", "try_cast"):
            value, kind = split(inner, "as")
            sql, is_json = self.nested(value), kind[0].key in ("json", "jsonb")
            translated = f" {name}({sql} AS {holding(self.nested(kind), sql)})"
            translated = call("json_extract", sql, "'$'") if is_json else translated
        elif name in ("extract", "date_part", "datepart") and [one.key.strip("'\"") for one in inner[:2]] in EPOCHS:
            translated = self.epoch(self.nested(inner[2:]))
        elif TAKES_LAMBDA.fullmatch(name):
            translated = self.with_lambda(name, *split(inner, ","))
        elif name in ADDED:
            translated = ADDED[name](self, *(self.nested(argument) for argument in split(inner, ",")))
        else:
            return None
        self.tokens.pop()
        return translated

    def with_lambda(self, name: str, items: list[Token], function: list[Token]) -> str:
        parameter, _, *body = function if function[1].key == "->" else function[1:]
        sql, is_quoted = self.nested(items), parameter.key.startswith('"')
        item = pa.field(parameter.text.strip()[1:-1] if is_quoted else parameter.key, self.type_of(sql).value_type)
        columns = pa.schema([item, *(column for column in self.columns if column.name != item.name)])
        return f" {name}({sql}, {parameter.text}{LAMBDA_ARROW} {Translator(body, columns, self.revision, True).rest()})"

    def is_interval(self, sql: str) -> bool:
        return "interval" in sql.lower() and bool(pa.types.is_interval(self.type_of(sql)))

    def json(self, function: str, document: str, key: str, is_text: bool = False) -> str:
        value = call("json_item" if pa.types.is_integer(self.type_of(key)) else function, document, key)
        return call("json_text", value) if is_text else value

    def json_length(self, document: str, path: str | None = None) -> str:
        return call("json_items", self.json("json_extract", document, path) if path else document)

    def epoch(self, value: str) -> str:
        kind = self.type_of(value)
        if not pa.types.is_duration(kind):
            return f" date_part('epoch', {value})"
        return f" (CAST(CAST({value} AS BIGINT) AS DOUBLE) / {PER_SECOND[kind.unit]}.0)"

    def clock(self, time: str) -> str:
        """A time without a zone. After `AT TIME ZONE`, that is the local one."""
        is_local = getattr(self.type_of(time), "tz", None) not in (None, "UTC", "+00:00")
        return f"arrow_cast({f'to_local_time({time})' if is_local else time}, 'Timestamp(Microsecond, None)')"

    def date_diff(self, unit: str, start: str, end: str) -> str:
        return call("date_diff", unit, self.clock(start), self.clock(end))

    def in_zone(self, zone: str, time: str) -> str:
        function = "reading_in" if getattr(self.type_of(time), "tz", None) else "instant_in"
        return call(function, zone, f"arrow_cast({time}, 'Timestamp(Microsecond, None)')")

    def array_gaps(self, items: str) -> str:
        item = getattr(self.type_of(items), "value_type", pa.null())
        if pa.types.is_floating(item):
            return call("float_gaps", items)
        if pa.types.is_date(item):
            items, item = f"arrow_cast({items}, 'List(Timestamp(Millisecond, None))')", pa.timestamp("ms")
        if pa.types.is_temporal(item):
            decimals = round(math.log10(PER_SECOND[item.unit]))
            return call("exact_gaps", f"arrow_cast({items}, 'List(Int64)')", str(decimals))
        return call("exact_gaps", items, str(getattr(item, "scale", 0)))

    def regexp_extract(self, text: str, pattern: str, group: str = "0") -> str:
        """All of the text is replaced: by a group of the first match, or else by nothing."""
        whole = f"'^(?s:.*?)(' || ({pattern}) || ')(?s:.*)|^(?s:.*)'"
        return f" regexp_replace({text}, {whole}, '${{' || (CAST({group} AS TINYINT UNSIGNED) + 1) || '}}')"


def part_of_time(part: str) -> Callable[..., str]:
    return lambda _, time: f" date_part('{part}', {time})"


def as_written(name: str) -> Callable[..., str]:
    return lambda _, *arguments: call(name, *arguments)


# Each gets the translator and the translated arguments.
ADDED: dict[str, Callable[..., str]] = {
    "age": lambda own, end, start: call("age", own.clock(end), own.clock(start)),
    "array_gaps": Translator.array_gaps,
    "date": lambda own, time: f" CAST({own.clock(time)} AS DATE)",
    "date_diff": Translator.date_diff,
    "datediff": Translator.date_diff,
    "if": lambda _, condition, one, other: f" CASE WHEN {condition} THEN {one} ELSE {other} END",
    "json_array_length": Translator.json_length,
    "json_extract": lambda own, document, path: own.json("json_extract", document, path),
    "json_extract_string": lambda own, document, path: own.json("json_extract", document, path, is_text=True),
    "md5_number_lower": lambda _, text: call("lower_half", f"md5({text})"),
    "mod": lambda _, dividend, divisor: f" (({dividend}) % ({divisor}))",
    "regexp_extract": Translator.regexp_extract,
    "timezone": Translator.in_zone,
    **{name: part_of_time(part) for name, part in PARTS.items()},
    **{name: as_written(name) for name in ("isfinite", "isinf", "json_valid", "log1p", "sign", "width_bucket")},
}


@functools.lru_cache(maxsize=16)
def translated(expression: str, columns: tuple[pa.Field, ...], revision: int) -> str:
    return Translator(tokens_of(expression), pa.schema(columns), revision).rest()


def evaluate(rows: pa.Table, expression: str, revision: int) -> pa.ChunkedArray:
    """The values of an expression. It fails if one row does. The first revision has no additions or corrections."""
    sql = translated(expression, tuple(rows.schema), revision) if has_property(revision, "corrects_sql") else expression
    return planned(rows, sql).to_arrow_table()["value"]
