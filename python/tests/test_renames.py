"""`was` in a view whose previous version has both the old and the new name."""

from datetime import UTC, datetime

import lineate
import pytest

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")

ROW = {"id": 1, "ts": datetime(2024, 1, 1, tzinfo=UTC)}


def define(store: lineate.Store, *features: str, rules: str = "") -> str:
    """Applies a view with features such as `a` or `a was b`, and returns the plan."""
    written = [feature.replace(" was ", ", was: ") for feature in features]
    listed = ", ".join(f"{{name: {feature}, type: int64}}" for feature in written)
    text = f"""project: main
entities: [{{name: e, keys: [{{name: id, type: int64}}]}}]
views: [{{name: v, entity: e, event_time: ts, features: [{listed}], rules: [{rules}]}}]
services: [{{name: s, features: ["v.*"]}}]
"""
    plan = store.apply(text, yes=True, quiet=True)
    return str(plan)


def served(store: lineate.Store) -> dict[str, int]:
    row = store.get("s", {"id": 1})[0]
    return {name.removeprefix("v__"): value for name, value in row.items() if name.startswith("v__")}


@pytest.fixture
def store(opened: lineate.Store) -> lineate.Store:
    define(opened, "a", "b")
    opened.ingest("v", [ROW | {"a": 1, "b": 2}])
    return opened


def test_a_feature_takes_over_the_name_of_another(store):
    plan = define(store, "a was b")
    assert "b -> a" in plan and "- a int64" in plan
    store.fill("v")
    assert served(store) == {"a": 2}
    assert "v@v3" not in define(store, "a was b")
    assert served(store) == {"a": 2}


def test_names_move_along_a_chain(store):
    for _ in range(2):
        assert "not followed" not in define(store, "c was b", "b was a")
        assert served(store) == {"b": 1, "c": 2}


def test_a_swap_is_refused_and_takes_two_steps(store):
    with pytest.raises(lineate.InvalidError, match="cannot swap their names in one step"):
        define(store, "a was b", "b was a")
    define(store, "a", "spare was b")
    define(store, "a was spare", "b was a")
    assert served(store) == {"a": 2, "b": 1}


def test_two_features_cannot_keep_the_same_values(store):
    assert "`was: b` is not followed" in define(store, "a was b", "b")
    with pytest.raises(lineate.InvalidError, match="`was: b` is not followed"):
        define(store, "a was b", "b", "c")
    assert served(store) == {"a": 1, "b": 2}


def test_an_old_name_can_be_used_again(store):
    rule = "{name: small, check: a < 9, else: hold}"
    define(store, "a", "c was b")
    for features in [("b",), ("b",), ("b", "d")]:
        assert "not followed" not in define(store, "a", "c was b", *features, rules=rule)
    assert served(store) == {"a": 1, "c": 2, "b": None, "d": None}
    assert "`was: b` is not followed" in define(store, "a", "c was b")
    store.fill("v")
    assert served(store) == {"a": 1, "c": 2}


@pytest.mark.parametrize("features", [("a was b", "b was a"), ("a was b", "b"), ("a was c", "b was a")])
def test_a_file_with_renames_is_applied_to_an_empty_store_and_again(opened, features):
    define(opened, *features)
    opened.ingest("v", [ROW | {"a": 1, "b": 2}])
    assert "v@v2" not in define(opened, *features)
    assert served(opened) == {"a": 1, "b": 2}


def test_a_store_that_starts_after_a_rename_takes_later_files_like_one_that_made_it(opened):
    rule = "{name: small, check: a < 9, else: hold}"
    define(opened, "a was b", "b", rules=rule)
    opened.ingest("v", [ROW | {"a": 1, "b": 2}])
    assert "not followed" not in define(opened, "a was b", "b", "c", rules=rule)
    assert "b -> a" not in define(opened, "a was b", "c", rules=rule)
    opened.fill("v")
    assert served(opened) == {"a": 1, "c": None}
