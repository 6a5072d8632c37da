"""An explanation for people: in one line, and as a table for terminals and notebooks."""

from __future__ import annotations

from html import escape
from typing import TYPE_CHECKING

from . import _html, _text

if TYPE_CHECKING:
    from .explanations import ExplainedFeature, Explanation

_COLUMNS = ("feature", "value", "check", "from", "files")
_NAMED_ORIGINS = 3


def summary(explanation: Explanation) -> str:
    """The output, the counts of the features, and the cautions."""
    output = f"output {_text.value(explanation.output)} of {explanation.model}"
    text = "; ".join([f"{output}, {_counts(explanation)}", *_cautions(explanation)])
    return _text.line(f"<Explanation {explanation.prediction_id}: {text}>")


def as_text(explanation: Explanation) -> str:
    """The facts, the cautions, and a row for each feature."""
    lines = [f"prediction {explanation.prediction_id}", *(f"{name}: {value}" for name, value in _facts(explanation))]
    lines += [f"! {caution}" for caution in _cautions(explanation)]
    return "\n".join([*map(_text.line, lines), _text.table(_COLUMNS, _rows(explanation))])


def as_html(explanation: Explanation) -> str:
    """The same as `as_text`."""
    cautions = "".join(f"<p><b>{escape(caution)}</b></p>" for caution in _cautions(explanation))
    table = _html.table([name.capitalize() for name in _COLUMNS], _rows(explanation))
    return _html.section(f"Prediction {explanation.prediction_id}", _facts(explanation), cautions, table)


def _counts(explanation: Explanation) -> str:
    """Counts every value that is in doubt, so that neither a short line nor a cut table is a false all-clear."""
    features = explanation.features.values()
    counts = {
        "differing from a repeated lookup": sum(one.matches is False for one in features),
        "withdrawn": sum(one.withdrawn is True for one in features),
        "not fully known": sum(one.matches is None or one.withdrawn is None for one in features),
    }
    doubts = [f"{count:,} {what}" for what, count in counts.items() if count]
    return ", ".join([_text.counted(len(features), "feature"), *doubts])


def _facts(explanation: Explanation) -> list[tuple[str, str]]:
    sent = explanation.keys | explanation.request
    facts = [
        ("output", _text.value(explanation.output)),
        ("model", explanation.model),
        ("aliases", ", ".join(explanation.aliases)),
        ("service", explanation.service),
        ("as of", explanation.as_of.isoformat()),
        ("sent", ", ".join(f"{name} = {_text.value(value)}" for name, value in sent.items())),
        ("mode", "" if explanation.mode == "served" else explanation.mode),
        ("approvals", str(len(explanation.approvals) or "")),
        ("inputs", _counts(explanation)),
    ]
    return [(name, value) for name, value in facts if value]


def _cautions(explanation: Explanation) -> list[str]:
    other_rows = max(explanation.later_rows, len(explanation.other_scorings))
    cautions = [
        explanation.model_warning,
        "its row was withdrawn from the log" if explanation.log_withdrawn else None,
        f"its log has {_text.counted(other_rows, 'other row')} with this id" if other_rows else None,
        f"this id was also logged by {', '.join(explanation.other_models)}" if explanation.other_models else None,
    ]
    return [caution for caution in cautions if caution]


def _rows(explanation: Explanation) -> list[list[str]]:
    return [
        [name, _text.value(feature.value), _check(feature), _origin(feature), _first_of(feature.files)]
        for name, feature in explanation.features.items()
    ]


def _origin(feature: ExplainedFeature) -> str:
    """Its expression, or its view with the first of its loads, pushes and sources."""
    if feature.expression:
        return f"= {_text.shortened(feature.expression)}"
    origins = [*feature.loads, *(f"pushes to {view}" for view in feature.pushes), *feature.sources]
    origins += [*feature.input_loads, *(f"perhaps {load}" for load in feature.possible_loads)]
    return ": ".join(filter(None, [feature.view, _first_of(origins, is_incomplete=feature.left_out > 0)]))


def _first_of(names: list[str], *, is_incomplete: bool = False) -> str:
    has_more = is_incomplete or len(names) > _NAMED_ORIGINS
    return ", ".join(names[:_NAMED_ORIGINS]) + (" and more" if has_more else "")


def _check(feature: ExplainedFeature) -> str:
    remarks = [
        "matches" if feature.matches else None,
        f"a repeated lookup has {_text.value(feature.repeated)}" if feature.matches is False else None,
        "withdrawn" if feature.withdrawn else None,
        None if feature.status == "present" else feature.status,
        *feature.unknown,
    ]
    return ", ".join(filter(None, remarks))
