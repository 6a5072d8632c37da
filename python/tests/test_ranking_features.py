"""Offsets, counts of values, `all`, `unique`, half-lives, targets and lists of keys equal the oracle's, in every bit.

The tests share a world and change it, but none depends on another. `LINEATE_CINEMAS=20` runs them in twenty worlds.
"""

import datetime
import os
import re
import time

import lineate
import pyarrow as pa
import pyarrow.compute as pc
import pytest
from bank import HOUR, MODES, assert_equal
from cinema import ENTITIES, KEYS, USERS, Cinema
from oracle.definitions import Target
from program import DEADLINE_S, module_of
from stock import UTC_US

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")
each_service = pytest.mark.parametrize("service", KEYS)
TARGETS = {
    "ratings": Target("stats.rated_1d", after="1d"),
    "next_genres": Target("stats.likes_1d", after="5h"),
    "spent_by_then": Target("lifetime.spent_all", after="2d"),
}


@pytest.fixture(scope="module", params=range(int(os.environ.get("LINEATE_CINEMAS", "1"))))
def cinema(request, tmp_path_factory):
    with Cinema(tmp_path_factory.mktemp("cinema"), seed=request.param) as cinema:
        cinema.start()
        cinema.fill()
        yield cinema


def check_lookups(cinema, services=KEYS):
    for service in services:
        found = cinema.get(service)
        assert_equal(cinema.answers(service, [found.as_of]), found.to_arrow())


def check_past_lookups(cinema, service, mode):
    """Each mode has a third of the times."""
    times = cinema.times()[MODES.index(mode) :: len(MODES)]
    found = [cinema.get(service, at=at, mode=mode).to_arrow() for at in times]
    assert_equal(cinema.answers(service, times, mode), pa.concat_tables(found))


