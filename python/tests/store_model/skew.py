"""A monitor's skew is the share of a model's predictions for which its training set would have another value today.

A difference that comes from withdrawn, rewritten or erased rows, or from a later replacement, is counted apart. The
logs are so short that all rows are sampled.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from random import Random

import pytest
from lineate._times import from_us

from . import answers, origins
from .comparisons import Difference, expect
from .definitions import DAY_US
from .model import Model, Prediction, TrainingSet
from .operations import operation
from .session import Session

APART = re.compile(r"(\d+) with (\w+) rows are counted apart")


@operation(0, "found skew", "spared a feature")
class MeasureSkew:
    """Runs a monitor of a model that comparisons have served."""

    version: str
    max_skew: float | None

    @classmethod
    def draw(cls, session: Session, random: Random) -> "MeasureSkew | None":
        served = _served_models(session.model)
        if session.is_earlier_release or not served:
            return None
        intact = [version for version in served if not _logged(session.model, version)[-1].precedes_erasure]
        skewed = [version for version in intact if _differing(session.model, version, served[version])]
        return cls(random.choice(skewed or list(served)), random.choice([None, 0, 0.5]))

    def run(self, session: Session) -> Iterator[str]:
        model = session.model
        if not (stored := _served_models(model).get(self.version)):
            return
        logged = _logged(model, self.version)
        differing = _differing(model, self.version, stored)
        findings = self._findings(session)
        expect("skew", f"the features of {self.version} that differ", sorted(findings), sorted(differing))
        if len(differing) < len(origins.served(logged[0])):
            yield "spared a feature"

        withdrawn = {write.commit for write in model.withdrawn}
        rewritten = {one.commit for write in model.writes + model.withdrawn for one in write.rewritten}
        used = {one: origins.by_rule(model, one) for one in logged}
        last_repair = _last_possible_repair(model, stored)
        for column, predictions in differing.items():
            finding = findings[column]
            where = f"{self.version}, {column}: {finding.detail}"
            # The server may not know which rows an erasure took, or which ones a computed load has read.
            least = sum(not one.precedes_erasure and bool(used[one][column].own & withdrawn) for one in predictions)
            hidden = withdrawn | rewritten
            most = sum(one.precedes_erasure or bool(used[one][column].possible & hidden) for one in predictions)
            by_fate = {fate: int(count) for count, fate in APART.findall(finding.detail)}
            apart, replaced = sum(by_fate.values()), by_fate.get("replaced", 0)
            if not least <= apart - replaced <= most:
                raise Difference("skew", where, apart - replaced, f"{least} to {most} counted apart")
            if replaced > (before_repair := sum(one.as_of <= last_repair for one in predictions)):
                raise Difference("skew", where, replaced, f"at most {before_repair} with replaced rows")
            share = (len(predictions) - apart) / (len(logged) - apart) if apart < len(logged) else None
            expect("skew", where, finding.value, pytest.approx(share))
            is_too_high = None not in (share, self.max_skew) and share > self.max_skew
            expect("skew", f"whether it fails for {where}", finding.state == "failed", is_too_high)
            if apart:
                yield "counted apart"
            if share:
                is_shown = any(one.id in finding.detail for one in predictions)
                expect("skew", f"whether it names a prediction that differs in {where}", is_shown, True)
                yield "found skew"

    def _findings(self, session: Session) -> dict:
        """The monitor and its alias are removed again, since the service of a live model cannot be retired."""
        store = session.store
        alias = self.version.removeprefix("bank/").replace("@v1", "@watched")
        monitor = {"model": alias} | ({} if self.max_skew is None else {"max_skew": self.max_skew})
        path = session.directory / "monitor.yaml"
        path.write_text(json.dumps({"project": "bank", "monitors": [monitor]}))
        store.promote(self.version, "watched")
        store.apply(path, yes=True, quiet=True)
        (result,) = store.check(f"model:{alias}", at=from_us(session.now() + DAY_US)).results
        store.remove(f"monitor:{alias}", yes=True)
        store.remove(f"model:{alias}", yes=True)
        return {finding.column: finding for finding in result.findings if finding.statistic == "skew"}


def _logged(model: Model, version: str) -> list[Prediction]:
    return [one for one in model.predictions if one.model == version and not one.is_erased]


def _last_possible_repair(model: Model, stored: TrainingSet) -> int:
    """The last commit that can have replaced a withdrawn or rewritten write in a view behind a training set, or 0."""
    views = {view.name for view in stored.service.sources()}
    writes = [write for write in model.writes + model.withdrawn if write.view in views]
    withdrawn = [write for write in writes if write in model.withdrawn]
    repaired = {write.view for write in writes if write in withdrawn or write.rewritten}
    commits = [write.commit for write in writes if write.view in repaired]
    return max(commits + [int(write.withdrawn) for write in withdrawn], default=0)


def _served_models(model: Model) -> dict[str, TrainingSet]:
    """The versions that have predictions and can still get an alias, each with its training set."""
    live = [stored for stored in model.training_sets if stored.service.reference in model.services]
    versions = {node.removeprefix("model:"): stored for stored in live for node in stored.models}
    return {version: stored for version, stored in versions.items() if _logged(model, version)}


def _differing(model: Model, version: str, stored: TrainingSet) -> dict[str, list[Prediction]]:
    """For each feature, the predictions that have another value than a label at their time gets today."""
    differing = defaultdict(list)
    for prediction in _logged(model, version):
        trained = answers.added(stored.service, prediction.entity, answers.Point(prediction.as_of, stored.mode), None)
        for column, value in origins.served(prediction).items():
            if value != trained[column]:
                differing[column].append(prediction)
    return differing
