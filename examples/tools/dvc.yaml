# Stages for DVC. Beside this file are loyalty.yaml, dvc_train.py, purchases.csv and labels.parquet:
#
#   export LINEATE_ADDR=localhost:7401
#   dvc repro
#   lineate trace --file purchases.parquet           # the load, training sets and models that came of it
#   cml comment create --publish=false report.md     # in CI, also if `dvc repro` has failed
#
# DVC sees only files, so each stage that changes the store writes its result to one.
stages:
  prepare:
    cmd: python -c "import pandas; pandas.read_csv('purchases.csv').drop_duplicates().to_parquet('purchases.parquet', index=False)"
    deps: [purchases.csv]
    outs: [purchases.parquet]
  load:
    cmd:
      - lineate apply loyalty.yaml
      - lineate ingest purchases purchases.parquet --format json > load.json
    deps: [loyalty.yaml, purchases.parquet]
    outs: [load.json: {cache: false}]
  check:
    cmd: lineate check view:purchases --markdown report.md
    always_changed: true
    deps: [load.json]
    outs: [report.md: {cache: false}]
  train:
    cmd: python dvc_train.py
    deps: [dvc_train.py, labels.parquet, load.json, report.md]
    outs: [model.joblib]