def warm_up(cinema):
    """Looks all keys up until they are answered from memory."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        hits, misses = (cinema.metric(f"lineate_cache_{name}_total") for name in ("hits", "misses"))
        cinema.get("taste")
        if cinema.metric("lineate_cache_misses_total") == misses and cinema.metric("lineate_cache_hits_total") > hits:
            return
        assert time.monotonic() < deadline, "the keys do not get into memory"


def check_evidence(cinema, made, capsys):
    """The store verifies a training set, and the script of its certificate computes all its features again."""
    assert made.verify().verified
    directory = cinema.directory / made.name.partition("/")[2]
    cinema.program.json("dataset", "certify", made.name, "--output", directory)
    leaks = module_of(directory / "leaks.py")
    code = leaks.check(leaks.Evidence((directory / "evidence.cbor").read_bytes()))
    printed = capsys.readouterr().out
    assert code == 0, printed
    for name in made.features:
        assert re.search(f"^{name}: (every value|no value is from after)", printed, re.MULTILINE), printed


@each_service
def test_the_events_make_every_feature_vary(cinema, service):
    known = cinema.expected(service, cinema.labels(service), "known")
    for name in known.column_names[len(KEYS[service]) + 1 :]:
        assert len(set(map(repr, known[name].to_pylist()))) > 2, name


def test_lookups_from_memory(cinema):
    check_lookups(cinema)
    warm_up(cinema)
    check_lookups(cinema)
    for service in KEYS:
        # One entity takes another way through the package.
        alone = cinema.store.get(service, ENTITIES.select(KEYS[service]).to_pylist()[0])
        expected = cinema.answers(service, [alone.as_of]).slice(0, 1)
        assert_equal(expected, pa.Table.from_pylist([alone[0]], expected.schema))


@each_service
@pytest.mark.parametrize("mode", MODES)
def test_lookups_at_other_times(cinema, service, mode):
    check_past_lookups(cinema, service, mode)


@pytest.mark.parametrize(
    ("service", "mode"),
    # The test of targets has `history` in the other modes.
    [
        *(("taste", mode) for mode in MODES),
        ("history", "known"),
        *(pytest.param("history", mode, marks=pytest.mark.long) for mode in ("event", "served")),
    ],
)
def test_training_sets_and_their_evidence(cinema, service, mode, capsys):
    labels = cinema.labels(service)
    made = cinema.store.training_set(labels, service, name=f"{service}_{mode}", mode=mode)
    assert_equal(cinema.expected(service, labels, mode), made.to_arrow())
    check_evidence(cinema, made, capsys)


@pytest.mark.parametrize(
    ("mode", "complete_hours"), [("served", None), ("event", 19), pytest.param("known", 0, marks=pytest.mark.long)]
)
def test_targets_are_labels_from_later_events(cinema, mode, complete_hours, capsys):
    """Some labels plus `after` are exactly `complete_until`, and some are a tick later."""
    labels, snapshot_us = cinema.labels("history"), cinema.loads["ratings"][1].commit_us
    until = None if complete_hours is None else cinema.ago(complete_hours)
    targets = {name: lineate.Target(one.feature, after=one.after) for name, one in TARGETS.items()}
    # One set lacks the later writes.
    more = {"snapshot": pa.scalar(snapshot_us, UTC_US).as_py()} if mode == "event" else {}
    made = cinema.store.training_set(
        labels, "history", name=f"later_{mode}", mode=mode, targets=targets, complete_until=until, **more
    )
    times_us = {"snapshot_us": made.snapshot, "complete_until_us": until}
    times_us = {name: pa.scalar(at, UTC_US).value for name, at in times_us.items()}
    expected = cinema.expected("history", labels, mode, targets=TARGETS, **times_us)
    assert len(set(expected["ratings"].to_pylist())) > 3
    assert_equal(expected, made.to_arrow())
    assert not set(TARGETS) & set(made.features)
    check_evidence(cinema, made, capsys)


@pytest.mark.parametrize("is_pushed", [True, False], ids=["pushed", "loaded"])
def test_lookups_follow_writes_behind_the_fold(cinema, is_pushed):
    """Each user gets a first event with the greatest price, so that `min` and `max` cannot just keep their values."""
    long_ago = cinema.ago(1000 + len(cinema.events))
    fields = {"rated_at": long_ago, "price": 1e13 + len(cinema.events), "stars": -2, "movie_id": 1}
    late = [cinema.event(user_id=user, rating_id=f"late{len(cinema.events)}", **fields) for user in range(USERS)]
    later = {"known_at": long_ago + 2 * HOUR}
    # A version that is known earlier loses, and one that is known tomorrow does not count yet.
    losing = [{"known_at": long_ago + HOUR, "price": 7.0}, {"known_at": cinema.ago(-24), "__deleted": True}]
    for rows in [
        late,
        [*late[:3], *(row | later | {"price": 0.1, "stars": 9} for row in late[3:])],
        [late[3] | losing[0], late[4] | losing[1], late[0] | later | {"__deleted": True}],
        [row | {"known_at": None, "__deleted": True} for row in late[1:]],
        cinema.ratings(25),
    ]:
        warm_up(cinema)
        cinema.write("ratings", rows, is_pushed=is_pushed)
        check_lookups(cinema, ["taste"])
    cinema.write("movies", cinema.movies(6), is_pushed=is_pushed)
    check_lookups(cinema, ["history"])


def test_events_in_memory_cross_the_edges_of_windows_and_the_fold(cinema):
    warm_up(cinema)
    soon = cinema.get("history").as_of + datetime.timedelta(seconds=1)
    edges = (0, 2, 3, 5, 24, 48, 72, 77, 96, 120)
    rows = [cinema.event(rated_at=soon - hours * HOUR, user_id=1, movie_id=1) for hours in edges]
    rows += [cinema.event(rated_at=cinema.ago(500), known_at=soon, user_id=2, price=0.3)]
    cinema.write("ratings", rows, is_pushed=True)
    first = last = cinema.get("taste")
    while last.as_of <= soon:
        last = cinema.get("taste")
    found = pa.concat_tables([first.to_arrow(), last.to_arrow()])
    assert_equal(cinema.answers("taste", [first.as_of, last.as_of]), found)


def test_lookups_with_a_tiny_cache_and_after_a_restart(cinema):
    cinema.start(LINEATE_CACHE_BYTES="4KiB")
    for is_pushed in (True, False):
        check_lookups(cinema)
        cinema.write("ratings", cinema.ratings(25), is_pushed=is_pushed)
    misses = cinema.metric("lineate_cache_misses_total")
    check_lookups(cinema)
    assert cinema.metric("lineate_cache_misses_total") > misses
    for service in KEYS:
        check_past_lookups(cinema, service, "known")
    for cache_bytes in ("32KiB", "256MiB"):
        cinema.start(LINEATE_CACHE_BYTES=cache_bytes, LINEATE_TEST_TINY_PARTS="1")
        check_lookups(cinema)
        cinema.write("ratings", cinema.ratings(25), is_pushed=True)
        check_lookups(cinema)
    cinema.start()
    check_lookups(cinema)


def test_lookups_follow_a_withdrawal_and_an_erasure_behind_the_fold(cinema, capsys):
    cinema.write("ratings", cinema.ratings(30), is_pushed=True)
    for change in (cinema.withdraw_last_push, lambda: cinema.erase_movie(2)):
        warm_up(cinema)
        change()
        check_lookups(cinema)
    # A training set would leave out the labels of the erased movie.
    labels = cinema.labels("taste").filter(pc.field("movie_id") != 2)
    made = cinema.store.training_set(labels, "taste", name="after_erasure")
    assert_equal(cinema.expected("taste", labels, "known"), made.to_arrow())
    check_evidence(cinema, made, capsys)
