"""What goes wrong, as exceptions: one class for each kind of error, with the text of the server.

Mistakes that are made often have classes of their own, below that of their kind.
"""

from __future__ import annotations

import contextlib
import linecache
import traceback
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

import grpc

from . import _wire
from ._actions import with_actions

if TYPE_CHECKING:
    from .checks import CheckReport

_DETAIL = "type.googleapis.com/lineate.v1.ErrorDetail"
_HEADER = "grpc-status-details-bin"


class LineateError(Exception):
    """The base of all errors of this package."""

    kind = "internal"
    """The kind of error, as the server and the command line name it."""

    def __init__(
        self,
        message: str,
        *,
        details: Mapping[str, str] | None = None,
        remedy: int = 0,
        retry_after_s: float | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.details = dict(details or {})
        """Values for programs, by name: a `code` that says what exactly is wrong, such as `missing_column`, and the
        `column` that it is about."""
        self._remedy = remedy
        self._retry_after_s = retry_after_s
        self._is_lost_connection = False

    @property
    def _code(self) -> str | None:
        """What exactly is wrong. `docs/reference/errors.md` lists the codes."""
        return self.details.get("code")

    def _add(self, advice: str) -> None:
        """Adds what else to do."""
        self.message = f"{self.message}; {advice}"
        self.args = (self.message,)

    def _render_traceback_(self) -> list[str]:
        """What IPython and Jupyter show instead of all frames: the line that called this package, and the message."""
        shown = []
        for frame, number in traceback.walk_tb(self.__traceback__):
            module = frame.f_globals.get("__name__", "").partition(".")[0]
            if module == __package__:
                break
            if module != "contextlib":
                source = linecache.getline(frame.f_code.co_filename, number).strip()
                # The file of a cell has a random name.
                file = "" if module == "__main__" else f"{frame.f_code.co_filename}, "
                shown = [f"{file}line {number}: {source}"] if source else []
        return [*shown, f"{type(self).__name__}: {self}", *getattr(self, "__notes__", ())]


class InvalidError(LineateError, ValueError):
    """The request or its data is wrong. The message says what would be right."""

    kind = "invalid"


class WrongTypeError(InvalidError, TypeError):
    """Data cannot be read, or a column or value does not fit its type. The message says what is expected."""


class MissingColumnError(InvalidError):
    """Data lacks a column that is needed."""


class MissingKeyError(MissingColumnError):
    """Entities or labels lack a key of the service."""


class MissingRequestDataError(MissingColumnError):
    """Entities or labels lack what the service computes features from."""


class UnsupportedError(InvalidError, NotImplementedError):
    """Something cannot be done on this system, or parts of a Feast repository have no counterpart in Lineate. `details`
    has what to do about each of those parts."""


class MissingLibraryError(LineateError, ImportError):
    """A library that this package does not install is needed. The message says how to install it."""

    kind = "invalid"


class NotFoundError(LineateError, LookupError):
    """There is no such view, service, training set, model or file."""

    kind = "not_found"


class AlreadyExistsError(LineateError):
    """There is something with this name already."""

    kind = "already_exists"


class ConflictError(LineateError):
    """The store changed in the meantime, or a change has to be confirmed."""

    kind = "conflict"


class GateError(ConflictError):
    """A version of a model does not pass the gate of an alias, so it did not get the alias."""

    report: CheckReport | None = None
    """What the gate has found. None if that could not be read after the refusal."""


class NotLeaderError(LineateError):
    """The node does not lead its cluster. Connect to all nodes, so that the client finds the leader."""

    kind = "not_leader"


class UnavailableError(LineateError, ConnectionError):
    """No server answers, or it does not accept requests. It was asked several times."""

    kind = "unavailable"


class TimedOutError(UnavailableError, TimeoutError):
    """There was no answer in time. If the request was a change, it may still take effect."""


class ResourceExhaustedError(LineateError):
    """A limit was reached, such as the disk or the number of requests."""

    kind = "resource_exhausted"


class TooManyEntitiesError(ResourceExhaustedError):
    """A lookup has more entities than a server answers at once."""


class ServerTooOldError(LineateError):
    """The server, or a node of its cluster, is older than this package. The request was not sent. Upgrade the servers
    first, or install the package of their release."""

    kind = "invalid"


class UnauthenticatedError(LineateError):
    """The server does not know who is asking."""

    kind = "unauthenticated"


class PermissionDeniedError(LineateError, PermissionError):
    """The caller may not do this."""

    kind = "permission_denied"


class CorruptError(LineateError):
    """Stored data is damaged."""

    kind = "corrupt"


class InternalError(LineateError):
    """A bug in Lineate."""

    kind = "internal"


_CLASSES: dict[str, type[LineateError]] = {
    error.kind: error
    for error in (
        InvalidError,
        NotFoundError,
        AlreadyExistsError,
        ConflictError,
        NotLeaderError,
        UnavailableError,
        ResourceExhaustedError,
        UnauthenticatedError,
        PermissionDeniedError,
        CorruptError,
        InternalError,
    )
}

_REFINED: dict[str, type[LineateError]] = {
    "missing_column": MissingColumnError,
    "missing_key": MissingKeyError,
    "missing_request_data": MissingRequestDataError,
    "wrong_type": WrongTypeError,
    "too_many_entities": TooManyEntitiesError,
    "timed_out": TimedOutError,
    "gate": GateError,
}
"""Classes of their own, by the code of an error."""

_LOST = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED}
# How gRPC reports some broken connections. An error of the server has details.
_LOST |= {grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL}
_OTHERS: dict[grpc.StatusCode, type[LineateError]] = {
    grpc.StatusCode.RESOURCE_EXHAUSTED: ResourceExhaustedError,
    grpc.StatusCode.UNAUTHENTICATED: UnauthenticatedError,
    grpc.StatusCode.PERMISSION_DENIED: PermissionDeniedError,
    grpc.StatusCode.INVALID_ARGUMENT: InvalidError,
}


