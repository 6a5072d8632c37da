"""A passed check and a plan say what can go wrong unnoticed."""

import pytest
from test_source_changes import erase_first_customer, row, topic  # noqa: F401
from test_source_folders import folders  # noqa: F401


def detail_of_passed_check(followed):
    followed.wait()
    [result] = followed.store.check("source:v").results
    assert result.state == "passed", result.detail
    return result.detail


def test_a_condition_may_be_misspelt_until_its_value_comes(topic):  # noqa: F811
    topic.follow("deleted: {type: canceled}")
    topic.send(row(1, 5, type="cancelled"), 1)
    assert "misspelt" in detail_of_passed_check(topic)
    topic.send(row(1, 5, second=2, type="canceled"), 2)
    detail = detail_of_passed_check(topic)
    assert "misspelt" not in detail and "earlier labels" in detail
    assert "undo a pushed or loaded correction" in detail


def test_the_check_names_the_settings_of_debezium_that_it_cannot_see(topic):  # noqa: F811
    topic.follow("changes: debezium")
    topic.change("c", 1, after=row(1, 5), key={"id": 1})
    detail = detail_of_passed_check(topic)
    assert "replace.null.with.default" in detail and "message.key.columns" in detail
    assert "earlier labels" not in detail


def test_after_an_erasure_the_check_says_how_a_person_can_come_back(topic):  # noqa: F811
    topic.follow("format: json")
    topic.send(row(1, 5), 1)
    assert "erased" not in detail_of_passed_check(topic)
    erase_first_customer(topic)
    assert "erased person's old row" in detail_of_passed_check(topic)


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "risks"),
    [("mirror", ["half-written", "become null", "outlive"]), ("append", ["undo corrections", "JSON", "count twice"])],
)
def test_the_check_of_a_folder_says_what_files_cannot_tell(folders, changes, risks):  # noqa: F811
    folders.put(f"{changes}/a.csv", {1: 10})
    with folders.follow(changes, changes, ttl="36500d") as view:
        view.wait()
        [result] = folders.store.check(f"source:{changes}").results
        assert result.state == "passed"
        assert [risk for risk in risks if risk not in result.detail] == []
