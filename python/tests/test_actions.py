"""This package can show every action that a message can advise, and names only what it has."""

import ast
import inspect
import re
from typing import Any

import lineate
import pytest
from lineate import _actions, _wire
from program import ROOT

TABLE = (ROOT / "crates/types/src/message/action.rs").read_text(encoding="utf-8").partition("\nactions! {\n")[2]
ACTIONS = {
    name: parameters.replace(",", " ").split()
    for name, parameters in re.findall(r"^ +(\w+)\(([\w, ]*)\) =>", TABLE.partition("\n}\n")[0], re.MULTILINE)
}
"""The parameters of each action."""
NAMESPACES = {"store": lineate.Store, "lineate": lineate, "FileOptions": lineate.FileOptions}
CALLABLES = [
    lineate.infer,
    lineate.TrainingSet.leaks,
    *(method for name, method in inspect.getmembers(lineate.Store, inspect.isfunction) if not name.startswith("_")),
]
PARAMETERS = {name for function in CALLABLES for name in inspect.signature(function).parameters}
"""What an action can name without its method."""


def resolved(node: ast.expr) -> Any:
    """What a name such as `store.fill` stands for. Raises if this package lacks it."""
    if isinstance(node, ast.Name):
        return NAMESPACES[node.id]
    assert isinstance(node, ast.Attribute)
    # The only call whose result is used further is `store.dataset(...)`.
    owner = lineate.TrainingSet if isinstance(node.value, ast.Call) else resolved(node.value)
    return getattr(owner, "__dataclass_fields__", {}).get(node.attr) or getattr(owner, node.attr)


@pytest.mark.parametrize("name", ACTIONS)
def test_an_action_is_shown_with_names_that_this_package_has(name: str) -> None:
    shown = _actions.in_python(name, dict.fromkeys(ACTIONS[name], "1"), "`YAML`")
    assert shown is not None, f"add `{name}` to python/lineate/_actions.py"
    if shown.startswith("`YAML` (in Python, "):
        return

    code = shown.strip("`")
    if (parameter := code.partition("=")[0]).isidentifier():
        assert parameter in PARAMETERS
        code = code.partition("=")[2] or "None"
    for node in ast.walk(ast.parse(code, mode="eval")):
        if isinstance(node, ast.Attribute):
            resolved(node)
        elif isinstance(node, ast.Call):
            parameters = inspect.signature(resolved(node.func)).parameters
            assert {keyword.arg for keyword in node.keywords} <= set(parameters)


def test_this_package_has_no_action_that_servers_lack() -> None:
    assert set(_actions._CALLS) <= set(ACTIONS)


def test_only_the_listed_actions_of_a_text_are_replaced() -> None:
    text = "say `--null-text 'a\"b'` or `--later`, or add `offset: 1h`; `--again` is a value"
    actions = [
        _wire.Action(name="null_text", arguments={"text": 'a"b'}, text="`--null-text 'a\"b'`"),
        _wire.Action(name="of_a_later_release", text="`--later`"),
        *[_wire.Action(name="define", arguments={"field": "offset", "value": "1h"}, text="`offset: 1h`")] * 2,
    ]
    assert _actions.with_actions(text, actions) == (
        'say `files=FileOptions(nulls=["a\\"b"])` or `--later`, or add `offset: 1h` (in Python, `offset="1h"`); '
        "`--again` is a value"
    )


def test_a_withdrawal_shows_the_steps_for_a_computed_load_as_calls() -> None:
    withdraw = _wire.Action(name="withdraw", arguments={"node": "load:l2"}, text="`lineate withdraw load:l2`")
    fill = _wire.Action(name="fill_from", arguments={"view": "b", "source": "a"}, text="`lineate fill b --from a`")
    report = _wire.WithdrawalReport(title="load:l1")
    report.computed.add(
        load="load:l2", command="lineate withdraw load:l2 && lineate fill b --from a", actions=[withdraw, fill]
    )
    assert str(lineate.Withdrawal.of(report)).splitlines()[1:] == [
        '  computed loads, which stay: load:l2 (`store.withdraw("load:l2")`, then `store.fill("b", from_view="a")`)'
    ]
