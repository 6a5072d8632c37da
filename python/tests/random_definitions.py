"""Random definition files that a store accepts, with every setting, and with texts that YAML could misread."""

from random import Random
from typing import Any

Document = dict[str, Any]

TEXTS = [
    "plain",
    "no",
    "Null",
    "~",
    "007",
    "1e3",
    "inf",
    "2024-01-01",
    "1d",
    "*",
    "<<",
    "a: b",
    "a #b",
    "[a, b]",
    " a ",
]
TEXTS += [
    "- a",
    "'\"\\",
    "é 表 🙂",
    "a\nb",
    "a\n\n  b\n",
    "a\n---\nb: c\n\n",
    "a\r\n\tb",
    "\x1b[2J\x85\u202e\u2028",
    "",
]
TYPES = ["int32", "uint64", "bytes", "date", "decimal(9,2)", "list<string>", "vector<float32,3>", "struct<a:int64>"]
# What the aggregates, queries and rules below read. Each view has them.
COMMON = {"amount": "float64", "channel": "string", "shop": "int64", "paid": "bool"}
FUNCTIONS = [
    {"count": "*"},
    {"count": "amount", "half_life": "2w"},
    {"count": "*", "by": "channel"},
    {"sum": "amount * 2", "where": "channel <> 'a, b'"},
    {"sum": "amount", "half_life": "14d"},
    {"avg": "amount", "step": "1d"},
    {"min": "amount"},
    {"max": "shop"},
    {"variance": "amount"},
    {"distinct": "channel"},
    {"percentile": "amount", "at": 0.000001},
    {"last_k": "shop", "k": 3, "unique": True},
    {"last_k": "amount", "k": 2, "nulls": "keep"},
    {"top_k": "channel", "k": 2},
    {"mode": "channel"},
    {"histogram": "channel", "k": 4},
]
BUCKETS = {"channel": ["web", "No", "007", "a before 1d", "-5"], "shop": [-5, 0, 7], "paid": [True, False]}
SOURCES = [
    {"files": "sales/**/*.csv", "every": "90s", "since": "2024-01-01"},
    {"topic": "sales", "format": "avro", "where": {"kind": ["no", 7, 0.5, True]}, "deleted": {"gone": {"not": None}}},
    {"table": "public.sales", "cursor": "at", "settle": "2m", "compare": "1w"},
    {"delta": "tables/sales", "changes": "append"},
]
FILES = {
    "separator": "tab",
    "nulls": ["NULL", "", "-"],
    "decimal_mark": "comma",
    "date_order": "dmy",
    "time_formats": ["%d.%m.%y %H:%M"],
    "time_zone": "Europe/Berlin",
    "skip_rows": 0,
    "skip_footer": 1,
    "encoding": "windows-1250",
    "sheet": "2024",
    "date_and_time": "Date,Time",
}


