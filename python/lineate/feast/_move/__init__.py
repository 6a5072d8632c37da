"""The commands `move` and `compare`.

They keep no state of their own. Each range is one atomic load of its differences, so a run after an interruption stores
what is missing. It reads the earlier ranges again, because a report only says what its own run has seen.
"""

from __future__ import annotations

import json
import sys
from argparse import Namespace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from ... import __version__
from ..._names import name
from ..._times import to_us
from ...definitions import View, duration_us
from ...errors import ConflictError, InvalidError, LineateError, NotFoundError
from ...store import Store, connect, open_store
from .. import sources
from ..repository import Conversion, inside, root_of
from ..translation import Selection, types_of
from .answers import AnswerCheck
from .labels import LabelFile
from .origin import Origin
from .report import Report, Subject
from .rows import RowCheck


def run(options: Namespace) -> bool:
    """Runs a command, prints its report, and returns whether everything is equal or accepted."""
    output = options.output.resolve()
    # An earlier report must not be taken for that of a run which fails.
    (output / "report.json").unlink(missing_ok=True)
    report, root, since_us = Report(options.accept), root_of(options.repository), to_us(options.since)
    since = None if since_us is None else datetime.fromtimestamp(0, UTC) + timedelta(microseconds=since_us)
    if since and since > datetime.now(UTC):
        raise InvalidError("`--since` is in the future, so no rows would be compared")
    labels = LabelFile(options.labels) if options.labels else None
    directory = None if ":" in options.store else Path(options.store).resolve()
    if options.command == "compare" and directory and not directory.exists():
        raise NotFoundError(f"there is no store in {options.store}; run `move` first")
    with inside(root):
        origin = _origin()
        project = name(origin.store.project)
        output.mkdir(parents=True, exist_ok=True)
        with open_store(directory, project=project) if directory else connect(options.store, project=project) as store:
            comparison = _Comparison(origin, store, report, since, options.seed, labels)
            if options.command == "move":
                comparison.define(output / "features.yaml")
            comparison.run(copies=options.command == "move")
            facts = {"seed": options.seed, "since": options.since, "accepted": report.accepted, "mode": "event"}
            facts |= {"feast": origin.version, "lineate": __version__}
            facts["run"] = comparison.record(f"feast_{options.command}", facts)
    (output / "report.json").write_text(json.dumps(facts | report.document(), indent=2) + "\n")
    _print(report, options)
    return not report.unaccepted()


def _origin() -> Origin:
    try:
        return Origin()
    except LineateError:
        raise
    except Exception as error:
        raise InvalidError(f"Feast cannot read its registry: {type(error).__name__}: {error}") from error


