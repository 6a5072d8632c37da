"""A source that watches local files. Each operation waits for it, so that it never loads beside another one."""

import os
import shutil
from collections.abc import Iterator
from dataclasses import replace

import pyarrow as pa
import pyarrow.parquet as pq
from lineate._times import to_us

from . import corrections
from .comparisons import expect
from .model import Row, View, WatchedFile
from .operations import _draw_rows, _now, operation
from .session import Session, Time

WAIT_S = 120


@operation(6, "loaded", "late name", "repaired", "known from its file")
class WriteFile:
    """Adds or overwrites a file. A broken one lacks its key."""

    name: str
    rows: list[dict]
    modified: Time
    has_created: bool = True
    is_broken: bool = False

    @classmethod
    def draw(cls, session, random):
        watch, new = session.model.watch, random.choice("abcdefghijklmnop")
        earlier = random.choice([[], [], sorted(session.files), sorted(watch.rejected)])
        name = random.choice(earlier).removeprefix("x/").removesuffix(".parquet") if earlier else new
        rows, modified = _draw_rows(session, random, watch.view), random.choice([-4, -1, 0, _now(session)])
        return cls(name, rows, modified, random.random() < 0.6, random.random() < 0.2)

    def run(self, session):
        self.write(session)
        yield from _follow(session)

    def write(self, session):
        watch, path = session.model.watch, f"x/{self.name}.parquet"
        rows = [session.row(watch.view, cells) for cells in self.rows]
        for position, row in enumerate(rows):
            row.message = session.operation, position
            row.values["nested"] = 100 + (row.values["extra"] or 0.0)
        rows = rows if self.has_created else [replace(row, created=None, stated=None) for row in rows]
        # No two files have the same time, so their order is certain.
        modified = session.micros(self.modified) + (0 if isinstance(self.modified, str) else session.operation)
        session.name_time(f"modified{session.operation}", modified)

        part = session.lake / "part"
        pq.write_table(self.table(session, rows), part)
        os.utime(part, ns=(modified * 1000, modified * 1000))
        part.replace(session.lake / path)
        session.files[path] = WatchedFile(path, session.operation, modified, rows, self.is_broken)

    def table(self, session, rows):
        """It has the columns of all versions that can be defined before it is read, and other bytes than any file."""
        table = session.table(session.model.watch.view, rows)
        later = [("price", "amount", "int32"), ("extra", "extra", "float64")]
        later += [("shop", "shop", "int64")] * ("pid" in table.column_names)
        for column, feature, kind in later:
            if column not in table.column_names:
                table = table.append_column(column, pa.array([row.values[feature] for row in rows], kind))
        lacking = ["card"] * self.is_broken + ["created", "known_at"] * (not self.has_created)
        table = table.select([column for column in table.column_names if column not in lacking])
        return table.replace_schema_metadata({"name": f"watched {session.operation}"})


@operation(1, "skipped")
class CopyFile:
    """Gives a second name to a file that the newest version has, for a while. Nothing may change."""

    path: str

    @classmethod
    def draw(cls, session, random):
        return cls(random.choice(paths)) if (paths := cls.paths(session)) else None

    @staticmethod
    def paths(session):
        model, watch = session.model, session.model.watch
        loads = {write.commit for write in model.writes if write.version is model.view(watch.view)}
        loaded = {path for path, commit in watch.loaded.items() if commit in loads}
        return [] if watch.is_paused else sorted(loaded - watch.rejected)

    def run(self, session):
        if self.path in self.paths(session):
            copy = session.lake / f"x/copy{session.operation}.parquet"
            shutil.copyfile(session.lake / self.path, session.lake / "part")
            (session.lake / "part").replace(copy)
            yield from _follow(session)
            # After a restore, the view could lack its bytes.
            copy.unlink()
            yield "skipped"


@operation(2, "paused")
class Pause:
    @classmethod
    def draw(cls, session, random):
        return None if session.model.watch.is_paused else cls()

    def run(self, session):
        session.store.pause_source(session.model.watch.view)
        session.model.watch.is_paused = True
        yield "paused"


@operation(4, "several files", "overwritten", "rejected")
class Resume:
    @classmethod
    def draw(cls, session, random):
        return cls() if session.model.watch.is_paused else None

    def run(self, session):
        session.store.resume_source(session.model.watch.view)
        session.model.watch.is_paused = False
        yield from _follow(session)


@operation(2, "repaired", "rejected", "superseded")
class RetryFiles:
    @classmethod
    def draw(cls, session, random):
        return cls() if session.model.watch.rejected and not session.model.watch.is_paused else None

    def run(self, session):
        watch = session.model.watch
        if not watch.is_paused:
            before, report = len(watch.rejected), session.store.retry_source(watch.view)
            for path in watch.rejected:
                del watch.read[path]
            watch.retried = set(watch.rejected)
            yield from _follow(session)
            watch.retried = set()
            counts = report.repaired, report.still_rejected
            expect("source", "what a retry has done", counts, (before - len(watch.rejected), len(watch.rejected)))


