"""Profiles, drift, and monitors over a log of predictions that the package has written."""

import asyncio
import datetime
import os
import re
from pathlib import Path
from xml.etree import ElementTree

import churn
import lineate
import pyarrow.parquet as pq
import pytest
from churn import day
from program import ROOT, Lineate

MONITOR = "model:churn@production"
FLIGHTS = Path(os.environ.get("LINEATE_FLIGHTS", ROOT / ".venv/flights"))


@pytest.fixture(scope="module")
def store(shared):
    churn.prepare(shared)
    shared.promote(shared.register_model("churn", datasets=["seen"]), "production")
    churn.load_outcomes(shared, churn.serve(shared, "churn@production"), wrong_day=-7)
    return shared


def by_column(statistics):
    return {row["column"]: row for row in statistics.to_arrow().to_pylist()}


def monitored(store, at, settings=""):
    churn.monitor(store, "churn@production", settings)
    (result,) = store.check(MONITOR, at=at).results
    return result, {finding.column: finding for finding in result.findings}


def test_a_profile_has_a_row_for_each_column(store):
    seen = store.dataset("seen")
    amounts, profile = seen.to_pandas()["usage__amount"], store.profile(seen)
    assert profile.to_pandas()["column"].tolist() == list(seen.columns) and len(profile) == 6
    found = by_column(profile)["usage__amount"]
    assert (found["rows"], found["missing"], found["min"], found["max"]) == (4000, 0, amounts.min(), amounts.max())
    assert (found["mean"], found["stddev"]) == pytest.approx((amounts.mean(), amounts.std()))
    assert sum(one["count"] for one in found["bins"]) == 4000
    assert found["histogram"] in repr(profile) and "4,000" in repr(profile) and "bins" not in repr(profile)


def test_whatever_names_rows_can_be_profiled(store):
    labels = store.dataset("holdout").to_arrow(columns=["customer_id", "event_timestamp"])
    part = store.training_set(labels, "churn", name="parts", mode="event", split="key:80,20").split("test")
    awaiting = lineate.aio.AsyncStore(store)
    sources = {
        200: ["usage", "main/usage@v1", "view:usage", store.view("usage"), awaiting.sql("SELECT * FROM usage")],
        6200: ["usage__history", store.history("usage")],
        1000: ["holdout", "holdout@v1", "dataset:main/holdout", "holdout@v1__dataset"],
        3: ["SELECT * FROM usage LIMIT 3;", "SELECT * FROM usage LIMIT 3 -- few"],
        len(part): [part],
    }
    for rows, named in sources.items():
        assert [by_column(store.profile(one))["customer_id"]["rows"] for one in named] == [rows] * len(named)
    assert "name" in by_column(asyncio.run(awaiting.profile("system.views")))
    with pytest.raises(lineate.LineateError, match="nowhere"):
        store.profile("nowhere")
    with pytest.raises(lineate.WrongTypeError, match="rows of the store"):
        store.profile(labels)


def test_drift_finds_the_column_that_has_changed(store):
    served = (
        f"SELECT amount AS usage__amount, plan AS usage__plan FROM usage__history WHERE event_timestamp = '{day(-4)}'"
    )
    found = by_column(store.drift(store.dataset("seen"), served))
    assert (found["usage__amount"]["distance"], found["usage__amount"]["outside"]) == (1, 1)
    assert found["usage__plan"]["distance"] < 0.1
    assert found["churned"]["distance"] is None and "only the reference" in found["churned"]["note"]


def test_notebooks_get_pictures_and_text_stays_text(store):
    rows = "SELECT usage__region AS \"<script>\", chr(27) || '[2J' AS code FROM seen__dataset"
    for statistics, pictures in ((store.profile(rows), 2), (store.drift(rows, rows), 4)):
        page = ElementTree.fromstring(statistics._repr_html_())
        assert {part.tag for part in page.iter()} == {
            "table",
            "thead",
            "tbody",
            "tr",
            "th",
            "td",
            "svg",
            "title",
            "rect",
        }
        assert len(page.findall(".//svg")) == pictures and churn.ODD_REGION in page.find(".//title").text
        assert "<script>" in repr(statistics) and "\x1b" not in repr(statistics)


@pytest.mark.skipif(not (FLIGHTS / "aircraft_log.parquet").exists(), reason="skip[flights-data]: no aircraft_log")
def test_the_delays_of_january_against_those_of_july(store):
    rows = pq.read_table(FLIGHTS / "aircraft_log.parquet", columns=["tailnum", "event_timestamp", "last_dep_delay_min"])
    aircraft = lineate.Entity("aircraft", {"tailnum": "string"})
    store.apply(lineate.View("aircraft", aircraft, {"last_dep_delay_min": "float64"}), quiet=True)
    store.ingest("aircraft", rows)
    january, july = (
        "SELECT last_dep_delay_min FROM aircraft__history "
        f"WHERE event_timestamp >= '2013-0{month}-01T00:00:00Z' AND event_timestamp < '2013-0{month + 1}-01T00:00:00Z'"
        for month in (1, 7)
    )
    (found,) = store.drift(january, july).to_arrow().to_pylist()
    assert [sum(one[side] for one in found["bins"]) for side in ("reference", "current")] == [26_080, 28_315]
    assert (round(found["distance"], 6), round(found["psi"], 6)) == (0.133013, 0.110293)


