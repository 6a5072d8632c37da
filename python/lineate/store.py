"""A store: everything that can be done with one."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import functools
import itertools
import logging
import os
import sys
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any, Protocol

import pyarrow as pa

from . import (
    _active_runs,
    _erasures,
    _large_lookup,
    _queries,
    _wire,
    checks,
    documents,
    evaluations,
    explanations,
    flight,
    lineage,
    runs,
    statistics,
)
from ._client import Client, warn
from ._connection import DEFAULT_ADDRESS, Access, Retry
from ._described import view_of
from ._edited import EditCheck, definitions_file
from ._frames import advising
from ._local import local_path
from ._needs import bytes_labels, converted_labels, explained
from ._one_row import OneRowReader
from ._paths import paths_of, sources_of
from ._program import Server
from ._progress import Progress
from ._push import Push, Pushed
from ._rows import Data, RowsLike, labels_source, rereadable, source, stored_rows
from ._served import is_model, looked_up, served_after, split_schema
from ._settings import settings_of
from ._times import TimeLike, to_us
from ._upload import Source, Uploaded, file_source
from ._warnings import advice_of
from ._yaml import read_yaml
from .batch import FeatureBatch
from .consoles import ConsoleLink, _Console
from .definitions import Aggregates, Definition, Duration, Service, View, _with_views, duration_s, duration_us
from .errors import (
    ConflictError,
    InvalidError,
    MissingColumnError,
    MissingKeyError,
    NotFoundError,
    ResourceExhaustedError,
    UnavailableError,
    WrongTypeError,
    check_texts,
    unexpected,
)
from .features import Features, column_names, read_schema, typed_columns
from .features import request as features_request
from .files import FileOptions
from .files import _message as _file_options
from .loads import IngestPlan, Load, _load_of, _log_readers, _plan_of, _send_files, _unmatched
from .models import Model
from .plan import Plan, is_confirmed
from .predictions import PredictionLog
from .previews import Preview, _add_labels, _needs_of
from .refreshes import Refresh
from .report import VerifyReport
from .rows import Rows
from .runs import Files, Run
from .sources import ReplayedSource, RetriedMessages, SourceStatus, _replay, _status_of, _wait
from .targets import Target
from .targets import _messages as _target_messages
from .training_set import TrainingSet, TrainingSetFacts
from .withdrawals import Withdrawal, _confirm, confirm_replacement, withdraw

PROJECT = "main"
"""The project of definitions that name none."""
_ALL_LOADS = "all"
_LONGEST_STALENESS_US = 2**64 - 1
"""The most that a request can state. `timedelta.max` is longer."""


class Recorded(Protocol):
    """A training set, a model or a run."""

    @property
    def node(self) -> str:
        """Its node in the lineage graph."""


Thing = str | View | Aggregates | Service | Recorded
"""A node of the lineage graph, such as `model:churn@v1`, or the object for it."""

_opened: weakref.WeakValueDictionary[int, Store] = weakref.WeakValueDictionary()
"""The stores of this process, numbered in the order in which they were opened, for `run`."""
_numbers = itertools.count()


class Store:
    """A store, over a server. `lineate.open` and `lineate.connect` make one. Safe to use from several threads."""

    def __init__(self, client: Client, server: Server | None = None) -> None:
        self._client = client
        self._server = server
        self._is_open = True
        self._edits = EditCheck(client)
        self._console = _Console()
        self._schemas: dict[str, tuple[int, pa.Schema, OneRowReader, str | None, str]] = {}
        self._typed: set[tuple[str, str]] = set()
        self._prediction_logs: weakref.WeakSet[PredictionLog] = weakref.WeakSet()
        _opened[next(_numbers)] = self

    @property
    def address(self) -> str:
        """Where the server listens, `HOST:PORT` or `unix:PATH`."""
        return ",".join(self._client.connection.addresses)

    def close(self) -> None:
        """Closes the connection, and stops the server if this process started it."""
        self._is_open = False
        for log in list(self._prediction_logs):
            log.close()
        self._console.close()
        self._client.connection.close()
        if self._server:
            self._server.stop()

    def ui(self, *, port: int | None = None) -> ConsoleLink:
        """Opens the console, and returns its link. A notebook shows the link as the result; elsewhere it is printed.

        A store of `lineate.open` stays private: the port is on 127.0.0.1, has only the console, and closes with the
        store. Every request needs the secret in the link, so treat the link as a password. `port` chooses the port, for
        a tunnel from another machine. For a server with a port, this returns the address of its own console.
        """
        connection = self._client.connection
        address = self._server.address_now() if self._server else connection.addresses[0]
        link = self._console.link(address, port, has_tls=bool(connection._access.tls_ca))
        if "ipykernel" not in sys.modules:
            print(f"the console is at {link}")
        return link

    def __enter__(self) -> Store:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    # Definitions.

    def plan(
        self, *definitions: Definition | str | os.PathLike[str], upgrade: bool = False, empty: bool = False
    ) -> Plan:
        """What definitions would change. Takes the same as `apply`."""
        return Plan.of(self._planned(self._definition_files(definitions), upgrade, empty))

    def _planned(self, files: list[Any], upgrade: bool, empty: bool) -> Any:
        request = _wire.ApplyRequest(files=files, plan_only=True, upgrade=bool(upgrade), empty=bool(empty))
        # The plan of an upgrade reads the times of all rows, which can take longer than a single request may.
        return self._client.connection.follow_again("Catalog.PlanWithProgress", request, None)

    def apply(
        self,
        *definitions: Definition | str | os.PathLike[str],
        yes: bool = False,
        quiet: bool = False,
        upgrade: bool = False,
        empty: bool = False,
        on_progress: Progress | None = None,
    ) -> Plan:
        """Applies definitions as one change, after printing what they change.

        Each is an `Entity`, `View`, `Aggregates`, `Service`, `Check` or `Monitor`, the path of a YAML file, or YAML. If
        callers of a service would get other answers, rows would be removed, or a source would start anew, this asks on
        the terminal or in the notebook; `yes` confirms it before. `quiet` prints only a plan that has to be confirmed.

        A new version that cannot share the rows of its view gets a copy of them before it answers or takes writes,
        unless `empty` is set. The call waits for that, and for the events of new aggregates by another entity.

        The views that a `Service` holds as objects are applied with it, unless YAML is among the definitions.

        YAML changes the project that it names. If the store was opened for another one, a `DataWarning` comes first.

        A definition that a later release corrects gets a new version. If that copies rows or can change a lookup, the
        call is refused without `upgrade`, which `yes` does not imply. With `quiet`, the plan's warnings are logged,
        and so is what follows for monitors and checks, such as that a gate is removed.

        Raises:
            ConflictError: It was not confirmed, or needs `upgrade`.
            InvalidError: A definition is wrong.
        """
        files = self._definition_files(definitions)
        planned = self._planned(files, upgrade, empty)
        plan = Plan.of(planned)
        self._warn_of_other_project(plan)
        printed = []
        if not quiet or (plan.confirmations and not yes):
            print(plan)
            printed = plan._of_watches() if plan._has_changes() else []
        else:
            for warning in plan._warnings_by_cause():
                logging.getLogger("lineate").warning("%s", warning)
        request = _wire.ApplyRequest(files=files, upgrade=bool(upgrade), empty=bool(empty))
        # No question is asked about a plan that the server refuses anyway.
        if plan.confirmations and (upgrade or not plan.upgrades) and (yes or is_confirmed("Apply this?")):
            request.confirmed_version = plan.catalog_version
        # Without a confirmation the server refuses, and says why.
        applied = self._client.change("Catalog.ApplyWithProgress", request, on_progress=on_progress)
        self._edits.forget()
        if applied.repeated:
            applied.changes.extend(planned.changes)
        done = Plan.of(applied)
        # Some are only known now, because queries are tried once their tables exist.
        for consequence in done._of_watches():
            if consequence not in printed:
                logging.getLogger("lineate").warning("%s", consequence)
        return done if quiet else done._as_printed()

    def preview(
        self,
        labels: Data,
        *definitions: Definition | str | os.PathLike[str],
        service: str | Service | None = None,
        time: str | None = None,
        mode: str | None = None,
        targets: Mapping[str, Target] | None = None,
        complete_until: TimeLike | None = None,
        files: FileOptions | None = None,
        wait: bool = True,
        on_progress: Progress | None = None,
    ) -> Preview:
        """The rows that `training_set` would return after `apply`. It changes nothing, and needs only the role `read`.

        The definitions are as for `apply`, and all else as for `training_set`. It computes their service. `service`
        chooses among several, or names one of the store. Without any, it computes all features of their `Aggregates`.
        Labels and definitions can have 64 MiB together. What their plan would warn of comes as a `DataWarning`.

        Raises:
            InvalidError: A definition is wrong, or needs rows that the store lacks, as a new `View` does.
        """
        check_texts(time=time, mode=mode)
        if isinstance(labels, Definition):
            raise unexpected(labels, "the labels first, as in `store.preview(labels, service)`")
        name = "" if service is None else _name(service)
        has_yaml = not all(isinstance(one, Definition) for one in definitions)
        if not has_yaml and not any(isinstance(one, Service) and one.name == name for one in definitions):
            self._edits.warn_if_edited(service)
        try:
            defined = self._definition_files(definitions)
        except NotFoundError as error:
            error._add("if that is the name of a service, pass it as `service=`")
            raise
        request = _wire.PreviewRequest(
            definitions=defined,
            # Definitions name their project.
            service=name if definitions else self._client.reference(name),
            time_column=time or "",
            mode=mode or "",
            file_options=_file_options(files),
            targets=_target_messages(targets),
            complete_until_us=to_us(complete_until),
            no_wait=not wait,
        )
        sources = _label_sources(labels, lambda: _needs_of(self._client, request), time, on_progress)
        with advising(labels):
            _add_labels(request, sources)
            preview = Preview(self._client, request, on_progress)
        if (rows := _queries.view_rows_of(labels)) is not None:
            # A training set that only gives the labels is no training data of the run.
            _active_runs.record_rows(rows._client, rows._inputs())
        return preview

    def _definition_files(self, definitions: Sequence[Definition | str | os.PathLike[str]]) -> list[Any]:
        objects = [one for one in definitions if isinstance(one, Definition)]
        files = [_definition_file(one) for one in definitions if not isinstance(one, Definition)]
        if objects:
            project = self._client.project or self._default_project()
            # The files may define the views of these services, and nothing can be defined twice.
            files.append(definitions_file(objects if files else _with_views(objects), project))
        return files

    def _warn_of_other_project(self, plan: Plan) -> None:
        wanted = self._client.project
        if not wanted or not plan._has_changes():
            return
        named = plan.project or wanted
        if named.lower() != wanted.lower():
            text = (
                f"these definitions change project `{named}`, although the store was opened for `{wanted}`; "
                f"change `project` in the file, or open the store for `{named}`"
            )
            warn((), [text])

    def _default_project(self) -> str:
        listing = self._client.connection.read("Catalog.List", _wire.ListCatalogRequest())
        return listing.default_project or PROJECT

    # `Any` stands for `Aggregates`, so that callers who know their views need no cast.
    def view(self, name: str) -> View | Any:
        """The definition of a view, such as `weather` or `weather@v1`: a `View`, or `Aggregates`."""
        return view_of(self._describe("view", name))

    def views(self) -> list[str]:
        """The names of all views, with their versions."""
        return [_versioned(one.view) for one in self._definitions() if one.HasField("view")]

    def services(self) -> list[str]:
        """The names of all services, with their versions."""
        return [_versioned(one.service) for one in self._definitions() if one.HasField("service")]

    def datasets(self) -> list[str]:
        """The names of all training sets, with their newest versions. `dataset` returns one."""
        request = _wire.ListDatasetsRequest(project=self._client.project or "")
        return [_versioned(one) for one in self._client.connection.read("Datasets.List", request).datasets]

    def models(self) -> list[Model]:
        """The newest version of each model."""
        request = _wire.ListModelsRequest(project=self._client.project or "")
        return [Model.of(one)._in(self._client) for one in self._client.connection.read("Models.List", request).models]

    def model(self, name: str) -> Model:
        """A version of a model, such as `churn@production`, `churn@v2`, or `churn` for the newest one."""
        check_texts(name=name)
        request = _wire.ShowModelRequest(model=self._client.reference(name.removeprefix("model:")))
        return Model.of(self._client.connection.read("Models.Show", request))._in(self._client)

    def _definitions(self) -> Any:
        request = _wire.ListCatalogRequest(project=self._client.project or "")
        return self._client.connection.read("Catalog.List", request).definitions

    def _describe(self, kind: str, name: str) -> Any:
        request = _wire.DescribeRequest(node=f"{kind}:{self._client.reference(name)}")
        return self._client.connection.read("Catalog.Describe", request)

    # Rows in.

    def ingest(
        self,
        view: str | View,
        data: Data,
        *,
        columns: Mapping[str, str] | None = None,
        strict: bool = False,
        again: bool = False,
        once: str | None = None,
        past: str | None = None,
        counts_from: str | None = None,
        replace: str | Load | None = None,
        reason: str = "",
        yes: bool = False,
        name: str | None = None,
        files: FileOptions | None = None,
        on_progress: Progress | None = None,
    ) -> Load:
        """Loads rows into a view as one atomic change, and returns the load, which is also their number.

        `data` is a table of pandas, Polars, PyArrow, DuckDB or another library that exports Arrow; an iterator or a
        list of such tables; one dictionary or a list of them; or paths of Parquet, CSV, JSON or Arrow files, of
        directories, or patterns such as `2024/**/*.csv`.
        `files` says how they are read, if their content and the view do not. Data that the view has
        already is skipped, unless `again` is set. Columns that are not in the view are left out, or refused if `strict`
        is set. `columns` says which column of the data a column of the view is in, and `name` what the lineage calls
        data without a file. `replace` names a load that is withdrawn in the same step, as by `withdraw`.

        `replace="all"` withdraws all loads of the view, so that it has exactly these rows, and a cell of a notebook can
        be run again. If the view is empty, or its only load has the same rows in the same order, nothing is withdrawn.
        Otherwise it asks first, unless `yes` is set. It refuses data without rows, logs of predictions, and views with
        a source or refreshes. Pushed rows are withdrawn, too.

        A path can be a URL (`s3://`, `gs://`, `az://`), which is read with the credentials in the environment of this
        process, or a Delta table, whose current version is read. `data` can also be the result of `sql`. The trace of
        the load then goes on into the views that the query reads.

        `once` names the load, for a job that can be retried: if the view has a load of this name, nothing is loaded,
        whatever the data is. It excludes `again` and `replace`.

        `past` concerns a correction or deletion that leaves its created time alone. With `"restate"`, it
        replaces the old row for earlier labels too. With `"keep"`, it counts from when it is loaded. The default is the
        `past` of the view, or else `"keep"`.

        Once a view is live, no row counts before it is loaded. With `counts_from="own_time"`, the rows are history all
        the same, and `"arrival"` makes the view live. One of them is needed for new rows that are mostly over a week
        old in a live view, and for `replace="all"` if a promoted model reads the view.
        """
        replace = replace.node if isinstance(replace, Load) else replace
        if isinstance(replace, bool):
            raise WrongTypeError('`replace` takes the load that it replaces, or `"all"` for all loads of the view')
        check_texts(name=name, once=once, replace=replace, reason=reason)
        _check_columns(columns)
        if once is not None and (not once or again or replace):
            raise InvalidError("`once` needs a name that is not empty, and excludes `again` and `replace`")
        try:
            sources = _sources(data, name, on_progress)
        except (NotFoundError, WrongTypeError) as error:
            is_view = isinstance(view, View | Aggregates) or (isinstance(view, str) and not os.path.isfile(view))
            if is_view or not isinstance(data, str | View):
                raise
            raise type(error)("the view comes first and its rows second, as in `store.ingest(view, data)`") from None
        self._edits.warn_if_edited(view)
        request = _wire.IngestRequest(
            view=self._client.reference(_name(view)),
            again=bool(again),
            once=once or "",
            past=self._client.past(past),
            counts_from=self._client.counts_from(counts_from),
            columns=columns,
            strict=bool(strict),
            file_options=self._client.file_options(files),
        )
        if replace == _ALL_LOADS:
            request.replace, request.reason, request.unconfirmed = replace, reason, not yes
        elif replace:
            request.replace, request.reason = self._client.node(replace), reason
            confirm_replacement(self._client, request.replace, yes=yes)

        def fill(request: Any, sent: list[Uploaded]) -> None:
            for file, upload in zip(request.files, sent, strict=True):
                file.upload_id = upload.upload_id

        with contextlib.ExitStack() as stack:
            # After a confirmation, the rows are sent again.
            to_send = [rereadable(one, stack) for one in sources] if request.unconfirmed else sources
            uploads = stack.enter_context(self._client.uploads(to_send, on_progress))
            request.files.extend(_wire.IngestFile(name=sent.source.name, hash=sent.hash) for sent in uploads)
            request.run = self._run_of(data, sources, request.view)
            send = functools.partial(self._client.change, uploads=uploads, fill=fill, on_progress=on_progress)
            with advising(data):
                report = send("Store.Ingest", request)
                while report.needs_confirmation:
                    _confirm(report.withdrawal, yes=False)
                    request.unconfirmed, request.confirmation = False, report.confirmation
                    report = send("Store.Ingest", request)
        if replace == _ALL_LOADS:
            warn([*report.notices, *report.withdrawal.notices], advice_of(report))
            _log_readers(report.view, report.live_models)
            return _load_of(report, request.view)
        skipped = f"nothing was loaded: {report.view} has these rows already; "
        skipped += '`again=True` loads them again, unless the view has `identity="row"`'
        if once:
            skipped = f"nothing was loaded: {report.view} has a load named `{once}` already"
        warn(report.notices, [skipped] if report.already_loaded else advice_of(report))
        _log_readers(report.view, report.live_models)
        return _load_of(report, request.view)

    def plan_ingest(
        self,
        view: str | View,
        data: Data,
        *,
        columns: Mapping[str, str] | None = None,
        strict: bool = False,
        again: bool = False,
        past: str | None = None,
        counts_from: str | None = None,
        replace: str | None = None,
        files: FileOptions | None = None,
        on_progress: Progress | None = None,
    ) -> IngestPlan:
        """What `ingest` would do: how many current values would change, and which live models read them. Writes
        nothing. `replace` can only be `"all"`."""
        _check_columns(columns)
        check_texts(replace=replace)
        reference, options = self._client.reference(_name(view)), self._client.file_options(files)
        request = _wire.IngestRequest(
            view=reference,
            again=bool(again),
            replace=replace or "",
            past=self._client.past(past),
            counts_from=self._client.counts_from(counts_from),
            columns=columns,
            strict=bool(strict),
            file_options=options,
        )
        sources = _sources(data, None, on_progress)
        self._edits.warn_if_edited(view)
        with advising(data):
            plan = _send_files(self._client, "Store.PlanIngest", request, sources, on_progress)
        warn(plan.notices, advice_of(plan))
        return _plan_of(plan)

    def push(
        self,
        view: str | View,
        rows: RowsLike,
        *,
        columns: Mapping[str, str] | None = None,
        strict: bool = False,
        allow_absent: bool = False,
        past: str | None = None,
        counts_from: str | None = None,
        files: FileOptions | None = None,
    ) -> int:
        """Writes rows at once, and returns their number. Takes one dictionary, or the same as `ingest` except for
        files.

        Batches of up to 10,000 rows are atomic. Rows have every column of the view; events can leave out their created
        time, and with `allow_absent`, features that they lack are null. A row with `__deleted` removes the event that
        has its other values. `files` says how times are read that are text.

        `past` concerns a correction or deletion that leaves its created time alone. With `"keep"`, it counts
        from when it is pushed. With `"restate"`, it replaces the old row for earlier labels too. The default is the
        `past` of the view, or else `"keep"`. `counts_from` is as for `ingest`, but old rows are never refused.
        """
        _check_columns(columns)
        self._edits.warn_if_edited(view)
        opening = _wire.PushOpen(
            view=self._client.reference(_name(view)),
            columns=columns,
            strict=bool(strict),
            allow_absent=bool(allow_absent),
            past=self._client.past(past),
            counts_from=self._client.counts_from(counts_from),
            file_options=self._client.file_options(files),
        )
        with advising(rows), runs.pushing(self, opening.view):
            pushed: Pushed = Push(self._client, opening).run(rows)
        warn(pushed.notices)
        return pushed.rows

    def fill(
        self,
        view: str | View,
        *,
        from_view: str | View | None = None,
        values: Data | None = None,
        columns: Mapping[str, str] | None = None,
        strict: bool = False,
        name: str | None = None,
        files: FileOptions | None = None,
        on_progress: Progress | None = None,
    ) -> int:
        """Loads rows that only earlier versions of a view have into its newest one, and returns their number.

        `from_view` is another view of the same entity to take rows from instead, such as the same one before it had
        another name. With `VIEW_held`, it releases the held rows that pass the rules now.

        `values` sets features in the rows that the view has instead, such as a new feature for the past. It is data as
        for `ingest`, with `columns`, `strict`, `name` and `files`, but has only keys, event time and these features.
        Rows with equal keys and times get its values, and a warning reports those without a match. For events, it
        also has the columns of their identity, and all versions of an event get its values.
        """
        self._edits.warn_if_edited(view)
        if values is not None:
            if from_view:
                raise InvalidError("`values` and `from_view` exclude each other; pass one of them")
            check_texts(name=name)
            _check_columns(columns)
            reference, sources = self._client.reference(_name(view)), _sources(values, name, on_progress)
            options = self._client.file_options(files)
            wanted = _wire.FillValuesRequest(view=reference, columns=columns, strict=bool(strict), file_options=options)
            wanted.run = self._run_of(values, sources, reference)
            with advising(values):
                filled = _send_files(self._client, "Store.FillValues", wanted, sources, on_progress)
            warn(filled.notices, _unmatched(filled))
            _log_readers(filled.view, filled.live_models)
            return int(filled.rows)
        if columns or strict or name:
            raise InvalidError("`columns`, `strict` and `name` describe `values`; pass these, too")
        if files:
            raise InvalidError("`files` describes `values`; pass these, too")
        other = _name(from_view) if from_view else ""
        request = _wire.FillRequest(view=self._client.reference(_name(view)), from_view=other)
        # Rows that it has are left out, so the request can be repeated.
        report = self._client.connection.follow_again("Store.Fill", request, on_progress, Retry.PATIENT_ATTEMPTS)
        warn(report.notices)
        return sum(source.rows for source in report.sources)

    def backdate(
        self,
        view: str | View,
        *,
        since: TimeLike,
        until: TimeLike | None = None,
        before: TimeLike | None = None,
        plan: bool = False,
        on_progress: Progress | None = None,
    ) -> int:
        """Lets history that was pushed into a live view, or came from its source, count from its own times. Returns the
        number of these rows. With `plan`, they are only counted.

        They are the rows that arrived from `since` to `until`, and with `before` only those with earlier event times. A
        correction or deletion still counts from its arrival, unless it states a later time than the row before it.

        This is final. All rows since the first of them become one load, and can then only be withdrawn together.
        """
        request = _wire.BackdateRequest(
            view=self._client.reference(_name(view)),
            since_us=to_us(since),
            until_us=to_us(until),
            before_us=to_us(before),
            plan=bool(plan),
        )
        # Backdated rows are not found again, so the request can be repeated.
        report = self._client.connection.follow_again("Store.Backdate", request, on_progress, Retry.PATIENT_ATTEMPTS)
        return int(report.rows)

    def refresh(
        self, view: str | View, *, at: TimeLike | None = None, again: bool = False, on_progress: Progress | None = None
    ) -> list[Refresh]:
        """Runs the query of a derived view for the periods that are due and for now, or for the time `at`. Returns what
        was written; derived views that it reads come first.

        If the view already has rows for `at`, nothing happens, unless `again` is set, for inputs that came late.
        """
        self._edits.warn_if_edited(view)
        request = _wire.RefreshRequest(view=self._client.reference(_name(view)), at_us=to_us(at), again=bool(again))
        report = self._client.connection.follow_again("Store.Refresh", request, on_progress, Retry.PATIENT_ATTEMPTS)
        return [Refresh.of(one) for one in report.refreshes]

    def refresh_outdated(self, view: str | View | None = None, *, on_progress: Progress | None = None) -> list[Refresh]:
        """Computes the refreshes again that a withdrawal or late rows have outdated. Returns them, inputs first.

        It takes all derived views of the project. With `view`, it takes only that view, the derived views that read it,
        and their inputs. After an interruption, another call does what is left.
        """
        name = "" if view is None else self._client.reference(_name(view))
        request = _wire.RefreshOutdatedRequest(project=self._client.project or "", view=name)
        connection = self._client.connection
        report = connection.follow_again("DerivedViews.RefreshOutdated", request, on_progress, Retry.PATIENT_ATTEMPTS)
        warn(report.notices)
        return [Refresh.of(one) for one in report.refreshes]

    def withdraw(
        self,
        node: str | Load,
        *,
        since: TimeLike | None = None,
        until: TimeLike | None = None,
        reason: str = "",
        plan: bool = False,
        yes: bool = False,
        file: str | None = None,
    ) -> Withdrawal:
        """Takes back a load such as `load:l2`, or with `view:NAME` the rows that were pushed from `since` to `until`.

        From then on, reads leave these rows out. That is final, so this asks on the terminal or in the notebook; `yes`
        confirms it before. With `plan`, it only returns what the rows have reached.

        A later correction of these rows that counts from when it was written keeps that time. To give it to earlier
        labels too, load it with `past="restate"`.

        `file` names one file of the load by the end of its path. The rows of the other files then stay, as a new load.

        Raises:
            ConflictError: It was not confirmed, or the other files cannot stay as they are.
        """
        node = node.node if isinstance(node, Load) else node
        check_texts(node=node, reason=reason, file=file)
        return withdraw(self._client, node, to_us(since), to_us(until), reason, plan=plan, yes=yes, file=file)

    # Sources.

    def sources(self) -> list[SourceStatus]:
        """What the source of each view is doing, and how far it is. `View` has the parameter `source`."""
        request = _wire.ListSourcesRequest(project=self._client.project or "")
        return [_status_of(one) for one in self._client.connection.read("Sources.List", request).sources]

    def wait_for_source(
        self, view: str | View, timeout: float | Duration | None = None, *, on_progress: Progress | None = None
    ) -> SourceStatus:
        """Waits until all that the source of a view has now is committed or rejected, and returns its status then.

        `timeout` is in seconds, or a duration such as `2m`. Without it, this also waits through any outage. A source
        that is paused or stopped is an error at once.

        Raises:
            TimedOutError: It has not caught up in time. The message says what it is doing.
        """
        self._edits.warn_if_edited(view)
        return _wait(self._client, _name(view), timeout, on_progress)

    def pause_source(self, view: str | View) -> None:
        """Stops reading the source of a view until it is resumed, also after a restart."""
        request = _wire.PauseSourceRequest(view=self._client.reference(_name(view)))
        self._client.connection.read("Sources.Pause", request)

    def resume_source(self, view: str | View, accept_gap: bool = False) -> str | None:
        """Lets a paused or stopped source go on at its position.

        With `accept_gap`, it goes on although rows are lost or read again, and this returns which. That needs the role
        `operate`, and is recorded in the ledger. If the source runs, its missing fields become optional. After a stop for
        `max_drift`, the next reading may drift as far as the status has shown.
        """
        if not isinstance(accept_gap, bool):
            raise unexpected(accept_gap, "True or False for `accept_gap`")
        request = _wire.ResumeSourceRequest(view=self._client.reference(_name(view)), accept_gap=accept_gap)
        return self._client.connection.read("Sources.Resume", request).gap or None

    def retry_source(self, view: str | View, *, on_progress: Progress | None = None) -> RetriedMessages:
        """Converts the messages and files in `VIEW_rejected` again, such as after the view was corrected."""
        self._edits.warn_if_edited(view)
        request = _wire.RetrySourceRequest(view=self._client.reference(_name(view)))
        report = self._client.connection.follow_again("Sources.Retry", request, on_progress, Retry.PATIENT_ATTEMPTS)
        return RetriedMessages(report.repaired, report.still_rejected)

    def replay_source(
        self,
        view: str | View,
        *,
        since: TimeLike | None = None,
        plan: bool = False,
        yes: bool = False,
        on_progress: Progress | None = None,
    ) -> ReplayedSource:
        """Reads what the source of a view still has, such as after a feature was added or a `from` corrected.

        The new rows replace the earlier ones in one commit, and keep the times at which those were known. `plan` only
        counts them. `yes` confirms that withdrawn rows return, or that rows may be lost, stay wrong or count twice.
        """
        self._edits.warn_if_edited(view)
        name = self._client.reference(_name(view))
        request = _wire.ReplaySourceRequest(view=name, since_us=to_us(since), plan=plan, confirmed=yes)
        return _replay(self._client, request, on_progress)

    # Features out.

    def get(
        self,
        service: str | Service | Model,
        entities: RowsLike | None = None,
        *,
        at: TimeLike | None = None,
        mode: str | None = None,
        stale: Duration | None = None,
    ) -> Features:
        """Looks up the features of entities, now or at a time.

        `entities` is one dictionary of keys, a list of them, a dictionary of columns, or a table; a service without
        keys needs none. `at` returns what the service answered then, or if it did not exist yet, what a training set
        made now has for that time. `mode` chooses: `served` is the first, `known` and `event` are modes of training sets.

        With `stale`, such as `2s`, the answer may lack what was written in that time. Then a node of a cluster answers
        without asking the leader, and even if there is none. Answers from this object still never go back in time.

        A model, such as `model:churn@production`, stands for the service that it was trained with. The `model` of the
        result is the version that had the alias at the time of the lookup.
        """
        if mode is not None:
            check_texts(mode=mode)
        at_us = to_us(at)
        max_staleness_us = 0 if stale is None else min(duration_us(stale), _LONGEST_STALENESS_US)
        if not max_staleness_us:  # Otherwise, the lookup must not wait for a leader.
            self._edits.warn_if_edited(service)
        named = service.node if isinstance(service, Model) else _service_name(service, "get(service, entities)")
        name = looked_up(self._client, named)
        _check_entities(entities)
        request, sent = features_request(name, entities, at_us, mode, self._typed)
        try:
            return self._recorded(self._look_up(request, sent, max_staleness_us)._asked_at(at_us))
        except InvalidError as error:
            if isinstance(error, WrongTypeError) or not is_model(name):
                raise
            refusal = error
        # The service explains what is missing.
        model, request.service = served_after(refusal, self._client, name, at_us)
        found = self._look_up(request, sent, max_staleness_us)
        return self._recorded(found._of_model(model, request.service)._asked_at(at_us))

    def _recorded(self, features: Features) -> Features:
        _active_runs.record_lookup(self._client, features)
        return features

    def _look_up(self, request: Any, sent: Any, max_staleness_us: int) -> Features:
        name = request.service
        request.known_schema, schema, reader, model, of_model = self._schemas.get(name, (0, None, None, None, ""))
        try:
            try:
                reply = self._client.connection.look_up(request, max_staleness_us)
            except ResourceExhaustedError as refusal:
                return _large_lookup.look_up(self._client, request, sent, refusal)
        except InvalidError as error:
            if isinstance(error, WrongTypeError) or is_model(name):
                raise
            raise explained(error, self._client, name, column_names(sent).__contains__) from None
        if schema is None or reply.schema_id != request.known_schema:
            schema, model, of_model = split_schema(read_schema(reply))
            reader = OneRowReader(schema)
            self._schemas[name] = (reply.schema_id, schema, reader, model, of_model)
        self._typed.update(typed_columns(request, sent))
        warn(reply.notices)
        return Features(reply, schema, sent, name.rpartition("/")[0], reader)._of_model(model, of_model)

    def get_batch(
        self,
        service: str | Service | Model,
        entities: RowsLike | Rows | None = None,
        *,
        at: TimeLike | None = None,
        mode: str | None = None,
    ) -> FeatureBatch:
        """The features of any number of entities at one time, for batch scoring. The values are those of `get`.

        `entities` is a table, or the result of `sql`; its order and all its columns stay. Without it, there is a row
        for each entity that has a current row or an event in a view with all keys of the service. The features come
        last, in the order of training: `batch.to_pandas(columns=batch.features)` is the input of the model.
        """
        if mode is not None:
            check_texts(mode=mode)
        at_us = to_us(at)
        name = looked_up(self._client, service.node if isinstance(service, Model) else _name(service))
        self._edits.warn_if_edited(service)
        request = _wire.GetBatchRequest(service=name, at_us=at_us, mode=mode or "")
        return FeatureBatch(self._client, request, entities)

    def training_set(
        self,
        labels: Data,
        service: str | Service,
        *,
        name: str | None = None,
        time: str | None = None,
        mode: str | None = None,
        snapshot: TimeLike | None = None,
        split: str | None = None,
        targets: Mapping[str, Target] | None = None,
        complete_until: TimeLike | None = None,
        files: FileOptions | None = None,
        wait: bool = True,
        on_progress: Progress | None = None,
    ) -> TrainingSet:
        """Adds to each label the features that were known at its time, and keeps the result as a new version of a
        training set.

        `labels` is a table, a query or files, as for `ingest`, with the keys of the service, and a time in the column `time`
        (default `event_timestamp`, or else the one with the name of a view's event time). The order, the duplicates and
        all columns of the labels stay. Without a name, the set is called like the service.

        `split` adds the column `split`, with `train`, `validation` or `test`. `time:2024-05-01,2024-06-01` says when
        validation and test begin. `key:80,10,10` splits by a hash of the keys, in percent, and `key=COLUMN:80,10,10` by
        one key. With one time or two percentages, there is no validation. `TrainingSet.split` returns a part.
        With `time:2024-06-01,gap=28d`, the labels of the 28 days before a part get `gap`, and are in no part.

        `targets` adds labels from later rows: `{"trips": Target("stats.trips_28d", after="28d")}`. A value is null if
        its time is later than `complete_until`, up to which the store has all rows. The default is the snapshot.

        If the schedule of a derived view has not yet reached the labels, this waits for it. With `wait=False` or a
        `snapshot`, or after a minute without a finished period, the labels get older values, and a warning names the
        missing periods.
        """
        check_texts(time=time, mode=mode)
        if not isinstance(split, str | None):
            raise unexpected(split, 'text for `split`, such as "time:2024-06-01" or "key:80,20"')
        service_name = self._client.reference(_service_name(service, "training_set(labels, service)"))
        self._edits.warn_if_edited(service)
        sources = _label_sources(labels, lambda: self._describe("service", _name(service)).service, time, on_progress)
        request = _wire.CreateDatasetRequest(
            name=self._client.reference(name or service_name.partition("@")[0]),
            service=service_name,
            time_column=time or "",
            mode=mode or "",
            snapshot_us=to_us(snapshot),
            split=split or "",
            targets=_target_messages(targets),
            complete_until_us=to_us(complete_until),
            no_wait=not wait,
            spine_name=sources[0].name,
            file_options=self._client.file_options(files),
        )

        def fill(request: Any, sent: list[Uploaded]) -> None:
            request.spine_upload_id = sent[0].upload_id
            for file, upload in zip(request.further_spines, sent[1:], strict=True):
                file.upload_id = upload.upload_id

        try:
            with self._client.uploads(sources, on_progress) as uploads, advising(labels):
                request.spine_upload_id = uploads[0].hash
                request.further_spines.extend(
                    _wire.SpineFile(upload_id=sent.hash, name=sent.source.name) for sent in uploads[1:]
                )
                request.run = self._run_of(labels, sources, name if name and "/" in name else service_name)
                made = self._client.change(
                    "Datasets.Create", request, uploads=uploads, fill=fill, on_progress=on_progress
                )
        except MissingColumnError as error:
            if targets and error.details.get("code") == "missing_key":
                needed = "the labels need the keys of the service, and those of the views of the targets"
                raise MissingKeyError(f"{error.message}; {needed}", details=error.details) from None
            column = error.details.get("column")
            raise explained(error, self._client, service_name, lambda name: name != column) from None
        found = TrainingSet(self._client, made)
        warn(made.notices, [*made.warnings, *found._gaps()])
        return self._used(found)

    def dataset(self, name: str) -> TrainingSet:
        """A training set that exists, such as `delays` or `delays@v1`."""
        request = _wire.ShowDatasetRequest(dataset=self._client.reference(name))
        return self._used(TrainingSet(self._client, self._client.connection.read("Datasets.Show", request)))

    def _used(self, training_set: TrainingSet) -> TrainingSet:
        _active_runs.record_read(self._client, [training_set.node])
        return training_set

    def history(self, view: str | View) -> flight.History:
        """All rows of a view that are written by now, with their times."""
        return flight.History(self._client, _name(view))

    def sql(self, statement: str) -> flight.Query:
        """The result of a query, such as `store.sql("SELECT * FROM weather WHERE temp > 2").to_pandas()`.

        The table of a view has the row of each key that a lookup returns now, `weather__history` has all rows, and
        `delays__dataset` is a training set. `SHOW TABLES` lists them all.
        """
        check_texts(statement=statement)
        return flight.Query(self._client, statement)

    def export(self, view: str | View, path: str | os.PathLike[str]) -> None:
        """Writes all rows of a view to a Parquet file, at a local path or a URL."""
        self.history(view).save(path)

    # Statistics and checks.

    def profile(self, rows: statistics.Source) -> statistics.Statistics:
        """Describes each column of some rows: missing values, range, mean and a histogram.

        `rows` is a training set, a view, the name of one or of another table, or a query: its text, or the result of
        `sql`. A view stands for its current rows, and `history` for all of them.
        """
        return statistics.profile(self._client, rows)

    def drift(self, reference: statistics.Source, current: statistics.Source) -> statistics.Statistics:
        """How far each column of the current rows is from the reference: `distance`, `missing`, `outside`, `psi` and
        `js`. Takes the same as `profile`."""
        return statistics.drift(self._client, reference, current)

    def check(
        self, node: Thing | None = None, *, at: TimeLike | None = None, on_progress: Progress | None = None
    ) -> checks.CheckReport:
        """Runs checks now: all of them, one by its name, those of a view, `source:VIEW`, or the monitor
        `model:churn@production`. For a version such as `model:churn@v3`, it tries the gates.

        `at` is the time for which monitors and `fresh` are computed. Without it, the results are recorded if the
        caller may write.
        """
        return checks.run(self._client, None if node is None else _node(node), to_us(at), on_progress)

    # Runs, models and lineage.

    def run(self, job: str, *, parameters: Mapping[str, Any] | None = None, code: str | None = None) -> Run:
        """Starts a run of a job, with the git revision and the installed packages. Use it in a `with` statement."""
        check_texts(code=code)
        return Run(self, job, parameters or {}, code)

    def _run_id(self) -> str:
        run = runs.active(self)
        return run.id if run else ""

    def _run_of(self, data: Data, sources: list[Source], target: str) -> str:
        """The run that makes a load or a training set of some data. A read of views is recorded first: as an input of
        the active run, or else as that run."""
        read, query, run = _queries.view_rows_in(sources), _queries.query_of(data), runs.active(self)
        if not read:
            return self._run_id()

        # A query that cannot be recorded is refused. Other rows are taken with a warning.
        inputs = [one for rows in read for one in _queries.inputs_in(self._client, rows)]
        if run:
            if query is not None:
                run.inputs(query)
            else:
                run._has_read(inputs)
            return run.id
        try:
            return _queries.record(self._client, inputs, target, "").run_id if inputs else ""
        except _queries.REFUSALS as error:
            if query is not None:
                raise
            warn((), [f"the lineage of `{target}` lacks where these rows were read: {error.message}"])
            return ""

    def register_model(
        self,
        name: str,
        files: Files | None = None,
        *,
        datasets: Iterable[str | TrainingSetFacts] = (),
        metrics: Mapping[str, float] | None = None,
        parameters: Mapping[str, Any] | None = None,
        run: Run | None = None,
    ) -> Model:
        """Registers a new version of a model with its files and training sets. `Run.model` does it for a run."""
        run = run or runs.active(self)
        datasets = list(datasets)
        uploads = runs.uploads(self, files)
        request = _wire.RegisterModelRequest(
            name=self._client.reference(name),
            datasets=[
                one.name if isinstance(one, TrainingSetFacts) else self._client.reference(one) for one in datasets
            ],
            files=[_wire.ModelUpload(path=path, upload_id=sent.hash) for path, sent in uploads.items()],
            code="" if run else runs.code_revision(),
            parameters=runs.trained_parts(run, datasets) | runs._texts(parameters or {}),
            metrics=runs._numbers(metrics or {}),
            run=run.id if run else "",
        )

        def fill(request: Any, sent: list[Uploaded]) -> None:
            for file, upload in zip(request.files, sent, strict=True):
                file.upload_id = upload.upload_id

        registered = self._client.change("Models.Register", request, uploads=uploads.values(), fill=fill)
        return Model.of(registered)._in(self._client)

    def evaluate(
        self,
        model: str | Recorded,
        test: str | TrainingSetFacts,
        outputs: Any,
        *,
        label: str,
        group: str | None = None,
        k: int | Sequence[int] = (),
        on_progress: Progress | None = None,
    ) -> evaluations.Evaluation:
        """Stores the outputs of a version on a test set. The server computes their metrics, which gates judge.

        `outputs` has one for each row of the test set, in their order: a list, an array, a column of a data frame, or
        a table or file with only one column or with the column `output`. `label` is the column that they predict.
        The index of pandas is not used, and a `DataWarning` says if it shows another order.

        `test` can be one part of a split, such as `training.split("test")`. `group` is the column that says which rows
        are ranked together. It adds `ndcg@k` and `recall@k` for each `k`, by default 10.
        """
        return evaluations.evaluate(self._client, _node(model), test, outputs, label, on_progress, group=group, k=k)

    def approve(self, node: str | Recorded, *, alias: str | None = None, note: str = "") -> str:
        """Records your approval of a model version, a training set or another node, and returns the id of its record.

        A gate with `approvers` needs an approval for its `alias`. A `DataWarning` says if this one does not count.
        """
        check_texts(alias=alias, note=note)
        return checks.approve(self._client, _node(node), alias, note)

    def promote(self, model: str | Model, alias: str, *, despite: str | None = None) -> None:
        """Points an alias of a model, such as `production`, to a version.

        `despite` is why it is to get the alias even if it does not pass the gate. That needs the role `operate`.
        A `DataWarning` says if the version was made from withdrawn rows, or may have been.

        Raises:
            GateError: It does not pass the gate of the alias. `report` says where.
        """
        check_texts(alias=alias, despite=despite)
        name = model.name if isinstance(model, Model) else self._client.reference(model)
        checks.promote(self._client, name, alias, despite)

    def document(self, model: str | Recorded, kind: str) -> documents.Document:
        """A document about a version of a model, from its records and results: `ml-test-score`, or `annex-iv` for a
        draft of the technical documentation of the EU's AI Act."""
        return documents.write(self._client, _node(model), kind)

    def log_predictions(
        self,
        model: str | Model,
        *,
        output: str | None = "float64",
        sample: float = 1.0,
        retention: Duration | None = None,
        most_waiting: int = 10_000,
    ) -> PredictionLog:
        """Keeps the predictions of a model in the view `MODEL_predictions`: which version made them, from which values,
        as of when.

        `model` is the version that this process uses, such as `churn@v3` or `churn@production`. `output` is the type of
        a prediction, or None for that of the first one. `sample` is the share of them that is kept, and `retention` how
        long; without it, as long as the view says. A thread writes them. If it cannot keep up, at most `most_waiting`
        predictions wait, and further ones are left out. Those of `get_batch` are never left out.

        If the type of an output or a feature changes, its new values are in a column of their own, such as
        `output_string`, and the log of this process says so.

        Raises:
            NotFoundError: There is no such model.
            ConflictError: With this retention, rows would be removed at once.
        """
        log = PredictionLog(self, _node(model), output, sample, retention, most_waiting)
        self._prediction_logs.add(log)
        return log

    def remove(
        self,
        node: Thing,
        *,
        reason: str = "",
        plan: bool = False,
        yes: bool = False,
        cascade: bool = False,
        rows_only: bool = False,
    ) -> list[str]:
        """Removes a training set, model, service, view or empty project, and returns the names of what was removed.

        Takes the same as `trace`, and `project:NAME`. Without a version, all versions are removed. What is in use stays,
        and the error says by what it is used. Rows and files cannot be restored, so this asks on the terminal or in the
        notebook; `yes` confirms it before. With `plan`, it only returns what would be removed. With `cascade`,
        everything in the project that uses it is removed, too. With `rows_only`, a training set loses only its rows,
        and its record and its models stay.

        Raises:
            ConflictError: It is in use, or it was not confirmed.
        """
        check_texts(reason=reason)
        named = _node(node)
        named = named if named.startswith("project:") else self._client.node(named)
        if rows_only:
            named = f"rows:{named}"
        planned: list[str] = []
        if plan or not yes:
            request = _wire.RemoveRequest(node=named, plan=True, cascade=bool(cascade))
            planned = list(self._client.connection.read("Lineage.Remove", request).removed)
            if plan:
                return planned
            print("\n".join(["to be removed:", *(f"  {name}" for name in planned)]))
            if not is_confirmed("Remove permanently?"):
                raise ConflictError("removing cannot be undone, and was not confirmed; `yes=True` confirms it")
        request = _wire.RemoveRequest(node=named, reason=reason, cascade=bool(cascade), confirmed=planned)
        return list(self._client.change("Lineage.Remove", request).removed)

    def request_erasure(
        self,
        entity: str,
        keys: Iterable[object],
        *,
        order: str,
        within: Duration,
        for_good: bool = False,
        yes: bool = False,
    ) -> datetime.datetime:
        """Has all rows of some keys erased within a time, such as `"28d"`, and returns the deadline.

        The rows are still served until one sweep erases all waiting keys. `within="0s"` sweeps now, and waits for it.
        `keys` is a list, with tuples if the entity has several key columns. `order` says who asked for it; use a
        ticket number. A `DataWarning` names each place that is not searched. This asks as `remove` does.

        With `for_good=True`, no row with one of the keys is stored from the sweep on, until `admit` names the key.

        Raises:
            ConflictError: It was not confirmed.
        """
        return _erasures.request_erasure(
            self._client, entity, keys, order=order, within=within, for_good=for_good, yes=yes
        )

    def sweep_erasures(self, *, yes: bool = False) -> None:
        """Erases the keys of all waiting requests now, and waits for that. This asks as `remove` does.

        Raises:
            ConflictError: It was not confirmed.
        """
        _erasures.sweep_erasures(self._client, yes=yes)

    def admit(self, entity: str, keys: Iterable[object], *, order: str) -> None:
        """Accepts new rows of keys again that were erased with `for_good=True`.

        Rows from before now stay out, as after an ordinary erasure. The arguments are those of `request_erasure`.

        Raises:
            ConflictError: A key was not erased for good, or was admitted since. No key is admitted then.
        """
        _erasures.admit(self._client, entity, keys, order=order)

    def retire(self, node: Thing, *, reason: str = "", plan: bool = False, yes: bool = False) -> list[str]:
        """Stops old services, so that loads need not feed them, and returns their names. They answer no more, but their
        training sets and models stay.

        `node` is `service:churn@v1`, all versions of a service, or `view:sales@v1` for all services that read the rows of
        this earlier version. It cannot be undone, so this asks as `remove` does.

        Raises:
            ConflictError: A model with an alias was trained with the service, or it was not confirmed.
        """
        check_texts(reason=reason)
        request = _wire.RetireRequest(node=self._client.node(_node(node)), reason=reason)
        if plan or not yes:
            planned = self._client.connection.read("Lineage.Retire", _wire.RetireRequest(node=request.node, plan=True))
            if plan:
                return list(planned.retired)
            print("\n".join(["to be retired:", *(f"  {line}" for line in (*planned.retired, *planned.effects))]))
            if not is_confirmed("Retire permanently?"):
                raise ConflictError("retiring cannot be undone, and was not confirmed; `yes=True` confirms it")
            request.confirmed.extend(planned.retired)
        return list(self._client.change("Lineage.Retire", request).retired)

    def trace(
        self,
        node: Thing,
        *,
        down: bool = False,
        depth: int | None = None,
        at: TimeLike | None = None,
        all_loads: bool = False,
    ) -> lineage.Lineage:
        """What something was made from, or with `down`, what was made from it.

        `node` is a training set, a model, a run, a definition, or text such as `model:delay@production` or `view:weather`.
        The tree and the picture show many loads of a view as one, unless `all_loads` is set.
        """
        return lineage.trace(self._client, _node(node), down, depth, at, all_loads)

    def diff(self, left: Thing, right: Thing) -> lineage.Diff:
        """Compares what two things were made from. Takes the same as `trace`."""
        return lineage.diff(self._client, _node(left), _node(right))

    def explain(self, prediction_id: str, *, model: str | Model | None = None) -> explanations.Explanation:
        """What a model got for a logged prediction, and the loads and files behind each value.

        `model` is only needed if several models or versions have logged the id.

        Raises:
            NotFoundError: No log of the project has the prediction.
        """
        check_texts(prediction_id=prediction_id)
        return explanations.explain(self._client, prediction_id, _node(model) if model else "")

    def recall_predictions(
        self, node: str | Load | Iterable[str | Load], *, since: TimeLike | None = None
    ) -> explanations.RecalledPredictions:
        """The logged predictions that used a load such as `load:l2`, or any of a list of loads. See `explain`.

        The loads can be withdrawn. With `view:NAME`, it is about all rows of the view that arrived after `since`.
        """
        return explanations.recall(self._client, node, to_us(since))

    def changed_predictions(
        self,
        node: str | Load | Iterable[str | Load],
        *,
        since: TimeLike | None = None,
        on_progress: Progress | None = None,
    ) -> explanations.ChangedPredictions:
        """The logged predictions that got wrong features from a load or a list of loads, with the corrected values.

        These are the values without the named and the withdrawn loads, and with each replacement in its load's place.
        """
        return explanations.changed(self._client, node, to_us(since), on_progress)

    def verify(
        self, node: Thing | None = None, *, head: str | None = None, on_progress: Progress | None = None
    ) -> VerifyReport:
        """Checks every hash and proof of something and its ancestors, or of the whole store.

        `head` is that of an earlier report: this also proves that nothing before it was changed.
        """
        check_texts(head=head)
        request = _wire.VerifyRequest(node=self._client.node(_node(node)) if node else "")
        if head:
            size, _, root = head.partition(":")
            try:
                request.head.CopyFrom(_wire.Checkpoint(size=int(size), root=bytes.fromhex(root)))
            except ValueError:
                raise InvalidError(f"`{head}` is not a head; write SIZE:ROOT, as an earlier report has it") from None
        return VerifyReport.of(self._client.connection.follow_again("Lineage.Verify", request, on_progress))

    def __repr__(self) -> str:
        place = f"in {self._server.directory} " if self._server else ""
        return f"<Store {place}at {self.address}>"


def open_store(
    directory: str | os.PathLike[str],
    *,
    project: str | None = None,
    connections: Sequence[Mapping[str, Any]] | None = None,
) -> Store:
    """Opens the store in a directory, and makes it if there is none. The program serves it while a process uses it.
    Other users of the machine cannot connect. On Windows that cannot be ensured, so it raises `UnsupportedError`.

    Several processes on this machine can open the same directory. They use one server, and if it ends with the process
    that started it, another one starts it again.

    `connections` are the systems that the sources of views read, as in the settings of a server:
    `[{"name": "lake", "projects": ["main"], "url": "s3://company/features"}]`. Those of the process that starts the
    server count.
    """
    if not isinstance(directory, str | os.PathLike):
        raise unexpected(directory, "the path of a directory")
    if not os.fspath(directory):
        raise InvalidError("the path of the store is empty; name a directory")
    if local_path(directory).is_file():
        raise UnavailableError(
            f"`{directory}` is a file, but `lineate.open` takes the directory of a store, and `store.ingest` loads "
            "files; if `from lineate import *` has hidden Python's own `open`, write `import lineate` instead"
        )
    server = Server(os.fspath(directory), settings_of(connections))
    if connections and not server.is_own:
        warn((), [f"a server has {directory} open already, and keeps its own `connections` as long as it runs"])
    if not server.is_of_package:
        return connect(server.address, project=project)
    client = _client(server.address, project, Access.of_environment(), address_now=server.address_now)
    return Store(client, server)


def connect(
    address: str | None = None,
    *,
    project: str | None = None,
    token: str | None = None,
    tls_ca: str | os.PathLike[str] | None = None,
    tls_cert: str | os.PathLike[str] | None = None,
    tls_key: str | os.PathLike[str] | None = None,
    timeout: Duration | None = None,
) -> Store:
    """Uses a server, or a cluster: `HOST:PORT,HOST:PORT`. `unix:PATH` is a socket on this machine. Without an
    address, it is `LINEATE_ADDR` or `127.0.0.1:7401`.

    `project` is that of names without one. A server that is open to others knows its callers by `token`, which can be
    `@FILE`, or by a certificate. `tls_ca` is the authority of the servers. Each of these defaults to the variable of
    the program: `LINEATE_TOKEN`, `LINEATE_TLS_CA` and so on.

    `timeout` is how long a request may take, such as `10s`. Without it or `LINEATE_TIMEOUT`, it is 30 seconds for a
    lookup and five minutes for other requests. Loads, training sets and other long work have no limit. They fail if the
    server is silent for a while.
    """
    given = {"token": token, "tls_ca": tls_ca, "tls_cert": tls_cert, "tls_key": tls_key}
    texts = {name: os.fspath(value) if isinstance(value, os.PathLike) else value for name, value in given.items()}
    check_texts(**texts)
    named = {name: value for name, value in texts.items() if value is not None}
    access = dataclasses.replace(Access.of_environment(), **named)
    where = str(address or os.environ.get("LINEATE_ADDR") or DEFAULT_ADDRESS)
    client = _client(where, project, access, timeout)
    client.connection.wait_for_answer()
    return Store(client)


def run(job: str, *, parameters: Mapping[str, Any] | None = None, code: str | None = None) -> Run:
    """As `Store.run`, on the store that was opened last and is still open. If there is none, it is that of
    `connect()`."""
    still_open = {number: store for number, store in _opened.items() if store._is_open}
    store = still_open[max(still_open)] if still_open else connect()
    return store.run(job, parameters=parameters, code=code)


def _client(
    address: str,
    project: str | None,
    access: Access,
    timeout: Duration | None = None,
    address_now: Callable[[], str] | None = None,
) -> Client:
    check_texts(project=project)
    timeout = timeout or os.environ.get("LINEATE_TIMEOUT") or None
    timeout_s = duration_s(timeout) if timeout else None
    return Client(address, project or os.environ.get("LINEATE_PROJECT") or None, access, timeout_s, address_now)


def _definition_file(definition: str | os.PathLike[str]) -> Any:
    """YAML, or a file with it."""
    if not isinstance(definition, str | os.PathLike):
        expected = "a definition such as a `View`, the path of a YAML file, or YAML; a list needs `*` before it"
        raise unexpected(definition, expected)
    text = os.fspath(definition)
    if "\n" in text or ": " in text:
        return _wire.DefinitionFile(name="YAML", yaml=text)
    return _wire.DefinitionFile(name=text, yaml=read_yaml(file_source(text).path))


def _sources(
    data: Data, name: str | None, on_progress: Progress | None, in_memory: Callable[..., Source] = source
) -> list[Source]:
    """Files, or rows in memory."""
    if paths := paths_of(data):
        return sources_of(paths, on_progress)
    rows = stored_rows(data)
    return [in_memory(data, name) if rows is None else _queries.RowsSource.of(rows, name)]


def _label_sources(
    labels: Data, describe: Callable[[], Any], time: str | None, on_progress: Progress | None
) -> list[Source]:
    """`describe` returns the service. It is only called if the labels leave a doubt about a type."""
    described = functools.cache(describe)
    is_converted, is_bytes = converted_labels(described, time), bytes_labels(described)
    source_of = functools.partial(labels_source, is_converted=is_converted, is_bytes=is_bytes)
    return _sources(labels, None if _queries.query_of(labels) else "labels", on_progress, source_of)


def _check_columns(columns: object) -> None:
    if columns is None:
        return
    if not isinstance(columns, Mapping) or not all(isinstance(one, str) for one in (*columns, *columns.values())):
        raise WrongTypeError('`columns` is a dictionary of names, such as {"amount": "Total Amount"}')


def _name(definition: str | View | Aggregates | Service) -> str:
    if not isinstance(definition, str | View | Aggregates | Service):
        raise unexpected(definition, "a view or a service, or its name")
    return definition if isinstance(definition, str) else definition.name


def _service_name(service: str | Service, call: str) -> str:
    """The error shows the call, because the usual mistakes are swapped arguments and a list of features."""
    if not isinstance(service, str | View | Aggregates | Service):
        raise unexpected(service, f"an applied `Service` or its name, as in `store.{call}`")
    return _name(service)


def _check_entities(entities: object) -> None:
    """Checks that the keys of a lookup have names."""
    first = entities[0] if isinstance(entities, list | tuple) and entities else entities
    if isinstance(first, str | int):
        raise unexpected(entities, 'keys with their names, such as {"user_id": 7} or {"user_id": [7, 8]}')


def _versioned(message: Any) -> str:
    return f"{message.project}/{message.name}@v{message.version}"


def _node(thing: Thing) -> str:
    if isinstance(thing, View | Aggregates | Service):
        return f"{'service' if isinstance(thing, Service) else 'view'}:{thing.name}"
    node = thing if isinstance(thing, str) else getattr(thing, "node", None)
    if not isinstance(node, str):
        raise unexpected(thing, "a definition, training set, model or run, or text such as `model:churn@v1`")
    return node