OF_SOURCES = (WriteFile, CopyFile, Pause, Resume, RetryFiles)
"""Only runs with a source have these."""


def rows_in_files(session: Session, view: View, *, with_erased: bool = False) -> list[Row]:
    """What a version makes of the files that are not rejected, the oldest first."""
    model = session.model
    files = [file for file in session.files.values() if file.path not in model.watch.rejected]
    rows = [row for file in sorted(files, key=lambda file: file.modified) for row in file.rows]
    return [view.stored(row, *row.message) for row in rows if with_erased or not model.is_erased(row.keys(), row.time)]


def new_loads(session: Session) -> dict[int, str]:
    """The commits of the source since the last operation, each with the record of its first load."""
    lineage = session.store.trace(f"view:{session.model.watch.view}")
    loads = [node for node in lineage.nodes if node.kind == "load" and to_us(node.time) > session.settled]
    loads.sort(key=lambda node: int(node.title.rpartition("/l")[2]), reverse=True)
    return {to_us(node.time): node.id for node in loads}


def _follow(session: Session):
    """Lets the source and the model read what has changed, unless they are paused. Yields the effects."""
    watch = session.model.watch
    if watch.is_paused or watch.changes == "mirror" or session.producer is not None:
        return
    session.store.wait_for_source(watch.view, timeout=WAIT_S)
    changed = [file for file in session.files.values() if watch.read.get(file.path) != file.operation]
    watch.rejected_after |= {file.path: session.settled for file in changed if file.path not in watch.retried}
    changed.sort(key=lambda file: file.modified)
    loads = new_loads(session)
    for files in _files_by_load(session, changed):
        files.sort(key=lambda file: watch.rejected_after[file.path])
        yield from _follow_load(session, files, loads)
    expect("source", "the loads that no file explains", loads, {})


def _files_by_load(session: Session, files: list[WatchedFile]) -> list[list[WatchedFile]]:
    """After a file that states a later time than the delay, one with rows that have the delay begins a load."""
    shapes = [view.shape for view in session.model.receivers(session.model.watch.view)]
    delayed = [shape for shape in shapes if shape.has_delay and shape.revision >= 6 and shape.identity != "row"]
    if session.is_earlier_release or not delayed:
        return [files]
    groups, has_stated = [[]], False
    for file in files:
        lags = [row.created - delayed[0].delayed(row.time) if row.created else 0 for row in file.rows]
        lags = [] if file.is_broken else lags
        if has_stated and 0 in lags:
            groups.append([])
            has_stated = False
        groups[-1].append(file)
        has_stated |= any(lag > 0 for lag in lags)
    return groups


def _follow_load(session: Session, files: list[WatchedFile], loads: dict[int, str]) -> Iterator[str]:
    """Reads the files of one load, and removes it from `loads`."""
    model, watch = session.model, session.model.watch
    rows, paths = [], []
    for file in files:
        yield from _effects(session, file)
        if model.read_file(file):
            paths.append(file.path)
            # Release 0.13 does not record which loads a source has made.
            rows += [
                replace(watch.completed(row, file), is_streamed=not session.is_earlier_release, is_of_file=True)
                for row in file.rows
            ]

    commits = sorted(loads)[:1] if paths else []
    if commits or any(model.verdict(watch.view, row) != "erased" for row in rows):
        expect("source", f"the number of loads for {paths}", len(commits), int(bool(paths)))
        (commit,) = commits
        histories, effects = corrections.write(session, watch.view, rows, commit)
        session.wrote("file", watch.view, commit, loads.pop(commit), histories)
        model.writes[-1].files = {path: watch.read[path] for path in paths}
        session.changed_at(commit)
        yield from effects
        yield "several files" if len(paths) > 1 else "one file"
    # Only files that were loaded once are copied.
    watch.loaded |= {path: commits[0] if commits and path not in watch.loaded else None for path in paths}


def _effects(session: Session, file: WatchedFile):
    """Those of a file that is about to be read."""
    model, watch = session.model, session.model.watch
    if refusal := model.refusal_of(file):
        yield refusal
        return
    yield "loaded"
    if file.path in watch.rejected:
        yield "repaired"
    if file.path in watch.loaded:
        yield "overwritten"
    elif any(file.path < path and file.modified < session.files[path].modified for path in watch.loaded):
        yield "late name"
    if any(watch.completed(row, file).created != row.created for row in file.rows):
        yield "known from its file"
