"""Runs the universal tests of Feast on a store. They are not in its package, so this is done by hand.

In a checkout of Feast 0.66, in `sdk/python`, with a server that `lineate serve --data-dir NEW` started, and in an
environment of its own:

pip install "feast[grpcio,redis,test]==0.66.0" assertpy boto3 deltalake google-cloud-bigquery httpx pymysql
pip install "great_expectations<1"
pip install "numpy>=2"                             # which Feast needs, and great_expectations takes
export PYTHONPATH=.:LINEATE/python:LINEATE/python/tests/with_feast
export FULL_REPO_CONFIGS_MODULE=universal FEAST_IS_LOCAL_TEST=True
python -m pytest --integration $(grep -rl "mark.universal_o" tests/integration) -k "not dynamo"
"""

import os

from tests.universal.feature_repos.universal.data_sources.file import FileDataSourceCreator

from lineate.feast import OfflineStoreConfig


class LineateDataSourceCreator(FileDataSourceCreator):
    """Parquet files, as for the other stores that read files."""

    def create_offline_store_config(self) -> OfflineStoreConfig:
        return OfflineStoreConfig()


ONLINE_STORE = os.environ.get("ONLINE_STORE", "lineate.feast.OnlineStore")
AVAILABLE_OFFLINE_STORES = [("local", LineateDataSourceCreator)]
# Under these names, the tests that are only for Redis and SQLite run, too. Two of those for Redis check nothing outside
# of Feast's own CI: one expects a row after its time to live, and the other sets an option of Redis.
AVAILABLE_ONLINE_STORES = dict.fromkeys(("redis", "sqlite"), ({"type": ONLINE_STORE}, None))
