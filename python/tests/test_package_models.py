"""From a training set to predictions: splits, the files of a model, batch scoring, and lookups of any size."""

import asyncio
import csv
import dataclasses
import json
import pickle

import lineate
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from bank import ENTITIES, KEYS, MODES, TIME, assert_equal
from blake3 import blake3
from lineate import _model_files, _wire, batch

# One file has several chunks, and one has no bytes.
FILES = {"weights.bin": bytes(range(256)) * 9_000, "conf/empty": b"", "conf/a b.txt": b"depth: 3"}
PARTS = ("train", "validation", "test")

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


@pytest.fixture(scope="module")
def model(bank):
    """The version in production, which is not the newest one."""
    learned = bank.store.training_set(bank.labels("home"), "home")
    first = bank.store.register_model("m", FILES, datasets=[learned])
    bank.store.promote(first, "production")
    bank.store.register_model("m", datasets=[learned])
    return bank.store.model("m@production")


@pytest.fixture(params=["program", "package"])
def pull(request, bank, model):
    """Pulls a model with one of the clients. Returns the message of its error, if there is one."""

    def by_program(name, directory, force=False):
        run = bank.program.run("model", "pull", name, "--output", directory, "--format", "json", *["--force"] * force)
        return run.error()["message"] if run.code else None

    def by_package(name, directory, force=False):
        try:
            assert bank.store.model(name).download(directory, force=force) == directory
        except lineate.LineateError as error:
            return error.message

    return by_program if request.param == "program" else by_package


