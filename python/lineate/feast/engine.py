"""The batch engine of a Feast repository.

Feast materializes features by copying them from the offline to the online store. Here it is enough to load the files of
the source, up to the end of the materialization. Its start is ignored, so that the view has the whole history. What
Feast has to compute, or to copy from or to another system, its own local engine does.
"""

from __future__ import annotations

import logging
from typing import Any

from feast.infra.common.materialization_job import MaterializationJobStatus
from feast.infra.compute_engines.local.compute import LocalComputeEngine
from feast.infra.compute_engines.local.job import LocalMaterializationJob
from feast.repo_config import FeastConfigBaseModel

from ..errors import LineateError
from .online import OnlineStore
from .sources import materialize
from .views import define, define_services, has_files, serve

_log = logging.getLogger("lineate")


class ComputeEngineConfig(FeastConfigBaseModel):  # type: ignore
    """The part `batch_engine` of `feature_store.yaml`."""

    type: str = "lineate.feast.ComputeEngine"


class ComputeEngine(LocalComputeEngine):  # type: ignore
    """Loads files into a store."""

    def _materialize_one(self, registry: Any, task: Any, **options: Any) -> Any:
        view = task.feature_view
        if not (isinstance(self.online_store, OnlineStore) and has_files(view)):
            return super()._materialize_one(registry, task, **options)
        status, failure = MaterializationJobStatus.SUCCEEDED, None
        try:
            store = self.online_store._store(self.repo_config)
            (table,) = define(store, [view], is_written_online=True)
            serve(store, table.view)
            try:
                # Only here, Feast says which ones there are. Outdated ones could refuse the rows, so this comes first.
                define_services(store, registry, self.repo_config.project)
            except LineateError as error:
                _log.warning("the server does not know all feature services: %s", error)
            materialize(store, self.repo_config, view, table.view, task.end_time)
        except Exception as error:  # Feast raises it.
            status, failure = MaterializationJobStatus.ERROR, error
        return LocalMaterializationJob(job_id=f"load-{view.name}", status=status, error=failure)
