"""`apply --project` never changes another project."""

import sys
import warnings
from pathlib import Path

import lineate
import pytest
from program import environment, serving

ENTITIES = "entities: [{name: user, keys: [{name: id, type: int64}]}]"
FILES = {
    "plain.yaml": f"project: production\n{ENTITIES}",
    "capitals.yaml": f"{ENTITIES}\nPROJECT: 'production'",
    "script.py": "import lineate\nproject = 'production'\nuser = lineate.Entity('user', {'id': 'int64'})",
}


@pytest.mark.parametrize("name", FILES)
def test_a_file_of_another_project_is_refused(place, name):
    words = ("apply", place.write(name, FILES[name]), "--python", sys.executable, "--yes")
    variables = environment() | {"PYTHONPATH": str(Path(lineate.__file__).parents[1])}
    refused = place.run(*words, "--project", "staging", env=variables)
    assert refused.code == 2, refused
    assert "project `production`, but --project is `staging`" in refused.stderr
    assert not (place.directory / "store").exists()
    assert place.run(*words, "--project", "production", env=variables).code == 0


def test_python_warns_before_it_changes_another_project(tmp_path):
    with serving(tmp_path) as server, lineate.connect(server.address, project="staging") as store:
        with warnings.catch_warnings():
            warnings.filterwarnings("error", "these definitions change project")
            assert store.apply(f"project: staging\n{ENTITIES}", quiet=True).applied
            with pytest.raises(lineate.DataWarning):
                store.apply(FILES["plain.yaml"], quiet=True, yes=True)
        with pytest.warns(lineate.DataWarning, match="`production`, although the store was opened for `staging`"):
            assert store.apply(FILES["plain.yaml"], quiet=True).applied


def test_a_file_overrides_the_project_of_the_environment(place):
    variables = environment() | {"LINEATE_PROJECT": "staging"}
    assert place.run("apply", "-", stdin=FILES["plain.yaml"], env=variables).code == 0
