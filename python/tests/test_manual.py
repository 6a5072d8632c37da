"""The manual shows what the program does."""

import difflib

import manual
import pytest


@pytest.fixture(scope="module")
def reader(tmp_path_factory):
    return manual.Reader(tmp_path_factory.mktemp("manual"))


@pytest.mark.parametrize("page", manual.pages(), ids=lambda page: page.stem)
def test_examples_print_what_their_page_shows(reader, page):
    shown, printed = page.read_text().splitlines(), reader.follow(page).splitlines()
    difference = "\n".join(difflib.unified_diff(shown, printed, "shown", "printed", lineterm=""))
    assert not difference, f"{difference}\nif that is right, run `python python/tests/manual.py {page}`"


@pytest.mark.parametrize(
    ("shown", "printed", "agrees"),
    [
        ("at 2027-01-02T03:04:05.6Z  0123456789ab in 3 ms", "at 2031-11-12T13:14:15Z 123456789012 in 1.2 s", True),
        ("at 2024-01-02T00:00:00Z", "at 2024-01-03T00:00:00Z", False),
        ("amount 0.12345678", "amount 0.12345679", False),
        ("4 rows", "5 rows", False),
        ("a\n...\nd ... f", "a\nb\nc\nd e f", True),
        ("a\n...\nd", "a\nd\ne", False),
        ("", "warning", False),
    ],
)
def test_only_what_differs_between_runs_is_masked(shown, printed, agrees):
    assert manual.agrees(shown, printed) == agrees


def test_wrong_output_is_corrected_and_a_failing_command_is_noticed(reader, tmp_path):
    text = '<!-- tested -->\n```csv title="a"\n1\n```\n```console\n$ cat \\\n a\n{}```\n```python\nprint(2)\n```\n{}'
    (tmp_path / "wrong.md").write_text(text.format("7\n", ""))
    assert reader.follow(tmp_path / "wrong.md") == text.format("1\n", "\n```text\n2\n```\n")
    (tmp_path / "failing.md").write_text("<!-- tested -->\n```console\n$ false\n```\n")
    with pytest.raises(AssertionError, match="ended with 1"):
        reader.follow(tmp_path / "failing.md")