class _Comparison:
    def __init__(
        self, origin: Origin, store: Store, report: Report, since: datetime | None, seed: int, labels: LabelFile | None
    ) -> None:
        self._origin, self._store, self._report, self._since, self._seed = origin, store, report, since, seed
        self._conversion = Conversion(origin.contents, origin.schema, store)
        self._rows: dict[str, RowCheck] = {}
        self._answers = AnswerCheck(origin, store, self._conversion, self._rows, seed, labels)
        selections = [*self._conversion.of_views.values(), *self._conversion.of_services.values()]
        with_keys = [one for one in selections if any(keys for _, keys in one.reads)]
        if labels and with_keys and not any(map(labels.fits, with_keys)):
            raise InvalidError("the labels have the join keys of no view or service; name their columns as in Feast")

    def define(self, path: Path) -> None:
        repository = self._conversion.repository(self._origin.store.project)
        path.write_text(repository.yaml(), encoding="utf-8")
        try:
            if repository.definitions:
                self._store.apply(path, quiet=True)
        except ConflictError as error:
            command = f"lineate apply {path}" + (" --upgrade" if error._code == "needs_upgrade" else "")
            raise ConflictError(f"{error}; confirm it with `{command}`, and run `move` again") from error

    def run(self, *, copies: bool) -> None:
        conversion = self._conversion
        for view, selection in conversion.of_views.items():
            subject = self._report.subject("view" if view in conversion.tables else "on-demand view", view)
            if view in conversion.tables:
                with subject.checks["rows"].attempt():
                    self._check_rows(subject, copies)
            self._check_service(selection, subject)
        for service, selection in conversion.of_services.items():
            self._check_service(selection, self._report.subject("service", service))
        for kind, left_out, advice in conversion.left_out:
            self._report.subject(kind, left_out).checks["definition"].add("left-out", advice)

    def record(self, job: str, facts: dict[str, object]) -> str | None:
        """Records the counts as a run, and returns its node. The loads are not its outputs, because it can fail."""
        try:
            recorded = self._store.run(job, parameters=facts)
            recorded.metrics(self._report.totals())
            recorded.finish("failed" if self._report.unaccepted() else "completed")
        except LineateError as error:
            print(f"warning: the comparison is not recorded in the store: {error}", file=sys.stderr)
            return None
        return recorded.node

    def _check_rows(self, subject: Subject, copies: bool) -> None:
        table, feature_view = self._conversion.tables[subject.name], self._conversion.feature_views[subject.name]
        rows = self._rows[subject.name] = RowCheck(self._store, table, subject, self._seed)
        wanted, found = _shape(table.view), _shape(self._store.view(table.view.name))
        for one in sorted(wanted.keys() | found.keys()):
            if wanted.get(one) != found.get(one):
                detail = f"{one} is {wanted.get(one, 'missing')} in Feast, and {found.get(one, 'missing')} in the store"
                subject.checks["definition"].add("different", detail)
        print(f"{subject.name}: reading {feature_view.batch_source.name}", file=sys.stderr)
        for part in self._origin.ranges(feature_view, self._since):
            progress = f"{subject.name}: range {part.position}, {part.rows.num_rows:,} rows"
            if copies:
                load = f"{feature_view.batch_source.name} {part}"
                stored = sources.copy_range(
                    self._store, table.view, part.rows, name=load, start=part.start, end=part.end
                )
                subject.facts["stored_rows"] += stored
                progress += f", {stored:,} stored"
            print(progress, file=sys.stderr)
            rows.check(part)
        if self._since and not rows.sample:
            rows.sample_before(self._since)

    def _check_service(self, selection: Selection, subject: Subject) -> None:
        with subject.checks["definition"].attempt():
            # Only the rows of the newest versions are compared in full.
            newest = {view.rpartition("/")[2] for view in self._store.views()}
            read = {one.view for one in self._store._describe("service", selection.service.name).service.features}
            for view in sorted(filter(None, read - newest)):
                subject.checks["definition"].add("different", f"its service reads the earlier version {view}")
            self._answers.check(selection, subject)


def _shape(view: View) -> dict[str, str]:
    """The parts of a definition that decide its answers."""
    found = {f"`{column}`": data_type for column, data_type in types_of(view).items()}
    ttl = str(timedelta(microseconds=duration_us(view.ttl))) if view.ttl else "none"
    return found | {"the TTL": ttl, "the event time": view.event_time, "the created time": view.created_time or "none"}


def _print(report: Report, options: Namespace) -> None:
    totals = report.totals()
    print("\n".join(report.lines()))
    if options.command == "move":
        print(f"stored {totals['stored_rows']:,} rows")
    rows = f"only rows since {options.since} were checked" if options.since else "rows were checked in full"
    print(f"{rows}, and joins and lookups by sample" if not totals["rows_failed"] else "some rows were not checked")
    if refused := totals["labels_that_feast_refuses"]:
        print(f"{refused:,} labels were skipped: Feast drops them, or its on-demand view fails where Lineate has null")
    if changed := totals["changed_by_default_mode"]:
        print(f'train with mode="event": the default changes {changed:,} of {totals["values_in_mode_event"]:,} values')
    has_differences = any(tally.details for one in report.subjects for tally in one.checks.values())
    verdict = "not equal" if report.unaccepted() else "equal or accepted" if has_differences else "equal"
    print(f"{verdict}: see {options.output / 'report.json'}")
