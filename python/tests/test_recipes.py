"""The features of `docs/recipes.md` equal plain Python, in training sets and in lookups.

The page runs once, here instead of in `test_manual`. The tests read the store and the data that it leaves.
"""

import datetime
import itertools
import math
import statistics
from collections import Counter
from zoneinfo import ZoneInfo

import lineate
import manual
import pytest
from program import ROOT, binary, module_of

PAGE = ROOT / "docs/recipes.md"
DAY = datetime.timedelta(days=1)
TIME = "event_timestamp"


def within(events, time, at, days=9999, offset=0):
    """The events of a window, the latest first."""
    found = [event for event in events if at - (offset + days) * DAY <= event[time] < at - offset * DAY]
    return sorted(found, key=lambda event: (event[time], event.get("movie_id")), reverse=True)


def having(rows, **keys):
    return [row for row in rows if keys.items() <= row.items()]


def column(rows, name):
    return [row[name] for row in rows]


def by_frequency(values):
    return sorted(Counter(values).items(), key=lambda counted: (-counted[1], counted[0]))


def near(value):
    """For values whose last digits depend on the order of the operations."""
    return pytest.approx(value, rel=1e-12)


def of_candidate(sample, label):
    """The features of `ranker`."""
    user, movie, at = label["user_id"], label["movie_id"], label[TIME]

    def embedding(rows, **key):
        versions = [row for row in having(rows, **key) if row[TIME] <= at]
        return max(versions, key=lambda row: row[TIME])["emb"] if versions else None

    ratings = within(sample.ratings, "rated_at", at)
    own, votes = having(ratings, user_id=user), having(ratings, movie_id=movie)
    stars, seen = (column(within(own, "rated_at", at, 30), "stars"), column(own, "movie_id"))
    history = [embedding(sample.movie_vectors, movie_id=one) for one in seen[:10]]
    left, right = (embedding(sample.user_vectors, user_id=user), embedding(sample.movie_vectors, movie_id=movie))
    cosine = left and sum(a * b for a, b in zip(left, right, strict=True)) / math.hypot(*left) / math.hypot(*right)
    counts = Counter(column(within(ratings, "rated_at", at.replace(hour=0), 30), "movie_id"))
    ahead = sum(count > counts[movie] for count in counts.values())
    prior = statistics.fmean(column(ratings, "stars"))
    return {
        "taste__ratings_30d": len(stars),
        "taste__stars_30d": statistics.fmean(stars) if stars else None,
        "taste__movies_all": seen[:10] or None,
        "taste__genres_all": list(dict.fromkeys(column(own, "genre")))[:5] or None,
        "taste__mix_365d": by_frequency(column(own, "genre")) or None,
        "audience__users_30d": len(set(column(within(votes, "rated_at", at, 30), "user_id"))),
        "pair__ratings_all": seen.count(movie),
        "popularity__place": ahead + 1 if movie in counts else None,
        "movies__genres": sample.movies[movie]["genres"],
        "movies__year": sample.movies[movie]["year"],
        "user_vectors__emb": left,
        "movie_vectors__emb": right,
        "history__emb": [statistics.fmean(component) for component in zip(*history, strict=True)] or None,
        "smoothed": near(statistics.fmean(column(votes, "stars") + 10 * [prior])),
        "cosine": pytest.approx(cosine, abs=1e-6) if left else None,
        "is_recent": movie in seen[:50] if own else None,
    }


def of_customer(sample, label):
    """The target and the features of `churn`."""
    own, at = having(sample.purchases, customer_id=label["customer_id"]), label[TIME]

    def values(name, days=9999, offset=0):
        return column(within(own, "bought_at", at, days, offset), name)

    times, amounts = values("bought_at"), values("amount", 90)
    trips = dict(zip(values("receipt", 90), values("bought_at", 90), strict=True)).values()
    gaps = [(later - earlier) / DAY for later, earlier in itertools.pairwise(trips)]
    heat = sum(amount * 0.5 ** ((at - time) / DAY / 14) for amount, time in zip(values("amount"), times, strict=True))
    last_month = [line["amount"] for line in own if line["bought_at"].month == at.month - 1]
    local = at.astimezone(ZoneInfo("America/Chicago"))
    return {
        "next_trips": len(set(values("receipt", 28, -28))),
        "habits__spent_all": math.fsum(values("amount")),
        "habits__trips_28d": len(set(values("receipt", 28))),
        "habits__week_7d": math.fsum(values("amount", 7)),
        "habits__week_7d_before_7d": math.fsum(values("amount", 7, 7)),
        "habits__week_7d_before_14d": math.fsum(values("amount", 7, 14)),
        "habits__products_28d_before_28d": len(set(values("product_id", 28, 28))),
        "habits__store_90d": by_frequency(values("store_id", 90))[0][0] if amounts else None,
        "habits__likes_90d": [name for name, _ in by_frequency(values("category", 90))[:3]] or None,
        "habits__heat_365d": near(heat),
        "last_month__spent": near(sum(last_month)) if last_month else None,
        "days_away": (at.date() - times[0].date()).days if times else None,
        "days_between": near(statistics.fmean(gaps)) if gaps else None,
        "discount_share": math.fsum(values("discount", 90)) / math.fsum(amounts) if amounts else None,
        "deviation": near(statistics.stdev(amounts)) if amounts else None,
        "weekday": local.isoweekday() % 7,
        "month": local.month,
        "hour": local.hour,
    }


@pytest.fixture(scope="module")
def reader(tmp_path_factory):
    reader = manual.Reader(tmp_path_factory.mktemp("manual"))
    with pytest.MonkeyPatch.context() as patch:
        # For the pytest on the page.
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        patch.setenv("PYTEST_DEBUG_TEMPROOT", str(reader.directory))
        reader.follow(PAGE)
    return reader


@pytest.fixture(scope="module")
def store(reader):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LINEATE_BIN", str(binary()))
        with lineate.open(reader.directory / "recipes/store") as store:
            yield store


def test_examples_print_what_the_page_shows(reader):
    assert reader.follow(PAGE) == PAGE.read_text(), f"if that is right, run `python python/tests/manual.py {PAGE}`"


@pytest.mark.parametrize(
    ("service", "labels", "expected"), [("ranker", "candidates", of_candidate), ("churn", "customers", of_customer)]
)
def test_training_sets_equal_plain_python(reader, store, service, labels, expected):
    sample = module_of(reader.directory / "recipes/sample.py")
    wanted = [label | expected(sample, label) for label in getattr(sample, labels)]
    assert store.dataset(service).to_arrow().to_pylist() == wanted
    constant = [name for name in wanted[0] if len({repr(row[name]) for row in wanted if row[name] is not None}) < 2]
    assert constant == [], "these would hide mistakes"


@pytest.mark.parametrize(("service", "keys"), [("ranker", ["user_id", "movie_id"]), ("churn", ["customer_id"])])
def test_lookups_at_the_times_of_the_labels_equal_the_training_sets(store, service, keys):
    training = store.dataset(service)
    for at, group in itertools.groupby(training.to_arrow().to_pylist(), lambda row: row[TIME]):
        rows = list(group)
        found = store.get(service, [{key: row[key] for key in keys} for row in rows], at=at).to_arrow()
        assert found.select(training.features).to_pylist() == [
            {name: row[name] for name in training.features} for row in rows
        ]