def test_one_line_passes_on_clean_rows(store):
    result, findings = monitored(store, day(-5))
    assert (result.state, result.window, result.models) == ("passed", day(-6), ["churn@v1"])
    assert findings.keys() == {"usage__amount", "usage__region", "usage__plan", "(outputs)"}
    assert "20 windows" in result.detail
    assert {"usage_amount", "usage_region", "usage_plan"} <= store.view("churn_predictions").features.keys()


def test_a_fault_fails_in_its_second_window(store):
    first, findings = monitored(store, day(-4))
    assert first.state == "passed" and findings["usage__amount"].value > findings["usage__amount"].limit
    second, findings = monitored(store, day(-3))
    assert (second.state, second.models) == ("failed", ["churn@v1"])
    assert [name for name, finding in findings.items() if finding.state != "passed"] == ["usage__amount"]
    assert store.sql(second.query).to_arrow().num_rows == churn.CUSTOMERS
    shown = repr(store.check(MONITOR, at=day(-3)))
    assert "usage__amount" in shown and "models: churn@v1" in shown and "usage__plan" not in shown
    assert monitored(store, day(-2))[0].state == "passed"
    assert monitored(store, day(-3), "    ignore: [usage__amount]")[0].state == "passed"


def test_a_window_without_predictions_is_unknown(store):
    result, findings = monitored(store, day(-9))
    assert (result.state, findings["(predictions)"].value, bool(result)) == ("unknown", 0, False)


def test_late_labels_are_those_of_an_earlier_window(store):
    labels = "    labels: SELECT prediction_id, churned AS label FROM outcomes\n"
    settings = f"{labels}    labels_after: 5d\n    expect: [auc >= 0.7]"
    for at, state, auc in ((-2, "passed", 1), (-1, "failed", 0)):
        result, findings = monitored(store, day(at), settings)
        (quality,) = [finding for finding in findings.values() if finding.statistic == "auc"]
        assert (result.state, quality.value, quality.window, findings["(labels)"].value) == (state, auc, day(at - 6), 1)


def test_the_manuals_query_for_labels_follows_deleted_and_corrected_outcomes(store):
    (query,) = re.findall("    labels: (.*)", (ROOT / "docs/monitoring.md").read_text())
    store.apply(lineate.View("revised", store.view("outcomes").entity, {"churned": "bool"}), quiet=True)
    outcomes = store.sql("SELECT prediction_id, churned FROM outcomes").to_pandas()
    store.ingest("revised", outcomes.assign(churned=~outcomes["churned"], event_timestamp=day(-2)))
    store.ingest("revised", outcomes.assign(event_timestamp=day(-1)))
    ids = store.sql("SELECT prediction_id FROM churn_predictions WHERE customer_id < 50").to_pandas()
    store.push("revised", ids.assign(churned=False, event_timestamp=day(0), __deleted=True))

    settings = f"    labels: {query.replace('outcomes', 'revised')}\n    labels_after: 5d\n    expect: [auc >= 0.7]"
    result, findings = monitored(store, day(-2), settings)
    (auc,) = [finding.value for finding in findings.values() if finding.statistic == "auc"]
    assert (result.state, auc, findings["(labels)"].value) == ("passed", 1, 1 - 50 / churn.CUSTOMERS)


def test_an_old_model_fails(store):
    assert monitored(store, day(89), "    max_age: 90d")[1]["(age)"].state == "passed"
    result, findings = monitored(store, day(92), "    max_age: 90d")
    assert (result.state, findings["(age)"].state, findings["(age)"].limit) == ("failed", "failed", 90)


def test_erasing_a_person_reaches_their_predictions(store, tmp_path):
    def logged():
        return store.sql("SELECT customer_id FROM churn_predictions__history").to_arrow()["customer_id"].to_pylist()

    assert logged().count(7) == len(churn.SERVED)
    Lineate(tmp_path, ("--addr", store.address)).json("erase", "--entity", "customer=7", "--order", "case 7", "--yes")
    assert logged().count(7) == 0 and len(logged()) == len(churn.SERVED) * (churn.CUSTOMERS - 1)
    result, _ = monitored(store, day(-5))
    assert result.state == "passed" and result.detail.startswith("199 predictions")


def test_an_output_that_is_not_finite_fails_in_the_window_of_its_lookup(store):
    store.promote(store.register_model("today", datasets=["seen"]), "production")
    log, features = store.log_predictions("today@production"), store.get("churn", {"customer_id": list(range(150))})
    log.add(features, [float("inf"), *[0.5] * 149])
    assert log.flush(30)
    churn.monitor(store, "today@production")
    (result,) = store.check("model:today", at=features.as_of + datetime.timedelta(days=1)).results
    assert [(one.column, one.value) for one in result.findings if one.state != "passed"] == [("(outputs)", 1)]