class RandomProject:
    """The definitions that follow from a seed."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.events = [self.written_view(f"sales{number}", is_events=True) for number in range(3)]
        self.written = [*self.events, *(self.written_view(f"state{number}", is_events=False) for number in range(3))]
        windows = [self.aggregates(f"{view['name']}_stats", view["name"]) for view in self.events]
        derived = [self.derived_view(f"{view['name']}_total", view["name"]) for view in self.events[:2]]
        views = [*derived, *windows, *self.written, self.timeless_view(), self.shops()]
        self.file: Document = {
            "project": "shop",
            "entities": [
                {"name": "customer", "keys": [{"name": "id", "type": "int64"}]},
                {"name": "shop", "keys": [{"name": "shop", "type": "int64"}]},
            ],
            "views": views,
            "services": [self.service(f"model{number}", windows + derived) for number in range(4)],
            "checks": [{"name": "enough", "fails": "SELECT id\n  FROM sales0 -- 'a' # b"} | self.some(every="1w")],
            "monitors": [self.monitor(alias) for alias in ("production", "staging")],
        }

    def later_file(self) -> Document:
        """New versions of some written views, without their readers, which so stay on the earlier versions."""
        changed = []
        for view in [self.events[0], *self.random.sample(self.written[1:], 2)]:
            *common, last = view["features"]
            renamed = last | {"name": "renamed", "was": last["name"]}
            changed.append(view | {"features": [{"name": "added", "type": "bool"}, *common, renamed]})
        return {"project": "shop", "views": changed}

    def some(self, **settings: Any) -> Document:
        """About half of these settings."""
        return {name: value for name, value in settings.items() if self.random.random() < 0.5}

    def several[Item](self, items: list[Item]) -> list[Item]:
        """One to three items, in any order."""
        return self.random.sample(items, self.random.randint(1, min(3, len(items))))

    def text(self) -> str:
        return self.random.choice(TEXTS)

    def annotations(self) -> Document:
        tags = {key: self.text() for key in self.several(TEXTS)}
        accept = [{"kind": "restated", "why": f"because {self.text()}"}]
        return self.some(owner=self.text(), description=self.text(), tags=tags, accept=accept)

    def written_view(self, name: str, *, is_events: bool) -> Document:
        types = COMMON | {"no": self.random.choice(TYPES)}
        features = [
            {"name": feature, "type": data_type} | self.some(description=self.text(), **{"from": f"{feature}: #1"})
            for feature, data_type in types.items()
        ]
        rules = [{"name": "positive", "check": "amount >= 0", "else": self.random.choice(["warn", "reject", "hold"])}]
        view = {"name": name, "entity": "customer", "event_time": "at", "features": features} | self.annotations()
        view |= self.some(ttl="1w36h", naive_times="UTC", fresh="120m", rules=rules, **{"from": {"id": "No"}})
        view |= self.some(files={"nulls": ["~"]} | self.some(**FILES))
        view |= self.some(source={"connection": "lake"} | self.random.choice(SOURCES))
        view |= self.some(created_time=self.random.choice(["known", "at + 0s" if is_events else "at + 12mo"]))
        if "created_time" in view:
            view |= self.some(past=self.random.choice(["keep", "restate"]))
        if "ttl" in view:
            view |= self.some(retention="400d")
        if is_events:
            view["identity"] = self.random.choice(["row", [], ["shop", "channel"]])
        if view.get("identity") == ["shop", "channel"]:
            view |= self.some(unique_ids=True)
        if view.get("identity") == "row":
            # Most sources must be able to tell which event has changed.
            view.pop("source", None)
        return view

    def timeless_view(self) -> Document:
        rules = [{"name": "known", "check": "rate > 0", "else": "hold"}]
        return {"name": "rates", "features": [{"name": "rate", "type": "float64"}]} | self.some(rules=rules)

    def shops(self) -> Document:
        return {"name": "shops", "entity": "shop", "event_time": "at", "features": [{"name": "size", "type": "int64"}]}

    def aggregates(self, name: str, events: str) -> Document:
        listed = [{"name": "recent", "last_k": "shop", "k": 2, "over": ["1d"]}]
        for number, function in enumerate(self.random.sample(FUNCTIONS, 6)):
            buckets = {column: self.several(BUCKETS[column]) for column in self.several(list(BUCKETS))[:2]}
            aggregate = {"name": f"a{number}_before_1d", "over": self.several(["1w", "24h", "2d", "30D"])} | function
            offsets = self.several(["0d", "1w", "48h"]) + ["3d"]
            listed.append(aggregate | self.some(offset=offsets, for_each=buckets, description=self.text()))
        if self.random.random() < 0.3:
            # These have one name, and no single aggregate has just their features.
            twice = {"name": "twice", "count": "*"}
            listed += [twice | {"over": ["1d", "2d"]}, twice | {"over": ["1d"], "offset": ["1d"]}]
        return {"name": name, "entity": "customer", "events": events, "aggregates": listed} | self.annotations()

    def derived_view(self, name: str, events: str) -> Document:
        line_end = self.random.choice([" ", "\n", " \n\t"])
        sql = f"SELECT id, sum(amount) AS total{line_end}FROM {events}__events{line_end}GROUP BY id{line_end}"
        refresh = {"every": "1w"} | self.random.choice(
            [{}, {"since": "2024-01-01", "until": "2024-02-01T04:00:00+01:00"}]
        )
        view = {"name": name, "entity": "customer", "sql": sql}
        return view | self.annotations() | self.some(refresh=refresh, ttl="30d", fresh="2w")

    def service(self, name: str, computed: list[Document]) -> Document:
        first, second = (view["name"] for view in self.random.sample(self.written, 2))
        optional = [
            "rates.rate",
            f"{self.random.choice(computed)['name']}.*",
            {"view": second, "exclude": ["no"], "as": "friend", "keys": {"id": "friend_id"}},
            {"view": first, "features": ["paid", "channel"]} | self.some(hidden=True),
            {"view": "shops", "as": "home", "keys": {"shop": f"{first}.shop"}},
        ]
        listed = {"view": "shops", "keys": {"shop": "lists.recent_1d"}} | self.some(pool="max")
        lists = {"view": "sales0_stats", "as": "lists", "features": ["recent_1d"], "hidden": True}
        features = [f"{first}.amount", *self.several(optional), *self.random.choice([[], [lists, listed]])]
        service = {"name": name, "features": features} | self.annotations()
        if self.random.random() < 0.7:
            # A key that an expression uses can be listed, or be left to the store.
            request = [{"name": "price", "type": "float64"}, {"name": "id", "type": "int64"}][
                : self.random.randint(1, 2)
            ]
            self.random.shuffle(request)
            service["request"] = [column | self.some(description=self.text()) for column in request]
            service["on_demand"] = [
                {"name": "share", "expression": f"price / {first}__amount"} | self.some(hidden=True),
                {"name": "mixed", "expression": "coalesce(share, id)"} | self.some(description=self.text()),
            ]
        return service

    def monitor(self, alias: str) -> Document:
        gate = {"test": "holdout@v1", "label": self.text(), "expect": ["auc>=.7", "brier <= current.brier - 0.01"]}
        gate |= self.some(split="Test", slices=["no"], uses=3, approvers=["validator", "group:corp:model risk"])
        labels = {"labels": "SELECT 'p' AS prediction_id, 1 AS label", "expect": ["f1 > 0.5"]}
        monitor = {"model": f"churn@{alias}"} | self.random.choice([{}, labels, labels | {"labels_after": "2w"}])
        limits = {"sales0__amount": 0.000003}
        return monitor | self.some(window="6h", max_age="90d", max_skew=1, limits=limits, ignore=["no"], gate=gate)
