"""A monitor judges the right version, against the rows that this version was trained on."""

import asyncio
import datetime as dt
import re

import lineate
import pytest
from lineate import Entity, Monitor, Service, View, aio
from program import serving
from shop import ask

DAY = dt.timedelta(days=1)
TODAY = dt.datetime.now(dt.UTC).replace(hour=0, minute=0, second=0, microsecond=0)
DAYS = [TODAY - ago * DAY for ago in range(24, 0, -1)]
USERS = list(range(120))
SPLIT = f"time:{DAYS[14]:%Y-%m-%d},{DAYS[16]:%Y-%m-%d}"
TRAIN_ROWS, VALIDATION_ROWS, ALL_ROWS = 14 * len(USERS), 2 * len(USERS), 22 * len(USERS)

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """The training set `split`. From its part `test` on, the amounts are 100 times as large."""
    with serving(tmp_path_factory.mktemp("monitored")) as server, lineate.connect(server.address) as store:
        user = Entity("user", {"id": "int64"})
        daily = View("daily", user, {"spent": "float64"}, event_time="day", created_time="day + 1h")
        store.apply(Service("spending", [daily]), quiet=True)
        factors = {day: 1 if day < DAYS[16] else 100 for day in DAYS}
        store.ingest(daily, [{"id": n, "day": day, "spent": (100.0 + n) * factors[day]} for day in DAYS for n in USERS])
        labels = [{"id": n, "event_timestamp": day + DAY / 2} for day in DAYS[:22] for n in USERS]
        store.training_set(labels, "spending", name="split", split=SPLIT)
        yield store


def log_days(store, model, days):
    log = store.log_predictions(model)
    for day in days:
        log.add(store.get(model, {"id": USERS}, at=day + DAY / 2), [0.5] * len(USERS))
    log.close()


def checked(store, name, at):
    store.apply(Monitor(f"{name}@production"), quiet=True)
    (result,) = store.check(f"model:{name}@production", at=at).results
    return result


def monitored(store, model):
    """The result of its monitor after two days with the large amounts."""
    store.promote(model, "production")
    log_days(store, model, DAYS[22:])
    return checked(store, model.name.removeprefix("main/").partition("@")[0], TODAY)


def rows_on_page(store, model):
    words = re.sub(r"<[^>]*>", " ", ask(store.address, f"/node?name={model.node}").body)
    return int(re.search(r"Training rows\s+([\d,]+)", words)[1].replace(",", ""))


@pytest.mark.parametrize(
    ("parts", "state", "said", "rows"),
    [
        (["train"], "failed", "`train`", TRAIN_ROWS),
        (["train", "test"], "failed", "`train`", TRAIN_ROWS),
        (["validation", "train", "test"], "failed", "`train` and `validation`", TRAIN_ROWS + VALIDATION_ROWS),
        (["test"], "passed", "all parts", ALL_ROWS),
        (["train", "whole"], "passed", "all parts", ALL_ROWS),
        (["sql", "train"], "passed", "all parts", ALL_ROWS),
    ],
)
def test_a_model_is_monitored_against_the_parts_that_its_run_read(store, parts, state, said, rows):
    with store.run("train", code="") as run:
        whole = store.dataset("split")
        others = {"whole": whole, "sql": store.sql("SELECT * FROM split__dataset")}
        for part in parts:
            (others[part] if part in others else whole.split(part)).to_arrow()
        model = run.model("_".join(parts))
    result = monitored(store, model)
    assert result.state == state and f"the training rows are {said} of split@v1" in result.detail, result.detail
    assert rows_on_page(store, model) == rows


def test_a_part_can_be_named_at_registration(store):
    model = store.register_model("registered", datasets=[store.dataset("split").split("train")])
    assert model.parameters == {"parts_of_dataset:main/split@v1": "train"}
    assert monitored(store, model).state == "failed"


def test_each_model_of_a_run_has_the_parts_that_were_read_before_it(store):
    async def train():
        awaiting = aio.AsyncStore(store)
        async with awaiting.run("train", code="") as run:
            whole = await awaiting.dataset("split")
            await whole.split("train").to_arrow()
            first = await run.model("refitted")
            await whole.to_arrow()
            return first, await run.model("refitted")

    assert [rows_on_page(store, model) for model in asyncio.run(train())] == [TRAIN_ROWS, ALL_ROWS]


def test_a_part_with_too_few_rows_is_not_compared(store):
    labels = [{"id": n, "event_timestamp": DAYS[0 if n < 5 else 20] + DAY / 2} for n in USERS]
    small = store.training_set(labels, "spending", name="small", split=SPLIT).split("train")
    result = monitored(store, store.register_model("small", datasets=[small]))
    assert result.state == "unknown" and "fewer than 100 rows" in result.detail


def test_a_backtest_judges_the_version_that_has_predictions_in_its_period(store):
    first, second, live, never_promoted = (store.register_model("tested", datasets=["split"]) for _ in range(4))
    for model in (first, second, live):
        store.promote(model, "production")
    log_days(store, first, DAYS[1:4])
    log_days(store, second, DAYS[2:4])
    log_days(store, live, DAYS[3:4])
    log_days(store, never_promoted, DAYS[4:5])
    judged = [list(checked(store, "tested", day + DAY).models) for day in DAYS[1:5]]
    assert judged == [["tested@v1"], ["tested@v2"], ["tested@v3"], ["tested@v3"]]
