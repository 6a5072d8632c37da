"""Lineate in Python: features as they were known at any time, and where they came from.

import lineate

store = lineate.open("store")                   # or lineate.connect("host:7401")
store.apply("features.yaml")
store.ingest("weather", frame)
store.get("delay_model", {"origin": "JFK"})
store.training_set(labels, "delay_model").to_pandas()
"""

from . import aio
from ._client import DataWarning
from ._infer import infer
from .batch import FeatureBatch
from .checks import CheckFinding, CheckReport, CheckResult
from .consoles import ConsoleLink
from .definitions import (
    Accept,
    Aggregate,
    Aggregates,
    Avg,
    Check,
    Count,
    Distinct,
    Entity,
    Feature,
    Gate,
    Histogram,
    LastK,
    Max,
    Min,
    Mode,
    Monitor,
    OnDemand,
    Percentile,
    Rule,
    Service,
    Sum,
    TopK,
    Variance,
    View,
)
from .documents import Document
from .errors import (
    AlreadyExistsError,
    ConflictError,
    CorruptError,
    GateError,
    InternalError,
    InvalidError,
    LineateError,
    MissingColumnError,
    MissingKeyError,
    MissingLibraryError,
    MissingRequestDataError,
    NotFoundError,
    NotLeaderError,
    PermissionDeniedError,
    ResourceExhaustedError,
    ServerTooOldError,
    TimedOutError,
    TooManyEntitiesError,
    UnauthenticatedError,
    UnavailableError,
    UnsupportedError,
    WrongTypeError,
)
from .evaluations import Evaluation
from .explanations import ChangedPredictions, ExplainedFeature, Explanation, RecalledPredictions
from .features import Features
from .files import FileOptions
from .leaks import LeakFinding, LeakReport
from .lineage import Diff, Lineage
from .loads import IngestPlan, LiveModel, Load, PlannedDrift
from .models import Model
from .plan import Plan
from .predictions import PredictionLog
from .previews import Preview
from .refreshes import Refresh
from .report import VerifyReport
from .rows import Rows
from .runs import Run
from .sources import ReplayedSource, RetriedMessages, SourceStatus
from .statistics import Statistics
from .store import Store, connect, run
from .store import open_store as open
from .targets import Target
from .training_set import TrainingSet
from .withdrawals import PossiblyAffected, Withdrawal

__version__ = "0.20.0"

__all__ = [
    "Accept",
    "Aggregate",
    "Aggregates",
    "AlreadyExistsError",
    "Avg",
    "ChangedPredictions",
    "Check",
    "CheckFinding",
    "CheckReport",
    "CheckResult",
    "ConflictError",
    "CorruptError",
    "ConsoleLink",
    "Count",
    "DataWarning",
    "Diff",
    "Distinct",
    "Document",
    "Entity",
    "Evaluation",
    "ExplainedFeature",
    "Explanation",
    "Feature",
    "FeatureBatch",
    "Features",
    "FileOptions",
    "Gate",
    "GateError",
    "Histogram",
    "IngestPlan",
    "InternalError",
    "InvalidError",
    "LastK",
    "LeakFinding",
    "LeakReport",
    "Lineage",
    "LineateError",
    "LiveModel",
    "Load",
    "Max",
    "Min",
    "MissingColumnError",
    "MissingKeyError",
    "MissingLibraryError",
    "MissingRequestDataError",
    "Mode",
    "Model",
    "Monitor",
    "NotFoundError",
    "NotLeaderError",
    "OnDemand",
    "Percentile",
    "PermissionDeniedError",
    "Plan",
    "PlannedDrift",
    "PossiblyAffected",
    "PredictionLog",
    "Preview",
    "RecalledPredictions",
    "Refresh",
    "ReplayedSource",
    "ResourceExhaustedError",
    "RetriedMessages",
    "Rows",
    "Rule",
    "Run",
    "ServerTooOldError",
    "Service",
    "SourceStatus",
    "Statistics",
    "Store",
    "Sum",
    "Target",
    "TimedOutError",
    "TooManyEntitiesError",
    "TopK",
    "TrainingSet",
    "UnauthenticatedError",
    "UnavailableError",
    "UnsupportedError",
    "Variance",
    "VerifyReport",
    "View",
    "Withdrawal",
    "WrongTypeError",
    "aio",
    "connect",
    "infer",
    "open",
    "run",
]
