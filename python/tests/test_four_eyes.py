"""A gate with approvers needs a second person, whichever route a promotion takes."""

import lineate
import pytest
from test_protected_records import ALIAS, BAD, GOOD, callers, granted

pytestmark = pytest.mark.filterwarnings("ignore::lineate.DataWarning")


def monitor(model, approvers):
    gate = lineate.Gate("people_set@v1", label="bad", expect="auc >= 0.7", approvers=approvers)
    return lineate.Monitor(f"{model}@production", gate=gate)


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    """An operator, a writer and an auditor. Approvers hold even without `protect_records`."""
    for admin, writer in callers(tmp_path_factory.mktemp("four_eyes"), LINEATE_PROTECT_RECORDS="false"):
        validator = granted(admin, "validator", "audit", "credit")
        with validator.store:
            yield admin, writer, validator


def test_a_promotion_needs_the_evaluation_and_the_approval_of_a_second_person(team):
    admin, writer, validator = team
    admin.store.apply(monitor("risk", ["validator", "writer", "group:corp:model-risk"]), quiet=True)
    model = writer.version("risk", GOOD)

    def is_refused(why):
        with pytest.raises(lineate.GateError, match=why):
            writer.store.promote(model, "production")
        for alias in ("production", "Production"):
            assert writer.mlflow(ALIAS, name="risk", alias=alias, version="1") >= 400
        assert writer.stage("risk", "1", "Production") >= 400
        assert writer.http("/promote", form={"name": model.node, "alias": "production"})[0] >= 400
        assert writer.live("risk") is None

    with pytest.warns(lineate.DataWarning, match="self-approved"):
        writer.store.approve(model, alias="production")
    with pytest.warns(lineate.DataWarning, match="not for that alias"):
        validator.store.approve(model)
    is_refused("needs an approval")
    with pytest.raises(lineate.GateError, match="does not overrule"):
        admin.store.promote(model, "production", despite="in a hurry")

    validator.program.refused("approve", "model:risk", "--for", "production", kind="invalid")
    given = validator.program.json("approve", model.node, "--for", "production", "--note", "report 12")
    assert (given["alias"], given["approvers"], given["self_approved"]) == ("production", ["validator"], False)
    is_refused("was not evaluated on .* by an approver")
    validator.store.evaluate(model, "people_set@v1", BAD, label="bad")
    writer.store.evaluate(model, "people_set@v1", GOOD, label="bad")
    is_refused("auc >= 0.7 does not hold")
    validator.store.evaluate(model, "people_set@v1", GOOD, label="bad")
    assert writer.mlflow(ALIAS, name="risk", alias="production", version="1") == 200
    assert writer.live("risk") == "1"

    shown = writer.program.json("show", model.node)["approvals"]
    assert [(one["principal"], one["alias"], one["self_approved"]) for one in shown] == [
        ("writer", "production", True),
        ("validator", None, False),
        ("validator", "production", False),
    ]
    assert writer.program.run("show", model.node).stdout.count("self-approved") == 1
    assert "self-approved" in validator.http(f"/node?name={model.node}")[1]
    assert "writer self-approved" in str(writer.store.document(model, "annex-iv"))


def test_only_an_operator_changes_approvers(team):
    admin, writer, _ = team
    admin.store.apply(monitor("kept", "validator"), quiet=True)
    writer.store.apply(monitor("kept", "validator"), quiet=True)
    for approvers in (["validator", "writer"], None):
        with pytest.raises(lineate.PermissionDeniedError, match="changes the gate"):
            writer.store.apply(monitor("kept", approvers), quiet=True)
    for approvers in ([], "anonymous", "local:ann"):
        with pytest.raises(lineate.InvalidError, match="approver"):
            admin.store.apply(monitor("kept", approvers), quiet=True)
    plan = str(admin.store.apply(monitor("kept", "zq-absent"), quiet=True))
    assert "- gate approver: validator" in plan and "`zq-absent` cannot approve" in plan

    admin.program.json("erase", "agent:zq-absent", "--what", "principal", "--yes")
    assert "- gate approver: (erased)" in str(admin.store.apply(monitor("kept", "validator"), quiet=True))


def test_another_spelling_of_a_model_in_mlflow_does_not_avoid_its_approvers(team):
    admin, writer, _ = team
    admin.store.apply(monitor("two_words", "validator"), quiet=True)
    for name in ("two words", "Two Words"):
        assert writer.mlflow("registered-models/create", name=name) == 200
        assert writer.mlflow("model-versions/create", name=name, source="elsewhere") == 200
        assert writer.mlflow(ALIAS, name=name, alias="production", version="1") >= 400