def content(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_pull_writes_the_files_and_replaces_none_silently(pull, tmp_path):
    directory = tmp_path / "new/model"
    assert pull("m@production", directory) is None
    assert content(directory) == FILES and list(directory.parent.iterdir()) == [directory]
    assert pull("model:bank/m@v1", directory) is None, "equal files are no conflict"
    (directory / "weights.bin").unlink()
    mine = {"conf/a b.txt": b"depth: 4", "notes": b"mine"}
    for name, data in mine.items():
        (directory / name).write_bytes(data)
    assert "force" in pull("m@v1", directory)
    assert content(directory) == mine | {"conf/empty": b""}
    assert pull("m@v1", directory, force=True) is None
    assert content(directory) == FILES | {"notes": b"mine"} and len(list(directory.iterdir())) == 3


def test_a_pull_says_what_is_missing_and_follows_no_link(pull, tmp_path):
    assert "registered without any" in pull("m", tmp_path / "out")
    assert "staging" in pull("m@staging", tmp_path / "out")
    assert list(tmp_path.iterdir()) == []
    for name in ("out", "elsewhere"):
        (tmp_path / name).mkdir()
    (tmp_path / "out/conf").symlink_to(tmp_path / "elsewhere")
    assert "a link" in pull("m@v1", tmp_path / "out", force=True)
    assert content(tmp_path) == {}


def test_a_damaged_file_is_not_pulled_and_neither_are_the_others(bank, pull, tmp_path):
    name = blake3(FILES["weights.bin"]).hexdigest()
    (blob,) = (path for path in (bank.server.directory / "store").rglob(f"*{name[8:]}*") if path.is_file())
    blob.chmod(0o600)
    with blob.open("r+b") as file:
        file.write(b"x")
        file.flush()
        try:
            assert "hash" in pull("m@v1", tmp_path / "out") and "hash" in pull("m@v1", tmp_path)
        finally:
            file.seek(0)
            file.write(b"\0")
    assert list(tmp_path.iterdir()) == []


def test_the_package_checks_paths_and_hashes_itself(bank, model, tmp_path):
    for path in ("", "/etc/a", "../a", "a/../../b", "a//b", "./a", "a/"):
        with pytest.raises(lineate.InvalidError, match="not a path inside"):
            _model_files.download(bank.store._client, model.name, {path: "0"}, tmp_path, True)
    with pytest.raises(lineate.CorruptError):
        _model_files.download(bank.store._client, model.name, {"weights.bin": "0"}, tmp_path, True)
    assert list(tmp_path.iterdir()) == []
    copy = pickle.loads(pickle.dumps(model))
    assert copy == model and dataclasses.asdict(model)["aliases"] == ["production"]
    with pytest.raises(lineate.InvalidError, match="has no store"):
        copy.download()


@pytest.mark.parametrize("service", KEYS)
def test_a_batch_has_the_values_of_the_oracle(bank, service):
    entities = ENTITIES.select(KEYS[service])
    for at, mode in [(None, None), *((at, mode) for at in (bank.ago(9), bank.times()[-5]) for mode in MODES)]:
        found = bank.store.get_batch(service, entities, at=at, mode=mode)
        assert found.to_arrow(columns=KEYS[service]) == entities and len(found) == len(entities)
        features = found.to_arrow(columns=found.features)
        assert_equal(bank.store.get(service, entities, at=at, mode=mode).to_arrow(), features)
        if mode != "served":
            assert_equal(bank.answers(service, at, mode or "served"), features)


def test_a_batch_of_a_model_has_each_entity_once_and_the_order_of_training(bank, model, tmp_path):
    found = bank.store.get_batch("model:m@production")
    features = bank.store.dataset(model.datasets[0]).features
    assert (found.schema.names, found.features, found.service) == (["card_id", *features], features, "bank/home@v1")
    assert_equal(bank.answers("home").slice(0, len(ENTITIES) - 1), found.to_arrow().sort_by("card_id").select(features))
    file = tmp_path / "all.parquet"
    report = bank.program.json("get", "model:m@production", "--all", "--output", file)
    assert (report["rows"], report["features"], report["model"]) == (len(found), features, "model:bank/m@v1")
    assert pq.read_table(file).to_pylist() == found.to_arrow().to_pylist()

    bank.store.apply(lineate.Service("homes", ["cards.*"]), quiet=True)
    cards = lambda **time: sorted(bank.store.get_batch("homes", **time).to_arrow()["card_id"].to_pylist())  # noqa: E731
    assert cards() == ["c0", "c1", "c2", "c4"], "the row of c3 has expired"
    assert cards(at=bank.ago(50), mode="event") == ["c0", "c3", "c4"]
    assert len(bank.store.get_batch(model, at=bank.ago(500), mode="known")) == 0
    for service, why in (("fraud", "none of its views has all of its keys"), ("risk", "needs `amount`")):
        assert why in bank.program.refused("get", service, "--all")
    with pytest.raises(lineate.MissingKeyError):
        bank.store.get_batch("home", {"card": ["c0"]})


@pytest.mark.long
def test_a_long_list_keeps_its_rows_its_columns_and_one_time(bank, tmp_path, monkeypatch):
    store, thing = bank.store, lineate.Entity("thing", {"code": "string"})
    view = lineate.View("things", thing, {"x": "int64"}, event_time="ts")
    store.apply(
        view, lineate.Service("sized", [view], request={"n": "int64"}, on_demand={"more": "things__x + n"}), quiet=True
    )
    store.push(view, [{"code": code, "ts": bank.ago(2), "x": x} for code, x in (("007", 1), ("7", 2))])
    # Two requests. All codes look like numbers.
    file = bank.program.write("things.csv", "note,code,n\n" + "a,7,0\n" * 270_000 + "b,007,5\n")
    bank.program.json("get", "sized", "--entities", file, "--output", tmp_path / "list.parquet")
    rows = pq.read_table(tmp_path / "list.parquet")
    assert (len(rows), rows[-1:].to_pylist()) == (
        270_001,
        [{"note": "b", "code": "007", "n": 5, "things__x": 1, "more": 6}],
    )

    def write_between_requests(entities):
        for part in encoded(entities):
            yield part
            store.push(view, {"code": "7", "ts": bank.ago(1), "x": 3})

    encoded = batch._encoded
    monkeypatch.setattr(batch, "_REQUEST_ENTITIES", 2)
    monkeypatch.setattr(batch, "_encoded", write_between_requests)
    assert store.get_batch("sized", {"code": ["7"] * 5, "n": range(5)}).to_arrow()["more"].to_pylist() == [
        2,
        3,
        4,
        5,
        6,
    ]
    printed = bank.program.run("get", "sized", "--entities", bank.program.write("one.csv", "code,n\n7,1\n")).stdout
    assert json.loads(printed) == {"code": "7", "n": 1, "things__x": 3, "more": 4}


def test_a_batch_has_withdrawn_rows_only_where_they_were_served(bank):
    store = bank.store
    view = lineate.View("shops", lineate.Entity("shop", {"shop": "int64"}), {"x": "int64"}, event_time="ts")
    store.apply(view, lineate.Service("shops", [view]), quiet=True)
    store.ingest(view, [{"shop": 1, "ts": bank.ago(2), "x": 1}])
    wrong = "".join(f"{shop},{bank.ago(1).isoformat()},9\n" for shop in (1, 2))
    load = bank.program.json("ingest", "shops", bank.program.write("wrong.csv", "shop,ts,x\n" + wrong))["load_id"]
    before = store.get_batch("shops").as_of
    bank.program.json("withdraw", f"load:l{load}", "--yes")
    for at, expected in ((None, {"shop": [1], "shops__x": [1]}), (before, {"shop": [1, 2], "shops__x": [9, 9]})):
        assert store.get_batch("shops", at=at).to_arrow().sort_by("shop").to_pydict() == expected


def test_a_lookup_is_never_too_large_for_its_client(bank):
    store, item = bank.store, lineate.Entity("item", {"name": "string"})
    view = lineate.View("wide", item, {"v": "vector<float32,1024>", "n": "int64"}, event_time="ts")
    store.apply(view, lineate.Service("wide", [view]), lineate.Service("narrow", ["wide.n"]), quiet=True)
    names = [f"i{number}" for number in range(3)]
    for number, name in enumerate(names[:2]):
        store.push(view, {"name": name, "ts": bank.ago(number), "v": [float(number)] * 1024, "n": number})
    few = store.get("wide", {"name": names})
    # The first reply is refused when it is encoded, and the second one before.
    for count in (4_500, 10_000):
        picks = np.arange(count) % 3
        found = store.get("wide", {"name": [names[pick] for pick in picks]})
        assert len(found) == count and found.to_arrow() == few.to_arrow().take(picks)
        for row in (0, 64, 65, count - 2, count - 1):
            for asked in (lineate.Features.status, lineate.Features.event_time):
                assert asked(found, row, "wide__n") == asked(few, row % 3, "wide__n")
    long = store.get("narrow", {"name": ["x" * 2_000] * 9_999 + ["i1"]})
    assert (long.status(0, "wide__n"), long[-1]) == ("absent", {"wide__n": 1})

    request = _wire.GetFeaturesRequest(service="narrow")
    request.columns.columns.add(name="name").texts.values.extend(["i0"] * 10_001)
    send = lambda is_last: list(  # noqa: E731
        store._client.connection.stream(
            "Online.GetFeaturesInPieces", iter([_wire.Piece(data=request.SerializeToString(), is_last=is_last)])
        )
    )
    with pytest.raises(lineate.TooManyEntitiesError):
        send(True)
    with pytest.raises(lineate.InvalidError, match="before its last piece"):
        send(False)


def test_the_program_gets_a_reply_that_is_larger_than_a_message(bank):
    view = lineate.View(
        "texts", lineate.Entity("page", {"number": "int64"}), {"text": "string", "n": "int64"}, event_time="ts"
    )
    bank.store.apply(view, lineate.Service("texts", [view]), quiet=True)
    bank.store.push(view, {"number": 0, "ts": bank.end, "text": "x" * 500_000, "n": None})
    found = bank.program.json("get", "texts", *(f"--entity=number={row % 2}" for row in range(70)))["entities"]
    small = bank.program.json("get", "texts", "--entity=number=0", "--entity=number=1")["entities"]
    assert found == small * 35


def part_of_card(card: str | None, validation: int, test: int) -> str:
    """As `docs/formats/training-set-files.md` specifies it."""
    key = b"" if card is None else b"\x01\x03" + card.encode() + b"\0\0"
    percent = int.from_bytes(blake3(key, derive_key_context="lineate 2026 split v1").digest()[:8], "little") % 100
    return PARTS[(percent >= validation) + (percent >= test)]


def test_a_split_by_key_follows_from_the_key_alone(bank):
    cards = [f"c{number % 150}" for number in range(300)] + [None]
    labels = pa.table({"card_id": cards, "merchant_id": range(len(cards)), TIME: [bank.end] * len(cards)})
    made = bank.store.training_set(labels, "fraud", name="keyed", split="key=card_id:60, 30,10")
    expected = [part_of_card(card, 60, 90) for card in cards]
    assert made.to_arrow()["split"].to_pylist() == expected and "split" not in made.features
    again = bank.store.dataset("keyed")
    assert (again.split_rule, again.split_rows) == ("key=card_id:60,30,10", {one: expected.count(one) for one in PARTS})
    assert again.verify() and min(again.split_rows.values()) > 0
    assert bank.program.json("show", "dataset:keyed")["fields"]["split"] == again.split_rule
    for part in PARTS:
        rows = again.split(part)
        assert len(rows) == expected.count(part)
        assert rows.to_arrow()["merchant_id"].to_pylist() == [row for row, one in enumerate(expected) if one == part]
    assert bank.store.training_set(labels, "fraud", name="keyed", split="key:80,20").split_rule == (
        "key=card_id+merchant_id:80,0,20"
    )
    assert "key=card_id:60,30,10" in bank.program.run("diff", "dataset:keyed@v1", "dataset:keyed@v2").stdout


def test_a_part_by_time_begins_with_its_time(bank, tmp_path):
    times = ["2024-04-30T23:59:59.999999Z", "2024-05-01T00:00:00Z", "2024-06-01T09:59:59Z", "2024-06-01T10:00:00Z"]
    labels = bank.program.write("timed.csv", f"card_id,{TIME}\n" + "".join(f"c0,{time}\n" for time in times))
    create = ("dataset", "create", "timed", "--spine", labels, "--service", "home", "--split")
    made = bank.program.json(*create, "time:2024-05-01,2024-06-01T12:00:00+02:00")
    rule = "time:2024-05-01T00:00:00.000000Z,2024-06-01T10:00:00.000000Z"
    assert made["split"] == {"rule": rule, "rows": {"train": 1, "validation": 2, "test": 1}}
    assert bank.program.json("dataset", "verify", "timed")["verified"]
    bank.program.json("dataset", "pull", "timed", "--split", "validation", "--output", tmp_path / "v.csv")
    with (tmp_path / "v.csv").open() as file:
        assert [row[TIME][:19] for row in csv.DictReader(file)] == [time[:19] for time in times[1:3]]
    notices = [
        one["message"] for one in bank.program.json(*create, "time:2025-01-01")["notices"] if one["column"] == "split"
    ]
    assert len(notices) == 1 and "no label is in the part `test`" in notices[0]


def test_a_wrong_split_makes_no_training_set(bank, model):
    labels = bank.labels("home").slice(0, 2)
    for rule, why in {
        "random": "write `time:",
        "key:80,30": "add up to 100",
        "key:0.8,0.2": "whole percentages",
        "key=merchant_id:80,20": "not a key of the service, which has card_id",
        "time:2024-06-01,2024-05-01": "earlier time first",
        "time:2024-05-01T10:00:00": "offset",
    }.items():
        with pytest.raises(lineate.InvalidError, match=why):
            bank.store.training_set(labels, "home", name="wrong", split=rule)
    with pytest.raises(lineate.InvalidError, match="already have the column `split`"):
        bank.store.training_set(labels.append_column("split", [["a", "b"]]), "home", name="wrong", split="key:50,50")
    assert not any("wrong" in name for name in bank.store.datasets())
    with pytest.raises(lineate.InvalidError, match="is not split"):
        bank.store.dataset("home").split("test")
    assert "is not split" in bank.program.run("dataset", "pull", "home", "--split", "test").stderr


def test_asyncio_scores_a_model(bank, model, tmp_path):
    async def work() -> None:
        async with await lineate.aio.connect(bank.server.address) as store:
            assert content(await (await store.model("m@production")).download(tmp_path)) == FILES
            found = await store.get_batch(model, bank.store.sql("SELECT 'c1' AS card_id"))
            assert list(await found.to_pandas(columns=found.features)) == found.features and len(found) == 1

    asyncio.run(work())
