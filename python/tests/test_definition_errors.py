"""Errors in definitions name what their author wrote, and their advice works."""

import sys
from pathlib import Path

import lineate
import pytest
from lineate import Service, View
from program import environment

USER = lineate.Entity("user", {"id": "int64"})
CLICKS = View("clicks", USER, {"bought": "bool"}, identity="row")


@pytest.mark.parametrize(
    ("wrong", "expected"),
    [
        (View("V x", USER, {"a": "int64"}), 'View("V x"): `V x` is not a name'),
        (View("v", USER, {"a": "int64", "B": "int64"}), 'View("v", features=...): `B` is not a name'),
        (View("v", USER, {"a": "int64"}, sources={"B": "b"}), 'View("v", sources=...): `B` is not a name'),
        (Service("s", ["v"]), 'Service("s", features=...): `v` names no feature'),
    ],
)
def test_an_error_names_the_object_and_its_argument(shared, wrong, expected):
    with pytest.raises(lineate.InvalidError) as refused:
        shared.plan(CLICKS, wrong)
    assert refused.value.message.startswith(f"definitions in Python: {expected}")
    assert "\n" not in refused.value.message


def test_an_error_in_a_script_names_the_object(place):
    script = place.write("wrong.py", "import lineate\nmodel = lineate.Service('s', ['v'])")
    variables = environment() | {"PYTHONPATH": str(Path(lineate.__file__).parents[1])}
    refused = place.run("apply", script, "--python", sys.executable, env=variables)
    assert 'wrong.py: Service("s", features=...)' in refused.stderr


def test_the_average_of_a_boolean_is_a_share(shared):
    shared.apply(CLICKS, quiet=True)
    yaml = (
        "project: main\nviews: [{name: w, entity: user, events: clicks, aggregates: [{name: x, avg: %s, over: [1d]}]}]"
    )
    shared.plan(yaml % "CAST(bought AS INT)")
    with pytest.raises(lineate.InvalidError, match=r"share of true values.*CAST\(bought AS INT\)"):
        shared.plan(yaml % "bought")
