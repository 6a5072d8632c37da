"""A history in which a bad load never came, and its last replacement came in its place.

All other writes and withdrawals keep their times. Refreshes are computed again, and copies of bad rows are left out.
"""

from copy import deepcopy
from dataclasses import replace
from math import inf

from . import answers
from .answers import Point
from .definitions import INPUTS, LISTED, WRITTEN
from .model import Model, Prediction, Row, Service, View, Write


class SecondHistory:
    """It works on copies, so the model stays as it is."""

    def __init__(self, model: Model, bad: Write, repairs: tuple[Write, ...] = ()) -> None:
        self.model, self.bad = model, bad
        self.repairs = [SecondHistory(model, repair).chain for repair in repairs]
        self.writes = sorted(model.writes + model.withdrawn, key=lambda write: write.commit)
        self.chain = [bad]
        for write in self.writes:
            if write.commit == self.chain[-1].withdrawn:
                self.chain.append(write)
        last = self.chain[-1]
        self.replacement = last if last is not bad and last.withdrawn == inf else None
        self._services: dict[Service, Service] = {}

    def features(self, prediction: Prediction) -> dict:
        """What the lookup of a prediction would have returned."""
        if prediction.service not in self._services:
            self._services[prediction.service] = self._rewritten(prediction.service)
        service, point = self._services[prediction.service], Point(prediction.as_of, "served")
        return answers.nulled(answers.features(service, prediction.entity, point))

    def doubt(self, prediction: Prediction, column: str) -> str | None:
        """Why the server may be unable to recompute a feature. Without such a cause, it must know the value."""
        bad, views = self.bad, _views_behind(prediction.service, column)
        if prediction.as_of < bad.commit or bad.view not in views:
            return None
        since = [one for one in self.writes if one.view in views and bad.commit < one.commit <= prediction.as_of]
        causes = {
            "an altered value": column in prediction.altered,
            "an erasure": prediction.precedes_erasure or any(bad.commit < time for *_, time in self.model.erasures),
            "a refresh": any(one.kind == "refresh" for one in since),
            "a copy": any(one.kind in ("fill", "release") and one.view == bad.view for one in since),
            "another version": self.skips_version(prediction),
        }
        return next((cause for cause, applies in causes.items() if applies), None)

    def skips_version(self, prediction: Prediction) -> bool:
        """Whether it has read a version that got only some of the load and its replacements."""
        return len({self._has_received(prediction.service.views[self.bad.view], one) for one in self.chain}) > 1

    def may_be_incomplete(self) -> bool:
        """Whether the second history can have rows or predictions that the store lacks."""
        bad = self.bad
        is_remainder = bad.files and any(one.withdrawn == bad.commit for one in self.writes)
        is_released = bad.commit < self.model.left_held_at[bad.view] or any(
            (one.kind, one.view) == ("release", bad.view) and bad.commit < one.commit for one in self.writes
        )
        has_other_versions = len({frozenset(one.histories) for one in self.chain}) > 1
        return bool(self.model.erasures or is_remainder or is_released or has_other_versions)

    def _rewritten(self, original: Service) -> Service:
        service = deepcopy(original)
        view = service.views[self.bad.view]
        commits, instead = {write.commit for write in self.chain}, self._rows_instead(view)
        if self.replacement and not self._has_received(view, self.bad):
            # This version had no load whose place the replacement could take.
            commits.remove(self.replacement.commit)
        if self._has_received(view, self.bad):
            commits |= {write.commit for chain in self.repairs for write in chain}
            instead = self._with_repairs(view, instead)

        def is_bad(row: Row) -> bool:
            if row.original:
                return is_bad(row.original)
            return row.commit in commits and not self._stays(row)

        view.history.rows = [row for row in view.history.rows if row.commit not in commits and not is_bad(row)]
        view.history.rows += instead
        for name in INPUTS:
            for refresh in service.views[name].history.rows:
                point = Point(refresh.time, snapshot=refresh.commit - 1)
                old, new = (
                    answers.query(one.views[name], point, self.model.profile_table) for one in (original, service)
                )
                # After an erasure, the remaining rows need not reproduce the stored result.
                refresh.result = refresh.result if new == old else new
        return service

    def _rows_instead(self, view: View) -> list[Row]:
        """The rows that a version would have got at the commit of the bad load."""
        commit, replacement = self.bad.commit, self.replacement
        if not replacement or not self._has_received(view, self.bad):
            return []
        if replacement.files:
            # These are the original rows, so the result does not depend on how the server copies them.
            end = min((row.withdrawn for row in replacement.rows()), default=inf)
            rows = [row for row in view.history.rows if row.commit == commit and self._stays(row)]
            return [replace(row, withdrawn=end) for row in rows]
        for history in (view.history, self._present(view).history, replacement.histories[0]):
            if rows := [row for row in history.rows if row.commit == replacement.commit]:
                return [view.stored(row, commit, row.ordinal) for row in rows]
        return []

    def _with_repairs(self, view: View, kept: list[Row]) -> list[Row]:
        """One load with the rows that stayed and those of the repaired files, in the order of their commits."""
        parts = {self.chain[-1].commit: kept}
        for *_, last in self.repairs:
            if last.withdrawn == inf:
                histories = (view.history, self._present(view).history)
                then, now = ([row for row in one.rows if row.commit == last.commit] for one in histories)
                parts[last.commit] = [view.stored(row, self.bad.commit, row.ordinal) for row in then or now]
        numbered = enumerate(sorted(parts))
        return [replace(row, ordinal=row.ordinal + (part << 40)) for part, commit in numbered for row in parts[commit]]

    def _stays(self, row: Row) -> bool:
        """Whether a row of the chain is in the replacement, or in a file that was not withdrawn."""
        last = self.replacement
        return bool(last) and (row.message[0] in last.files.values() if last.files else row.commit == last.commit)

    def _has_received(self, view: View, write: Write) -> bool:
        return self._present(view).history in write.histories

    def _present(self, view: View) -> View:
        """The same version in the model. A prediction from before an erasure has a copy, without later writes."""
        return next(one for one in self.model.versions[view.name] if one.reference == view.reference)


def _views_behind(service: Service, column: str) -> set[str]:
    if (name := column.partition("__")[0]) in service.views:
        return {view.name for view in service.views[name].sources()}
    return set(WRITTEN) if column.startswith(("risk", *LISTED)) else {"pay"}