def lost_connection(why: str) -> UnavailableError:
    """The connection was lost. The request may or may not have taken effect."""
    error = UnavailableError(f"the connection to the server was lost ({why}); see whether it runs, and try again")
    error._is_lost_connection = True
    return error


def timed_out(method: str) -> TimedOutError:
    """The time of a request is over."""
    return TimedOutError(
        f"`{method}` had no answer in time; if it was a change, it may still take effect. `timeout` of "
        "`lineate.connect` gives requests more time"
    )


def unexpected(value: object, expected: str) -> WrongTypeError:
    """An argument is of a type that is not understood."""
    return WrongTypeError(f"`{type(value).__name__}` is not understood; expected {expected}")


def check_texts(**arguments: object) -> None:
    """Checks that arguments are text or None. Protobuf would not say which one is wrong."""
    for name, value in arguments.items():
        if value is not None and not isinstance(value, str):
            raise unexpected(value, f"text for `{name}`")


@contextlib.contextmanager
def needing(library: str, purpose: str) -> Iterator[None]:
    """Says what to install if an import in the block fails. A library that is installed but broken keeps its error."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name != library:
            raise
        message = f"{purpose} needs `{library}`, which is not installed: pip install {library}"
        missing = MissingLibraryError(message, details={"library": library})
        missing.name = library
        raise missing from None


def closed() -> InvalidError:
    """A store is used after it was closed."""
    return InvalidError("this store is closed; call `lineate.open` or `lineate.connect` again")


def from_document(error: Mapping[str, Any]) -> LineateError:
    """An error as the program prints it with `--format json`."""
    details = {name: str(value) for name, value in error["details"].items()}
    actions = error.get("actions", ())
    return _from_detail(
        _wire.ErrorDetail(kind=error["kind"], message=error["message"], details=details, actions=actions)
    )


def from_rpc(error: grpc.RpcError, method: str) -> LineateError:
    """The error that a gRPC status stands for."""
    call: Any = error
    for header, value in call.trailing_metadata() or ():
        if header == _HEADER and isinstance(value, bytes) and (found := from_status(value)):
            # Servers call a stream of requests invalid if its connection broke, although it can be sent again.
            found._is_lost_connection = found._code == "interrupted"
            return found
    code, text = call.code(), call.details() or "no reason was given"
    if code in _LOST:
        return lost_connection(text)
    if code == grpc.StatusCode.DEADLINE_EXCEEDED:
        return timed_out(method)
    if code == grpc.StatusCode.UNIMPLEMENTED:
        return InvalidError(f"the server does not know `{method}`; check that it is a server of Lineate")
    # Servers send this status for a message beyond their limit. For its own limit, gRPC has only its words.
    if code == grpc.StatusCode.OUT_OF_RANGE or "larger than max" in text:
        message = f"the request or its answer is too large; split it ({text})"
        return ResourceExhaustedError(message, details={"code": "too_large"})
    return _OTHERS.get(code, InternalError)(text)


def from_status(status: bytes) -> LineateError | None:
    """The error in an encoded `google.rpc.Status`, if it has the details that servers of Lineate send."""
    for any_detail in _wire.Status.FromString(status).details:
        if any_detail.type_url == _DETAIL:
            return _from_detail(_wire.ErrorDetail.FromString(any_detail.value))
    return None


def _from_detail(detail: Any) -> LineateError:
    retry_after_s = detail.retry_after_us / 1e6 if detail.HasField("retry_after_us") else None
    kind, details = _CLASSES.get(detail.kind, InternalError), dict(detail.details)
    message = with_actions(detail.message, detail.actions)
    kind = _REFINED.get(details.get("code", ""), kind)
    return kind(message, details=details, remedy=detail.remedy, retry_after_s=retry_after_s)
